//! Collects the prunes that keepers made before they learned that their role had ended, so that an admin can accept them.
//!
//! Such a prune does not count, and only its keeper and that node's neighbours see its baseline.

use super::Retention;
use crate::charter::Charter;
use crate::exchange::Signed;
use crate::exchange::confirm::InvalidPrune;
use crate::id::AuthorKey;
use crate::retention::Header;

impl From<&Signed<Header>> for InvalidPrune {
    fn from(header: &Signed<Header>) -> Self {
        Self { height: header.height, digest: header.digest() }
    }
}

impl Retention {
    /// The installed baseline, if it no longer counts.
    pub(super) fn invalid_header(&self, charter: &Charter) -> Option<&Signed<Header>> {
        self.installed.as_ref().filter(|header| !self.stands(charter, header))
    }

    pub(crate) fn own_invalid_prune(&self, charter: &Charter, own: AuthorKey) -> Option<InvalidPrune> {
        self.invalid_header(charter).filter(|header| header.author() == own).map(InvalidPrune::from)
    }

    /// Records a prune of which `signer` has signed the baseline or a report.
    pub(crate) fn on_invalid_prune(&mut self, charter: &Charter, signer: AuthorKey, prune: InvalidPrune) {
        if charter.is_member(signer) {
            let latest = self.invalid_prunes.entry(signer).or_insert(prune);
            *latest = prune.max(*latest);
        }
    }

    /// The signers and digests of the invalid prunes from the installed one on, latest first. It omits a signer whose
    /// prune this node has refused.
    pub(super) fn unaccepted_prunes(&self, charter: &Charter) -> Vec<(AuthorKey, [u8; 32])> {
        let mut later = Vec::from_iter(self.invalid_prunes.iter().filter(|(signer, prune)| {
            self.refused.as_ref().is_none_or(|(_, author, _)| author != *signer)
                && prune.height > self.height()
                && !charter.accepts_baseline(prune.digest, **signer)
        }));
        later.sort_by_key(|(_, prune)| **prune);
        let installed = self.invalid_header(charter).map(|header| (header.author(), header.digest()));
        later.into_iter().rev().map(|(signer, prune)| (*signer, prune.digest)).chain(installed).collect()
    }
}
