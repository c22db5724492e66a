//! Answers the gossiped questions of members that wait for the whole space and are not connected to this node.
//!
//! A question lists *sources*, members that have everything it asks about. This node has it too once an inclusion check
//! with a connected source ends, provided that the check began after the question arrived. Questions share a check.

use std::collections::BTreeMap;
use std::time::Duration;

use super::difference::Direction;
use super::inclusion::{Inclusion, Target};
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::time::Moment;
use crate::protocol::membership::ShortKey;
use crate::protocol::sync::confirm::{Answer, ConfirmRequest, Question, Signed};
use crate::replica::state::space::Space;
use crate::replica::state::spaces::Spaces;
use crate::replica::sync::sessions::Connected;

/// Most open questions. A further one is taken when it is repeated and there is room.
pub(super) const OPEN_MAX: usize = 1_024;
/// Time for which a question stays open after its last request. Its author repeats it at least every two seconds.
pub(super) const OPEN_TIME: Duration = Duration::from_secs(5);
/// Most neighbours that an answer names.
pub(super) const NEIGHBOURS_MAX: usize = 4;

#[derive(Default)]
pub(crate) struct Questions {
    /// By space, author and ID.
    open: BTreeMap<(SpaceId, AuthorKey, u64), Open>,
    /// By space and source.
    checks: BTreeMap<(SpaceId, AuthorKey), Inclusion>,
}

struct Open {
    source: AuthorKey,
    stage: Stage,
    /// The digest of the last request, if only the check kept it from being confirmed.
    unconfirmed: Option<[u8; 32]>,
    until: Moment,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Queued,
    Checking,
    Included,
}

impl Questions {
    /// Answers a request's question as far as is known, and plans a check if it names a connected source.
    pub(crate) fn answer(
        &mut self,
        now: Moment,
        space: &Space,
        peers: &Connected,
        request: &Signed<ConfirmRequest>,
    ) -> Option<Answer> {
        let Question { id, sources, tips } = request.question.as_deref()?;
        let key = (space.id, request.author(), *id);
        let via = space.routes.next_hop(request.author());
        let mut neighbours =
            Vec::from_iter(peers.keys().copied().filter(|peer| space.charter.is_member(*peer)));
        // The neighbour that delivered the request is the nearest to its author.
        neighbours.sort_by_key(|peer| (Some(*peer) != via, space.leaves.contains(*peer)));
        let source = neighbours.iter().copied().find(|peer| sources.contains(&(*peer).into()));
        if let Some(source) = source.filter(|_| self.open.len() < OPEN_MAX) {
            self.open.entry(key).or_insert(Open {
                source,
                stage: Stage::Queued,
                unconfirmed: None,
                until: now,
            });
        }
        let has_tips = !sources.is_empty() && tips.iter().all(|tip| space.charter.statement(*tip).is_some());
        let mut is_included = false;
        if let Some(open) = self.open.get_mut(&key) {
            is_included = has_tips && open.stage == Stage::Included;
            open.unconfirmed = (has_tips && !is_included).then(|| request.digest());
            open.until = now + OPEN_TIME;
        }
        neighbours.truncate(if is_included { 0 } else { NEIGHBOURS_MAX });
        let neighbours = neighbours.into_iter().map(ShortKey::from).collect();
        Some(Answer { is_included, statements: space.charter.fingerprint(), neighbours })
    }

    /// Takes the requests that can now be confirmed, each with its space and author.
    pub(crate) fn take_confirmed(&mut self) -> Vec<(SpaceId, AuthorKey, [u8; 32])> {
        let included = self.open.iter_mut().filter(|(_, open)| open.stage == Stage::Included);
        included
            .filter_map(|((space, author, _), open)| Some((*space, *author, open.unconfirmed.take()?)))
            .collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.checks.is_empty()
    }

    pub(super) fn has_confirmed(&self) -> bool {
        self.open.values().any(|open| open.stage == Stage::Included && open.unconfirmed.is_some())
    }

    /// Drops the expired questions, applies the checks that have ended and starts the next ones.
    pub(super) fn tick(&mut self, now: Moment, spaces: &Spaces) {
        self.open.retain(|(space, ..), open| now < open.until && spaces.contains_key(space));
        self.checks.retain(|(id, source), check| {
            let Some(space) = spaces.get(id) else { return false };
            check.on_step(now, space);
            let mut served = self.open.iter_mut().filter_map(|((space, ..), open)| {
                (space == id && open.source == *source && open.stage == Stage::Checking).then_some(open)
            });
            if check.is_done() {
                served.by_ref().for_each(|open| open.stage = Stage::Included);
            }
            served.next().is_some()
        });
        let mut started = BTreeMap::new();
        for ((id, ..), open) in self.open.iter_mut().filter(|(_, open)| open.stage == Stage::Queued) {
            let key = (*id, open.source);
            if let Some(space) = spaces.get(id).filter(|_| !self.checks.contains_key(&key)) {
                let check =
                    || Inclusion::new(now, open.source, Target::new(now, space, 0, 0), Direction::Fetch);
                started.entry(key).or_insert_with(check);
                open.stage = Stage::Checking;
            }
        }
        self.checks.append(&mut started);
    }

    pub(super) fn checks(&self) -> impl Iterator<Item = &Inclusion> {
        self.checks.values()
    }

    pub(super) fn checks_mut(&mut self) -> impl Iterator<Item = &mut Inclusion> {
        self.checks.values_mut()
    }

    pub(super) fn on_peer_down(&mut self, peer: AuthorKey) {
        self.open.retain(|_, open| open.source != peer || open.stage == Stage::Included);
        self.checks.retain(|(_, source), _| *source != peer);
    }
}
