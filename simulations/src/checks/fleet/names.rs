//! The names and numbers of the documents in a run that prunes or erases.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use starling_crdt::base::id::DocumentName;

#[derive(Default)]
pub(crate) struct Names {
    /// By number: the workloads' documents, then the short-lived ones, then the scenario's own.
    pub(crate) all: Vec<DocumentName>,
    pub(crate) short_lived: Range<usize>,
    numbers: BTreeMap<Vec<u8>, usize>,
    lengths: BTreeSet<usize>,
}

impl Names {
    pub(crate) fn new(all: Vec<DocumentName>, short_lived: Range<usize>) -> Self {
        let numbers = BTreeMap::from_iter(all.iter().map(|name| Vec::from(name.as_str())).zip(0..));
        Self { lengths: numbers.keys().map(Vec::len).collect(), all, short_lived, numbers }
    }

    pub(crate) fn number(&self, name: &str) -> Option<usize> {
        self.numbers.get(name.as_bytes()).copied()
    }

    /// The numbers of the documents that a row's key may name, in any table.
    pub(crate) fn in_key(&self, key: &[u8]) -> impl Iterator<Item = usize> {
        let parts = self.lengths.iter().flat_map(move |length| key.windows(*length));
        parts.filter_map(|part| self.numbers.get(part).copied())
    }
}
