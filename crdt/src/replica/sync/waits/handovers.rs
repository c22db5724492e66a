//! Serves the members that wait for this node's data: runs an inclusion check with the next hop towards each, and
//! reports when that neighbour has everything. The waiting side is in [`super::carriers`].

use std::collections::BTreeMap;

use super::difference::Direction;
use super::inclusion::{Inclusion, Target};
use super::questions::{OPEN_MAX, OPEN_TIME};
use crate::base::id::{AuthorKey, DocumentName, SpaceId};
use crate::base::time::Moment;
use crate::protocol::sync::confirm::{ConfirmRequest, Handover, Signed};
use crate::replica::state::space::Space;
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;

#[derive(Default)]
pub(crate) struct Handovers {
    /// By space, author and document.
    open: BTreeMap<(SpaceId, AuthorKey, Option<DocumentName>), Open>,
}

struct Open {
    /// The claim that holds once the check has ended.
    handover: Handover,
    check: Inclusion,
    until: Moment,
}

impl Handovers {
    /// Returns the handover that has ended since the author's last request, and starts another if the request needs one.
    /// `arrival` is the number of the last stored delta.
    pub(crate) fn answer(
        &mut self,
        step: &Step<'_>,
        space: &Space,
        own: AuthorKey,
        arrival: u64,
        request: &Signed<ConfirmRequest>,
    ) -> Option<Handover> {
        let now = step.now.monotonic;
        let fetch = request.fetch.as_deref()?;
        let key = (space.id, request.author(), fetch.document.clone());
        let mut ended = None;
        if let Some(open) = self.open.get_mut(&key) {
            open.until = now + OPEN_TIME;
            ended = open.check.is_done().then_some(open.handover);
            if ended.is_none_or(|ended| ended.request >= fetch.since && !fetch.again.contains(&own.into())) {
                return ended;
            }
        } else if self.open.len() >= OPEN_MAX {
            return None;
        }
        // Equal items are proof enough.
        let to = space.routes.next_hop(request.author());
        if let Some(to) = to.filter(|_| request.items != Some(space.items.fingerprint())) {
            let target =
                Target { document: key.2.clone(), ..Target::new(now, space, arrival, step.commit - 1) };
            let open = Open {
                handover: Handover { request: request.number, to },
                check: Inclusion::new(now, to, target, Direction::Deliver),
                until: now + OPEN_TIME,
            };
            self.open.insert(key, open);
        }
        ended
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Drops the handovers that are no longer requested, or whose neighbour is not `is_connected`.
    pub(super) fn tick(&mut self, now: Moment, spaces: &Spaces, is_connected: impl Fn(AuthorKey) -> bool) {
        self.open.retain(|(id, ..), open| {
            let Some(space) = spaces.get(id) else { return false };
            open.check.on_step(now, space);
            now < open.until && is_connected(open.handover.to)
        });
    }

    /// Drops the handovers to a neighbour, which may return with less.
    pub(super) fn on_peer_down(&mut self, peer: AuthorKey) {
        self.open.retain(|_, open| open.handover.to != peer);
    }

    /// Drops the handovers of a document in which an edit became overdue or was written again. They may lack that edit.
    pub(super) fn on_overdue(&mut self, space: SpaceId, name: &DocumentName) {
        self.open
            .retain(|(id, _, document), _| *id != space || document.as_ref().is_some_and(|it| it != name));
    }

    pub(super) fn checks(&self) -> impl Iterator<Item = &Inclusion> {
        self.open.values().map(|open| &open.check)
    }

    pub(super) fn checks_mut(&mut self) -> impl Iterator<Item = &mut Inclusion> {
        self.open.values_mut().map(|open| &mut open.check)
    }
}
