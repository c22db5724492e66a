//! Commands and routes that follow changes.

mod failover;
mod hooks;
mod prometheus_targets;
mod sql;
mod states;
mod sync;
mod watch;
