//! Starling's deterministic core: signed CRDT history, access control and anti-entropy.
//!
//! It has no async code, sockets, files, clock or randomness of its own. Inputs go in and outputs come out, so the same
//! code runs in a node and in the simulator. Start reading at [`replica::Replica::advance`].
//!
//! This crate is internal to Starling and has no stable API: any release may change any item. Programs use
//! `starling-node` and `starling-api`.
//!
//! Each of its nine modules imports only those below it, and a test enforces that.
//!
//! | Module | Job |
//! | --- | --- |
//! | [`replica`] | The state machine: its interface, its components and the core that drives them |
//! | [`admin`] | Planning removals; verifying and repairing a store |
//! | [`protocol`] | Gossip, sync messages, membership, dialling, rate limits, expiring entries and admission |
//! | [`view`] | Documents built from their history, and baselines |
//! | [`charter`] | Rights, as a function of signed statements. It does not import `document` |
//! | [`document`] | Edits, merge rules and snapshots |
//! | [`history`] | Changes, incarnations, deltas and fork proofs |
//! | [`store`] | The `Store` trait, its tables and backups |
//! | [`base`] | IDs, time, limits, encodings and keys |

pub mod admin;
pub mod base;
pub mod charter;
pub mod document;
pub mod history;
pub mod protocol;
pub mod replica;
pub mod store;
pub mod view;
