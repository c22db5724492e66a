//! Warnings about hidden changes, struck statements, pruning and a missing first sync.
//!
//! Each warning names its cause and the command that repairs it. An incident is reported until it is repaired or dismissed.

use std::collections::{BTreeMap, BTreeSet};

use starling_api::command::suggest;
use starling_api::{
    duration,
    status::Warning,
    warning::{
        ERASURE_WAITS, EXPIRY_WAITS, HIDDEN_CHANGES, LATE_CHANGES, LOG_FILLING, NO_KEEPER, NOT_SYNCED,
        PRUNE_DIFFERS, PRUNE_INVALID, PRUNE_REFUSED, PRUNE_WITHDRAWN, STRUCK, WarningKind,
    },
};
use starling_crdt::base::id::{AuthorKey, DocumentName};
use starling_crdt::charter::{RetentionPolicy, Role, Struck};
use starling_crdt::replica::{Affected, IncidentKind, Recovery, RetentionStatus, SpaceReport};

use super::command::Scope;
use super::{ADD_PEER_ADVICE, join_names, short_key};
use starling_crdt::replica::WaitReason;

/// A host that joins with a stolen secret is struck like an honest one, so no warning suggests a key to grant.
const GRANT_CAUTION: &str = "; a thief can choose any name, so use `starling grant KEY` only with the key that \
                             `starling id` prints on your own host";

/// The recovery state of one space.
#[derive(Default)]
pub(crate) struct RecoverySnapshot {
    pub(crate) report: Recovery,
    pub(crate) retention: RetentionStatus,
    pub(crate) awaits_sync: Option<WaitReason>,
    /// The names of current and former members, if a warning needs them.
    pub(crate) names: BTreeMap<AuthorKey, String>,
}

/// The warnings that report incidents.
pub(crate) const INCIDENT_WARNINGS: [WarningKind; 5] =
    [HIDDEN_CHANGES, LATE_CHANGES, STRUCK, PRUNE_REFUSED, PRUNE_WITHDRAWN];

/// The warning of a node that has lost its store, and has no secret to join with again.
pub(super) fn store_lost() -> Warning {
    let mut warning = NOT_SYNCED.warn(
        "this node has lost its store, and with it every space; restore a backup, \
         or join again with `starling join TICKET`",
    );
    "starling id".clone_into(&mut warning.command);
    warning
}

/// Returns the warning that reports an incident.
pub(crate) fn warning_for(incident: &IncidentKind) -> WarningKind {
    match incident {
        IncidentKind::Kept(..) => LATE_CHANGES,
        IncidentKind::Struck(..) => STRUCK,
        IncidentKind::RefusedPrune(..) => PRUNE_REFUSED,
        IncidentKind::WithdrawnPrune(_) => PRUNE_WITHDRAWN,
        _ => HIDDEN_CHANGES,
    }
}

/// The first digits of a key or statement ID, as tables show them.
fn short(id: &impl ToString) -> String {
    format!("{:.12}", id.to_string())
}

fn is_lost_membership(incident: &IncidentKind) -> bool {
    matches!(incident, IncidentKind::Struck(_, Struck::Membership(_)))
}

impl RecoverySnapshot {
    /// Returns the warnings about incidents and pruning.
    pub(super) fn warnings(&self, space: &SpaceReport) -> Vec<Warning> {
        let kinds = [
            (STRUCK, "struck in"),
            (HIDDEN_CHANGES, "hidden in"),
            (LATE_CHANGES, "shown in"),
            (PRUNE_REFUSED, "refused in"),
            (PRUNE_WITHDRAWN, "withdrawn in"),
        ];
        let of_kind = |(kind, heading): (WarningKind, &str)| {
            let incidents = self.report.incidents.iter().map(|incident| &incident.kind);
            let mut incidents = Vec::from_iter(incidents.filter(|incident| warning_for(incident) == kind));
            // A reversed removal is the more urgent.
            incidents.sort_by_key(|incident| is_lost_membership(incident));
            let (phrases, commands): (Vec<_>, Vec<_>) =
                incidents.iter().filter_map(|incident| self.describe(incident)).unzip();
            let caution = if incidents.iter().copied().any(is_lost_membership) { GRANT_CAUTION } else { "" };
            let phrases = join_names(phrases.into_iter())?;
            let mut warning = kind.warn(format!("{heading} {:?}: {phrases}{caution}", space.name));
            let first = commands.first()?;
            let is_common = kind != HIDDEN_CHANGES || commands.iter().all(|command| command == first);
            warning.command = if is_common { first } else { kind.command }.to_owned();
            Some(warning)
        };
        kinds
            .into_iter()
            .filter_map(of_kind)
            .chain(self.invalid_prune(space))
            .chain(self.differing_prunes(space))
            .chain(self.no_keeper(space))
            .chain(self.expiry_waits(space))
            .chain(self.erasure_waits(space))
            .chain(self.log_filling(space))
            .collect()
    }

