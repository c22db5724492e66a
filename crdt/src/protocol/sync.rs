//! The anti-entropy protocol: the requests and responses by which two nodes converge on the same records.
//!
//! A session opens with a `Hello`, which has one *greeting* for each space. The nodes then compare their items.
//!
//! The responder keeps no state, so a sync session can stop at any point and restart. The cost is proportional to the
//! difference: range fingerprints narrow down the differing items, then their missing changes are fetched in causal
//! order, in bounded chunks.
//!
//! The replica schedules sessions and applies the responses.

pub(crate) mod confirm;
mod message;
mod ranges;
pub(crate) mod retention;
mod tiles;
pub(crate) mod versions;

pub use confirm::{Ack, ConfirmRequest, Signed};
pub use message::*;
pub use ranges::{PeerBehind, Reconciliation, items_asked};
pub(crate) use ranges::{answer_counting, offered};
pub use tiles::{RANGES_MAX, RangeFingerprint, Tiles};
pub use versions::DocumentSet;
