//! Builds the records of overdue edits, so that pruning and erasure lose no write silently.
//!
//! A base or a value that is lost in a merge or an erasure gets a record too.
//!
//! A record has either an encoded `edit`, or JSON values in `from` and `to`. There, `to` is `None` for a deletion and
//! empty if there is no value, and the intent `~set` marks a write of the whole value. `order` sorts the records
//! causally; it starts with 0 for a base or lost value, which therefore precedes every change.

use std::collections::{BTreeMap, BTreeSet};

use super::EXPIRED_MESSAGE;
use super::{Erasures, Rules};
use crate::base::codec;
use crate::base::id::{Actor, AuthorKey, ChangeHash, DocumentName, StatementId};
use crate::base::time::WallTime;
use crate::document::{Annotations, Base, Document, Json, Matching, ReadError, Resolution, SavedEdit};
use crate::history::chunk::ChangeChunk;
use crate::history::incarnation::Incarnation;
use crate::history::{Source, StoredChange};
use crate::store::retention::{ChangeId, DECISIONS_SUFFIX, OverdueRecord, replaced_base_hash};
use crate::store::tables::record;
use crate::store::{StoreError, Table};
use crate::view::ERASED_MESSAGE;

/// The author of an actor that has a stored change or a change in the base.
pub(super) fn author(source: Source<'_>, base: Option<&Base>, actor: Actor) -> Result<AuthorKey, StoreError> {
    if let Some(author) = base.and_then(|base| base.authors.get(&actor)) {
        return Ok(*author);
    }
    let row = source.store.value(Table::Incarnations, &source.space.incarnation(actor))?;
    Ok(record::<Incarnation>(&row.unwrap_or_default(), "incarnation")?.author)
}

