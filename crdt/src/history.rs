//! History: every authentic, structurally sound change, as a DAG by hash.
//!
//! [`DocumentHistory`] indexes one document's changes, decides whether the next one fits, and sums up what they hold;
//! [`Items`] sums up a whole space for repair. Promises: both are functions of the changes admitted,
//! whatever their order. Leaves out signatures and authority, which were checked before, and the
//! content of changes, which the view judges.

mod document_history;
mod growth;
mod held;
mod items;
mod load;
mod recent;
mod reissue;
mod source;
mod stream;

pub(crate) use document_history::Summary;
pub use document_history::{DocumentHistory, Misfit};
pub(crate) use growth::Growth;
pub(crate) use held::{Counted, Held};
pub use items::{Item, ItemKey, Items, item_fingerprint};
pub use load::{Pending, StoredChange, changes_up_to, chunks_up_to, frontier, load_verified, stored_delta};
pub(crate) use recent::{Loaded, Start};
pub(crate) use reissue::reissue_message;
pub(crate) use source::{Floor, Frontier, Source};
pub(crate) use stream::Stream;
