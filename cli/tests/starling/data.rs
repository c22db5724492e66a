//! Reading, writing and moving documents.

mod apply;
mod broken_rules;
mod bundles;
mod documents;
mod edits;
mod entries;
mod export;
mod import;
mod listing;
mod refusals;
mod repeats;
mod reserved_keys;
mod round_trip;
mod transactions;
pub mod unsafe_requests;
mod wins;
