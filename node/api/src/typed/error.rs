//! The errors of typed calls.

use std::sync::Arc;
use std::time::Duration;

use crate::document::Confirmed;
use crate::{ClientError, Problem};

/// An error from a [`SpaceClient`](crate::SpaceClient) or a [`Follower`](crate::Follower).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SpaceError {
    /// The node refused the request, or gave no answer within the retry timeout. If any attempt of a write may have
    /// been applied, this is the error of that attempt.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The document to update does not exist.
    #[error("cannot update {name}, because there is no such document; put it first")]
    #[non_exhaustive]
    NotFound {
        /// The document.
        name: String,
    },
    /// The stored value does not deserialise.
    #[error(
        "{name} does not fit the requested type ({source}); check it with `starling get` and `starling conflicts`"
    )]
    #[non_exhaustive]
    Decode {
        /// The document.
        name: String,
        /// Serde's error.
        source: serde_json::Error,
    },
    /// The new value does not serialise, or could not be read back. Nothing was written.
    #[error("{name} was not written, because its new value does not convert to and from JSON ({source})")]
    #[non_exhaustive]
    Encode {
        /// The document.
        name: String,
        /// Serde's error.
        source: serde_json::Error,
    },
    /// Too few nodes confirmed in time. The write is stored on the node and still replicates, so do not repeat it.
    #[error("the write is stored, but too few other nodes confirmed it ({} of {}); check `starling members`", .0.count, .0.asked)]
    Unconfirmed(Box<Confirmed>),
    /// A follower received no more of its initial state, or did not catch up, for this long.
    #[error(
        "the follower has not caught up after a wait of {0:?}; `starling status` shows whether the node runs and has synced"
    )]
    NotSynced(Duration),
    /// The follower has stopped for good, for example because its token was revoked. There is no cause if its task has
    /// panicked.
    #[error("the follower has stopped, and keeps its last values; call `follow` again")]
    FollowerStopped(#[source] Option<Arc<ClientError>>),
    /// A write may have been applied, and was not repeated. Either a proxy answered with a server error, or the answer to
    /// an increment or a conditional write was lost, and the node that got the retry does not know its request ID.
    #[error(
        "the write with the request ID {request_id} may have been applied ({source}); read before you repeat it, \
         because only the same node knows that ID"
    )]
    #[non_exhaustive]
    PossiblyApplied {
        /// The idempotency key of the write.
        request_id: String,
        /// The error of the attempt that may have been applied.
        source: ClientError,
    },
}

impl SpaceError {
    /// The node's problem document, with a stable code and a hint, if the node sent one.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Client(error) => error.problem(),
            Self::FollowerStopped(error) => error.as_ref()?.problem(),
            Self::Unconfirmed(confirmed) => confirmed.problem.as_ref(),
            _ => None,
        }
    }
}

/// Turns a confirmation that fell short into an error, so that `?` cannot pass over it.
pub(super) fn require_confirmed(confirmed: Confirmed) -> Result<Confirmed, SpaceError> {
    if confirmed.satisfied { Ok(confirmed) } else { Err(SpaceError::Unconfirmed(Box::new(confirmed))) }
}
