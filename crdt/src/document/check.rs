//! The check of a write's result against validation rules. The shell supplies the rules, since the core has no filters.

use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use super::Json;
use crate::id::DocumentName;

/// The document that holds a space's validation rules.
pub const RULES_DOCUMENT: &str = ".starling-rules";

/// Conditions on the values of documents.
pub trait Validator: Send + Sync + RefUnwindSafe {
    /// Returns true if a condition applies to the document.
    fn covers(&self, name: &DocumentName) -> bool;

    /// Describes the condition that `value` fails, if there is one.
    fn violation(&self, name: &DocumentName, value: &Json) -> Option<String>;
}

/// A shared validator, compared by identity.
#[derive(Clone)]
pub(crate) struct Check(pub(crate) Arc<dyn Validator>);

impl PartialEq for Check {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Check {}

impl fmt::Debug for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Check")
    }
}
