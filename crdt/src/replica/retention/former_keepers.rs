//! Collects the prunes that keepers made before they learned that their role had ended, so that an admin can accept them.
//!
//! Only for 0.8.0: below the level, such a prune does not count, and only its keeper and that node's neighbours see its baseline. The current keepers
//! sign nothing meanwhile, because their next baseline withdraws the prune on every node that has installed it.

use std::time::Duration;

use super::Retention;
use super::other_keepers::has_departed;
use crate::base::id::AuthorKey;
use crate::base::time::Moment;
use crate::charter::Charter;
use crate::protocol::membership::Presence;
use crate::protocol::sync::Signed;
use crate::protocol::sync::confirm::InvalidPrune;
use crate::protocol::sync::retention::Receipt;
use crate::view::retention::Header;

/// The longest wait for former keepers. The command that ends their role accepts their last prune within 20 s.
const HANDOVER_TIME: Duration = Duration::from_secs(30);

/// The members that have recently stopped being keepers, each with the end of the wait for it.
#[derive(Default)]
pub(super) struct Handover(Vec<(AuthorKey, Moment)>);

impl Handover {
    /// Starts the wait for each of the `old` keepers that has lost its role. A removed member is not awaited.
    pub(super) fn on_keepers(&mut self, charter: &Charter, [old, new]: [&[AuthorKey]; 2], now: Moment) {
        self.0.extend(old.iter().filter(|key| !new.contains(key)).map(|key| (*key, now + HANDOVER_TIME)));
        self.0.retain(|(key, end)| *end > now && charter.is_member(*key) && !new.contains(key));
    }
}

impl From<&Signed<Header>> for InvalidPrune {
    fn from(header: &Signed<Header>) -> Self {
        Self { height: header.height, digest: header.digest() }
    }
}

impl Retention {
    /// The end of the wait for the former keepers that have not reported that they stopped at the installed baseline.
    pub(super) fn handover_end(&mut self, presence: &Presence, now: Moment) -> Option<Moment> {
        let installed = self.installed.as_ref().map(|header| header.mark);
        let has_stopped = |receipt: &Receipt| receipt.mark.is_none() && receipt.installed == installed;
        let Handover(awaited) = &mut self.handover;
        awaited
            .retain(|(key, end)| *end > now && self.receipts.of(*key).is_none_or(|last| !has_stopped(last)));
        awaited.retain(|(key, _)| self.terms.level.is_none() || !has_departed(presence, *key));
        awaited.iter().map(|(_, end)| *end).max()
    }

    /// The installed baseline, if it no longer counts.
    pub(super) fn invalid_header(&self, charter: &Charter) -> Option<&Signed<Header>> {
        self.installed.as_ref().filter(|header| !header.stands(charter))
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
