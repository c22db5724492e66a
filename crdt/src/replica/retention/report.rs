//! Status reports on a space's pruning and erasure: the last and next prune, the members that delay it, erasure
//! progress, storage use, and the incidents that need an operator.
//!
//! Before a prune, the keeper waits for each member's *receipt*, a signed
//! progress report, to confirm its mark, for at most the policy's *grace period*.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Context;
use super::other_keepers::has_departed;
use super::work::Stage;
use super::{Progress, Retention};
use crate::charter::Charter;
use crate::charter::RetentionPolicy;
use crate::exchange::retention::OverdueSummary;
use crate::id::{AuthorKey, StatementId};
use crate::presence::Presence;
use crate::replica::status::recovery::{Affected, Incident, IncidentKind};
use crate::store::tables::DocumentRecord;
use crate::time::{Moment, WallTime};

/// The reply to [`Command::Retention`](crate::replica::Command::Retention).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RetentionStatus {
    /// True if the space has ever had a policy or an erasure.
    pub has_opted_in: bool,
    /// The policy; `None` if nothing is pruned.
    pub policy: Option<RetentionPolicy>,
    /// The named keepers that can still prune, in order.
    pub keepers: Vec<AuthorKey>,
    /// The keepers that are not expected back: they are written off or gone, or have left the space.
    pub written_off_keepers: Vec<AuthorKey>,
    /// The named keepers that have not joined.
    pub unjoined_keepers: Vec<AuthorKey>,
    /// On a keeper, the others that hold up a prune, each with the time since that fell due.
    pub awaited_keepers: Vec<(AuthorKey, Duration)>,
    /// The connected members that keep another baseline, although each has seen the other's.
    pub differing_members: Vec<AuthorKey>,
    /// The time for which this node has not awaited a sync.
    #[doc(hidden)]
    pub synced_for: Duration,
    /// The last prune that this node has installed.
    pub last_prune: Option<Prune>,
    /// The digest of that prune's baseline if other nodes ignore it, because its keeper lost the role and no admin accepted it.
    pub invalid_prune: Option<[u8; 32]>,
    /// The signers and digests of that prune and of later invalid ones that members have, latest first.
    #[doc(hidden)]
    pub unaccepted_prunes: Vec<(AuthorKey, [u8; 32])>,
    /// True if a peer has a concurrent prune. The two nodes show different data until a keeper has merged them.
    pub awaits_merge: bool,
    /// True while this node fetches, makes or installs a baseline, or applies an erasure.
    pub is_busy: bool,
    /// On a keeper, the running time until its next prune, unless a member holds that up.
    pub next_prune_in: Option<Duration>,
    /// The members that hold up the next prune. A keeper also knows the rest of each one's grace period.
    pub waiting_for: Vec<(AuthorKey, Option<Duration>)>,
    /// The members whose grace period has ended.
    pub absent: Vec<AuthorKey>,
    /// The progress of the last erasure.
    pub erasure: Option<ErasureStatus>,
    /// The contents of the store.
    pub usage: Usage,
}

/// A baseline that a node has installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Prune {
    /// Increases with each baseline.
    pub height: u64,
    /// The keeper that signed it.
    pub keeper: AuthorKey,
    /// The time of the prune, by the keeper's clock.
    pub time: WallTime,
}

/// The members' progress with an erasure and all that it cites.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErasureStatus {
    /// The erasure.
    pub statement: StatementId,
    /// The members that have applied it, and whose store file no longer has the bytes.
    pub erased: Vec<AuthorKey>,
    /// The members that have applied it, and must restart to remove the bytes from their store file.
    pub needs_restart: Vec<AuthorKey>,
    /// The members that have not reported it.
    pub pending: Vec<AuthorKey>,
}

/// The bytes of a space's changes, by what they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// An estimate for present values: one change of average size for each document.
    pub live: u64,
    /// The remaining changes of existing documents.
    pub history: u64,
    /// The changes of deleted documents.
    pub deleted: u64,
    /// The changes that a removal hides.
    pub quarantined: u64,
    /// Number of deleted documents.
    pub deleted_documents: u64,
}

impl Usage {
    /// Updates the totals when a document's record is replaced.
    pub(crate) fn update(&mut self, old: Option<&DocumentRecord>, new: Option<&DocumentRecord>) {
        for (record, apply) in [(old, u64::saturating_sub as fn(u64, u64) -> u64), (new, u64::saturating_add)]
        {
            let Some(record) = record else { continue };
            let bytes = record.stored_bytes();
            if record.deleted {
                self.deleted = apply(self.deleted, bytes);
                self.deleted_documents = apply(self.deleted_documents, 1);
            } else {
                let live = bytes / record.changes.max(1);
                self.live = apply(self.live, live);
                self.history = apply(self.history, bytes - live);
            }
        }
    }
}

impl Retention {
    pub(super) fn last_prune(&self) -> Option<Prune> {
        self.installed.as_ref().map(|header| Prune {
            height: header.height,
            keeper: header.author(),
            time: header.time,
        })
    }

