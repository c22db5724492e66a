//! The charter model: a reference implementation of the authority rules, with a bounded model checker.
//!
//! - The rules: rights (`charter`, `strata`), the clean set of changes (`forks`, `clean`), document contents
//!   (`document`) and re-issue of lost edits (`reissue`).
//! - The possible actions of honest and hostile authors (`behaviour`).
//! - The properties that must hold (`properties`).
//! - An exhaustive search of the histories that a family of behaviours can produce (`search`, `families`).
//!
//! `docs/internals/charter-rules.md` specifies the rules and defines the terms. `docs/internals/decisions/` has the
//! counterexamples that the search found.
//!
//! Signatures, hashes, encodings, networks and Automerge operations are not modelled. Records carry small numbers
//! instead of hashes, so the model does not measure cost.

pub mod behaviour;
pub mod casts;
pub mod charter;
pub mod clean;
mod codes;
pub mod document;
pub mod families;
pub mod forks;
pub mod incremental;
mod outcome;
pub mod properties;
pub mod records;
mod recovery;
pub mod reissue;
pub mod rules;
pub mod search;
pub mod set;
mod strata;
mod work;
