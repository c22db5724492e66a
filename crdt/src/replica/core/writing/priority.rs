//! Gives `set --wins` and `set --always` their priority, and writes their stamp. Both order concurrent values.

use std::borrow::Cow;

use super::transaction::only_tests;
use crate::base::time::WallTime;
use crate::document::{Annotation, Edit, EditError, Stamp};
use crate::replica::interface::input::Write;
use crate::replica::interface::refusal::Refusal;
use crate::replica::interface::request::WriteOptions;

pub(super) fn assign(options: &WriteOptions, now: WallTime) -> Cow<'_, WriteOptions> {
    if options.annotation.always {
        Cow::Owned(options.annotated(options.annotation.with_priority_at(now)))
    } else {
        Cow::Borrowed(options)
    }
}

/// Returns the function that gives each part of a transaction its stamp. All parts are made at one time.
pub(super) fn stamper<'a>(
    mut parts: impl Iterator<Item = &'a Write>,
    now: WallTime,
) -> impl Fn(&Write) -> Option<Stamp> {
    let is_mixed = parts.any(|part| !part.condition.absent && part.edit.sets_values() && !only_tests(part));
    let if_absent = if is_mixed { Stamp::if_absent_beside_others_at(now) } else { Stamp::if_absent_at(now) };
    move |write| {
        write.edit.sets_values().then(|| if write.condition.absent { if_absent } else { Stamp::at(now) })
    }
}

/// The refusal for a set that must win and names a list position.
pub(super) fn refusal(annotation: &Annotation, edit: &Edit, error: &EditError) -> Option<Refusal> {
    let is_in_list =
        matches!((edit, error), (Edit::Set { pointer, .. }, EditError::NoPosition(at)) if pointer == at);
    (annotation.wins() && is_in_list).then_some(Refusal::WinInList)
}
