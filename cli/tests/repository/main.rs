//! Checks of the repository itself: import rules, and docs against sources.

mod events;
mod import_rules;
mod links;
mod prose;
mod tree;
