//! A client for one space that reads, writes and follows serde types. Other calls are left to [`crate::Client`].

pub(crate) mod background;
mod confirm;
mod error;
mod follower;
mod local_copy;
mod pairing;
mod rebase;
mod sets;
mod shared;
mod space;
mod strict;
mod transaction;
mod update;
mod values;
mod write;
mod write_queue;

pub use error::SpaceError;
pub use follower::Follower;
pub use shared::SharedClient;
pub use space::SpaceClient;
pub use transaction::Transaction;
pub use values::{Counter, Text};
pub use write::WriteRequest;