/// Saves the value of a base that another replaces.
pub(super) fn of_base(base: &Base, since: WallTime, erasures: &Erasures) -> Option<OverdueRecord> {
    let id = *base.heads.iter().max_by_key(|id| id.actor)?;
    let tips = base.snapshot.floor().tips;
    Some(OverdueRecord {
        change: replaced_base_hash(tips.get(&id.actor)?.hash),
        id,
        author: *base.authors.get(&id.actor)?,
        time_seconds: base.snapshot.latest_time,
        since,
        order: (0, base.height),
        from: "{}".to_owned(),
        to: Document::restore(&base.snapshot)?.existing_value(None).ok()?.as_ref().map(Json::to_text),
        intent: "~set".to_owned(),
        before: None,
        erasure: erasures.last(&base.name),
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

/// Saves the value of a base whose prune is withdrawn.
pub(super) fn of_withdrawn_base(base: &Base, since: WallTime, erasures: &Erasures) -> Option<OverdueRecord> {
    Some(OverdueRecord { withdrawn_heads: Some(base.heads.clone()), ..of_base(base, since, erasures)? })
}

/// Stands for a pruned deletion that lost to this base. Its change and its author are gone, so the record has a hash of
/// its own and names the keeper that pruned it.
pub(super) fn of_lost_deletion(
    base: &Base,
    keeper: AuthorKey,
    since: WallTime,
    erasures: &Erasures,
) -> Option<OverdueRecord> {
    let kept = of_base(base, since, erasures).filter(|kept| kept.to.is_some())?;
    let change = ChangeHash(codec::Signable::new("starling/lost-deletion").bytes(&kept.change.0).hash());
    Some(OverdueRecord { change, author: keeper, to: None, ..kept })
}

/// Applies changes in causal order, and saves the edit of each.
pub(super) struct Recorder {
    document: Document,
    annotations: Annotations,
    /// The conflicts that each applied change has settled.
    resolutions: BTreeMap<ChangeHash, Vec<Resolution>>,
    /// True if the document itself records decisions about overdue edits.
    holds_decisions: bool,
    /// Number of changes recorded. It orders a deletion and the next change, whose counters are equal.
    count: u64,
    expiring_keepers: BTreeSet<AuthorKey>,
    /// True if the new base may lack changes of the old one, because it is a rival's.
    may_lose_base: bool,
    /// True if it does lack some, because the old one's prune is withdrawn. The edits are then held with the old base,
    /// since an insertion would land in the wrong place without it.
    is_withdrawn: bool,
    /// The changes so far; `None` if the document is being erased, and so gets a new history.
    overdue: Option<BTreeSet<ChangeHash>>,
    since: WallTime,
    erasure: Option<StatementId>,
    has_cancelled_erasure: bool,
}

impl Recorder {
    pub(super) fn new(document: Document, rules: &Rules, name: &DocumentName, old: Option<&Base>) -> Self {
        let is_withdrawn = old.is_some_and(|old| !rules.lists_all(name, &old.heads));
        // A base whose baseline has a height below `ordered_from` may be a rival's.
        let may_lose_base = is_withdrawn || old.is_some_and(|old| old.height < rules.ordered_from);
        let erasure = rules.erasures.last(name);
        let overdue = erasure.is_none_or(|erasure| !rules.pending.contains(&erasure)).then(BTreeSet::new);
        Self {
            document,
            annotations: Annotations::default(),
            resolutions: BTreeMap::new(),
            holds_decisions: name.as_str().ends_with(DECISIONS_SUFFIX),
            count: 0,
            expiring_keepers: rules.expiring_keepers.clone(),
            may_lose_base,
            is_withdrawn,
            overdue,
            since: rules.time,
            erasure,
            has_cancelled_erasure: rules.cancelled.last(name).is_some(),
        }
    }

    pub(super) fn apply(&mut self, changes: &[StoredChange]) -> Result<(), ReadError> {
        // A change that resolves conflicts is applied alone, so that the conflicts before and after it can be compared.
        for run in
            changes.chunk_by(|one, next| !Resolution::is_in(&one.chunk) && !Resolution::is_in(&next.chunk))
        {
            let before = Resolution::is_in(&run[0].chunk).then(|| self.document.conflicts()).transpose()?;
            self.document.apply(&Vec::from_iter(run.iter().map(|change| change.bytes.as_slice())));
            if let Some(before) = before {
                let settled = Resolution::between(&before, &self.document.conflicts()?);
                self.resolutions.insert(run[0].chunk.hash, settled);
            }
        }
        if let Some(overdue) = &mut self.overdue {
            overdue.extend(changes.iter().map(|change| change.chunk.hash));
        }
        Ok(())
    }

    /// Returns `None` for an invalid change, an expiry, and one that only joins branches or carries an annotation.
    pub(super) fn record(
        &mut self,
        chunk: &ChangeChunk,
        author: AuthorKey,
    ) -> Result<Option<OverdueRecord>, ReadError> {
        let annotation = self.annotations.next(chunk);
        self.count += 1;
        // The keeper repeats an expiry if it is still due.
        let is_expiry = chunk.deletes()
            && annotation.message() == Some(EXPIRED_MESSAGE)
            && self.expiring_keepers.contains(&author);
        if is_expiry || !(self.document.is_damaged() || self.document.contains(&chunk.hash)) {
            return Ok(None);
        }
        let mut edit = self.document.save(
            chunk,
            &annotation,
            self.overdue.as_ref().map_or(Matching::Values, Matching::History),
        )?;
        if self.may_lose_base {
            edit.require_same_counts();
        }
        // The value that a rival erasure kept is no edit of the present one, even if they are equal.
        let is_rival = chunk.dependencies.is_empty() && annotation.message() == Some(ERASED_MESSAGE);
        if is_rival {
            edit = SavedEdit::whole(chunk.hash, Some(self.document.value_after(chunk.hash)?));
        }
        edit.resolutions = self.resolutions.remove(&chunk.hash).filter(|settled| !settled.is_empty());
        // The ledger lists every pruned re-issue of an overdue edit. One after a fork has no serial number, and its
        // original may have counted on a keeper without the proof.
        let is_only_copy =
            edit.is_plain_reissue() && ChangeId::from(chunk).serial.is_some() && !self.may_lose_base;
        // A record of decisions has no operations, but must not be lost.
        let is_decision = self.holds_decisions && edit.originals.len() > 1;
        Ok((is_decision || !edit.is_empty()).then(|| OverdueRecord {
            change: chunk.hash,
            id: chunk.into(),
            author,
            time_seconds: chunk.time,
            since: self.since,
            // The edits that follow a cancelled erasure's value do not wait for a decision about it.
            order: (
                if is_rival && self.has_cancelled_erasure { u64::MAX } else { chunk.start_op },
                self.count,
            ),
            from: String::new(),
            to: Some(String::new()),
            intent: String::new(),
            before: None,
            erasure: self.erasure,
            is_replaced_base: is_rival,
            is_missed: None,
            edit: Some(codec::encode(&edit).into()),
            is_automatic: ((self.overdue.is_some() && !self.is_withdrawn) || self.holds_decisions)
                .then_some(true),
            commit: None,
            is_superseded: None,
            is_only_copy: is_only_copy.then_some(true),
            withdrawn_heads: self.is_withdrawn.then(|| vec![chunk.into()]),
        }))
    }
}