    /// Describes the writes of this revoked node that the revocation did not accept.
    pub(super) fn unsent(&self, own: AuthorKey) -> Option<String> {
        let lost = self.report.incidents.iter().filter_map(|incident| match &incident.kind {
            IncidentKind::Excluded(_, affected) if affected.authors.contains(&own) => self.changes(affected),
            _ => None,
        });
        Some(format!(
            "; unsent writes are now hidden: {} (`starling quarantine` lists them)",
            join_names(lost)?
        ))
    }

    fn differing_prunes(&self, space: &SpaceReport) -> Option<Warning> {
        let members = join_names(self.retention.differing_members.iter().map(|key| self.name(*key)))?;
        Some(PRUNE_DIFFERS.warn(format!("this node has another prune of {:?} than {members}, and rejects the changes that depend on theirs", space.name)))
    }

    fn expiry_waits(&self, space: &SpaceReport) -> Option<Warning> {
        let members = join_names(self.report.silent_members.iter().map(|key| self.name(*key)))?;
        Some(EXPIRY_WAITS.warn(format!("expiry in {:?} waits for a sync with {members}", space.name)))
    }

    fn erasure_waits(&self, space: &SpaceReport) -> Option<Warning> {
        let pending =
            || self.retention.pending_erasures.iter().filter(|it| !it.is_answered || !it.overdue.is_empty());
        let quoted = |names: &BTreeSet<&DocumentName>| {
            join_names(names.iter().map(|name| format!("{:?}", name.as_str())))
        };
        let overdue = quoted(&pending().flat_map(|request| &request.overdue).collect());
        let awaited = BTreeSet::from_iter(pending().flat_map(|request| &request.awaited));
        let unsettled = BTreeSet::from_iter(pending().flat_map(|request| &request.unsettled));
        let mut command = suggest("space retention");
        let members = join_names(awaited.into_iter().map(|key| self.name(*key)));
        let cause = match (pending().next()?.keeper, members, unsettled.first()) {
            _ if overdue.is_some() => {
                command = suggest("quarantine");
                format!("the overdue edits of {} to be readmitted or dismissed", overdue?)
            }
            (None, ..) => "a keeper, because the last one has departed; run `erase` again".to_owned(),
            (_, Some(members), _) => members,
            (_, None, Some(first)) => {
                command = suggest("erase").operand(first);
                format!("a second `erase` of {}", quoted(&unsettled)?)
            }
            (Some(keeper), None, None) => format!("the keeper {}", self.name(keeper)),
        };
        let mut warning = ERASURE_WAITS.warn(format!("an erasure in {:?} waits for {cause}", space.name));
        warning.command = command.to_string();
        Some(warning)
    }

    fn log_filling(&self, space: &SpaceReport) -> Option<Warning> {
        let used = Some(self.report.log_used_percent).filter(|used| *used >= 50)?;
        Some(LOG_FILLING.warn(format!("the membership log of {:?} is {used}% full", space.name)))
    }

    fn no_keeper(&self, space: &SpaceReport) -> Option<Warning> {
        let keepers = &self.retention.keepers;
        let may_have_more = self.awaits_sync.is_some() || !self.retention.unjoined_keepers.is_empty();
        if may_have_more || *keepers != self.retention.written_off_keepers {
            return None;
        }
        let (period, need) = match self.retention.policy.as_ref().and_then(RetentionPolicy::period) {
            Some(period) => (period, "has a retention policy"),
            // The longest period appoints a keeper without pruning anything more.
            None if self.retention.awaits_merge => {
                (RetentionPolicy::PERIOD_MAX, "differs between members until two prunes are merged")
            }
            None => return None,
        };
        let cause =
            if keepers.is_empty() { "no keeper is left" } else { "every keeper is written off or has left" };
        let mut warning = NO_KEEPER.warn(format!("{:?} {need}, but {cause}", space.name));
        let own = space.membership.as_ref();
        if let Some(own) = own.filter(|own| own.rights.iter().any(|right| right.covers(Role::Writer, None))) {
            // A written-off keeper may only be cut off. While it stays a keeper, its prunes are merged, not withdrawn.
            let standby = keepers.iter().filter(|keeper| **keeper != own.key);
            let named = [&own.key].into_iter().chain(standby).take(RetentionPolicy::KEEPERS_MAX);
            let command = suggest("space retention").operand(duration::exact(period));
            warning.command = named.fold(command, |command, key| command.option("--keeper", key)).to_string();
        }
        Some(warning)
    }

    fn invalid_prune(&self, space: &SpaceReport) -> Option<Warning> {
        let (id, prune) = self.retention.invalid_prune.zip(self.retention.last_prune)?;
        let mut warning = PRUNE_INVALID.warn(format!(
            "this node's last prune of {:?} no longer counts, because {} is no longer a keeper",
            space.name,
            self.name(prune.keeper)
        ));
        warning.command = suggest("space retention")
            .option("--accept-prune", starling_crdt::base::id::StatementId(id))
            .to_string();
        Some(warning)
    }

