//! The check of a write's result against validation rules. The shell supplies the rules, since the core has no filters.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use super::Json;
use crate::base::id::DocumentName;

/// The document that holds a space's validation rules.
pub const RULES_DOCUMENT: &str = ".starling-rules";

/// Conditions on the values of documents.
pub trait Validator: Send + Sync + RefUnwindSafe {
    /// Returns true if a condition applies to the document.
    fn covers(&self, name: &DocumentName) -> bool;

    /// The fields on which the result of [`Self::violation`] depends.
    fn fields(&self, name: &DocumentName) -> Fields;

    /// Describes the condition that `value` fails, if there is one.
    ///
    /// `before` is the document that `value` replaces. A condition whose fields are the same in both is skipped: a
    /// merge may have broken it, and that must not block writes to other fields.
    fn violation(&self, name: &DocumentName, value: &Json, before: Option<&Json>) -> Option<String>;
}

/// A part of a map. Any other value is read whole.
#[derive(Debug, PartialEq, Eq)]
pub enum Fields {
    /// Everything.
    All,
    /// These fields, each with the part of its value.
    Named(BTreeMap<String, Fields>),
}

impl Fields {
    /// The values at these paths.
    pub fn at<'a>(paths: impl IntoIterator<Item = Vec<&'a str>>) -> Self {
        let mut fields = Self::Named(BTreeMap::new());
        paths.into_iter().for_each(|path| fields.add(&path));
        fields
    }

    fn add(&mut self, path: &[&str]) {
        match (&mut *self, path.split_first()) {
            // Without its neighbours, a field such as `$counter` would be escaped.
            (Self::Named(named), Some((key, rest))) if !key.starts_with('$') => {
                named.entry((*key).to_owned()).or_insert(Self::Named(BTreeMap::new())).add(rest);
            }
            _ => *self = Self::All,
        }
    }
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
