//! The intermediate and final results of a write request, whose writes are stored together or not at all.

use super::stale_base::Made;
use crate::base::id::Actor;
use crate::document::check::{Fields, Validator};
use crate::document::{Edit, Json, LocalChange, PatchStep};
use crate::history::chunk::Share;
use crate::replica::documents::loads::WriteError;
use crate::replica::interface::input::Write;
use crate::replica::interface::refusal::Refusal;
use crate::replica::interface::request::WriteOptions;

/// The failure of a request.
pub(super) struct Failure {
    pub(super) error: WriteError,
    /// The write that failed, or whose document is loading.
    pub(super) index: Option<usize>,
}

impl Failure {
    pub(super) fn at<E: Into<Self>>(index: usize) -> impl Fn(E) -> Self {
        move |error| Self { index: Some(index), ..error.into() }
    }
}

impl<E: Into<WriteError>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self { error: error.into(), index: None }
    }
}

/// A write that has been made in its document's view, but is not in the history yet.
pub(super) struct Prepared {
    pub(super) made: Made,
    pub(super) existed: bool,
    /// This node's actor at the time, and the number of writes that it had made before.
    pub(super) own: Option<(Actor, u64)>,
}

impl Prepared {
    pub(super) fn is_change(&self) -> bool {
        let (Made::Regular(_, edited, _) | Made::Concurrent(_, edited, _)) = &self.made;
        !edited.changes.is_empty()
    }

    /// The XOR of the shares of its changes.
    pub(super) fn shares(&self) -> u32 {
        let (Made::Regular(_, edited, _) | Made::Concurrent(_, edited, _)) = &self.made;
        Share::sum(edited.changes.iter().map(|change| &change.chunk))
    }

    /// The changes that the view does not contain.
    pub(super) fn concurrent(&self) -> &[LocalChange] {
        if let Made::Concurrent(_, edited, _) = &self.made { &edited.changes } else { &[] }
    }
}

/// Such a write needs no permission and meets no rule, unless it creates its document.
pub(super) fn only_tests(write: &Write) -> bool {
    matches!(&write.edit, Edit::Patch(patch) if patch.steps().iter().all(|step| matches!(step, PatchStep::Test { .. })))
}

/// The validation rules for one write.
pub(super) struct Validation<'a>(&'a dyn Validator, &'a Write);

impl<'a> Validation<'a> {
    /// Returns `None` if no rule applies. Deletions and reverts are exempt.
    pub(super) fn of(write: &'a Write, options: &'a WriteOptions) -> Option<Self> {
        let validator = &*options.check.as_ref()?.0;
        let is_exempt = matches!(write.edit, Edit::Remove | Edit::Revert { .. });
        (!is_exempt && validator.covers(&write.document)).then_some(Self(validator, write))
    }

    pub(super) fn fields(&self) -> Fields {
        self.0.fields(&self.1.document)
    }

    /// The result of the write, if that does not depend on the document.
    pub(super) fn known_result(&self) -> Option<&Json> {
        if let Edit::Put { value, base: None } = &self.1.edit { Some(value) } else { None }
    }

    /// Checks the result against the rules whose fields differ from `before`, or against all if that is `None`.
    ///
    /// A put whose merge cannot be previewed is judged by its body, which must pass every rule.
    pub(super) fn check(&self, result: Option<&Json>, before: Option<&Json>) -> Result<(), Failure> {
        let Self(validator, write) = self;
        let body = if let Edit::Put { value, .. } = &write.edit { Some(value) } else { None };
        let value = result.or(body).ok_or(Refusal::Internal)?;
        let violation = validator.violation(&write.document, value, result.and(before));
        violation.map_or(Ok(()), |rule| Err(Refusal::FailsRule(rule).into()))
    }
}
