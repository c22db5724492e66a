//! The errors of starting and running a node.

use std::path::PathBuf;

use starling_crdt::charter::TicketError;
use starling_crdt::store::StoreError;
use starling_store::OpenError;

use crate::driver::handle::RequestError;
use crate::http::ListenError;
use crate::network::NetworkError;
use crate::storage::identity::IdentityError;

/// Error from starting a node. Nothing is left running.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be created.
    #[error("cannot create the data directory {path}: {source}; choose another with --data-dir", path = .path.display())]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The identity file cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] OpenError),
    /// The store's contents cannot be read.
    #[error("cannot read part of the store: {0}")]
    Unreadable(#[from] StoreError),
    /// The network cannot start.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// The API's sockets cannot be opened.
    #[error(transparent)]
    Http(#[from] ListenError),
    /// A ticket in `join` is invalid.
    #[error(transparent)]
    Ticket(#[from] TicketError),
    /// An address in `join` is invalid, or the bootstrap secret cannot be used.
    #[error("cannot join {text:?}: {reason}")]
    Seed {
        /// The configured text.
        text: String,
        /// A description of the error.
        reason: String,
    },
    /// The operating system could not provide a basic resource, such as a thread or randomness.
    #[error("cannot get {what} from the operating system: {source}")]
    System {
        /// The resource.
        what: &'static str,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The replica rejected a request during startup.
    #[error("cannot join: {0}")]
    Join(#[from] RequestError),
}

/// The node did not shut down cleanly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StopError {
    /// A component failed. The log has the cause. A service manager should restart the node.
    #[error("the node stopped after an internal error; acknowledged writes are durable; see the log")]
    Died,
    /// A short-lived host may have the only copy of a write.
    #[error(
        "this short-lived host may have the only copy of a write, because no permanent member confirmed it; \
         keep its data directory, and start it again within reach of one"
    )]
    OnlyCopy,
}

impl StopError {
    /// The exit code of the process.
    #[must_use]
    pub const fn exit_code(self) -> starling_api::ExitCode {
        match self {
            Self::Died => starling_api::ExitCode::Failed,
            Self::OnlyCopy => starling_api::ExitCode::Unconfirmed,
        }
    }
}
