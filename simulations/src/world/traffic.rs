//! Counts the bytes that simulated nodes send: changes that the receiver lacked (useful) or already had (redundant),
//! and control traffic.

/// Bytes sent since the start of the run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes of changes that the receiver lacked.
    pub useful: u64,
    /// Bytes of changes that the receiver already had.
    pub redundant: u64,
    /// All other bytes.
    pub control: u64,
}

impl Traffic {
    pub(super) fn count_control(&mut self, bytes: u64) {
        self.control += bytes;
    }

    pub(super) fn count_gossip(&mut self, bytes: u64, is_data: bool, is_new: bool) {
        match (is_data, is_new) {
            (false, _) => self.control += bytes,
            (true, true) => self.useful += bytes,
            (true, false) => self.redundant += bytes,
        }
    }

    /// Reclassifies bytes that were counted as control traffic.
    pub(super) fn reclassify(&mut self, useful: u64, redundant: u64) {
        self.control = self.control.saturating_sub(useful + redundant);
        self.useful += useful;
        self.redundant += redundant;
    }

    /// Total bytes sent.
    pub fn total(&self) -> u64 {
        self.useful + self.redundant + self.control
    }
}
