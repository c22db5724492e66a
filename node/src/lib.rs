//! Starling as a library: replicated JSON documents inside your program, with no leader and no quorum.
//!
//! Every node reads and writes its own copy, even during a partition. Nodes exchange signed changes by gossip, and merge
//! them as CRDTs. A *space* is a set of documents that a group of nodes shares.
//!
//! ```
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Flags {
//!     dark: bool,
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! #   let directory = tempfile::tempdir()?;
//! #   std::env::set_current_dir(&directory)?;
//! #   let fleet = starling_node::testing::Fleet::start(1).await?;
//! #   let invite = serde_json::from_str(r#"{"role": "writer"}"#)?;
//! #   let ticket = fleet.node(0).client().invite("test", &invite).await?.ticket;
//!     let node = starling_node::Embedded::builder("data").set("profile", "leaf").start().await?;
//!     // The ticket comes from `starling invite`. The first node calls `node.open_or_create("shop")` instead.
//!     let shop = node.join(&ticket).await?;
//!     shop.put("flags/web", &Flags { dark: true }).await?;
//!
//!     let mut flags = shop.follow::<Flags>("flags/").await?;
//!     shop.update("flags/web", |flags: &mut Flags| flags.dark = false).await?;
//!     flags.changed().await?;
//!     assert!(flags.get("flags/web").is_some_and(|web| !web.dark));
//!
//!     node.stop().await?;
//!     Ok(())
//! }
//! ```
//!
//! | To | Use |
//! | --- | --- |
//! | Run a node, and create or join a space | [`Embedded`] |
//! | Read and write documents, here or on a remote node | [`SpaceClient`] and [`Transaction`] |
//! | Keep documents in memory, and wait for changes | [`Follower`] |
//! | Merge concurrent counts and edits | [`Counter`] and [`Text`] |
//! | Test an application through a partition | [`testing::Fleet`] |
//! | Invite members, read history and resolve conflicts | [`api::Client`] |
//!
//! The other modules are the parts from which the `starling` program is built. Most applications need none of them.

pub mod bootstrap;
pub mod config;
mod driver;
mod embedded;
pub mod http;
pub mod inspect;
#[doc(hidden)]
pub mod internal;
mod monitoring;
pub mod network;
pub mod node;
mod process;
pub mod service;
mod storage;
pub mod testing;

pub use driver::handle;
pub use embedded::{Embedded, EmbeddedBuilder, EmbeddedError};
pub use monitoring::{logging as telemetry, metrics};
pub use process::runtime::runtime;
pub use process::systemd::notify_started;
pub use process::{clock, shutdown};
/// The request and response types, for a program that embeds a node.
pub use starling_api as api;
#[doc(inline)]
pub use starling_api::{
    Counter, Follower, SpaceClient, SpaceError, Text, Transaction, WriteRequest, member::Nodes,
};
/// Edits, values and IDs, for a program that embeds a node.
pub use starling_crdt as crdt;
pub use storage::{damaged_rows as aside, identity, scrub as erasure, sync_record};
