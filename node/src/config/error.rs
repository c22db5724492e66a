//! Configuration errors.

use std::{io, path::PathBuf};

use starling_api::internal::secrets::{redact, shown_path};

/// Error from loading the configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file could not be read.
    #[error("cannot read the configuration file {}", shown_path(path))]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The file exceeds the size limit.
    #[error("the configuration file {} is longer than {bytes_max} bytes", path.display())]
    TooLong {
        /// The file.
        path: PathBuf,
        /// The limit.
        bytes_max: u64,
    },
    /// The file has an unknown key, an invalid value or invalid TOML.
    #[error("{}:{line}: {message}", path.display())]
    Wrong {
        /// The file.
        path: PathBuf,
        /// The line, counted from 1.
        line: usize,
        /// A description of the error.
        message: String,
    },
    /// The file in a data directory names another data directory.
    #[error("{} is inside a data directory and cannot set data_dir; remove the line, or pass the file with --config", path.display())]
    DataDirInside {
        /// The file.
        path: PathBuf,
    },
    /// An environment variable has an invalid value.
    #[error("{name}: {message}")]
    Variable {
        /// The variable.
        name: &'static str,
        /// A description of the error.
        message: String,
    },
    /// A value cannot be parsed.
    #[error(transparent)]
    Invalid(super::ConfigFault),
    /// No data directory is set and there is no default.
    #[error("cannot determine the data directory: set HOME or XDG_DATA_HOME, or pass --data-dir")]
    NoDataDirectory,
    /// The socket path exceeds the kernel's length limit.
    #[error(
        "the API socket path is too long ({bytes} bytes, maximum {max}): {}; pass a shorter one with \
         --api-socket",
        path.display(), max = super::SOCKET_PATH_BYTES_MAX
    )]
    SocketPathTooLong {
        /// The path.
        path: PathBuf,
        /// The path's length in bytes.
        bytes: usize,
    },
}

impl ConfigError {
    pub(super) fn variable(name: &'static str, message: impl std::fmt::Display) -> Self {
        Self::Variable { name, message: redact(&message.to_string()).into_owned() }
    }
}