    pub(super) fn not_synced(&self, space: &SpaceReport, scope: Scope) -> Option<Warning> {
        let source = self.awaits_sync.filter(|_| space.membership.is_some())?;
        let name = &space.name;
        let cause = match source {
            WaitReason::Restored => {
                format!("this node was restored or copied, and has not synced {name:?} since")
            }
            WaitReason::Lost => format!(
                "this node has lost its store, so it counts as restored, and has not synced {name:?} since"
            ),
            WaitReason::Behind => {
                format!("this node has never synced {name:?} since it joined, and the fleet is not new")
            }
            _ => format!("this node has never synced {name:?}"),
        };
        let seeds = self.report.missing_seeds.iter().map(|address| format!("the seed {address}"));
        let members = join_names(self.report.awaited_members.iter().map(|key| self.name(*key)).chain(seeds));
        // A node `withholds` documents from all but its seeds, the addresses that it dials to find peers, while its
        // charter may lack a revocation. `is_own_seed` means that one of those addresses leads to the node itself.
        let awaited = match members {
            _ if self.report.withholds && self.report.is_own_seed => {
                "it exchanges no documents until a member shows that the previous \
                bootstrap secret was withdrawn: its own was issued without a node, and may lack revocations"
                    .to_owned()
            }
            _ if self.report.withholds => {
                "it waits for a current seed, and exchanges no documents with other members".to_owned()
            }
            Some(members) => format!("it waits for {members}"),
            None => "it waits for a current member".to_owned(),
        };
        let condition = match source {
            WaitReason::Founding => "the fleet is new or no member will answer",
            _ => "no member will answer",
        };
        Some(NOT_SYNCED.warn(format!(
            "{cause}; {awaited} ({ADD_PEER_ADVICE}); if {condition}, `{}` ends the wait",
            scope.command("starling dismiss not-synced")
        )))
    }

    /// Returns a description of an incident and the command that repairs it.
    fn describe(&self, incident: &IncidentKind) -> Option<(String, String)> {
        // `--all` would also list the changes of dismissed incidents, such as a thief's.
        let readmit = |affected: &Affected| match Vec::from_iter(&affected.authors)[..] {
            [author] => suggest("readmit").option("--author", author).flag("--dry-run").to_string(),
            _ => HIDDEN_CHANGES.command.to_owned(),
        };
        Some(match incident {
            IncidentKind::Excluded(removal, affected) => (
                format!("{} that statement {} did not accept", self.changes(affected)?, short(removal)),
                readmit(affected),
            ),
            IncidentKind::Cut(affected) => {
                (format!("{} that a fork cut off", self.changes(affected)?), readmit(affected))
            }
            IncidentKind::Kept(removal, affected) => (
                format!("{} that statement {} did not accept", self.changes(affected)?, short(removal))
                    .replacen(" change", " late change", 1),
                suggest("history").operand(affected.first_document.as_ref()?.as_str()).to_string(),
            ),
            IncidentKind::Struck(id, Struck::Membership(key)) => (
                format!("the admission of {} (key {}, statement {})", self.name(*key), short(key), short(id)),
                STRUCK.command.to_owned(),
            ),
            IncidentKind::Struck(id, Struck::Revocation(key)) => (
                format!("the revocation of {} (statement {})", self.name(*key), short(id)),
                suggest("revoke").operand(key).to_string(),
            ),
            IncidentKind::Struck(id, Struck::Close(invite)) => (
                format!("the close of invite {} (statement {})", short(invite), short(id)),
                suggest("invite close").operand(invite).to_string(),
            ),
            IncidentKind::Overdue(holders, affected) => (self.overdue(holders, affected)?, readmit(affected)),
            IncidentKind::RefusedPrune(keeper, document) => (
                format!("a prune by {} that would alter {:?}", self.name(*keeper), document.as_str()),
                suggest("compare").operand(keeper).option("--doc", document.as_str()).to_string(),
            ),
            IncidentKind::WithdrawnPrune(keeper) => (
                format!("a prune by the former keeper {}", self.name(*keeper)),
                PRUNE_WITHDRAWN.command.to_owned(),
            ),
            _ => return None,
        })
    }

    fn overdue(&self, holders: &[AuthorKey], affected: &Affected) -> Option<String> {
        // Only a holder knows the documents and the authors.
        let changes = self.changes(affected).unwrap_or_else(|| {
            let plural = |count: u64| if count == 1 { "" } else { "s" };
            let Affected { changes, documents, .. } = *affected;
            format!("{changes} change{} to {documents} document{}", plural(changes), plural(documents))
        });
        Some(format!(
            "{} whose history was pruned or erased (held by {}; `readmit` works only there)",
            changes.replacen(" change", " overdue change", 1),
            join_names(holders.iter().map(|key| self.name(*key)))?
        ))
    }

    fn changes(&self, affected: &Affected) -> Option<String> {
        let count = affected.changes;
        let first = affected.first_document.as_ref()?;
        let documents = match affected.documents {
            1 => format!("{:?}", first.as_str()),
            documents => format!("{documents} documents"),
        };
        let authors = join_names(affected.authors.iter().map(|key| self.name(*key)))?;
        Some(format!("{count} change{} to {documents} by {authors}", if count == 1 { "" } else { "s" }))
    }

    pub(crate) fn name(&self, key: AuthorKey) -> String {
        self.names.get(&key).cloned().unwrap_or_else(|| short_key(key))
    }
}
