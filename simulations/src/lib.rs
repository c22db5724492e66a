//! Starling's deterministic simulator: runs the real replication code in virtual time, under faults.
//!
//! Each module imports only those below it, and a test enforces that.
//!
//! | Module | Job |
//! | --- | --- |
//! | [`command`] | The `sim` commands, and the shrinking of a failed scenario |
//! | [`processes`] | Runs of real processes, the lab and the drills |
//! | [`runner`] | Schedules faults and writes, and hands observations to the checks |
//! | [`report`] | Renders a record |
//! | [`checks`] | The oracles, and the checks of each property |
//! | [`world`] | Virtual time, the network and the disks; the faults and writes that a seed gives |
//! | [`record`] | The result of a run |
//! | [`scenario`] | A fleet, its workload and its faults, as a file describes them |
//!
//! This crate is internal to Starling and has no stable API: any item may change in any release. Use the simulator
//! through `starling sim`.

pub mod checks;
pub mod command;
pub mod processes;
pub mod record;
pub mod report;
pub mod runner;
pub mod scenario;
pub mod world;
