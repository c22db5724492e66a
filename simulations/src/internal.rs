//! Items that connect this crate to the `starling` program. They are outside the compatibility promise, and may change
//! in any release.

pub use crate::processes::lab::{
    Judgement, Lab, LabError, LinkState, LinkStatus, NodeChange, NodeState, NodeStatus, Plan, Status,
};
