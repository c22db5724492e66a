//! Serial numbers of writes, which let the ledger list millions of pruned changes as a few ranges.
//!
//! In a space with a retention policy, each actor numbers its writes across documents. The number is a word in the last
//! line of the change's message, such as `n12`. A change that creates a document adds the height of its author's
//! baseline, as in `n12b3`.

use std::fmt;

/// The serial number of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Serial {
    pub(crate) number: u64,
    /// If the change has no dependencies, the height of the baseline that its author had installed.
    pub(crate) baseline: Option<u64>,
}

impl Serial {
    /// Finds the serial number in a change's message.
    pub(crate) fn of(message: Option<&str>) -> Option<Self> {
        let tag = message?.lines().next_back().filter(|tag| tag.starts_with('~'))?;
        tag.split(' ').skip(1).find_map(Self::parse)
    }

    pub(super) fn parse(word: &str) -> Option<Self> {
        let word = word.strip_prefix('n')?;
        Some(match word.split_once('b') {
            Some((number, height)) => {
                Self { number: number.parse().ok()?, baseline: Some(height.parse().ok()?) }
            }
            None => Self { number: word.parse().ok()?, baseline: None },
        })
    }
}

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.number)?;
        self.baseline.map_or(Ok(()), |height| write!(f, "b{height}"))
    }
}
