//! Collects a host's configuration, its tokens and the files that its settings name, for `starling backup`.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use starling_crdt::store::backup::{HOST_FILES_BYTES_MAX, HostFile};
use starling_node::bootstrap::files_in;
use starling_node::config::CONFIG_FILE;

use super::{Configured, DECLARED_TOKENS, DISPLACED, TOKENS_FILE, configured, is_safe_name};
use crate::terminal::output::note;

/// The files for a backup, and those that could not be read.
#[derive(Default)]
pub(crate) struct Collected {
    pub(crate) files: Vec<HostFile>,
    pub(crate) missing: Vec<String>,
}

impl Collected {
    /// Reads the host's files. One that cannot be read is reported and left out, because the rest is still worth saving.
    pub(crate) fn read(directory: &Path) -> Self {
        let mut collected = Self::default();
        for Candidate { setting, path, outside_name } in candidates(directory) {
            let origin = path.display().to_string();
            let used: usize = collected.files.iter().map(|file| file.bytes.len()).sum();
            let name = name_inside(directory, &path).unwrap_or(outside_name);
            let bytes = match is_safe_name(&name) {
                true => read(&path, directory, HOST_FILES_BYTES_MAX.saturating_sub(used)),
                false => Err(io::Error::other("its name cannot be restored")),
            };
            match bytes {
                Ok(bytes) => {
                    let mut file = HostFile::default();
                    file.name = name;
                    file.bytes = bytes;
                    file.origin = origin;
                    file.setting = setting;
                    collected.files.push(file);
                }
                Err(error) => {
                    note(&format!("the backup lacks {origin}: {error}; save it separately"));
                    collected.missing.push(origin);
                }
            }
        }
        collected
    }
}

/// Returns the paths of the host's files, without reading them.
pub(crate) fn present(directory: &Path) -> Vec<String> {
    candidates(directory).into_iter().map(|file| file.path.display().to_string()).collect()
}

struct Candidate {
    /// The setting that names the file or its directory.
    setting: Option<String>,
    path: PathBuf,
    /// Its name in the backup if it is outside the data directory.
    outside_name: String,
}

/// Returns each file, with an absolute path.
fn candidates(directory: &Path) -> Vec<Candidate> {
    let absolute = |path: PathBuf| std::path::absolute(&path).unwrap_or(path);
    let fixed = [CONFIG_FILE, TOKENS_FILE].map(|name| Candidate {
        setting: None,
        path: absolute(directory.join(name)),
        outside_name: name.to_owned(),
    });
    let mut files = Vec::from_iter(fixed.into_iter().filter(|file| file.path.symlink_metadata().is_ok()));
    let named = configured(directory).inspect_err(|failure| note(&failure.summary())).unwrap_or_default();
    for (at, Configured { setting, path }) in named.iter().enumerate() {
        if setting == DECLARED_TOKENS && matches!(path.try_exists(), Ok(false)) {
            continue;
        }
        let root = absolute(path.clone());
        let earlier = named[..at].iter().filter(|other| other.setting == *setting).count();
        let top = if earlier == 0 {
            format!("{setting}{DISPLACED}")
        } else {
            format!("{setting}-{}{DISPLACED}", earlier + 1)
        };
        // A path that cannot be listed is reported when it is read.
        for path in files_in(&root).unwrap_or_else(|_| vec![root.clone()]) {
            let below = path.strip_prefix(&root).ok().filter(|below| *below != Path::new(""));
            let outside_name =
                below.map_or_else(|| top.clone(), |below| format!("{top}/{}", below.display()));
            files.push(Candidate { setting: Some(setting.clone()), path, outside_name });
        }
    }
    files
}

/// Returns the name under which `path` can be restored to the same place in a data directory.
fn name_inside(directory: &Path, path: &Path) -> Option<String> {
    let directory = directory.canonicalize().ok()?;
    let top =
        path.ancestors().skip(1).find(|above| above.canonicalize().is_ok_and(|above| above == directory))?;
    let name = path.strip_prefix(top).ok()?.to_str()?;
    is_safe_name(name).then(|| name.to_owned())
}

/// Reads a regular file of at most `bytes_max` bytes.
fn read(path: &Path, directory: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    let resolved = path.canonicalize()?;
    // Without `NONBLOCK`, opening a pipe would wait for a writer.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(&resolved, flags, Mode::empty())?);
    let found = file.metadata()?;
    let owner = fs::metadata(directory)?.uid();
    if !found.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    // The node's user controls the configuration and receives the restored files. It must not obtain root's that way.
    let is_privileged = owner != rustix::process::geteuid().as_raw();
    if is_privileged && found.uid() != owner && resolved.parent() != Some(&directory.canonicalize()?) {
        return Err(io::Error::other("it does not belong to the owner of the data directory"));
    }
    let mut bytes = Vec::new();
    file.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > bytes_max {
        return Err(io::Error::other(format!("the host's files exceed {} MiB", HOST_FILES_BYTES_MAX >> 20)));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use super::*;

    #[test]
    fn only_small_regular_files_of_the_nodes_user_are_read() {
        let home = tempfile::tempdir().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let outside = home.path().join("key");
        fs::write(&outside, "key").unwrap();
        symlink(&outside, directory.join("link")).unwrap();
        assert_eq!(read(&directory.join("link"), directory, 3).unwrap(), b"key");
        assert!(read(&outside, directory, 2).is_err());
        assert!(read(home.path(), directory, 3).is_err());
        // Only root can give the directory to another user.
        if rustix::process::geteuid().is_root() {
            chown(directory, Some(65_534), None).unwrap();
            assert!(read(&outside, directory, 3).is_err());
            assert!(read(&directory.join("link"), directory, 3).is_err());
        }
    }
}
