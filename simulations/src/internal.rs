//! Items that connect this crate to the `starling` program. They are outside the compatibility promise, and may change
//! in any release.

pub use crate::processes::lab::{
    Judgement, Lab, LabError, LinkState, LinkStatus, NodeChange, NodeState, NodeStatus, Plan, Status,
};

/// Quotes a word for a POSIX shell, if it needs it.
pub fn shell_word(text: &str) -> String {
    crate::command::quoted(text)
}
