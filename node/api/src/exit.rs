//! The exit codes of the command line, which the codes of [`crate::Problem`] map to.

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum ExitCode {
    /// Success.
    Done = 0,
    /// A failure that no other code covers.
    Failed = 1,
    /// Wrong usage, or an ambiguous name.
    Usage = 2,
    /// The requested object does not exist on this node.
    NotFound = 3,
    /// Not allowed.
    NotAllowed = 4,
    /// A precondition did not hold; nothing was written.
    Precondition = 5,
    /// Durable on this node, but not confirmed in time by the requested number of nodes.
    Unconfirmed = 6,
    /// No node responded.
    Unreachable = 7,
    /// A check found something wrong.
    CheckFailed = 8,
    /// Temporarily rejected; the same request may succeed later.
    TryLater = 9,
    /// Interrupted by the user.
    Interrupted = 130,
}

impl ExitCode {
    /// The numeric value.
    #[must_use]
    pub const fn number(self) -> u8 {
        self as u8
    }

    /// Derives the exit code from the HTTP status, for a response whose problem code this client does not know.
    #[must_use]
    pub const fn of_status(status: u16) -> Self {
        match status {
            200 | 201 | 204 | 304 => Self::Done,
            202 => Self::Unconfirmed,
            401 | 403 => Self::NotAllowed,
            404 | 410 => Self::NotFound,
            412 => Self::Precondition,
            408 | 429 | 503 | 507 => Self::TryLater,
            400..=499 => Self::Usage,
            _ => Self::Failed,
        }
    }
}

impl From<ExitCode> for std::process::ExitCode {
    fn from(code: ExitCode) -> Self {
        Self::from(code.number())
    }
}
