//! Plans what an erasure of the old kind, or its cancellation, does to one document.

use std::collections::BTreeSet;

use crate::base::id::{Actor, StatementId};
use crate::base::time::WallTime;
use crate::document::{Base, Json, repeated_by};
use crate::history::{Source, Stream};
use crate::store::StoreError;
use crate::store::retention::{ChangeId, OverdueRecord, missed_value_hash, replaced_base_hash};
use crate::store::tables::FrontierRecord;
use crate::view::BuiltView;
use crate::view::retention::overdue::{author, of_base};
use crate::view::retention::plan::Rest;
use crate::view::retention::prefix::Prefix;
use crate::view::retention::{DocumentPrune, Erasures, Rules};

impl Rules {
    /// Keeps the value of a document whose history the keeper may have dropped for an erasure that is now cancelled.
    pub(in crate::view::retention) fn keep_cancelled_value(
        &self,
        source: Source<'_>,
        prefix: &Prefix,
        prune: &mut DocumentPrune,
    ) -> Result<(), StoreError> {
        // Other nodes may still list the original of a re-issue, which inside a new value would no longer count once.
        let mut repeats = BTreeSet::new();
        let mut stream = Stream::new(source, &prefix.tips, &prune.frontier)?;
        while let Some(group) = stream.next_group()? {
            for chunk in group.into_iter().map(|change| change.chunk) {
                if repeated_by(&chunk).next().is_some()
                    || chunk.dependencies.iter().any(|hash| repeats.contains(hash))
                {
                    repeats.insert(chunk.hash);
                }
            }
        }
        let shown =
            source.shorten(source.shown(&prune.frontier)?, |chunk| Ok(!repeats.contains(&chunk.hash)))?;
        let document = BuiltView::version(source, shown.clone())?.ok_or_else(|| source.damaged_base())?;
        let Some(value) = document.existing_value(None).map_err(|_| source.damaged_base())? else {
            return Ok(());
        };
        prune.overdue.retain(|edit| shown.get(&edit.id.actor).is_none_or(|tip| tip.seq < edit.id.seq));
        let is_gone = |(actor, tip): (&Actor, &FrontierRecord)| {
            prune.rejected.contains_key(actor) || prefix.tips.get(actor) == Some(tip)
        };
        if self.cancelled.last(source.name).is_some_and(|id| self.restored.contains(&id))
            && shown.iter().all(is_gone)
        {
            prune.value = Some(value);
        } else {
            let head = shown.into_iter().rfind(|(_, tip)| document.heads().contains(&tip.hash));
            prune.overdue.extend(head.map(|head| of_version(source, head, Some(&value), self)).transpose()?);
        }
        Ok(())
    }

    /// Replaces the records of the edits that a cancelled erasure lists with one of their result. The base may stem from
    /// that erasure's new value, which has those edits, so written again singly they would count twice.
    pub(in crate::view::retention) fn list_copied_edits_as_value(
        &self,
        source: Source<'_>,
        prune: &mut DocumentPrune,
    ) -> Result<(), StoreError> {
        let copied = self.cancelled.erased_changes(source, &prune.frontier)?;
        let is_copied = |edit: &OverdueRecord| copied.has(edit.id.actor, edit.id.seq);
        if !prune.overdue.iter().any(is_copied) {
            return Ok(());
        }
        let tips = source.shorten(source.shown(&prune.frontier)?, |chunk| Ok(copied.contains(chunk)))?;
        let document = BuiltView::version(source, tips.clone())?.ok_or_else(|| source.damaged_base())?;
        let value = document.existing_value(None).map_err(|_| source.damaged_base())?;
        let head = tips.iter().rfind(|(_, tip)| document.heads().contains(&tip.hash));
        if let Some(((actor, tip), value)) = head.zip(value) {
            prune.overdue.retain(|edit| tips.get(&edit.id.actor).is_none_or(|tip| tip.seq < edit.id.seq));
            prune.overdue.push(of_version(source, (*actor, *tip), Some(&value), self)?);
        }
        Ok(())
    }

    /// Plans the removal of these actors' first changes and of all that build on them. `None` if the document shows no
    /// other change, or if one builds on both.
    pub(crate) fn drop_rewrites(
        &self,
        source: Source<'_>,
        actors: &[Actor],
    ) -> Result<Option<DocumentPrune>, StoreError> {
        if actors.is_empty() {
            return Ok(None);
        }
        let (frontier, outline) = (source.frontier()?, source.outline()?);
        let shown = source.shown(&frontier)?;
        let mut dropped = BTreeSet::new();
        let mut shows_others = outline.is_some();
        let mut stream = Stream::new(source, &source.pruned()?, &frontier)?;
        while let Some(group) = stream.next_group()? {
            for chunk in group.into_iter().map(|change| change.chunk) {
                let on_dropped = chunk.dependencies.iter().filter(|hash| dropped.contains(*hash)).count();
                if on_dropped == 0 && !(chunk.seq == 1 && actors.contains(&chunk.actor)) {
                    shows_others |= shown.get(&chunk.actor).is_some_and(|tip| chunk.seq <= tip.seq);
                } else if on_dropped < chunk.dependencies.len() {
                    return Ok(None);
                } else {
                    dropped.insert(chunk.hash);
                }
            }
        }
        if !shows_others {
            return Ok(None);
        }
        let prefix = Prefix::select(source, outline.as_ref(), &frontier, |_, _| false)?;
        let prune =
            self.prune(source, (source.base()?.as_ref(), frontier), &prefix, Rest::Without(dropped))?;
        Ok(Some(DocumentPrune { base: outline, ..prune }))
    }

