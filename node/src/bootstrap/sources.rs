//! Finds and reads bootstrap secrets in the configured files and directories.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::Bootstrap;

/// The file that `starling space init` writes into its directory.
const INIT_FILE: &str = "bootstrap";

/// Lists a directory's secrets, sorted: its files, and the file `bootstrap` in each subdirectory. Names that start with a
/// dot are skipped, such as the temporary files of a copy, and so is `lost+found`.
///
/// # Errors
/// If the directory cannot be listed.
pub fn files_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(b".") || entry.file_name() == "lost+found" {
            continue;
        }
        let path = entry.path();
        files.push(if path.is_dir() { path.join(INIT_FILE) } else { path });
    }
    files.sort();
    Ok(files)
}

#[derive(Default)]
pub(crate) struct Secrets {
    pub(crate) found: Vec<(PathBuf, Bootstrap)>,
    /// The files in directories that cannot be used, each with the reason.
    pub(crate) faults: Vec<String>,
}

impl Secrets {
    /// Reads every secret. Fails only if one of `paths` itself cannot be used.
    pub(crate) fn read(paths: &[PathBuf]) -> Result<Self, String> {
        let mut secrets = Self::default();
        for path in paths {
            match path.is_dir() {
                true => secrets.add_directory(path)?,
                false => secrets.found.push((path.clone(), Bootstrap::read(path)?)),
            }
        }
        Ok(secrets)
    }

    /// Checks that one of the configured paths can be used. It does not read the files in a directory.
    pub(crate) fn check(path: &Path) -> Result<(), String> {
        if path.is_dir() { list(path).map(drop) } else { Bootstrap::read(path).map(drop) }
    }

    /// Reads directories again. One that cannot be listed is a fault like a bad file.
    pub(crate) fn reread(directories: &[PathBuf]) -> Self {
        let mut secrets = Self::default();
        for directory in directories {
            if let Err(fault) = secrets.add_directory(directory) {
                secrets.faults.push(fault);
            }
        }
        secrets
    }

    fn add_directory(&mut self, directory: &Path) -> Result<(), String> {
        for path in list(directory)? {
            // Opening a pipe would wait for a writer.
            let secret = match fs::metadata(&path) {
                Ok(found) if !found.is_file() => Err(format!("{} is not a regular file", path.display())),
                _ => Bootstrap::read(&path),
            };
            match secret {
                Ok(secret) => self.found.push((path, secret)),
                Err(fault) => self.faults.push(fault),
            }
        }
        Ok(())
    }
}

fn list(directory: &Path) -> Result<Vec<PathBuf>, String> {
    files_in(directory).map_err(|error| format!("cannot read {}: {error}", directory.display()))
}
