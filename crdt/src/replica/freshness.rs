//! Knows how current this node's copy of a space is. See `docs/internals/decisions/0087-freshness.md`.
//!
//! A complete sync with a current member *confirms* the copy. A new or restored node *awaits* that, and is not current
//! before. Neither is a host that only assumes that it is the fleet's first, although it does not wait. Each node tells
//! its peers which it is (see `claim`). A step that needs a new confirmation starts a `check`.
//!
//! A bootstrap secret that was issued without a node lacks the revocations since the secret that it replaces. Its host
//! cannot tell a revoked member from a current one. It therefore *withholds*: it exchanges documents only with its
//! seeds, until one of them confirms its copy or its charter shows the old secret withdrawn. A hub, which is its own seed,
//! does not rely on its other seeds: they may have missed the revocation, and the revoked member dials it.

mod check;
mod claim;

use std::collections::{BTreeMap, BTreeSet};

use self::check::{Check, Checked, Neighbours};
use super::event::Action;
use super::members::peers::Peers;
use super::recovery::AwaitedSync;
use super::spaces::Spaces;
use super::step::Step;
use super::sync::sessions::AntiEntropy;
use crate::charter::{Charter, InviteState};
use crate::history::ItemKey;
use crate::id::{AuthorKey, DocumentName, SpaceId};
use crate::time::{Moment, Now, WallTime};

pub(crate) use self::claim::Claim;

/// Most documents that a full node remembers as out of date between checks. Beyond that, all count as such.
const KEPT_OUT_MAX: usize = 1 << 18;

/// The way in which a node came by a copy that no member has confirmed yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Source {
    /// A secret with which a fleet can start.
    #[default]
    Founding,
    /// The same, and the node assumes that it is the fleet's first host.
    Assumed,
    /// The fleet existed before the node joined.
    Joined,
    /// The store was restored or copied.
    Restored,
    /// The store was lost, and the node has joined again.
    Lost,
}

impl Source {
    /// The argument of [`Command::AwaitSync`](super::Command::AwaitSync).
    #[must_use]
    pub fn awaited(self, replaced_key: Option<AuthorKey>) -> AwaitedSync {
        AwaitedSync { is_restored: self == Self::Restored, replaced_key, source: self }
    }

    /// Returns true if the node held the space before, and has lost some of it.
    #[must_use]
    pub fn has_lost_data(self) -> bool {
        matches!(self, Self::Restored | Self::Lost)
    }
}

/// A complete sync with a current member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Confirmation {
    /// The member.
    pub by: AuthorKey,
    /// The start of the sync.
    pub began: Moment,
    /// Its end.
    pub time: WallTime,
}

/// The state of a node's copy of a space in this run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FreshnessReport {
    /// `None` if the copy is current.
    pub unconfirmed: Option<Source>,
    /// The last confirmation.
    pub confirmed: Option<Confirmation>,
    /// The start of the last complete check.
    pub checked: Option<Moment>,
    /// True once the node has synced with any member or needs no sync, and does not wait.
    pub has_synced: bool,
    /// True if a member has changes that the quota kept out.
    pub is_behind: bool,
}

/// The part of a sync session that concerns one space.
pub(crate) struct Coverage {
    pub(crate) theirs: Claim,
    pub(crate) began: Moment,
    /// Set if this node did not fetch every change, because its quota is used up or it withholds.
    pub(crate) is_partial: bool,
    /// True if the quota had room at the start.
    pub(crate) has_room: bool,
    /// During a check or at the quota, the items in which the peer was ahead.
    pub(crate) wanted: Vec<(ItemKey, u64)>,
}

#[derive(Default)]
pub(crate) struct Freshness {
    state: FreshnessReport,
    reported: FreshnessReport,
    /// Set while this node withholds.
    replaced_key: Option<AuthorKey>,
    /// The seeds that it has reached while unconfirmed.
    seeds: BTreeSet<AuthorKey>,
    is_own_seed: bool,
    /// The members that it has synced with before its first confirmation.
    compared: BTreeSet<AuthorKey>,
    has_met_restored: bool,
    /// The documents with changes that the quota kept out, by [`ItemKey::document`], each with a member that has them.
    kept_out: BTreeMap<[u8; 8], AuthorKey>,
    /// The members that had more such documents than fit.
    overflowed: BTreeSet<AuthorKey>,
    check: Option<Check>,
    checked: Option<Checked>,
    /// The claim and the withholding for which the peers were last greeted.
    greeted: Option<(Claim, bool)>,
}

