//! Gives `set --wins` and `set --always` their priority, and writes their stamp. Both order concurrent values.

use std::borrow::Cow;

use crate::document::{Annotation, Edit, EditError, Stamp};
use crate::replica::interface::input::Write;
use crate::replica::interface::output::Refusal;
use crate::replica::interface::request::WriteOptions;
use crate::time::WallTime;

pub(super) fn assign(options: &WriteOptions, now: WallTime) -> Cow<'_, WriteOptions> {
    if options.annotation.always {
        Cow::Owned(options.annotated(options.annotation.with_priority_at(now)))
    } else {
        Cow::Borrowed(options)
    }
}

/// The stamp of a write. Every part of a transaction is made at one time.
pub(super) fn stamp(write: &Write, now: WallTime) -> Option<Stamp> {
    let stamp = if write.condition.absent { Stamp::if_absent_at(now) } else { Stamp::at(now) };
    write.edit.sets_values().then_some(stamp)
}

/// The refusal for a set that must win and names a list position.
pub(super) fn refusal(annotation: &Annotation, edit: &Edit, error: &EditError) -> Option<Refusal> {
    let is_in_list =
        matches!((edit, error), (Edit::Set { pointer, .. }, EditError::NoPosition(at)) if pointer == at);
    (annotation.wins() && is_in_list).then_some(Refusal::WinInList)
}
