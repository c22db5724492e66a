//! Tries a scrub on a copy of a document, to find what must be written before its erasure.

use super::ScrubKey;
use crate::document::snapshot::{Compactor, Snapshot};
use crate::document::{Document, EditError, Json, Pointer, Rewrite};

/// Each round writes at least one value afresh, which can uncover another difference around it.
const ROUNDS_MAX: usize = 16;

impl Snapshot {
    /// The argument for [`Document::settle`]. `None` if the document can be scrubbed as it is.
    pub(crate) fn plan_settling(&self) -> Result<Option<Vec<Pointer>>, EditError> {
        let mut afresh = Vec::new();
        for _ in 0..ROUNDS_MAX {
            let mut document = Document::restore(self).ok_or(EditError::Damaged)?;
            if !document.exists() {
                return Ok(None);
            }
            let value = document.read(None, None)?;
            let changes = document.settle_unchecked(&afresh, Rewrite::TRIAL)?;
            let is_needed = !changes.is_empty();
            let mut compactor = Compactor::resume(self).ok_or(EditError::Damaged)?;
            for change in changes {
                compactor.add(change.chunk, change.bytes).map_err(|_| EditError::Crash)?;
            }
            let settled = compactor.snapshot_of_all(std::iter::empty()).ok_or(EditError::Crash)?;
            let blanked = settled.blank(&settled, &[], ScrubKey([0; 2])).ok();
            let (scrubbed, conflicts, _) = blanked.and_then(|it| it.contents()).ok_or(EditError::Crash)?;
            let mut altered = Vec::new();
            differences(&value, &document.read(None, None)?, &Pointer::root(), &mut altered);
            differences(&value, &scrubbed, &Pointer::root(), &mut altered);
            altered
                .extend(conflicts.into_iter().chain(document.conflicts()?).map(|conflict| conflict.pointer));
            if altered.is_empty() {
                return Ok(is_needed.then_some(afresh));
            }
            afresh.extend(altered.iter().map(|pointer| enclosing_sequence(&value, pointer)));
            // An outer value is written with all that is in it.
            afresh.sort_by(|one, other| one.steps().cmp(other.steps()));
            afresh.dedup_by(|inner, outer| inner.steps().starts_with(outer.steps()));
        }
        Err(EditError::Crash)
    }
}

/// Collects the innermost places at which two values differ. Recursion is bounded by the document depth limit.
fn differences(value: &Json, other: &Json, at: &Pointer, found: &mut Vec<Pointer>) {
    match (value, other) {
        _ if value == other => {}
        (Json::Map(fields), Json::Map(others))
            if at.is_root() || others.keys().all(|name| fields.contains_key(name)) =>
        {
            for (name, field) in fields {
                match others.get(name) {
                    Some(other) => differences(field, other, &at.child(name), found),
                    None => found.push(at.child(name)),
                }
            }
        }
        (Json::List(items), Json::List(others)) if items.len() == others.len() => {
            for (position, (item, other)) in items.iter().zip(others).enumerate() {
                differences(item, other, &at.child(position.to_string()), found);
            }
        }
        _ => found.push(at.clone()),
    }
}

/// The list or text at a pointer, or else the innermost list around it, or else the pointer.
fn enclosing_sequence(root: &Json, pointer: &Pointer) -> Pointer {
    let (mut value, mut at, mut found) = (Some(root), Pointer::root(), None);
    for step in pointer.steps() {
        value = match value {
            Some(Json::Map(fields)) => fields.get(step),
            Some(Json::List(items)) => step.parse().ok().and_then(|position: usize| items.get(position)),
            _ => None,
        };
        at = at.child(step);
        if matches!(value, Some(Json::List(_) | Json::Text(_))) {
            found = Some(at.clone());
        }
    }
    found.unwrap_or(at)
}
