//! Checks of the repository itself: import rules, docs against sources, and the release check.

mod events;
mod import_rules;
mod links;
mod prose;
mod release_check;
#[path = "../starling/support/skip.rs"]
mod skip;
mod tree;
