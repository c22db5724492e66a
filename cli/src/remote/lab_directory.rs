//! The state directory through which `starling lab` subcommands find the running lab.
//!
//! The lab's process holds an exclusive lock on a file there, which contains its URL. The system releases the lock when
//! the process ends in any way, so a file without a lock is stale and the next lab overwrites it.

use std::fs::{DirBuilder, File, Permissions, TryLockError};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use starling_api::ExitCode as Exit;

use crate::terminal::failure::Failure;

const LOCK_FILE: &str = "lab.lock";
/// More than any URL of a lab.
const URL_BYTES_MAX: u64 = 256;

pub(crate) struct Directory(PathBuf);

/// The state of the lab in a directory.
pub(crate) enum Presence {
    Absent,
    /// It is starting or stopping.
    Busy,
    Serving {
        url: String,
    },
}

/// The exclusive right to host the lab of a directory.
pub(crate) struct Claim(File);

impl Directory {
    /// The given directory, or the user's default.
    pub(crate) fn choose(given: Option<&Path>) -> Result<Self, Failure> {
        let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let state = || variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));
        let Some(path) = given.map(Path::to_owned).or_else(|| Some(state()?.join("starling/lab"))) else {
            return Err(Failure::usage("cannot determine the lab's directory")
                .because("neither XDG_STATE_HOME nor HOME is set")
                .next("pass --dir DIR"));
        };
        std::path::absolute(&path).map(Self).map_err(|error| Self(path).unusable(&error))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Takes the lock, unless a lab holds it.
    pub(crate) fn claim(&self) -> Result<Claim, Failure> {
        self.lock().map_err(|error| self.unusable(&error))?.map(Claim).ok_or_else(|| {
            Failure::new(Exit::Precondition, "lab-running", "a lab is already running")
                .because(format!("it holds {}", self.0.join(LOCK_FILE).display()))
                .next("use it, stop it with `starling lab down`, or start another with --dir DIR")
        })
    }

    fn lock(&self) -> io::Result<Option<File>> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
        let path = self.0.join(LOCK_FILE);
        let file =
            File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        // A command that only looks for a lab holds a shared lock for a moment.
        while !acquired(file.try_lock())? {
            if !acquired(file.try_lock_shared())? {
                return Ok(None);
            }
            file.unlock()?;
            std::thread::yield_now();
        }
        file.set_permissions(Permissions::from_mode(0o600))?;
        file.set_len(0)?;
        Ok(Some(file))
    }

    pub(crate) fn presence(&self) -> Result<Presence, Failure> {
        let read = || {
            let file = File::open(self.0.join(LOCK_FILE))?;
            if acquired(file.try_lock_shared())? {
                return Ok(Presence::Absent);
            }
            let mut text = String::new();
            file.take(URL_BYTES_MAX).read_to_string(&mut text)?;
            Ok(text
                .strip_suffix('\n')
                .map_or(Presence::Busy, |url| Presence::Serving { url: url.to_owned() }))
        };
        read().or_else(|error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => Ok(Presence::Absent),
            _ => Err(self.unusable(&error)),
        })
    }

    fn unusable(&self, error: &io::Error) -> Failure {
        Failure::failed(format!("cannot use the directory {}", self.0.display()))
            .caused_by(error)
            .next("choose another with --dir DIR")
    }
}

impl Claim {
    /// Records the URL for other commands.
    pub(crate) fn publish(&self, url: &str) -> Result<(), Failure> {
        (&self.0)
            .write_all(format!("{url}\n").as_bytes())
            .map_err(|error| Failure::failed("cannot record the lab's URL").caused_by(&error))
    }
}

fn acquired(attempt: Result<(), TryLockError>) -> io::Result<bool> {
    match attempt {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Returns true if the user's default lab is running.
pub(crate) fn is_running() -> bool {
    matches!(Directory::choose(None).and_then(|directory| directory.presence()), Ok(Presence::Serving { .. }))
}
