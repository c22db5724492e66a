//! The demo, the lab and the simulator on real processes.

mod application;
mod demo;
mod drill;
pub mod lab;
mod processes;
