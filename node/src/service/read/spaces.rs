//! Space summaries computed from the store, for a node that is not running.

use starling_api::space::{JoinState, Space};
use starling_crdt::base::id::{AuthorKey, SpaceId};
use starling_crdt::charter::{Charter, Genesis};
use starling_crdt::store::Totals;
use starling_crdt::store::tables::record;
use starling_crdt::view::Reader;

use crate::service::{error::ServiceError, report};

/// Summarizes a space as the member `own` sees it.
pub fn space_summary(reader: &Reader, id: SpaceId, own: Option<AuthorKey>) -> Result<Space, ServiceError> {
    let stored = reader.space(id)?;
    let genesis: Genesis = record(&stored.genesis, "genesis")?;
    let charter = Charter::load(reader.store(), &stored)?;
    let Totals { documents, changes, bytes, .. } = reader.totals(id)?;
    let member = own.and_then(|own| charter.member(own));
    let right = member.as_ref().and_then(|member| report::strongest(&member.rights));
    Ok(Space {
        id: id.to_string(),
        name: genesis.name().as_str().to_owned(),
        founders: genesis.founders().iter().map(ToString::to_string).collect(),
        state: if member.is_some() { JoinState::Joined } else { JoinState::Joining },
        role: right.map(|right| report::role_of_core(right.role)),
        prefix: report::prefix_text(right),
        documents,
        changes,
        bytes,
        bytes_max: None,
        members: charter.nodes().count() as u64,
        level: Some(charter.release_min().to_string()),
        fingerprint: None,
        join_refused: None,
        created: report::time(genesis.time()),
        unconfirmed: None,
    })
}
