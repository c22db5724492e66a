//! Undoes the effects of an erasure that a revocation of its issuer has cancelled.
//!
//! The erased history returns from the members that never applied the erasure. The erasure's new value, its *rewrite*,
//! is a copy of that history, so a document that showed both would count its increments twice. The same holds if
//! the erasure stands, and the revoking node has written the value itself because it lacked the rewrite.

use super::writer_of;
use crate::base::id::{Actor, AuthorKey, DocumentName};
use crate::base::time::WallTime;
use crate::charter::{Charter, StatementBody, VerifiedStatement};
use crate::document::Annotation;
use crate::history::Source;
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::refusal::Refusal;
use crate::replica::retention::apply::{IfEmpty, apply_prune};
use crate::replica::retention::{Context, Progress, Retention};
use crate::replica::state::step::Step;
use crate::store::retention::Kind;
use crate::store::tables::SpaceIndex;
use crate::store::{StoreError, Table};
use crate::view::ERASED_MESSAGE;
use crate::view::retention::Deleted;

const OUTDATED_REVOCATION: &str = "changes at once: the member has just erased a document; revoke it again";

impl Retention {
    /// Returns true if a document may get a rewrite beside another copy of its history.
    pub(crate) fn may_have_rival_rewrite(&self, charter: &Charter, name: &DocumentName) -> bool {
        let writer = self.terms.erasures.last(name).and_then(|erasure| writer_of(charter, erasure));
        self.terms.cancelled.last(name).is_some() || writer.is_some_and(|writer| !charter.is_member(writer))
    }

    /// Refuses a revocation that was planned before this node replaced a history with a rewrite by its member. It would
    /// hide the rewrite, and leave no copy of the document. It refuses only once, so that no member can put it off.
    pub(crate) fn check_revocations(&mut self, plan: &[VerifiedStatement]) -> Result<(), Refusal> {
        for statement in plan {
            if let StatementBody::Revoke(revoke) = &statement.body
                && let Some(rewritten) = self.rewritten_at.get_mut(&revoke.member)
                && rewritten.take_if(|at| statement.time <= *at).is_some()
            {
                return Err(Refusal::TooMany { what: OUTDATED_REVOCATION });
            }
        }
        Ok(())
    }

    pub(in crate::replica::retention) fn on_rewrite(&mut self, writer: AuthorKey, now: WallTime) {
        if let Some(at) = self.rewritten_at.entry(writer).or_insert(Some(now)) {
            *at = now;
        }
    }

    /// Installs the baseline again once a peer offers it, because a cancelled erasure may have dropped bases.
    pub(super) fn refetch_bases(&mut self, step: &mut Step<'_>, index: SpaceIndex) {
        if self.installed.is_some() && self.progress == Progress::Complete {
            self.progress = Progress::Damaged;
            step.transaction.put_bytes(Table::Meta, Kind::Unfinished.key(index, &[]), Vec::new());
        }
    }
}

/// Returns true if an actor's first change to a document is the rewrite of a cancelled erasure, or of a revoked
/// writer.
fn is_rewriter(
    writer: &impl DocumentWriter,
    step: &Step<'_>,
    name: &DocumentName,
    actor: Actor,
) -> Result<bool, StoreError> {
    let space = writer.space();
    let first = Source { store: &step.transaction, space: space.index, name }.chunk(actor, 1)?;
    if !first
        .is_some_and(|it| it.dependencies.is_empty() && Annotation::of(&it).message() == Some(ERASED_MESSAGE))
    {
        return Ok(false);
    }
    let Some(incarnation) = writer.incarnation(step, actor)? else { return Ok(false) };
    let Some(cites) = space.charter.past_of(incarnation.tips()) else { return Ok(false) };
    let standing = space.retention.terms.erasures.last(name);
    let is_repeated =
        |id| standing.is_some_and(|last| space.charter.past_of(&[last]).is_some_and(|cites| cites(id)));
    let author = incarnation.author();
    if standing.is_some_and(|last| cites(last) && writer_of(&space.charter, last) == Some(author)) {
        return Ok(!space.charter.is_member(author));
    }
    let mut cancelled = space.charter.cancelled_erasures();
    Ok(cancelled.any(|(id, erasure, _)| erasure.writer == author && cites(id) && !is_repeated(id)))
}

/// Makes a shown rewrite overdue, with the edits that build on it, if the document shows another history too. Their
/// authors then write those edits again.
///
/// Both histories stay if a change builds on both, as one by a release before 0.8.0 can.
pub(crate) fn drop_cancelled_rewrites(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    name: &DocumentName,
) -> Result<(), Refusal> {
    if !writer.space().retention.may_have_rival_rewrite(&writer.space().charter, name) {
        return Ok(());
    }
    writer.flush(step, name)?;
    let source = Source { store: &step.transaction, space: writer.space().index, name };
    // A revocation never accepts the rewrite of an erasure that it cancels, even while it waits for a baseline.
    let is_cancelled = writer.space().retention.terms.erasures.last(name).is_none();
    let mut rewriters = Vec::new();
    for actor in source.shown_frontier()?.into_keys() {
        // A rewrite that the revocation accepts is the document's value, whatever an old copy still has.
        if is_rewriter(writer, step, name, actor)?
            && (is_cancelled
                || writer
                    .space_mut()
                    .cutoff(source.store, name, actor)?
                    .is_some_and(|cutoff| cutoff.seq == 0))
        {
            rewriters.push(actor);
        }
    }
    let space = writer.space();
    let rules = space.retention.rules(Context::of(space), step.now, writer.own_key(), None, Deleted::Drop);
    match rules.drop_rewrites(source, &rewriters)? {
        Some(prune) => apply_prune(writer, step, name, &prune, IfEmpty::Report),
        None => Ok(()),
    }
}
