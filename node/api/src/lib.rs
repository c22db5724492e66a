//! Types and a client for the HTTP API of a Starling node.
//!
//! This crate depends on no other Starling crate, and is all that a program needs to use a node. [`Client`] and the
//! node's router share these types and [`route`]s, so they always agree. Absent fields are omitted, never `null`. Times
//! are RFC 3339 strings.
//!
//! Start with [`SpaceClient`], which reads, writes and follows serde types in one space. [`Client`] has a method for
//! every route, and takes values as plain JSON:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use starling_api::{Client, client::WriteOptions, document::WatchQuery};
//!
//! let client = Client::new("unix:/var/lib/starling/api.sock".parse()?);
//! client.put("shop", "config/web", r#"{"port": 80}"#, &WriteOptions::default()).await?;
//! let port = client.document("shop", "config/web").await?.value["port"].as_u64();
//! assert_eq!(port, Some(80));
//! let mut changes = client.watch("shop", WatchQuery::default()).await?;
//! println!("{} changed", changes.next().await?.name);
//! # Ok(())
//! # }
//! ```
//!
//! `node/api/examples` has three complete programs, which a test runs against real nodes:
//!
//! - `feature_flags`: flags that are read at startup and on every change, and kept while the node is unreachable;
//! - `service_registry`: each host announces its instance, and a lookup reports whether that host is alive;
//! - `offline_notes`: notes written without a network, with a report of the nodes that have them.

pub mod address;
pub mod changes;
pub mod charter;
pub mod client;
#[doc(hidden)]
pub mod command;
pub mod compare;
pub mod document;
pub mod duration;
pub mod evidence;
pub mod exit;
pub mod feed;
#[cfg(feature = "filter")]
#[doc(hidden)]
pub mod filter;
pub mod fleet;
pub mod heads;
#[doc(hidden)]
pub mod internal;
pub mod keep;
pub mod listing;
pub mod member;
pub mod past;
pub mod peer;
#[doc(hidden)]
pub mod prefix;
pub mod problem;
pub mod recovery;
pub mod retention;
pub mod route;
#[cfg(feature = "schema")]
mod schema;
pub mod space;
pub mod status;
pub mod text;
pub mod token;
pub mod transaction;
mod typed;
pub mod undo;
pub mod warning;

pub use address::{AddressError, NodeAddress};
pub use client::{Client, ClientError};
pub use exit::ExitCode;
pub use heads::{Heads, HeadsError, Position};
pub use problem::{Code, Problem};
pub use typed::{Counter, Follower, SpaceClient, SpaceError, Text, Transaction, WriteRequest};
