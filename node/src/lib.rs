//! A Starling node: the asynchronous shell around the core, with libp2p, HTTP, metrics and configuration.
//!
//! # Source layout
//! From the top layer down. A folder imports only from lower layers.
//!
//! - `node`: startup and shutdown.
//! - `http`: the HTTP server, which decodes requests and calls the service.
//! - `service`: the typed API, authorization and warnings.
//! - `driver`: the replica's thread, its input queue and the execution of its effects.
//! - `inspect`: history, blame, diffs and conflicts, read from a store.
//! - `storage`: the files of the data directory.
//! - `config`: settings from flags, the environment and the file.
//! - `bootstrap`: secret files that let a host join a space without reaching a member.
//! - `network`: connections, gossip and sync requests over libp2p.
//! - `monitoring`: metrics and logging.
//! - `process`: clocks, the async runtime, signals and systemd.
//!
//! `bin` holds `starlingd`, the node without the CLI.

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
