//! Re-exports what only the `starling` program needs, such as the test fleet behind `starling lab`.
//!
//! These items are outside the compatibility promise, and may change in any release.

pub use crate::command::sweep::fit_to_terminal;
pub use crate::processes::lab::{
    Judgement, Lab, LabError, LinkState, LinkStatus, NodeChange, NodeState, NodeStatus, Plan, Status,
};
