//! Forming a fleet, and removing and replacing its hosts.

mod bootstrap;
mod defaults;
pub mod freshness;
mod groups;
pub mod leaving;
mod replacing;
mod revoking;
mod sites;
