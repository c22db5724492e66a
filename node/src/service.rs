//! The typed API of a node: reads, writes, watches, confirmation, maintenance and health.
//!
//! The HTTP API decodes a request, calls a [`Service`] and encodes the result. A program that runs a `Node` can call
//! the same methods. Commands on a stopped node use [`read`], as the service does.
//!
//! Every method is authorized in one place against the service's [`Scope`], and fails with a [`ServiceError`] that
//! carries the HTTP API's stable code. A `space` argument is a name, an ID, or at least four digits of an ID.

mod access;
mod backend;
mod batch;
mod bootstrap;
mod catch_up;
mod census;
mod charter;
mod compare;
mod confirm;
mod documents;
mod dot_segments;
mod entries;
mod error;
mod fleet;
mod freshness;
mod health;
pub(crate) mod held;
mod host;
mod limits;
mod maintenance;
mod monitor;
mod past;
mod peers;
mod progress;
pub mod read;
pub(crate) mod warnings;

pub(crate) mod report;
mod roster;
mod rules;
mod spaces;
pub(crate) mod token_store;
pub(crate) mod tokens;
mod transaction;
mod undo;
mod verify;
mod watch;
mod write;

pub use access::{Scope, Service};
pub use batch::{Batch, BatchItem, BatchOptions};
pub(crate) use charter::issuer;
pub use charter::{requested_right, retention::requested_policy};
pub use confirm::Confirm;
pub use error::ServiceError;
pub(crate) use error::refused;
pub(crate) use error::unauthenticated;
pub(crate) use host::Host;
pub(crate) use token_store::TokenStore;
pub use verify::verified;
pub(crate) use watch::Step;
pub use watch::{Event, Feed, Watch};
pub use write::{WriteOptions, WriteOutcome};
