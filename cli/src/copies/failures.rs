//! The failures that file and SQLite copies share.

use std::io;
use std::path::Path;

use starling_api::ExitCode as Exit;

use crate::terminal::failure::Failure;

pub(crate) fn already_running(lock: &Path) -> Failure {
    Failure::new(Exit::TryLater, "already-watching", "another sync is running")
        .because(format!("{} is locked", lock.display()))
        .next("stop it first, or choose another path with --to")
}

pub(crate) fn unusable(path: &Path, error: &io::Error) -> Failure {
    Failure::failed(format!("cannot write to {}", path.display()))
        .caused_by(error)
        .next("fix the cause, or choose another path with --to")
}
