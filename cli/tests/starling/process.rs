//! A node as a process on its host.

mod containers;
mod large_spaces;
pub mod monitoring;
mod settings;
pub mod signals;
mod socket_group;
#[cfg(target_os = "linux")]
mod supervised;
