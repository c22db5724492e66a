//! Re-exports the test fleet behind `starling lab` for the `starling` program.
//!
//! These items are outside the compatibility promise, and may change in any release.

pub use crate::processes::lab::{
    Judgement, Lab, LabError, LinkState, LinkStatus, NodeChange, NodeState, NodeStatus, Plan, Status,
};
