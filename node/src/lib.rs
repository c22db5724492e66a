//! A Starling node: the asynchronous shell around the core, with libp2p, HTTP, metrics and configuration.

#[doc(alias = "damaged_rows")]
pub mod aside;
pub mod bootstrap;
mod certificate;
pub mod clock;
pub mod config;
mod data_dir;
mod driver;
mod entries;
pub mod erasure;
mod faults;
pub mod handle;
pub mod http;
pub mod identity;
pub mod inspect;
mod memory;
pub mod metrics;
pub mod network;
pub mod node;
mod platform;
mod recovery;
mod runtime;
pub mod service;
pub mod shutdown;
mod store_lock;
mod store_summary;
pub mod sync_record;
mod systemd;
pub mod telemetry;
mod warnings;

pub use runtime::runtime;
/// The request and response types, for a program that embeds a node.
pub use starling_api as api;
/// Edits, values and IDs, for a program that embeds a node.
pub use starling_crdt as crdt;
pub use systemd::notify_started;
