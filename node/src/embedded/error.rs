//! The errors of an embedded node.

use std::time::Duration;

use starling_api::ClientError;

use crate::config::{ConfigError, ConfigFault};
use crate::node::{StartError, StopError};

/// An error from an [`Embedded`](super::Embedded) node.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EmbeddedError {
    /// A key that was set does not exist. The text suggests one that does.
    #[error("{0}")]
    UnknownKey(String),
    /// Settings are invalid, or cannot take effect in an embedded node.
    #[error("invalid configuration: {}", Vec::from_iter(.0.iter().map(ToString::to_string)).join("; "))]
    Settings(Vec<ConfigFault>),
    /// The configuration cannot be loaded.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node cannot start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A request to the node failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A member refused the ticket, or this node was revoked.
    #[error("the join was refused: {reason}; ask an admin for a new ticket")]
    #[non_exhaustive]
    JoinRefused {
        /// The member's reason.
        reason: String,
    },
    /// The join has not finished. The node keeps trying while it runs.
    #[error(
        "the join of {space} made no progress for {timeout:?}; the node keeps trying, and `starling doctor` shows why it waits"
    )]
    #[non_exhaustive]
    JoinTimedOut {
        /// The name of the space.
        space: String,
        /// The timeout.
        timeout: Duration,
    },
    /// The node did not shut down cleanly.
    #[error(transparent)]
    Stop(#[from] StopError),
}
