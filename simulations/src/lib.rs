//! Starling's deterministic simulator: runs the real replication code in virtual time, under faults.
//!
//! A [`scenario`] describes a fleet, a workload and faults. The [`runner`] executes it and returns a
//! [`record::RunRecord`], from which every [`report`] is rendered. [`command`] implements the command line. The
//! [`charter_model`] is a separate model of the access control rules.
//!
//! This crate is internal to Starling and has no stable API: any item may change in any release. Use the simulator
//! through `starling sim`.

pub mod command;
pub mod internal;
mod journal;
pub mod oracle;
mod processes;
pub mod properties;
pub mod record;
pub mod report;
pub mod runner;
pub mod scenario;
mod shrink;
pub mod world;
