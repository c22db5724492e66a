//! Starling's deterministic core: signed CRDT history, access control and anti-entropy.
//!
//! It has no async code, sockets, files, clock or randomness of its own. Inputs go in and outputs come out, so the same
//! code runs in a node and in the simulator. Start reading at [`replica::Replica::advance`].
//!
//! This crate is internal to Starling and has no stable API: any release may change any item. Programs use
//! `starling-node` and `starling-api`.
//!
//! The crate has five parts. Modules import only from lower layers, and a test enforces the order.
//!
//! | Part | Job | Modules |
//! | --- | --- | --- |
//! | Replica | The state machine and its messages | [`replica`], [`gossip`], [`exchange`], [`entry`], [`verify`] |
//! | Membership | Failure detection, connection policy, rate limits | [`presence`], [`connect`], [`budget`] |
//! | Authority | Rights, as a function of signed statements | [`charter`], [`admin`] |
//! | Documents | Signed changes, their history and merged values | [`document`], [`view`], [`history`], [`admission`], [`delta`], [`chunk`], [`incarnation`], [`proof`] |
//! | Base | Storage, encodings and basic types | [`store`], [`backup`], [`id`], [`identity`], [`codec`], [`seal`], [`address`], [`feature`], [`limits`], [`time`] |

pub mod address;
pub mod admin;
pub mod admission;
mod backoff;
pub mod backup;
mod bounded;
mod bucket;
#[doc(alias("rate limits"))]
pub mod budget;
pub mod charter;
pub mod chunk;
pub mod codec;
pub mod connect;
pub mod delta;
pub mod document;
pub mod entry;
#[doc(alias("anti-entropy", "sync"))]
pub mod exchange;
pub mod feature;
pub mod gossip;
pub mod history;
pub mod id;
pub mod identity;
pub mod incarnation;
#[doc(hidden)]
pub mod internal;
mod jitter;
pub mod limits;
mod locks;
#[doc(hidden)]
pub mod planted;
#[doc(alias("membership", "heartbeat"))]
pub mod presence;
pub mod proof;
pub mod replica;
mod retention;
#[doc(alias("encrypt"))]
pub mod seal;
pub mod store;
pub mod time;
pub mod verify;
pub mod view;
