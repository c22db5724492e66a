//! History pruning and erasure: the stored formats, and the algorithms for one document. Pruning drops old changes to
//! bound a space's size, and an erasure is a prune of some documents' whole history, on request. Everything here only
//! reads the store, so it can run beside the replica. `replica::retention` schedules it and writes the results.
//!
//! - A keeper sets a *mark* on the changes that it holds, and one retention period later it prunes there.
//! - A *base* is a snapshot of a document at a prune. It replaces the changes before it. A deleted document gets none.
//! - The *ledger* lists every pruned change, so that none is admitted again. It replaces tombstones.
//! - A *baseline* is a ledger and a *manifest* of all bases, signed by a keeper. Each baseline is complete, and one
//!   whose ledger includes another's supersedes it. Two that do not are *rivals*, which a keeper merges.
//! - A baseline's *height* is one more than that of the highest baseline that it supersedes. Its *generation* rises
//!   only with each periodic prune.
//! - To *install* a baseline is to drop what its ledger lists. A remaining change that needs dropped history is
//!   *overdue*: it is saved as an edit, which `readmit` can apply again.
//! - A *dormant* document is deleted and pruned, but keeps its rows until every member knows that. A member that does
//!   not know yet may create it again on top of the deletion.
//!
//! `prune` makes a baseline, `check` compares one with this node's history, and `plan` installs it. `rewrites` has the
//! erasures of earlier releases. See `docs/internals/decisions/0078-retention.md`.

mod baseline;
mod check;
mod garbage;
mod ledger;
mod overdue;
mod plan;
mod prefix;
mod prune;
mod requests;
mod rewrites;
mod shares;
mod walk;

pub(crate) use baseline::{BLOB_BYTES_MAX, Baseline, Blobs, Header, Manifest};
pub(crate) use check::{Check, Checked};
pub(crate) use garbage::Garbage;
pub(crate) use ledger::Ledger;
pub(crate) use plan::{Deleted, DocumentPrune, Plan, Rules};
pub(crate) use prune::{Cut, Erasing, Prune, PrunePage};
pub(crate) use requests::{DocumentKey, Request, Requests, document_key, name_of, short_id};
pub(crate) use rewrites::{
    Coverage, Erasures, check_rewrite, lists_unknown_change, of_missed, of_missed_change, original_entry,
};
pub(crate) use shares::{NewShares, Sum};
pub(crate) use walk::{Names, Page};

/// The message of a deletion by an expiry rule.
pub(crate) const EXPIRED_MESSAGE: &str = "expired";

/// For this long after its own change, a node does not renew a document that expires at `age`. The keeper adds that to
/// the age. It includes one second, because a change's time is rounded down.
pub(crate) fn renewal_interval(age: std::time::Duration) -> std::time::Duration {
    age / 16 + std::time::Duration::from_secs(1)
}
