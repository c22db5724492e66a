//! Proves that this node has what other members had, however far away they are and while all keep writing.
//!
//! Each member's data has a *carrier*, the nearest member that is known to have all of it. At first that is the member
//! itself. A poll asks the carriers to [hand over](super::handovers) what they have to their next hop, which becomes the
//! carrier, until the data is here.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::id::{AuthorKey, DocumentName};
use crate::protocol::membership::ShortKey;
use crate::protocol::sync::confirm::{Ack, Fetch, RequestNumber, Signed};
use crate::protocol::sync::retention::BaselineId;
use crate::replica::state::space::Space;

/// Most carriers that one request asks for a new handover. The others follow once these have made theirs.
const AGAIN_MAX: usize = 128;

pub(super) struct Carriers {
    /// `None` for the whole space.
    document: Option<DocumentName>,
    /// The first request of the wait. No earlier handover counts.
    first: Option<RequestNumber>,
    /// By the member whose data they carry. Members that still carry their own since the first request are left out.
    moved: BTreeMap<AuthorKey, Carrier>,
    /// This node's terms at the first request.
    terms: Option<Terms>,
}

#[derive(Clone, Copy)]
struct Carrier {
    member: AuthorKey,
    /// The first request that was sent after it had the data.
    since: Option<RequestNumber>,
}

/// The installed baseline and the fingerprint of the statements. A carrier with others may have dropped a change.
type Terms = (Option<BaselineId>, [u8; 8]);

fn terms_of(space: &Space) -> Option<Terms> {
    space.retention.is_enabled().then(|| (space.retention.settled_baseline(), space.charter.fingerprint()))
}

impl Carriers {
    pub(super) fn new(document: Option<DocumentName>) -> Self {
        Self { document, first: None, moved: BTreeMap::new(), terms: None }
    }

    fn carrier(&self, origin: AuthorKey) -> Carrier {
        self.moved.get(&origin).copied().unwrap_or(Carrier { member: origin, since: self.first })
    }

    /// The member to ask for the data of `origin`.
    pub(super) fn of(&self, origin: AuthorKey) -> AuthorKey {
        self.carrier(origin).member
    }

    /// Starts again with the data whose carrier is not `is_up`, or with all after a prune or an erasure.
    pub(super) fn update(&mut self, space: &Space, is_up: impl Fn(AuthorKey) -> bool) {
        if self.terms != terms_of(space) {
            *self = Self { terms: terms_of(space), ..Self::new(self.document.take()) };
        }
        for (origin, carrier) in self.moved.iter_mut().filter(|(_, carrier)| !is_up(carrier.member)) {
            *carrier = Carrier { member: *origin, since: None };
        }
    }

    /// Builds this wait's part of the request `number`.
    pub(super) fn ask(&mut self, number: RequestNumber, missing: &BTreeSet<AuthorKey>) -> Fetch {
        let mut again = BTreeSet::new();
        for (_, carrier) in self.moved.iter_mut().filter(|(origin, _)| missing.contains(origin)) {
            carrier.since.get_or_insert(number);
            again.insert(ShortKey::from(carrier.member));
        }
        Fetch {
            document: self.document.clone(),
            since: *self.first.get_or_insert(number),
            again: again.into_iter().take(AGAIN_MAX).collect(),
        }
    }

    /// Applies the acknowledgement of the request `number`. Returns those of the `missing` members whose data is here.
    pub(super) fn on_ack(
        &mut self,
        space: &Space,
        number: RequestNumber,
        ack: &Signed<Ack>,
        missing: &BTreeSet<AuthorKey>,
    ) -> Vec<AuthorKey> {
        let Some(answer) = &ack.answer else { return Vec::new() };
        if self.terms.is_some_and(|terms| terms.0.is_none() || terms != (ack.baseline, answer.statements)) {
            return Vec::new();
        }
        let is_equal = ack.held.first() == Some(&true) && answer.statements == space.charter.fingerprint();
        let (request, to) = match &ack.handover {
            _ if is_equal => (number, ack.to),
            Some(handover) => (handover.request, handover.to),
            None => return Vec::new(),
        };
        // Without retention or erasures, no edit can be overdue.
        let has_overdue = ack.has_overdue.unwrap_or(space.retention.is_enabled());
        let mut arrived = Vec::new();
        for &origin in missing {
            let Carrier { member, since } = self.carrier(origin);
            let is_handed_over = member == ack.author() && since.is_some_and(|since| since <= request);
            if !is_handed_over || (member == origin && has_overdue) {
                continue;
            } else if to == ack.to {
                arrived.push(origin);
            } else {
                self.moved.insert(origin, Carrier { member: to, since: None });
            }
        }
        arrived
    }
}
