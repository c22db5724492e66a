//! Client errors.

use crate::{ExitCode, NodeAddress, Problem};

/// A failed connection attempt.
#[derive(Debug)]
pub struct Attempt {
    /// The address that was tried.
    pub address: NodeAddress,
    /// The operating system's error.
    pub error: std::io::Error,
}

impl Attempt {
    /// The next step after a failed TLS handshake, if its cause has a specific one.
    #[must_use]
    pub fn hint(&self) -> Option<&'static str> {
        self.error.get_ref()?.downcast_ref::<HandshakeError>()?.hint
    }
}

/// A failed TLS handshake, carried in [`Attempt::error`].
#[derive(Clone, Debug, thiserror::Error)]
#[error("TLS handshake failed: {cause}")]
pub(super) struct HandshakeError {
    pub(super) cause: String,
    pub(super) hint: Option<&'static str>,
}

/// An error from a request to a node.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No address accepted a connection. Nothing was sent.
    #[error("cannot reach a node: {}", describe_attempts(.0))]
    Unreachable(Vec<Attempt>),
    /// The connection broke before the response was complete. A write may or may not have happened.
    #[error("the connection to {address} was lost")]
    Lost {
        /// The node.
        address: NodeAddress,
        /// The connection error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The response was not complete within the client's timeout. A write may or may not have happened.
    #[error("no answer from {address} within {seconds} s")]
    TimedOut {
        /// The node.
        address: NodeAddress,
        /// The timeout.
        seconds: u64,
    },
    /// The node rejected the request with a problem document.
    #[error(transparent)]
    Refused(Box<Problem>),
    /// The response does not conform to this API.
    #[error("{address} answered with status {status} and {what}")]
    NotUnderstood {
        /// The address that responded.
        address: NodeAddress,
        /// The HTTP status.
        status: u16,
        /// A description of the fault in the response.
        what: String,
    },
    /// The request cannot be encoded, for example because an ID contains a line break.
    #[error("cannot send the request: {0}")]
    BadRequest(String),
}

impl ClientError {
    /// The exit code of a command that fails with this error.
    #[must_use]
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Unreachable(_) | Self::Lost { .. } | Self::TimedOut { .. } => ExitCode::Unreachable,
            Self::Refused(problem) => problem.exit_code(),
            Self::NotUnderstood { .. } => ExitCode::Failed,
            Self::BadRequest(_) => ExitCode::Usage,
        }
    }

    /// Returns true if the request may succeed later, as when the node is restarting or busy.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable(_) | Self::Lost { .. } | Self::TimedOut { .. } => true,
            Self::Refused(problem) => problem.exit_code() == ExitCode::TryLater,
            Self::NotUnderstood { .. } | Self::BadRequest(_) => self.is_from_proxy(),
        }
    }

    /// Returns true if a proxy answered with 429 or a server error in place of the node.
    #[must_use]
    pub const fn is_from_proxy(&self) -> bool {
        matches!(self, Self::NotUnderstood { status: 429 | 500..=599, .. })
    }

    /// The node's problem document, if it rejected the request.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Refused(problem) => Some(problem),
            _ => None,
        }
    }
}

impl From<Problem> for ClientError {
    fn from(problem: Problem) -> Self {
        Self::Refused(Box::new(problem))
    }
}

fn describe_attempts(attempts: &[Attempt]) -> String {
    let each: Vec<_> =
        attempts.iter().map(|attempt| format!("{} ({})", attempt.address, attempt.error)).collect();
    if each.is_empty() {
        "there was no address to try".to_owned()
    } else {
        format!("tried {}", each.join(", "))
    }
}