    /// Plans the removal of a document's whole history.
    pub(crate) fn erase(&self, source: Source<'_>) -> Result<DocumentPrune, StoreError> {
        let old = source.base()?;
        let frontier = source.frontier()?;
        let prefix = self.select(source, source.outline()?.as_ref(), &frontier)?;
        let mut prune = self.prune(source, (old.as_ref(), frontier), &prefix, Rest::Nothing)?;
        if let Some(unseen) = old.filter(|old| self.escapes_erasure(old)) {
            prune.overdue.extend(of_erased_base(&unseen, self.time, &self.erasures));
        } else if self.height > self.erasures.height(source.name, &self.pending) {
            // The same holds for the changes of a base that this node has not installed, because the erasure made it void.
            let erased = self.erasures.erased_changes(source, &prune.frontier)?;
            let unseen = prefix
                .tips
                .iter()
                .rfind(|(actor, tip)| prefix.last.contains_key(actor) && !erased.has(**actor, tip.seq));
            let record = unseen.map(|(actor, tip)| of_version(source, (*actor, *tip), None, self));
            prune.overdue.extend(record.transpose()?);
        }
        Ok(prune)
    }

    /// Returns true if a keeper that had not seen the erasure pruned changes that the issuer had not seen.
    pub(in crate::view::retention) fn escapes_erasure(&self, base: &Base) -> bool {
        let is_unlisted = |id: &ChangeId| id.seq > self.erasures.listed(&base.name, id.actor);
        // The erasure omits the actors that the issuer's base had forgotten, which an older base still has.
        let heights = self.ordered_from..=self.erasures.height(&base.name, &self.pending);
        // A keeper that had not seen the erasure may not have seen the issuer's baseline, whose height then means nothing.
        let is_seen = self.erasures.last(&base.name).is_none_or(|id| !self.unseen.contains(&id));
        let is_older = is_seen && heights.contains(&base.height) && self.lists_all(&base.name, &base.heads);
        !is_older && base.heads.iter().any(is_unlisted)
    }
}

/// Records that a base from before an erasure had unseen edits. They cannot be told from the erased values, so the
/// record has neither, and cannot be readmitted.
pub(in crate::view::retention) fn of_erased_base(
    base: &Base,
    since: WallTime,
    erasures: &Erasures,
) -> Option<OverdueRecord> {
    Some(OverdueRecord { to: Some(String::new()), ..of_base(base, since, erasures)? })
}

/// Reports a document that an erasure left with an older value, or with none. `value` is the lost one, if it is known.
pub(crate) fn of_missed(
    source: Source<'_>,
    value: Option<&Json>,
    since: WallTime,
    erasure: StatementId,
) -> Result<Option<OverdueRecord>, StoreError> {
    let Some(last) = source.frontier()?.pop_last() else { return Ok(None) };
    of_missed_change(source, last, value, since, erasure).map(Some)
}

/// Like [`of_missed`], if it is known which change the erasure's value lacks.
pub(crate) fn of_missed_change(
    source: Source<'_>,
    missed: (Actor, FrontierRecord),
    value: Option<&Json>,
    since: WallTime,
    erasure: StatementId,
) -> Result<OverdueRecord, StoreError> {
    let record = of_value(source, missed, value, since)?;
    let change = missed_value_hash(record.change);
    Ok(OverdueRecord { change, erasure: Some(erasure), is_missed: Some(true), ..record })
}

/// Records a version with this head like a replaced base. One without a `value` cannot be readmitted.
fn of_version(
    source: Source<'_>,
    head: (Actor, FrontierRecord),
    value: Option<&Json>,
    rules: &Rules,
) -> Result<OverdueRecord, StoreError> {
    let record = of_value(source, head, value, rules.time)?;
    Ok(OverdueRecord {
        change: replaced_base_hash(record.change),
        erasure: rules.erasures.last(source.name),
        ..record
    })
}

fn of_value(
    source: Source<'_>,
    (actor, tip): (Actor, FrontierRecord),
    value: Option<&Json>,
    since: WallTime,
) -> Result<OverdueRecord, StoreError> {
    Ok(OverdueRecord {
        change: tip.hash,
        id: ChangeId { actor, seq: tip.seq, serial: None },
        author: author(source, source.base()?.as_ref(), actor)?,
        time_seconds: since.0.div_euclid(1_000),
        since,
        order: (0, 0),
        from: "{}".to_owned(),
        to: Some(value.map(Json::to_text).unwrap_or_default()),
        intent: "~set".to_owned(),
        before: None,
        erasure: None,
        is_replaced_base: true,
        edit: None,
        is_automatic: None,
        commit: None,
        is_superseded: None,
        is_only_copy: None,
        withdrawn_heads: None,
        is_missed: None,
    })
}
