//! Gives `set --wins` and `set --always` their priority, once every member orders concurrent values by it.

use std::borrow::Cow;

use crate::document::{Annotation, Edit, EditError};
use crate::feature::Feature;
use crate::presence::Presence;
use crate::replica::interface::cause::RefusalCause;
use crate::replica::interface::effect::Refusal;
use crate::time::WallTime;

/// An older member would show another value at the same heads, so a write that must win is then refused.
pub(super) fn assign<'a>(
    annotation: &'a Annotation,
    members: &Presence,
    now: WallTime,
) -> Result<Cow<'a, Annotation>, Refusal> {
    if annotation.always && members.lacking(Feature::RELEASE_0_7).next().is_none() {
        Ok(Cow::Owned(annotation.with_priority_at(now)))
    } else if annotation.wins() {
        Err(RefusalCause::WinBesideOlderMember.into())
    } else {
        Ok(Cow::Borrowed(annotation))
    }
}

/// The refusal for a set that must win and names a list position. [`EditError`] cannot gain a variant for that.
pub(super) fn refusal(annotation: &Annotation, edit: &Edit, error: &EditError) -> Option<Refusal> {
    let is_in_list =
        matches!((edit, error), (Edit::Set { pointer, .. }, EditError::NoPosition(at)) if pointer == at);
    (annotation.wins() && is_in_list).then(|| RefusalCause::WinInList.into())
}
