//! The claim that a node makes about its own copy in each `Hello`: a second greeting for the space, under another tag.
//!
//! Release 0.3.0 reads only its `items`, as [`Claim::Starting`] or [`Claim::Waiting`]. Earlier releases ignore it.

use crate::codec::Signable;
use crate::exchange::Greeting;
use crate::replica::sync::sessions::discovery::Tagged;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Claim {
    Current,
    /// It assumes that it is the fleet's first host.
    Assumed,
    /// It is new and has reached one of its seeds. Hosts that are each other's seeds start a fleet this way.
    Starting,
    /// It awaits a sync after a restore, so the fleet is not new.
    Restored,
    /// It awaits a sync for any other reason.
    Waiting,
}

impl Claim {
    /// Reads the claim for the space with this greeting `tag`.
    pub(crate) fn of(greetings: &Tagged, tag: [u8; 16]) -> Self {
        match greetings.get(&claim_tag(tag)).map(|greeting| (greeting.items, greeting.statements[0])) {
            None => Self::Current,
            Some((1, 1)) => Self::Assumed,
            Some((1, _)) => Self::Starting,
            Some((0, 1)) => Self::Restored,
            Some(_) => Self::Waiting,
        }
    }

    pub(crate) fn greeting(self, tag: [u8; 16]) -> Option<Greeting> {
        let (items, detail) = match self {
            Self::Current => return None,
            Self::Assumed => (1, 1),
            Self::Starting => (1, 0),
            Self::Restored => (0, 1),
            Self::Waiting => (0, 0),
        };
        Some(Greeting { tag: claim_tag(tag), statements: [detail, 0, 0, 0, 0, 0, 0, 0], items })
    }
}

fn claim_tag(tag: [u8; 16]) -> [u8; 16] {
    let hash = Signable::new("starling/awaiting-sync").bytes(&tag).hash();
    std::array::from_fn(|at| hash[at])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::sync::sessions::discovery::tagged;

    #[test]
    fn the_encoding_is_fixed() {
        for (claim, fields) in [
            (Claim::Current, None),
            (Claim::Assumed, Some((1, 1))),
            (Claim::Starting, Some((1, 0))),
            (Claim::Restored, Some((0, 1))),
            (Claim::Waiting, Some((0, 0))),
        ] {
            let greeting = claim.greeting([7; 16]);
            assert_eq!(greeting.map(|sent| (sent.items, u64::from_le_bytes(sent.statements))), fields);
            assert_eq!(Claim::of(&tagged(greeting.as_slice()), [7; 16]), claim);
        }
    }
}
