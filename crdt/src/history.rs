//! History: every authentic, structurally valid change, as a DAG keyed by hash.
//!
//! [`DocumentHistory`] indexes one document's changes, checks whether a new one fits, and keeps totals. [`Items`]
//! summarises a whole space for anti-entropy. Both depend only on the set of admitted changes, not on their order.
//! Signatures and rights are checked earlier, and the view validates the content of changes.
//!
//! The higher layers share these terms:
//!
//! - A *change* is one atomic edit of a document: a list of operations, with the hashes of the changes that it depends
//!   on. Changes are signed and sent in deltas.
//! - An *actor* is the ID under which a node numbers its changes. An incarnation binds it to an author.
//! - A change is *admitted* once it is in history. It is *shown* if it is also in the view, and *excluded*
//!   (quarantined) otherwise.
//! - A change is *pending* if it is stored but not admitted. A delta is stored whole, but its later changes may lack
//!   dependencies.
//! - An actor's changes to a document form a *chain*: each depends on the previous one. The *tip* is the last.
//! - A document's *frontier* is its version vector: the sequence number and hash of each actor's tip.
//! - The *operation counter* is a Lamport clock. A change's first operation is numbered one above the highest operation
//!   of its dependencies.
//! - A history is *long* from 512 changes or 4 MiB on (`store::cache::is_long`). Only its recent changes then stay in
//!   memory: see `document_history::archive`.
//!
//! A pruned history starts from a base instead of its first changes. The base counts as one change. See `view::retention`.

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
