//! Reports the late changes of removed keys.
//!
//! They are quarantined, unless a member has built on them.

use starling_api::{
    charter::{KeptRun, LateChanges, LateQuery},
    space::Role,
};
use starling_crdt::admin::{LateRun, late_runs};
use starling_crdt::base::id::SpaceId;
use starling_crdt::charter::Charter;
use starling_crdt::view::Reader;

use crate::service::{Service, ServiceError, access::Part, read};

/// Maximum number of items in one response. Each is a range of one actor's changes.
const RUNS_MAX: usize = 1_000;

impl Service {
    /// Counts the changes that removals did not accept, and lists those that stay because a member built on them.
    pub async fn late_changes(&self, space: &str, query: LateQuery) -> Result<LateChanges, ServiceError> {
        let caller = self.allow_stale();
        let (node, space) = caller.authorize_space(Role::Reader, space, Part::of(query.doc.as_deref()))?;
        node.run_blocking(move |reader| late_changes(reader, space, &query)).await?
    }
}

/// [`Service::late_changes`] for any store.
pub fn late_changes(reader: &Reader, space: SpaceId, query: &LateQuery) -> Result<LateChanges, ServiceError> {
    let document = query.doc.as_deref().map(read::document_name).transpose()?;
    let author = query.author.as_deref().map(super::key).transpose()?;
    let store = reader.store().snapshot()?;
    let space = reader.space(space)?;
    let mut late = LateChanges::default();
    late_runs(&*store, space.index, &Charter::load(&*store, &space)?, document.as_ref(), |run| {
        if author.is_none_or(|author| author == run.author) {
            late.kept += run.kept;
            late.quarantined += run.quarantined;
            late.items.extend((run.kept > 0 && late.items.len() < RUNS_MAX).then(|| kept(&run)));
        }
    })?;
    Ok(late)
}

fn kept(run: &LateRun) -> KeptRun {
    let mut kept = KeptRun::default();
    kept.doc = run.document.to_string();
    kept.removal = run.removal.to_string();
    kept.author = run.author.to_string();
    kept.actor = run.actor.to_string();
    kept.first_seq = run.first_seq;
    kept.changes = run.kept;
    kept
}