    /// The overdue edits of this node, and those that other members have reported.
    pub(crate) fn overdue_summaries(
        &self,
        own: AuthorKey,
    ) -> impl Iterator<Item = (AuthorKey, OverdueSummary)> {
        let reported = self.receipts.all().filter(move |receipt| receipt.author() != own);
        let held = reported
            .map(|receipt| (receipt.author(), receipt.overdue))
            .chain([(own, self.overdue.summary())]);
        held.filter_map(|(holder, summary)| Some((holder, summary?)))
    }

    /// The overdue edits of all members, and the baselines that this node refused or gave up.
    pub(crate) fn incidents(&self, own: AuthorKey) -> Vec<Incident> {
        let mut groups = BTreeMap::<_, (Vec<AuthorKey>, Affected)>::new();
        for (holder, summary) in self.overdue_summaries(own) {
            let (holders, affected) = groups.entry(summary.id).or_default();
            affected.changes = summary.changes;
            affected.documents = summary.documents;
            holders.push(holder);
            if holder == own {
                self.overdue.describe(affected);
            }
        }
        let overdue = groups
            .into_iter()
            .map(|(id, (holders, affected))| (id, IncidentKind::Overdue(holders, affected)));
        let half = |id: &super::BaselineId| std::array::from_fn(|at| id.0[at]);
        let refused = self
            .refused
            .iter()
            .map(|(id, keeper, name)| (half(id), IncidentKind::RefusedPrune(*keeper, name.clone())));
        let withdrawn =
            self.state.withdrawn.iter().map(|(id, keeper)| (half(id), IncidentKind::WithdrawnPrune(*keeper)));
        overdue.chain(refused).chain(withdrawn).map(|(id, kind)| Incident { id, kind }).collect()
    }

    pub(crate) fn status(&self, context: Context<'_>, now: Moment) -> RetentionStatus {
        let policy = self.terms.policy.as_ref().filter(|policy| policy.period().is_some());
        // The changes that a removal hides are also part of their documents' sizes, so they are subtracted below.
        let quarantined = context.review.findings.late_bytes();
        let mut status = RetentionStatus {
            has_opted_in: self.is_enabled(),
            policy: policy.cloned(),
            keepers: self.terms.keepers.clone(),
            written_off_keepers: self
                .terms
                .keepers
                .iter()
                .copied()
                .filter(|keeper| has_departed(context.presence, *keeper))
                .collect(),
            unjoined_keepers: self.terms.unjoined.clone(),
            differing_members: self
                .links
                .keys()
                .copied()
                .filter(|peer| context.charter.is_member(*peer) && self.differing_baselines(*peer).is_some())
                .collect(),
            synced_for: context.freshness.synced_for(now),
            last_prune: self.last_prune(),
            invalid_prune: self.invalid_header(context.charter).map(|header| header.digest()),
            unaccepted_prunes: self.unaccepted_prunes(context.charter),
            awaits_merge: !self.rivals.is_empty(),
            is_busy: !matches!(self.work.stage, Stage::Idle) || self.progress == Progress::Unfinished,
            erasure: self
                .terms
                .erasures
                .ids()
                .next_back()
                .map(|id| self.erasure_status(context.charter, context.presence, id)),
            usage: Usage {
                quarantined,
                history: context.usage.history.saturating_sub(quarantined),
                ..context.usage
            },
            ..RetentionStatus::default()
        };
        // Only a keeper knows the time left. Other nodes use the keepers' receipts. In both cases, zero means absent.
        let waiting: Vec<(AuthorKey, Option<Duration>)> = match self.keeper.as_ref().zip(policy) {
            Some((keeper, policy)) => {
                status.next_prune_in = policy.period().and_then(|period| keeper.time_left(now, period));
                if let Some(due) = &keeper.due {
                    status.awaited_keepers =
                        due.missing.iter().map(|key| (*key, now.since(due.since))).collect();
                }
                keeper.waiting(now, policy.grace()).into_iter().collect()
            }
            None => {
                let receipts = &self.receipts;
                let absent = self.absent();
                let marks =
                    Vec::from_iter(status.keepers.iter().filter_map(|keeper| receipts.of(*keeper)?.mark));
                let is_behind = |key: &AuthorKey| {
                    !status.keepers.is_empty()
                        && (marks.is_empty() || !marks.iter().all(|mark| receipts.has_confirmed(*key, *mark)))
                };
                let members = context.presence.members().map(|(key, _)| key).filter(is_behind);
                members.map(|key| (key, absent.contains(&key.into()).then_some(Duration::ZERO))).collect()
            }
        };
        let (absent, waiting_for): (Vec<_>, _) =
            waiting.into_iter().partition(|(_, left)| *left == Some(Duration::ZERO));
        RetentionStatus { waiting_for, absent: absent.into_iter().map(|(key, _)| key).collect(), ..status }
    }

    fn erasure_status(
        &self,
        charter: &Charter,
        presence: &Presence,
        statement: StatementId,
    ) -> ErasureStatus {
        let mut status =
            ErasureStatus { statement, erased: Vec::new(), needs_restart: Vec::new(), pending: Vec::new() };
        for key in charter.nodes().map(|member| member.key) {
            match self.receipts.of(key).filter(|receipt| receipt.erased.contains(&statement)) {
                Some(receipt) if receipt.needs_restart => status.needs_restart.push(key),
                Some(_) => status.erased.push(key),
                None if presence.is_gone(key) => {}
                None => status.pending.push(key),
            }
        }
        status
    }
}
