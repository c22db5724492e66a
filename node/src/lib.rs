//! A Starling node: the asynchronous shell around the core, with libp2p, HTTP, metrics and configuration.

pub mod bootstrap;
pub mod config;
mod driver;
pub mod http;
pub mod inspect;
mod monitoring;
pub mod network;
pub mod node;
mod process;
pub mod service;
mod storage;

pub use driver::handle;
pub use monitoring::{logging as telemetry, metrics};
pub use process::runtime::runtime;
pub use process::systemd::notify_started;
pub use process::{clock, shutdown};
/// The request and response types, for a program that embeds a node.
pub use starling_api as api;
/// Edits, values and IDs, for a program that embeds a node.
pub use starling_crdt as crdt;
pub use storage::{damaged_rows as aside, identity, scrub as erasure, sync_record};
