//! Gives `set --wins` and `set --always` their priority.

use std::borrow::Cow;

use crate::document::{Annotation, Edit, EditError};
use crate::replica::interface::cause::RefusalCause;
use crate::replica::interface::effect::Refusal;
use crate::time::WallTime;

pub(super) fn assign(annotation: &Annotation, now: WallTime) -> Cow<'_, Annotation> {
    if annotation.always { Cow::Owned(annotation.with_priority_at(now)) } else { Cow::Borrowed(annotation) }
}

/// The refusal for a set that must win and names a list position. [`EditError`] cannot gain a variant for that.
pub(super) fn refusal(annotation: &Annotation, edit: &Edit, error: &EditError) -> Option<Refusal> {
    let is_in_list =
        matches!((edit, error), (Edit::Set { pointer, .. }, EditError::NoPosition(at)) if pointer == at);
    (annotation.wins() && is_in_list).then(|| RefusalCause::WinInList.into())
}
