//! Re-exports what only the `starling` program and the random search need, such as the test fleet behind `starling lab`.

pub use crate::processes::lab::{
    AssertionState, AssertionStatus, Judgement, Lab, LabError, LinkState, LinkStatus, NodeChange, NodeState,
    NodeStatus, Plan, Status,
};
pub use crate::shrink::{ShrinkError, shrunk};
