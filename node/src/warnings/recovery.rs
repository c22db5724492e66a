//! Warnings about hidden changes, struck statements and a missing first sync. Each names its cause and the command
//! that repairs it.

use std::collections::BTreeMap;

use starling_api::{
    status::Warning,
    warning::{HIDDEN_CHANGES, LATE_CHANGES, NOT_SYNCED, STRUCK, WarningKind},
};
use starling_crdt::{
    charter::Struck,
    id::AuthorKey,
    replica::{Affected, IncidentKind, Recovery, SpaceReport},
};

use super::{join_names, shell_quote, short_key};
use crate::sync_record::Reason;

/// The recovery state of one space.
#[derive(Default)]
pub(crate) struct RecoverySnapshot {
    pub(crate) report: Recovery,
    pub(crate) awaits_sync: Option<Reason>,
    /// The names of current and former members, if there are incidents.
    pub(crate) names: BTreeMap<AuthorKey, String>,
}

/// Returns the warning that reports an incident.
pub(crate) fn warning_for(incident: &IncidentKind) -> WarningKind {
    match incident {
        IncidentKind::Kept(..) => LATE_CHANGES,
        IncidentKind::Struck(..) => STRUCK,
        _ => HIDDEN_CHANGES,
    }
}

impl RecoverySnapshot {
    /// `space_flag` is appended to each command.
    pub(super) fn warnings(&self, space: &SpaceReport, space_flag: &str) -> Vec<Warning> {
        let kinds = [(STRUCK, "struck in"), (HIDDEN_CHANGES, "hidden in"), (LATE_CHANGES, "shown in")];
        let of_kind = |(kind, heading): (WarningKind, &str)| {
            let incidents = self.report.incidents.iter().map(|incident| &incident.kind);
            let described = incidents.filter(|incident| warning_for(incident) == kind);
            let (phrases, commands): (Vec<_>, Vec<_>) =
                described.filter_map(|incident| self.describe(incident)).unzip();
            let mut warning =
                kind.warn(format!("{heading} {:?}: {}", space.name, join_names(phrases.into_iter())?));
            warning.command = commands.into_iter().next()? + space_flag;
            Some(warning)
        };
        kinds.into_iter().filter_map(of_kind).chain(self.not_synced(space)).collect()
    }

    fn not_synced(&self, space: &SpaceReport) -> Option<Warning> {
        let (reason, name) = (self.awaits_sync.filter(|_| space.membership.is_some())?, &space.name);
        Some(NOT_SYNCED.warn(match reason {
            _ if self.report.withholds => format!(
                "this node exchanges no documents of {name:?} until a member shows that the previous bootstrap \
                 secret was withdrawn: its own was issued without a node, and may lack revocations"
            ),
            Reason::Restored => format!("this node was restored or copied, and has not synced {name:?} since"),
            Reason::Bootstrapped | Reason::Joined => format!("this node has never synced {name:?}"),
        }))
    }

    /// Returns a description of an incident and the command that repairs it.
    fn describe(&self, incident: &IncidentKind) -> Option<(String, String)> {
        let readmit = HIDDEN_CHANGES.command.to_owned();
        Some(match incident {
            IncidentKind::Excluded(removal, affected) => {
                (format!("{} that statement {removal:.12} did not accept", self.changes(affected)?), readmit)
            }
            IncidentKind::Cut(affected) => {
                (format!("{} that a fork cut off", self.changes(affected)?), readmit)
            }
            IncidentKind::Kept(removal, affected) => {
                (
                    format!("{} that statement {removal:.12} did not accept", self.changes(affected)?)
                        .replacen(" change", " late change", 1),
                    format!("starling history {}", shell_quote(affected.first_document.as_ref()?.as_str())),
                )
            }
            IncidentKind::Struck(id, Struck::Membership(key)) => (
                format!("the admission of {} (statement {id:.12})", self.name(*key)),
                format!("starling grant {key}"),
            ),
            IncidentKind::Struck(id, Struck::Revocation(key)) => (
                format!("the revocation of {} (statement {id:.12})", self.name(*key)),
                format!("starling revoke {key}"),
            ),
            IncidentKind::Struck(id, Struck::Close(invite)) => (
                format!("the close of invite {invite:.12} (statement {id:.12})"),
                format!("starling invite close {invite:.12}"),
            ),
            _ => return None,
        })
    }

    fn changes(&self, affected: &Affected) -> Option<String> {
        let (count, first) = (affected.changes, affected.first_document.as_ref()?);
        let documents = match affected.documents {
            1 => format!("{:?}", first.as_str()),
            documents => format!("{documents} documents"),
        };
        let authors = join_names(affected.authors.iter().map(|key| self.name(*key)))?;
        Some(format!("{count} change{} to {documents} by {authors}", if count == 1 { "" } else { "s" }))
    }

    fn name(&self, key: AuthorKey) -> String {
        self.names.get(&key).cloned().unwrap_or_else(|| short_key(key))
    }
}
