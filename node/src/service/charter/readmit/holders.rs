//! Names the members that can restore an overdue edit.

use starling_api::Code;
use starling_crdt::base::id::{AuthorKey, SpaceId};
use starling_crdt::replica::IncidentKind;

use crate::service::{ServiceError, backend::Backend, roster::Roster};

pub(super) struct Holders {
    pub(super) roster: Roster,
    /// The other members that report overdue edits which were not dismissed.
    others: Vec<AuthorKey>,
}

impl Holders {
    pub(super) async fn load(node: &Backend, space: SpaceId) -> Result<Self, ServiceError> {
        let roster = Roster::load(node, space).await?;
        let mut others = Vec::new();
        for incident in node.recovery(space).await.incidents {
            if let IncidentKind::Overdue(holders, _) = incident.kind {
                others.extend(holders);
            }
        }
        others.retain(|key| roster.get(*key).is_some_and(|report| !report.this_node));
        Ok(Self { roster, others })
    }

    /// Points to the other holders if this node does not have the document or the change.
    pub(super) fn add_hint(&self, error: ServiceError) -> ServiceError {
        let Some(holder) = self.others.first().map(|key| self.roster.holder(*key).name) else { return error };
        let hint =
            format!("an overdue change can be readmitted only on a member that holds it, such as {holder}");
        let problem = error.into_problem();
        let is_absent = problem.status == 404 || problem.code == Code::UnknownHeads;
        (if is_absent { problem.with_hint(hint) } else { problem }).into()
    }
}
