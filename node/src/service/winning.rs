//! Refuses `set --wins` while a member may be older than 0.7.0, and names that member.
//!
//! The replica enforces this too, but its refusal has no names, and comes too late for the other lines of a batch.

use starling_api::{Code, Problem, space::Role};
use starling_crdt::feature::Feature;

use super::warnings::{join_names, with_version};
use super::{Service, ServiceError, access::Part, roster::Roster};

impl Service {
    pub(crate) async fn check_may_win(&self, space: &str) -> Result<(), ServiceError> {
        let (node, space) = self.authorize_space(Role::Writer, space, Part::Summary)?;
        let roster = Roster::load(node, space).await?;
        let older = join_names(roster.lacking(Feature::RELEASE_0_7).map(with_version));
        older.map_or(Ok(()), |names| Err(beside_older(&format!("these may not: {names}"))))
    }
}

pub(super) fn beside_older(members: &str) -> ServiceError {
    let detail =
        format!("nothing was written, because a write can win only if every member runs 0.7.0; {members}");
    let hint = "start or upgrade them; until then, --always records the write, but a concurrent write can still beat it";
    Problem::new(Code::PreconditionFailed, detail).with_hint(hint).into()
}
