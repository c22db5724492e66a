//! Forming a fleet, and removing and replacing its hosts.

mod bootstrap;
pub mod freshness;
mod groups;
pub mod leaving;
mod replacing;
mod revoking;
mod sites;
