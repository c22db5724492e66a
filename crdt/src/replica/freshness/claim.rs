//! The wire format of a node's *claim*: its own report of whether its copy of a space is up to date. Peers use it to
//! judge whether a sync with that node makes them current. It travels in each `Hello` as a second greeting, under
//! another tag.

use crate::base::codec::Signable;
use crate::protocol::sync::Greeting;
use crate::replica::sync::sessions::discovery::Tagged;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Claim {
    Current,
    /// It awaits a sync after a restore, so the fleet is not new.
    Restored,
    /// It knows that the fleet is not new, and has no backup of it.
    Behind,
    /// It awaits a sync for any other reason.
    Waiting,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Claimed {
    pub(crate) claim: Claim,
    /// A digest of the node's configured seeds, while one has not answered.
    pub(crate) awaited_seeds: Option<[u8; 6]>,
}

impl From<Claim> for Claimed {
    fn from(claim: Claim) -> Self {
        Self { claim, awaited_seeds: None }
    }
}

impl Claimed {
    /// Reads the claim for the space with this greeting `tag`.
    pub(crate) fn of(greetings: &Tagged, tag: [u8; 16]) -> Self {
        let Some(greeting) = greetings.get(&claim_tag(tag)) else { return Claim::Current.into() };
        let [first, second, seeds @ ..] = greeting.statements;
        let claim = match (greeting.items, first, second) {
            (0, 1, 0) => Claim::Restored,
            (0, 1, _) => Claim::Behind,
            // Up to 0.8.0, a new host also set `items` to 1.
            _ => Claim::Waiting,
        };
        Self { claim, awaited_seeds: (seeds != [0; 6]).then_some(seeds) }
    }

    pub(crate) fn greeting(self, tag: [u8; 16]) -> Option<Greeting> {
        let (items, first, second) = match self.claim {
            Claim::Current => return None,
            Claim::Restored => (0, 1, 0),
            Claim::Behind => (0, 1, 1),
            Claim::Waiting => (0, 0, 0),
        };
        let mut statements = [first, second, 0, 0, 0, 0, 0, 0];
        statements[2..].copy_from_slice(&self.awaited_seeds.unwrap_or_default());
        Some(Greeting { tag: claim_tag(tag), statements, items })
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
            (Claim::Current.into(), None),
            (Claim::Restored.into(), Some((0, 1))),
            (Claim::Waiting.into(), Some((0, 0))),
            (Claimed { claim: Claim::Behind, awaited_seeds: Some([9; 6]) }, Some((0, 0x0909_0909_0909_0101))),
        ] {
            let greeting = claim.greeting([7; 16]);
            assert_eq!(greeting.map(|sent| (sent.items, u64::from_le_bytes(sent.statements))), fields);
            assert_eq!(Claimed::of(&tagged(greeting.as_slice()), [7; 16]), claim);
        }
    }

    #[test]
    fn an_older_host_that_assumes_a_new_fleet_counts_as_waiting() {
        for first in [0, 1] {
            let greeting =
                Greeting { tag: claim_tag([7; 16]), statements: [first, 0, 0, 0, 0, 0, 0, 0], items: 1 };
            assert_eq!(Claimed::of(&tagged(&[greeting]), [7; 16]), Claim::Waiting.into());
        }
    }
}