impl Freshness {
    /// Starts to await a sync, unless one has completed in this run. A secret that replaces another shows that a fleet
    /// exists, so it also ends the assumption that this host is the first.
    pub(crate) fn begin_wait(&mut self, awaited: AwaitedSync) {
        let is_replacement = awaited.replaced_key.is_some();
        if self.state.has_synced && !(is_replacement && self.state.unconfirmed == Some(Source::Assumed)) {
            return;
        }
        self.state.has_synced = false;
        self.state.unconfirmed = Some(match awaited.source {
            _ if awaited.is_restored => Source::Restored,
            Source::Assumed if is_replacement => Source::Joined,
            source => source,
        });
        self.replaced_key = awaited.replaced_key;
    }

    /// Treats the copy as current from now on.
    pub(crate) fn finish(&mut self) {
        self.state.unconfirmed = None;
        self.state.has_synced = true;
        self.replaced_key = None;
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.state.unconfirmed.is_some_and(|source| source != Source::Assumed)
    }

    pub(crate) fn withholds(&self) -> bool {
        self.replaced_key.is_some()
    }

    pub(crate) fn withholds_from(&self, peer: AuthorKey) -> bool {
        self.withholds() && (self.is_own_seed || !self.seeds.contains(&peer))
    }

    /// The other members that this node has not synced with, if it waits.
    pub(crate) fn awaited_members(
        &self,
        charter: &Charter,
        own: AuthorKey,
    ) -> impl Iterator<Item = AuthorKey> {
        let members =
            self.state.unconfirmed.into_iter().flat_map(|_| charter.nodes()).map(|member| member.key);
        members.filter(move |key| *key != own && !self.compared.contains(key))
    }

    pub(crate) fn claim(&self) -> Claim {
        match self.state.unconfirmed {
            None => Claim::Current,
            Some(Source::Restored | Source::Lost) => Claim::Restored,
            Some(Source::Assumed) => Claim::Assumed,
            Some(Source::Founding) if !self.seeds.is_empty() && !self.withholds() => Claim::Starting,
            Some(Source::Founding | Source::Joined) => Claim::Waiting,
        }
    }

    /// Returns true if a complete sync with a member that makes this claim would confirm the copy.
    fn is_confirmed_by(&self, peer: AuthorKey, theirs: Claim) -> bool {
        let may_be_new_fleet =
            !self.has_met_restored && self.state.unconfirmed.is_some_and(|source| !source.has_lost_data());
        !self.withholds_from(peer)
            && match theirs {
                Claim::Current => true,
                Claim::Assumed => may_be_new_fleet,
                Claim::Starting => may_be_new_fleet && self.seeds.contains(&peer),
                Claim::Restored | Claim::Waiting => false,
            }
    }

    /// Handles the claim in a member's request. Returns true if a session with it is due.
    pub(crate) fn on_claim(&mut self, peer: AuthorKey, theirs: Claim) -> bool {
        self.note_claim(theirs);
        self.is_confirmed_by(peer, theirs)
            && (self.compared.remove(&peer) || (self.state.unconfirmed.is_some() && theirs == Claim::Current))
    }

    fn note_claim(&mut self, theirs: Claim) {
        self.has_met_restored |= theirs == Claim::Restored;
        if self.has_met_restored && matches!(self.state.unconfirmed, Some(Source::Founding | Source::Assumed))
        {
            self.state.unconfirmed = Some(Source::Joined);
            self.state.has_synced = false;
        }
    }

    /// Records that a member has exactly this node's changes.
    pub(crate) fn on_equal_items(&mut self) {
        self.state.has_synced |= !self.is_awaited();
    }

    /// Records that a member withholds its documents. On 0.3.0 it does so until its seed is current.
    pub(crate) fn on_withheld(&mut self, peer: AuthorKey) {
        if self.state.unconfirmed == Some(Source::Assumed) {
            self.compared.insert(peer);
        }
    }

