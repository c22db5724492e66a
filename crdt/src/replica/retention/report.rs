//! Status reports on a space's pruning and erasure: the last and next prune, the members that delay it, erasure
//! progress, storage use, and the incidents that need an operator.
//!
//! Before a prune, the keeper waits for each member's receipt to confirm its mark, for at most the policy's grace period.

use std::collections::BTreeMap;
use std::time::Duration;

use super::other_keepers::has_departed;
use super::rewrites::writer_of;
use super::work::Stage;
use super::{Context, Progress, Retention};
use crate::base::id::AuthorKey;
use crate::base::time::Moment;
use crate::charter::Charter;
use crate::protocol::membership::Presence;
use crate::protocol::sync::retention::{OverdueSummary, Receipt};
use crate::replica::interface::recovery::{Affected, Incident, IncidentKind};
use crate::replica::interface::retention::{ErasureStatus, Prune, RetentionStatus, Usage};

impl Retention {
    pub(super) fn last_prune(&self) -> Option<Prune> {
        self.installed.as_ref().map(|header| Prune {
            height: header.height,
            keeper: header.author(),
            time: header.time,
            is_lasting: header.is_lasting(),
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
            erasure: self.erasure_status(context.charter, context.presence),
            pending_erasures: self.pending_requests(context),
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
                    policy.is_some()
                        && !status.keepers.is_empty()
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

    fn erasure_status(&self, charter: &Charter, presence: &Presence) -> Option<ErasureStatus> {
        let requests = &self.terms.requests;
        let statement = requests.all.last().copied().or(self.terms.erasures.ids().next_back())?;
        // Each baseline has the answers of those before it, so a member with as many has this one.
        let has_erased = |receipt: &Receipt| match requests.all.is_empty() {
            true => receipt.erased.contains(&statement),
            false => {
                requests.open.iter().all(|open| open.id != statement)
                    && receipt.answered >= Some(self.closed_requests())
            }
        };
        let writers = self.pending_erasures().filter_map(|id| Some((id, writer_of(charter, id)?)));
        let mut status = ErasureStatus {
            statement,
            erased: Vec::new(),
            needs_restart: Vec::new(),
            pending: Vec::new(),
            awaited: writers.collect(),
        };
        for key in charter.nodes().map(|member| member.key) {
            match self.receipts.of(key).filter(|receipt| has_erased(receipt)) {
                Some(receipt) if receipt.needs_restart => status.needs_restart.push(key),
                Some(_) => status.erased.push(key),
                None if presence.is_gone(key) => {}
                None => status.pending.push(key),
            }
        }
        Some(status)
    }
}
