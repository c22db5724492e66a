//! Saves changes as edits, which can be applied again without their history.

use std::collections::BTreeMap;

use super::Erasures;
use crate::chunk::ChangeChunk;
use crate::document::{Base, Document, Json};
use crate::history::Source;
use crate::id::{Actor, AuthorKey, StatementId};
use crate::incarnation::Incarnation;
use crate::store::retention::{ChangeId, OverdueRecord};
use crate::store::tables::record;
use crate::store::{StoreError, Table};
use crate::time::WallTime;

/// The author of an actor that has a stored change or a change in the base.
pub(super) fn author(source: Source<'_>, base: Option<&Base>, actor: Actor) -> Result<AuthorKey, StoreError> {
    if let Some(author) = base.and_then(|base| base.authors.get(&actor)) {
        return Ok(*author);
    }
    let row = source.store.value(Table::Incarnations, &source.space.incarnation(actor))?;
    Ok(record::<Incarnation>(&row.unwrap_or_default(), "incarnation")?.author)
}

/// The value of a document; `None` if it does not exist.
fn value(document: &Document) -> Option<Json> {
    (document.changes() > 0 && !document.is_deleted(None)).then(|| document.read(None, None).ok())?
}

/// Saves the value of a base that another replaces.
pub(super) fn of_base(base: &Base, since: WallTime, erasures: &Erasures) -> Option<OverdueRecord> {
    let (id, tips) = (*base.heads.iter().max_by_key(|id| id.actor)?, base.snapshot.floor().tips);
    Some(OverdueRecord {
        change: tips.get(&id.actor)?.hash,
        id,
        author: *base.authors.get(&id.actor)?,
        time_seconds: base.snapshot.latest_time,
        since,
        order: (0, base.height),
        from: "{}".to_owned(),
        to: value(&Document::restore(&base.snapshot)?).as_ref().map(Json::to_text),
        intent: "~set".to_owned(),
        before: None,
        erasure: erasures.last(&base.name),
        is_replaced_base: true,
        is_missed: None,
    })
}

/// Records that a base from before an erasure had unseen edits. They cannot be told from the erased values, so the
/// record has neither, and cannot be readmitted.
pub(super) fn of_erased_base(base: &Base, since: WallTime, erasures: &Erasures) -> Option<OverdueRecord> {
    Some(OverdueRecord { to: Some(String::new()), ..of_base(base, since, erasures)? })
}

/// Reports a document that an erasure left with an older value, or with none. `value` is the lost one, if it is known.
pub(crate) fn of_missed(
    source: Source<'_>,
    value: Option<&Json>,
    since: WallTime,
    erasure: StatementId,
) -> Result<Option<OverdueRecord>, StoreError> {
    let Some((actor, tip)) = source.frontier()?.pop_last() else { return Ok(None) };
    Ok(Some(OverdueRecord {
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
        erasure: Some(erasure),
        is_replaced_base: true,
        is_missed: Some(true),
    }))
}

/// Applies changes one by one, and records the difference that each makes.
pub(super) struct Recorder {
    document: Document,
    value: Option<Json>,
    /// True until a record holds the whole document, if one should.
    saves_whole: bool,
    since: WallTime,
    erasure: Option<StatementId>,
}

impl Recorder {
    pub(super) fn new(
        document: Document,
        survives: bool,
        since: WallTime,
        erasure: Option<StatementId>,
    ) -> Self {
        Self {
            value: value(&document),
            document,
            saves_whole: !survives && erasure.is_none(),
            since,
            erasure,
        }
    }

    /// Returns `None` for an invalid change, and for one that only joins branches or carries an annotation.
    pub(super) fn record(
        &mut self,
        chunk: &ChangeChunk,
        bytes: &[u8],
        author: AuthorKey,
    ) -> Option<OverdueRecord> {
        self.document.apply(&[bytes]).is_empty().then_some(())?;
        let before = std::mem::replace(&mut self.value, value(&self.document));
        if chunk.ops == 0 && !chunk.deletes() && before == self.value {
            return None;
        }
        let empty = || Json::Map(BTreeMap::new());
        let (from, to) =
            narrow(before.clone().unwrap_or_else(empty), self.value.clone().unwrap_or_else(empty));
        let tag = chunk.message.as_deref().and_then(|message| message.lines().next_back()?.split(' ').next());
        Some(OverdueRecord {
            change: chunk.hash,
            id: chunk.into(),
            author,
            time_seconds: chunk.time,
            since: self.since,
            order: (chunk.start_op, chunk.seq),
            from: if chunk.deletes() { empty() } else { from }.to_text(),
            to: (!chunk.deletes()).then(|| to.to_text()),
            intent: tag.filter(|tag| matches!(*tag, "~set" | "~add" | "~inc")).unwrap_or("~op").to_owned(),
            before: before
                .filter(|_| !chunk.deletes() && std::mem::take(&mut self.saves_whole))
                .as_ref()
                .map(Json::to_text),
            erasure: self.erasure,
            is_replaced_base: false,
            is_missed: None,
        })
    }
}

/// Reduces two versions to the places where they differ. An old value is kept only if applying the difference needs it,
/// because it may have been erased. Recursion is bounded by the document depth limit.
fn narrow(from: Json, to: Json) -> (Json, Json) {
    match (from, to) {
        (Json::Map(mut from), Json::Map(mut to)) => {
            let (mut old, mut new) = (BTreeMap::new(), BTreeMap::new());
            while let Some((key, value)) = from.pop_first() {
                match to.remove(&key) {
                    Some(later) if later == value => {}
                    Some(later) => {
                        let (value, later) = narrow(value, later);
                        old.insert(key.clone(), value);
                        new.insert(key, later);
                    }
                    None => _ = old.insert(key, Json::Null),
                }
            }
            new.append(&mut to);
            (Json::Map(old), Json::Map(new))
        }
        same @ ((Json::Counter(_), Json::Counter(_))
        | (Json::List(_), Json::List(_))
        | (Json::Text(_), Json::Text(_))) => same,
        (_, to) => (if to == Json::Null { Json::Bool(false) } else { Json::Null }, to),
    }
}
