//! Plans an erasure of the old kind (see `retention::rewrites`). Only a repetition ends one whose writer is lost.

use std::collections::BTreeSet;

use super::{Erased, entry_without_changes};
use crate::admin::{Plan, PlanError, Planner};
use crate::base::id::{AuthorKey, ChangeHash, StatementId};
use crate::charter::{Accepted, Erasure, StatementBody};
use crate::document::repeated_by;
use crate::history::{Frontier, ItemKey, Source, Stream};
use crate::store::StoreError;
use crate::view::BuiltView;
use crate::view::retention::{check_rewrite, original_entry};

impl Planner<'_> {
    /// Returns true if one of these erasures covers one of the documents.
    ///
    /// # Errors
    /// An error of the store.
    pub fn repeats(&self, erased: &Erased, erasures: &[StatementId]) -> Result<bool, StoreError> {
        let entries = self
            .charter
            .erasures()
            .filter(|(id, ..)| erasures.contains(id))
            .flat_map(|(.., entries)| entries);
        let covered = BTreeSet::from_iter(entries.map(|entry| entry.item.document()));
        if covered.is_empty() {
            return Ok(false);
        }
        let (names, absent) = self.erased_names(erased)?;
        Ok(names.iter().chain(&absent).any(|name| covered.contains(&ItemKey::range_of(name).0.document())))
    }

    /// Plans the erasure of every change to some documents that this store holds. `node` is the key of the node that
    /// owns the store. The plan must be submitted there, because that node writes the present values again.
    ///
    /// # Errors
    /// [`PlanError::NotAdmin`], [`PlanError::NothingToErase`], [`PlanError::NotWritable`], [`PlanError::TooLarge`], or an
    /// error of the store.
    pub fn erase_by_rewrite(&self, erased: &Erased, node: AuthorKey) -> Result<Plan, PlanError> {
        if !self.charter.is_admin(self.issuer) {
            return Err(PlanError::NotAdmin);
        }
        let mut plan = Plan::default();
        let mut entries = Vec::new();
        let (mut names, absent) = self.erased_names(erased)?;
        for name in &names {
            let source = Source { store: self.store, space: self.index, name };
            plan.changes += source.record()?.map_or(0, |record| record.changes);
            let tips = self.erased_tips(source, node)?;
            entries.extend(tips.iter().map(|(actor, tip)| Accepted::new(name, *actor, tip.seq, tip.hash)));
            entries.extend(tips.is_empty().then(|| entry_without_changes(name)));
            // A backup, or a member that is away, may still hold the originals of the edits that were written again.
            entries.extend(repeated(source, &tips)?.into_iter().map(|change| original_entry(name, change)));
        }
        entries.extend(absent.iter().map(entry_without_changes));
        let mut drafts = self.drafts();
        let frontier = drafts.frontier(entries).ok_or(PlanError::NothingToErase)?;
        // The height increases with each baseline. It is recorded because the frontier omits what was already pruned.
        let height = self.installed()?.map_or(0, |header| header.height);
        drafts.push(StatementBody::Erasure(Erasure { frontier, height, writer: node }));
        plan.documents = names.len() as u64;
        names.extend(absent);
        Ok(Plan { drafts: drafts.finish(), erased: names, ..plan })
    }

    /// The tips that an erasure lists for a document. Checks that `node` can write its value as one change.
    fn erased_tips(&self, source: Source<'_>, node: AuthorKey) -> Result<Frontier, PlanError> {
        let name = source.name;
        let mut tips = source.frontier()?;
        if source.record()?.is_none_or(|record| record.deleted) {
            return Ok(tips);
        }
        if !self.charter.may_write(node, name) {
            return Err(PlanError::NotWritable(name.clone()));
        }
        let unreadable = || StoreError::Corrupt(format!("document {name:?} cannot be built"));
        let shown = source.shown_frontier()?;
        let document = BuiltView::valid_part(source, shown.clone())?.ok_or_else(unreadable)?;
        check_rewrite(document.read(None, None).map_err(|_| unreadable())?, self.time)
            .map_err(|_| PlanError::TooLarge(name.clone()))?;
        // Changes are validated after they are stored. One that cannot be applied is not part of the new value, so
        // listing it would drop its edit silently on the nodes that can still apply it.
        let valid = document.tips();
        for (actor, _) in shown.iter().filter(|(actor, tip)| valid.get(actor) != Some(tip)) {
            tips.remove(actor);
            tips.extend(valid.get(actor).map(|tip| (*actor, *tip)));
        }
        Ok(tips)
    }
}

/// The changes that a document's shown changes up to `tips` wrote again, and their undos. The edit of a later one is not
/// in the new value, and must become overdue.
fn repeated(source: Source<'_>, tips: &Frontier) -> Result<Vec<ChangeHash>, StoreError> {
    let mut stream = Stream::new(source, &source.pruned()?, &source.shown_frontier()?)?;
    let mut found = Vec::new();
    while let Some(group) = stream.next_group()? {
        let chunks = group.iter().map(|change| &change.chunk);
        found.extend(
            chunks
                .filter(|it| tips.get(&it.actor).is_some_and(|tip| it.seq <= tip.seq))
                .flat_map(repeated_by),
        );
    }
    Ok(found)
}
