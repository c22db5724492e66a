//! Saves the change feed position of `watch --resume NAME`, so that a restarted watch continues where it stopped.
//!
//! Each name has one small file, which is replaced atomically. A lock prevents two watches with the same name from
//! running at once. A file for another space or prefix is rejected, because its position does not apply. The caller
//! decides when a position is safe to record.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::Mode;
use serde::{Deserialize, Serialize};
use starling_api::{ExitCode as Exit, Position};

use crate::replace::replace_file;
use crate::terminal::failure::Failure;

/// Maximum name length, short enough for any file system.
const NAME_LENGTH_MAX: usize = 64;

/// Maximum delay before a position is saved. A killed watch repeats the changes handled in this interval.
const SAVE_PAUSE: Duration = Duration::from_millis(100);

/// The file's JSON content.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Kept {
    space: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    position: Option<Position>,
}

/// The saved position of one named watch.
pub(super) struct SavedPosition {
    path: PathBuf,
    kept: Kept,
    unsaved_since: Option<Instant>,
    // Held for the lifetime of the watch.
    _lock: File,
}

/// Validates the argument of `--resume`.
pub(super) fn name(text: &str) -> Result<String, String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if text.is_empty() || text.len() > NAME_LENGTH_MAX || text.starts_with('.') || !text.chars().all(plain) {
        return Err(format!(
            "a name must have 1 to {NAME_LENGTH_MAX} letters, digits, `-`, `_` or `.`, and must not \
             start with `.`"
        ));
    }
    Ok(text.to_owned())
}

/// Returns the state directory: `given`, else `$XDG_STATE_HOME/starling`, else `$HOME/.local/state/starling`.
pub(super) fn directory(given: Option<PathBuf>) -> Result<PathBuf, Failure> {
    let absolute = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let own = || {
        let base = absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")));
        base.map(|base| base.join("starling"))
    };
    given.or_else(own).ok_or_else(|| {
        Failure::usage("no directory to save the position in")
            .because("neither XDG_STATE_HOME nor HOME is set")
            .next("pass --state-dir DIR")
    })
}

impl SavedPosition {
    /// Locks the name and loads its position, if one was saved.
    pub(super) fn open(
        directory: &Path,
        name: &str,
        space: &str,
        prefix: Option<&str>,
    ) -> Result<Self, Failure> {
        fs::create_dir_all(directory).map_err(|error| unusable(directory, &error))?;
        let lock = lock(&directory.join(format!("watch-{name}.lock")), name)?;
        let path = directory.join(format!("watch-{name}.json"));
        let begun = || Kept { space: space.to_owned(), prefix: prefix.map(str::to_owned), position: None };
        let kept = match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| damaged(&path, &error))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => begun(),
            Err(error) => return Err(unusable(&path, &error)),
        };
        if kept.space != space || kept.prefix.as_deref() != prefix {
            return Err(of_something_else(&path, name, &kept));
        }
        Ok(Self { path, kept, unsaved_since: None, _lock: lock })
    }

    /// Returns the file's path.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the position to resume after, if one has been recorded.
    pub(super) fn position(&self) -> Option<&Position> {
        self.kept.position.as_ref()
    }

    /// Returns the deadline for the next save, or `None` if nothing is unsaved.
    pub(super) fn save_due(&self) -> Option<Instant> {
        self.unsaved_since.map(|since| since + SAVE_PAUSE)
    }

    /// Records a position in memory. All changes up to it must have been handled.
    pub(super) fn keep(&mut self, position: Position) {
        self.unsaved_since.get_or_insert_with(Instant::now);
        self.kept.position = Some(position);
    }

    /// Writes the position to disk if it is unsaved.
    pub(super) fn save(&mut self) -> Result<(), Failure> {
        if self.unsaved_since.is_none() {
            return Ok(());
        }
        replace(&self.path, &self.kept).map_err(|error| unusable(&self.path, &error))?;
        self.unsaved_since = None;
        Ok(())
    }
}

/// Replaces the file atomically.
fn replace(path: &Path, kept: &Kept) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
    // Processes in different containers can have the same ID.
    let temporary = format!(".starling-{:016x}", crate::remote::backoff::random());
    replace_file(&File::open(directory)?, (temporary.as_ref(), name), Mode::from_raw_mode(0o600), |file| {
        serde_json::to_writer(&mut *file, kept)?;
        file.write_all(b"\n")?;
        file.sync_data()
    })
}

fn lock(path: &Path, name: &str) -> Result<File, Failure> {
    let opened = File::options().create(true).truncate(false).write(true).open(path);
    let file = opened.map_err(|error| unusable(path, &error))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(Failure::new(
            Exit::TryLater,
            "already-watching",
            format!("a watch named {name} is already running"),
        )
        .because(format!("{} is locked", path.display()))
        .next("stop it first, or choose another name")),
        Err(TryLockError::Error(error)) => Err(unusable(path, &error)),
    }
}

fn unusable(path: &Path, error: &io::Error) -> Failure {
    Failure::failed(format!("cannot save the position in {}", path.display()))
        .caused_by(error)
        .next("fix the cause, or choose another directory with --state-dir DIR")
}

fn damaged(path: &Path, error: &serde_json::Error) -> Failure {
    Failure::failed(format!("cannot read the saved position in {}", path.display()))
        .caused_by(error)
        .next("remove the file to start from now; changes since the saved position will be missed")
}

fn of_something_else(path: &Path, name: &str, kept: &Kept) -> Failure {
    let prefix = kept.prefix.as_ref().map_or("no prefix".to_owned(), |prefix| format!("prefix {prefix}"));
    Failure::usage(format!("the position named {name} belongs to another watch"))
        .because(format!("{} is for space {:.12} with {prefix}", path.display(), kept.space))
        .next("choose another name, or remove that file")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(directory: &Path, prefix: Option<&str>) -> Result<SavedPosition, Failure> {
        SavedPosition::open(directory, "n", "space", prefix)
    }

    #[test]
    fn a_position_is_found_again_and_only_by_the_same_watch() {
        let directory = tempfile::tempdir().unwrap();
        let mut place = open(directory.path(), Some("a/")).unwrap();
        assert_eq!(place.position(), None);
        place.keep(Position("s-7".to_owned()));
        assert!(place.save_due().is_some());
        place.save().unwrap();
        assert_eq!(place.save_due(), None);
        assert_eq!(
            open(directory.path(), Some("a/")).err().map(|failure| failure.exit()),
            Some(Exit::TryLater)
        );
        drop(place);
        let again = open(directory.path(), Some("a/")).unwrap();
        assert_eq!(again.position(), Some(&Position("s-7".to_owned())));
        drop(again);
        assert_eq!(open(directory.path(), None).err().map(|failure| failure.exit()), Some(Exit::Usage));
        let left: Vec<_> =
            fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left.len(), 2, "the file and its lock: {left:?}");
    }

    #[test]
    fn a_damaged_file_is_named_and_nothing_is_guessed() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("watch-n.json"), "{\"space\":").unwrap();
        let failure = open(directory.path(), None).err().unwrap();
        assert_eq!(failure.exit(), Exit::Failed);
    }

    #[test]
    fn names_are_plain() {
        assert_eq!(name("web.reload-1_x"), Ok("web.reload-1_x".to_owned()));
        for wrong in ["", ".", "../x", "a/b", "a b", "ü", &"x".repeat(65)] {
            assert!(name(wrong).is_err(), "{wrong}");
        }
    }
}
