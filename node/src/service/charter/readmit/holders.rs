//! Decides which member may restore an *overdue* edit, one that needs pruned or erased history.
//!
//! Several members can hold the same edit. While a member runs a release before 0.4.0, the edit would apply twice if
//! two restored it at once.

use starling_api::{Code, Problem};
use starling_crdt::{
    charter::{Prefix, Role, covers},
    feature::Feature,
    id::{AuthorKey, DocumentName, SpaceId},
    replica::{IncidentKind, MemberReport},
    view::HiddenChange,
};

use crate::service::{
    ServiceError,
    backend::Backend,
    roster::{Roster, is_live},
};

pub(super) struct Holders {
    pub(super) roster: Roster,
    /// The other members that report overdue edits which were not dismissed.
    others: Vec<AuthorKey>,
    takes_turns: bool,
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
        Ok(Self { takes_turns: !roster.all_support(Feature::RELEASE_0_4), roster, others })
    }

    /// Refuses an overdue edit that a live member may hold too, if that member goes first.
    pub(super) fn check_turn(&self, name: &DocumentName, hidden: &HiddenChange) -> Result<(), ServiceError> {
        let Some(own) = self.roster.this_node().filter(|_| hidden.is_overdue && self.takes_turns) else {
            return Ok(());
        };
        let scope = Prefix::new(name.as_str()).ok();
        let may_write = |report: &&MemberReport| covers(&report.member.rights, Role::Writer, scope.as_ref());
        // The author goes first, then admins, then the lowest key.
        let rank = |report: &&MemberReport| {
            let key = report.member.key;
            (key != hidden.author, !covers(&report.member.rights, Role::Admin, None), key)
        };
        let live =
            self.others.iter().filter_map(|key| self.roster.get(*key)).filter(|report| is_live(report));
        let Some(first) = live.filter(may_write).min_by_key(rank).filter(|first| rank(first) < rank(&own))
        else {
            return Ok(());
        };
        let first = self.roster.holder(first.member.key).name;
        let detail =
            format!("{first} holds overdue edits too, and an edit that two members readmit applies twice");
        Err(Problem::new(Code::PreconditionFailed, detail)
            .with_hint(format!("readmit on {first} first; afterwards, run it here for any edits that remain"))
            .into())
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
