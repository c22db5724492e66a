//! Late changes: changes by a removed key that the removal did not accept. They are quarantined, unless a member has
//! built on them. This module reports them and restores one on request.

use starling_api::{
    Code, Problem,
    charter::{KeptRun, LateChanges, LateQuery, Readmit},
    space::Role,
};
use starling_crdt::{
    admin::{LateRun, late_runs},
    charter::Charter,
    id::{ChangeHash, DocumentName, SpaceId},
    replica::Command,
    store::{Table, tables::walk_prefix},
    view::Reader,
};

use crate::service::{Service, ServiceError, access::Part, read, roster::PREFIX_DIGITS_MIN};

/// Maximum number of items in one response. Each is a range of one actor's changes.
const RUNS_MAX: usize = 1_000;

impl Service {
    /// Counts the changes that removals did not accept, and lists those that stay because a member built on them.
    pub async fn late_changes(&self, space: &str, query: LateQuery) -> Result<LateChanges, ServiceError> {
        let (node, space) = self.authorize_space(Role::Reader, space, Part::of(query.doc.as_deref()))?;
        node.run_blocking(move |reader| late_changes(reader, space, &query)).await?
    }

    /// Restores a change that a revocation quarantined, together with the changes it depends on.
    pub async fn readmit(&self, space: &str, mut request: Readmit) -> Result<Readmit, ServiceError> {
        let (node, space, document) = self.authorize_document(Role::Admin, space, &request.doc)?;
        let (name, text) = (document.clone(), request.change.clone());
        let change = node.run_blocking(move |reader| find_quarantined(reader, space, &name, &text)).await??;
        node.command(space, Command::Readmit { document, change }).await?;
        request.change = change.to_string();
        Ok(request)
    }
}

/// [`Service::late_changes`] for any store.
pub fn late_changes(reader: &Reader, space: SpaceId, query: &LateQuery) -> Result<LateChanges, ServiceError> {
    let document = query.doc.as_deref().map(read::document_name).transpose()?;
    let author = query.author.as_deref().map(super::key).transpose()?;
    let (store, space) = (reader.store().snapshot()?, reader.space(space)?);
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
    (kept.doc, kept.removal) = (run.document.to_string(), run.removal.to_string());
    (kept.author, kept.actor) = (run.author.to_string(), run.actor.to_string());
    (kept.first_seq, kept.changes) = (run.first_seq, run.kept);
    kept
}

fn find_quarantined(
    reader: &Reader,
    space: SpaceId,
    name: &DocumentName,
    text: &str,
) -> Result<ChangeHash, ServiceError> {
    reader.document(space, name)?;
    let (prefix, mut found) = (reader.space(space)?.index.document_rows(name), Vec::new());
    walk_prefix(reader.store(), Table::Quarantine, &prefix, |key, _| {
        let hash = ChangeHash::from_slice(&key[prefix.len()..]);
        found.extend(
            hash.filter(|hash| text.len() >= PREFIX_DIGITS_MIN && hash.to_string().starts_with(text)),
        );
        Ok(())
    })?;
    let (code, count) = match found[..] {
        [one] => return Ok(one),
        [] => (Code::UnknownHeads, "no"),
        _ => (Code::AmbiguousHeads, "more than one"),
    };
    let problem = Problem::new(code, format!("{count} quarantined change of {name:?} matches {text:?}"));
    Err(problem.with_hint("`starling quarantine` lists them").into())
}
