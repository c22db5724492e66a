//! History: every authentic, structurally valid change, as a DAG keyed by hash.
//!
//! [`DocumentHistory`] indexes one document's changes, checks whether a new one fits, and keeps totals. [`Items`]
//! summarises a whole space for anti-entropy. Both depend only on the set of admitted changes, not on their order.
//! Signatures and rights are checked earlier, and the view validates the content of changes.
//!
//! Terms used in this module and in `view`:
//! - A change is *admitted* once it is in history. It is *shown* if it is also in the view, and *excluded*
//!   (quarantined) otherwise.
//! - A change is *pending* if it is stored but not admitted. A delta is stored whole, but its later changes may lack
//!   dependencies.
//! - An actor's changes to a document form a *chain*: each depends on the previous one. The *tip* is the last.
//! - A *chunk* is a change's parsed header.
//! - The *operation counter* is a Lamport clock. A change's first operation is numbered one above the highest operation
//!   of its dependencies.
//! - A history is *long* from 512 changes or 4 MiB on (`store::cache::is_long`). Only its recent changes then stay in
//!   memory: see `document_history::archive`.
//! - A *pruned* history starts from a *base*, a snapshot that a keeper signed, instead of its first changes. The base
//!   counts as one change. See `retention`.

pub mod chunk;
pub mod delta;
mod document_history;
mod growth;
mod held;
pub mod incarnation;
mod items;
mod load;
mod outline;
pub mod proof;
mod recent;
mod reissue;
mod source;
mod stream;

pub(crate) use document_history::Summary;
pub use document_history::{DocumentHistory, Misfit};
pub(crate) use growth::Growth;
pub(crate) use held::{ChangeCounts, HistoryTotals};
pub use items::{Item, ItemKey, Items, item_fingerprint};
pub use load::{Pending, StoredChange, changes_up_to, chunks_up_to, frontier, stored_delta};
pub(crate) use outline::{Outline, PrunedChange, seqs};
pub(crate) use recent::{Loaded, Start};
pub(crate) use reissue::{originals, reissue_message};
pub(crate) use source::{Floor, Frontier, Source};
pub(crate) use stream::Stream;