    /// Starts a check, in place of one that is running.
    pub(crate) fn start_check(&mut self, now: Moment) {
        self.check = Some(Check::new(now));
    }

    pub(crate) fn is_checking(&self) -> bool {
        self.check.is_some()
    }

    /// The last complete check, if it began at `since` or later.
    pub(crate) fn checked_since(&self, since: Moment) -> Option<&Checked> {
        self.checked.as_ref().filter(|checked| checked.began >= since)
    }

    /// Returns true if a member had a change to the document that the quota kept out. That member may be away by now.
    pub(crate) fn is_behind_in(&self, name: &DocumentName) -> bool {
        !self.overflowed.is_empty() || self.kept_out.contains_key(&ItemKey::range_of(name).0.document())
    }

    fn note_kept_out(&mut self, peer: AuthorKey, coverage: &Coverage, unfetched: &[ItemKey]) {
        // A stalled sync compares nothing.
        if !coverage.is_partial || !unfetched.is_empty() {
            self.kept_out.retain(|_, holder| *holder != peer && !coverage.has_room);
            self.overflowed.retain(|holder| *holder != peer && !coverage.has_room);
        }
        if coverage.is_partial {
            let room = KEPT_OUT_MAX.saturating_sub(self.kept_out.len());
            self.kept_out.extend(unfetched.iter().take(room).map(|item| (item.document(), peer)));
            self.overflowed.extend((unfetched.len() > room).then_some(peer));
        }
        self.state.is_behind = !self.kept_out.is_empty() || !self.overflowed.is_empty();
    }

    pub(crate) fn wakeup(&self) -> Option<Moment> {
        self.check.as_ref()?.wakeup
    }

    /// The state after a failed commit, which took the last report and the last fetched changes with it.
    pub(crate) fn reloaded(self) -> Self {
        Self { reported: FreshnessReport::default(), check: None, checked: None, ..self }
    }

    /// Handles a complete session with a member. Returns true if it confirms the copy.
    fn on_session(&mut self, now: Now, peer: AuthorKey, coverage: &Coverage, unfetched: &[ItemKey]) -> bool {
        self.note_claim(coverage.theirs);
        self.note_kept_out(peer, coverage, unfetched);
        self.state.has_synced |= !self.is_awaited();
        let confirms = self.is_confirmed_by(peer, coverage.theirs);
        if let Some(check) = self.check.as_mut().filter(|check| check.result.began <= coverage.began) {
            check.on_session(now.monotonic, peer, confirms, unfetched);
        }
        if coverage.is_partial || self.withholds_from(peer) {
            return false;
        }
        if confirms {
            self.state.confirmed = Some(Confirmation { by: peer, began: coverage.began, time: now.wall });
            self.compared.clear();
            self.finish();
        } else if self.state.confirmed.is_none() {
            self.compared.insert(peer);
        }
        confirms
    }

    /// Applies the rules that need no current member.
    fn update(&mut self, charter: &Charter, own: AuthorKey, seeds: impl Iterator<Item = AuthorKey>) {
        let Some(source) = self.state.unconfirmed else { return };
        self.seeds = seeds.collect();
        self.is_own_seed |= self.seeds.contains(&own);
        if self.withholds() {
            return;
        }
        if source == Source::Founding && self.is_own_seed {
            self.state.unconfirmed = Some(Source::Assumed);
        }
        self.state.has_synced |= !self.is_awaited();
        // If no member is current, as after a restore of the whole fleet, nobody has more than all of them together.
        let knows_members = match source {
            Source::Founding => false,
            Source::Lost => self.has_met_restored && !self.compared.is_empty(),
            Source::Assumed | Source::Joined => !self.compared.is_empty(),
            Source::Restored => !self.compared.is_empty() || charter.invites().all(InviteState::is_closed),
        };
        if knows_members && self.awaited_members(charter, own).next().is_none() {
            self.finish();
        }
    }

