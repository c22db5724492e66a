//! Saved runs: one JSON file each, read back by `replay`, `report` and `explain`.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use crate::record::{RECORD_VERSION, RunRecord};

/// Maximum size of a saved run. A run of 2,000 nodes takes a tenth of it.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// The error message when a scenario is passed instead of a run.
const SCENARIO_WORDS: &str = "it is a scenario; run it first, with --out DIR, and pass the JSON file in DIR";

/// An error in saving or reading a run.
#[derive(Debug, thiserror::Error)]
pub enum StoredError {
    /// A file operation failed.
    #[error("cannot use {}: {error}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        error: std::io::Error,
    },
    /// The file is not a saved run.
    #[error("{} is not a saved run: {words}", path.display())]
    NotARun {
        /// The file.
        path: PathBuf,
        /// The reason.
        words: String,
    },
}

/// The path of a run's file in `directory`, named after its scenario and seed.
pub fn path_of(directory: &Path, record: &RunRecord, ending: &str) -> PathBuf {
    let name = plain_name(&record.scenario);
    let real = if record.is_real() { "-processes" } else { "" };
    directory.join(format!("{name}{real}-{}.{ending}", record.seed))
}

/// A scenario's name as a part of a file's.
pub(crate) fn plain_name(name: &str) -> String {
    name.chars().map(|c| if c.is_alphanumeric() || c == '-' || c == '_' { c } else { '-' }).collect()
}

/// Writes `text` to `path`, creating its directory.
///
/// # Errors
/// If a file operation fails.
pub fn write(path: &Path, text: &str) -> Result<(), StoredError> {
    create(path)?
        .write_all(text.as_bytes())
        .map_err(|error| StoredError::File { path: path.to_owned(), error })
}

/// Creates an empty file at `path`, and its directory.
///
/// # Errors
/// If a file operation fails.
pub fn create(path: &Path) -> Result<std::fs::File, StoredError> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let made = directory.map_or(Ok(()), std::fs::create_dir_all);
    made.and_then(|()| std::fs::File::create(path))
        .map_err(|error| StoredError::File { path: path.to_owned(), error })
}

/// Serialises a run for saving.
pub fn json(record: &RunRecord) -> String {
    // Serialisation cannot fail: a record has only numbers, strings and lists.
    serde_json::to_string_pretty(record).unwrap_or_default() + "\n"
}

/// Reads a saved run.
///
/// # Errors
/// If the file cannot be read or is not a run in this format version.
pub fn read(path: &Path) -> Result<RunRecord, StoredError> {
    let file = |error| StoredError::File { path: path.to_owned(), error };
    let not = |words: String| StoredError::NotARun { path: path.to_owned(), words };
    if std::fs::metadata(path).map_err(file)?.len() > FILE_BYTES_MAX {
        return Err(not("it is too large".into()));
    }
    let text = std::fs::read_to_string(path).map_err(file)?;
    let record: RunRecord = serde_json::from_str(&text).map_err(|error| {
        let is_scenario = path.extension().is_some_and(|ending| ending == "toml");
        not(if is_scenario { SCENARIO_WORDS.into() } else { error.to_string() })
    })?;
    if record.version != RECORD_VERSION {
        return Err(not(format!(
            "its format is version {}, but this build reads {RECORD_VERSION}",
            record.version
        )));
    }
    Ok(record)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_run_is_read_back_whole() {
        let record = super::super::sample::violated();
        let directory = std::env::temp_dir().join(format!("starling-stored-{}", std::process::id()));
        let path = path_of(&directory, &record, "json");
        write(&path, &json(&record)).expect("it is written");
        let back = read(&path).expect("it is read");
        std::fs::write(&path, "{}").expect("it is spoilt");
        let spoilt = read(&path);
        let scenario = path.with_extension("toml");
        std::fs::write(&scenario, "version = 1\n").expect("a scenario is beside it");
        let mistaken = read(&scenario).expect_err("a scenario is no run").to_string();
        std::fs::remove_dir_all(&directory).expect("the directory goes");
        assert_eq!(back, record);
        assert!(matches!(spoilt, Err(StoredError::NotARun { .. })));
        assert!(mistaken.contains("run it first, with --out DIR"), "{mistaken}");
    }

    #[test]
    fn a_name_cannot_leave_its_directory() {
        let mut record = super::super::sample::violated();
        record.scenario = "../../etc/passwd".into();
        assert_eq!(path_of(Path::new("out"), &record, "json"), Path::new("out/------etc-passwd-7.json"));
    }
}
