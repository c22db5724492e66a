//! Gives `set --wins` and `set --always` their priority, which orders concurrent values.

use std::borrow::Cow;

use crate::document::{Annotation, Edit, EditError};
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

/// The refusal for a set that must win and names a list position.
pub(super) fn refusal(annotation: &Annotation, edit: &Edit, error: &EditError) -> Option<Refusal> {
    let is_in_list =
        matches!((edit, error), (Edit::Set { pointer, .. }, EditError::NoPosition(at)) if pointer == at);
    (annotation.wins() && is_in_list).then_some(Refusal::WinInList)
}