    /// Continues the check. Returns the members to sync with.
    fn advance_check(&mut self, now: Moment, neighbours: &Neighbours) -> Vec<AuthorKey> {
        let pending = self.check.as_mut().and_then(|check| check.advance(now, neighbours));
        if let Some(Check { result, .. }) = self.check.take_if(|_| pending.is_none()) {
            self.state.checked = Some(result.began);
            self.checked = Some(result);
        }
        pending.unwrap_or_default()
    }

    /// Reports a change of state. Returns true if the peers must be greeted again.
    fn report(&mut self, step: &mut Step<'_>, space: SpaceId) -> bool {
        let before = std::mem::replace(&mut self.reported, self.state);
        if self.state.has_synced && !before.has_synced {
            step.actions.push(Action::Synced(space));
        }
        if self.state != before {
            step.actions.push(Action::Freshness(space, self.state));
        }
        let greeting = self.state.unconfirmed.map(|_| (self.claim(), self.withholds()));
        std::mem::replace(&mut self.greeted, greeting) != greeting
    }
}

/// Applies the completed sessions, continues the checks and reports. Returns the spaces in which the peers must be
/// greeted again.
pub(super) fn tick(
    step: &mut Step<'_>,
    own: AuthorKey,
    spaces: &mut Spaces,
    anti_entropy: &mut AntiEntropy,
    peers: &Peers,
) -> Vec<SpaceId> {
    let now = step.now.monotonic;
    for (id, peer, coverage) in anti_entropy.take_completed() {
        let Some(space) = spaces
            .get_mut(&id)
            .filter(|space| space.charter.is_member(peer) && !space.all_spaces.refused().contains(&peer))
        else {
            continue;
        };
        let lacks =
            |(key, seq): &&(ItemKey, u64)| space.items.item(*key).is_none_or(|item| item.tip.seq < *seq);
        let unfetched = Vec::from_iter(coverage.wanted.iter().filter(lacks).map(|(key, _)| *key));
        let is_confirmed = space.freshness.on_session(step.now, peer, &coverage, &unfetched);
        // After a session, so that the charter also has the revocations that came with the withdrawal.
        space.freshness.replaced_key.take_if(|key| space.charter.is_removed(*key));
        space.retention.on_session(step, space.index, peer);
        if is_confirmed {
            space.on_current_session(peer);
        }
    }
    let mut must_greet = Vec::new();
    spaces.each_awake(|space| {
        space.freshness.update(&space.charter, own, peers.policy().seeds().filter_map(|(_, peer)| peer));
        space.resume_readmission();
        if space.freshness.is_checking() {
            let members = anti_entropy.peers().iter().filter(|(key, _)| space.charter.is_member(**key));
            let connected = Vec::from_iter(members.map(|(key, peer)| (*key, peer.since)));
            let is_everyone = space.charter.nodes().nth(connected.len() + 1).is_none();
            let neighbours =
                Neighbours { connected, is_everyone, is_fetching: anti_entropy.is_fetching(space.id) };
            for peer in space.freshness.advance_check(now, &neighbours) {
                anti_entropy.request_session(now, peer);
            }
            if !space.freshness.is_checking() {
                space.retention.on_checked(now);
            }
        }
        if space.freshness.report(step, space.id) {
            must_greet.push(space.id);
        }
    });
    must_greet
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_beyond_the_limit_counts_as_behind_until_a_complete_sync() {
        let (name, peer) = ("orders/1".parse::<DocumentName>().unwrap(), AuthorKey([1; 32]));
        let mut unfetched = Vec::from_iter((0..KEPT_OUT_MAX as u128).map(|at| ItemKey(at.to_le_bytes())));
        unfetched.push(ItemKey::range_of(&name).0);
        let coverage = |is_partial| Coverage {
            theirs: Claim::Current,
            began: Moment::default(),
            is_partial,
            has_room: !is_partial,
            wanted: Vec::new(),
        };
        let mut freshness = Freshness::default();
        freshness.note_kept_out(peer, &coverage(true), &unfetched);
        assert_eq!(freshness.kept_out.len(), KEPT_OUT_MAX);
        assert!(freshness.is_behind_in(&name));
        freshness.note_kept_out(peer, &coverage(false), &[]);
        assert!(!freshness.is_behind_in(&name));
    }
}
