//! The result of a write request, which a repeat of the request gets again.

use crate::id::ChangeHash;
use crate::replica::interface::effect::Written;

/// The result of a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct WriteOutcome {
    /// The result of the first write.
    pub(crate) written: Written,
    /// The version whose value is the body of a put, if the client asked for it as the base of its next put.
    pub(crate) next_base: Option<Vec<ChangeHash>>,
    pub(crate) others: Vec<Written>,
    pub(crate) unit: Option<String>,
    /// True if an earlier request with the same ID had this result.
    pub(crate) is_replay: bool,
}

impl WriteOutcome {
    pub(crate) fn results(&self) -> impl Iterator<Item = &Written> {
        std::iter::once(&self.written).chain(&self.others)
    }
}
