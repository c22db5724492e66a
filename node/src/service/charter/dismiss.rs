//! Dismisses the warnings about incidents such as hidden changes, about a missing first sync, and about absent members.
//!
//! Every node raises the same warning for an incident, so an admin's dismissal is a signed statement and replicates. It
//! covers only the incidents that this node knows: one that grows afterwards raises the warning again.

use starling_api::{
    Code,
    recovery::{Dismiss, Dismissed},
    space::Role,
    warning::NOT_SYNCED,
};
use starling_crdt::admin::PlanError;

use super::{Signing, key};
use crate::service::access::Part;
use crate::service::roster::Roster;
use crate::service::warnings::recovery::INCIDENT_WARNINGS;
use crate::service::warnings::warning_for;
use crate::service::{Service, ServiceError, refused};
use starling_api::Problem;
use starling_api::warning::MEMBERS_AWAY;
use starling_crdt::admin::Planner;
use starling_crdt::base::feature::Release;
use starling_crdt::charter::Draft;
use starling_crdt::protocol::membership::State;

impl Service {
    /// Dismisses a warning: on every node if an admin signs, and otherwise on this one. `not-synced` is always this
    /// node's own, and declares its copy up to date.
    pub async fn dismiss(&self, space: &str, request: Dismiss) -> Result<Dismissed, ServiceError> {
        let (node, space) = self.authorize_space(Role::Admin, space, Part::Whole)?;
        let mut dismissed = Dismissed::default();
        let is_write_off = request.code == MEMBERS_AWAY.code;
        if is_write_off == request.members.is_empty() {
            return Err(refused(
                Code::BadRequest,
                "members-away needs the members to write off, and no other warning takes any",
            ));
        }
        if request.code == NOT_SYNCED.code {
            dismissed.incidents = node.freshness().dismiss(space).await?.into();
            return Ok(dismissed);
        }
        if !is_write_off && !INCIDENT_WARNINGS.iter().any(|kind| kind.code == request.code) {
            let detail = "only hidden-changes, late-changes, struck, prune-refused, prune-withdrawn, not-synced and members-away can be dismissed";
            return Err(refused(Code::BadRequest, detail));
        }
        let recovery = node.recovery(space).await;
        let signing = Signing { issuer: request.issuer.as_deref().map(key).transpose()?, dry_run: false };
        signing.await_issuer(node, space, super::USE_KNOWN_KEY).await?;
        let issuer = signing.issuer.unwrap_or(node.key());
        let planned = signing.run(node, space, move |planner, roster| {
            let is_admin = planner.charter().is_admin(issuer);
            if request.issuer.is_some() && !is_admin {
                return Err(PlanError::NotAdmin.into());
            }
            let mut incidents = recovery.incidents;
            if is_admin {
                incidents.extend(recovery.dismissed_locally);
            }
            incidents.retain(|incident| warning_for(&incident.kind).code == request.code);
            let drafts = if is_write_off {
                write_off(planner, roster, &request)?
            } else {
                planner.dismiss(incidents.iter().map(|incident| incident.id))?.drafts
            };
            let ends_grace = is_write_off && planner.charter().release_min() > Release::PREVIOUS;
            Ok(((is_admin, incidents.len() + request.members.len(), ends_grace), drafts))
        });
        let ((every_node, count, ends_grace), signed) = planned.await?;
        dismissed.ends_grace = ends_grace;
        dismissed.incidents = count as u64;
        dismissed.every_node = every_node;
        dismissed.drafts = signed.drafts;
        Ok(dismissed)
    }
}

fn write_off(planner: &Planner<'_>, roster: &Roster, request: &Dismiss) -> Result<Vec<Draft>, ServiceError> {
    let find = |text: &String| {
        let key = super::find_member(planner.charter(), roster, text)?;
        match roster.get(key).filter(|_| planner.charter().is_member(key)) {
            None => Err(refused(Code::UnknownPeer, format!("{text:?} is not a member"))),
            Some(report) if report.this_node || report.state == Some(State::Alive) => {
                let problem = Problem::new(Code::PreconditionFailed, format!("{text:?} is alive"));
                Err(problem
                    .with_hint("only a member that is gone can be written off; see `starling members`")
                    .into())
            }
            Some(_) => Ok(key),
        }
    };
    let members = request.members.iter().map(find).collect::<Result<Vec<_>, _>>()?;
    Ok(planner.write_off(&members, request.force)?.drafts)
}
