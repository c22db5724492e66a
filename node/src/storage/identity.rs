//! The node's identity: one ed25519 key in `<data-dir>/identity.pem`, created at the first start.
//!
//! A key is synced to disk before it is used, and an existing file is never replaced. A file that other users can
//! access is rejected. A damaged file is never mistaken for a different key. Key rotation is not handled here.
//!
//! The file has one line with the public key, followed by PKCS#8 in PEM so that other tools can read it.

use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::{self, Read as _, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use starling_crdt::base::identity::Identity;
use zeroize::Zeroizing;

/// Name of the identity file in a data directory.
pub const IDENTITY_FILE: &str = "identity.pem";

/// Temporary name of a new key file until it is synced.
const UNFINISHED_FILE: &str = "identity.pem.new";

/// Maximum number of bytes read from an identity file. The PEM key takes about 120.
const FILE_BYTES_MAX: u64 = 16 * 1024;

/// The permission bits for group and others.
const OTHERS_MODE: u32 = 0o077;

/// Error from loading or creating the identity.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The file or its directory could not be read or written.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// Other users can access the file, so the key may be compromised.
    #[error(
        "{} is accessible to other users (mode {mode:04o}), who could use it to write as this node; run \
         `chmod 600 {}`",
        path.display(), path.display()
    )]
    OpenToOthers {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The file does not hold an ed25519 key.
    #[error(
        "{} is not an ed25519 private key in PEM format ({what}); restore the correct file, or move it \
         away to start as a new node", path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// A description of the damage.
        what: String,
    },
    /// The operating system's random source failed.
    #[error("cannot get random bytes from the operating system")]
    NoRandomness(#[source] io::Error),
}

/// Loads the identity from a data directory. Returns `None` if there is none.
///
/// # Errors
/// See [`IdentityError`].
pub fn load(data_dir: &Path) -> Result<Option<Identity>, IdentityError> {
    load_file(data_dir.join(IDENTITY_FILE))
}

/// Loads a key file in the identity format. Returns `None` if the file does not exist.
///
/// # Errors
/// See [`IdentityError`].
pub fn load_file(path: PathBuf) -> Result<Option<Identity>, IdentityError> {
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed("open", &path)(error)),
    };
    let found = file.metadata().map_err(failed("examine", &path))?;
    let mode = found.mode() & 0o7777;
    // The node's next start removes that access from the keys in its data directory.
    let is_on_volume = |directory: &Path| {
        directory.join(IDENTITY_FILE).exists()
            && crate::storage::data_dir::is_widened_by_fs_group(directory, &found)
    };
    if mode & OTHERS_MODE != 0 && !path.parent().is_some_and(is_on_volume) {
        return Err(IdentityError::OpenToOthers { path, mode });
    }
    let mut bytes = Vec::with_capacity(FILE_BYTES_MAX as usize);
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).map_err(failed("read", &path))?;
    let Ok(text) = starling_api::text::decode(bytes).map(Zeroizing::new) else {
        return Err(IdentityError::Damaged { path, what: "it is not text".to_owned() });
    };
    match Identity::from_pem(&text) {
        Ok(identity) => Ok(Some(identity)),
        Err(error) => Err(IdentityError::Damaged { path, what: error.to_string() }),
    }
}

/// Loads the identity from a data directory, creating the directory and the key if needed.
///
/// # Errors
/// See [`IdentityError`].
pub fn load_or_make(data_dir: &Path) -> Result<Identity, IdentityError> {
    if let Some(identity) = load(data_dir)? {
        return Ok(identity);
    }
    crate::storage::data_dir::create(data_dir).map_err(failed("create the data directory", data_dir))?;
    make(data_dir)?;
    // Another process may have written the key, so use the file's contents, as later starts will.
    load(data_dir)?
        .ok_or_else(|| failed("open", &data_dir.join(IDENTITY_FILE))(io::ErrorKind::NotFound.into()))
}

/// Generates an identity from the operating system's random source, without saving it.
///
/// # Errors
/// [`IdentityError::NoRandomness`].
pub fn generate() -> Result<Identity, IdentityError> {
    let mut seed = Zeroizing::new([0; 32]);
    getrandom::fill(seed.as_mut()).map_err(|error| IdentityError::NoRandomness(io::Error::other(error)))?;
    Ok(Identity::from_seed(&seed))
}

/// Writes a new key, unless another process writes one first.
fn make(data_dir: &Path) -> Result<(), IdentityError> {
    let path = data_dir.join(IDENTITY_FILE);
    let unfinished = data_dir.join(UNFINISHED_FILE);
    // Concurrent starts all lock the temporary file, which keeps its name until it becomes the identity. The first
    // writes the key, and the others find it once they hold the lock. Leftovers from an interrupted start are
    // overwritten.
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&unfinished)
        .map_err(failed("make", &unfinished))?;
    file.lock().map_err(failed("lock", &unfinished))?;
    if path.symlink_metadata().is_ok() {
        return match fs::remove_file(&unfinished) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(failed("remove", &unfinished)(error))
            }
            _ => Ok(()),
        };
    }
    file.set_permissions(Permissions::from_mode(0o600)).map_err(failed("restrict access to", &unfinished))?;
    file.set_len(0).map_err(failed("empty", &unfinished))?;
    file.write_all(generate()?.to_file().as_bytes()).map_err(failed("write", &unfinished))?;
    file.sync_all().map_err(failed("sync", &unfinished))?;
    fs::rename(&unfinished, &path).map_err(failed("rename", &unfinished))?;
    File::open(data_dir).and_then(|directory| directory.sync_all()).map_err(failed("sync", data_dir))
}

fn failed<'a>(action: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> IdentityError + 'a {
    move |source| IdentityError::Io { action, path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use std::{sync::Barrier, thread};

    use super::*;

    /// Number of concurrent first starts, and number of test rounds.
    const STARTS_AT_ONCE: usize = 8;
    const ROUNDS: usize = 50;

    fn make() -> (tempfile::TempDir, PathBuf, Identity) {
        let directory = tempfile::tempdir().expect("a directory");
        let data_dir = directory.path().join("deep/inside");
        let identity = load_or_make(&data_dir).expect("an identity");
        (directory, data_dir, identity)
    }

    #[test]
    fn the_first_start_makes_a_key_that_later_starts_find() {
        let (_directory, data_dir, identity) = make();
        let again = load_or_make(&data_dir).expect("an identity");
        assert_eq!(again.key(), identity.key());
        let names: Vec<_> = fs::read_dir(&data_dir)
            .expect("a listing")
            .map(|entry| entry.expect("an entry").file_name())
            .collect();
        assert_eq!(names, [IDENTITY_FILE]);
        let mode = |path: &Path| fs::metadata(path).expect("metadata").mode() & 0o777;
        assert_eq!((mode(&data_dir.join(IDENTITY_FILE)), mode(&data_dir)), (0o600, 0o700));
    }

    #[test]
    fn two_directories_have_two_keys_and_an_empty_one_has_none() {
        let (_a, _, first) = make();
        let (_b, _, second) = make();
        assert_ne!(first.key(), second.key());
        let empty = tempfile::tempdir().expect("a directory");
        assert!(load(empty.path()).expect("readable").is_none());
    }

    #[test]
    fn a_file_open_to_others_is_refused_with_a_chmod_hint() {
        let (_directory, data_dir, _) = make();
        let path = data_dir.join(IDENTITY_FILE);
        for mode in [0o640, 0o604, 0o660] {
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("a mode");
            let error = load_or_make(&data_dir).expect_err("open to others");
            assert!(matches!(error, IdentityError::OpenToOthers { mode: found, .. } if found == mode));
            assert!(error.to_string().contains(&format!("chmod 600 {}", path.display())), "{error}");
        }
        fs::set_permissions(&path, fs::Permissions::from_mode(0o400)).expect("a mode");
        load(&data_dir).expect("readable by its owner alone");
    }

    #[test]
    fn a_damaged_file_is_an_error_and_stays_as_it_is() {
        let (_directory, data_dir, _) = make();
        let path = data_dir.join(IDENTITY_FILE);
        let good = fs::read(&path).expect("a file");
        let cut = good[..good.len() / 2].to_vec();
        for bytes in [Vec::new(), b"garbage".to_vec(), vec![0xff; 64], vec![b'x'; 100_000], cut] {
            fs::write(&path, &bytes).expect("a file");
            let error = load_or_make(&data_dir).expect_err("damaged");
            assert!(matches!(error, IdentityError::Damaged { .. }), "{error}");
            assert_eq!(fs::read(&path).expect("a file"), bytes);
        }
    }

    #[test]
    fn a_plain_pem_file_of_another_tool_is_read() {
        let (_directory, data_dir, identity) = make();
        fs::write(data_dir.join(IDENTITY_FILE), identity.to_pem().as_bytes()).expect("a file");
        assert_eq!(load(&data_dir).expect("readable").map(|found| found.key()), Some(identity.key()));
    }

    #[test]
    fn an_interrupted_first_start_does_not_stop_the_second() {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join(UNFINISHED_FILE), "half a k").expect("a file");
        load_or_make(directory.path()).expect("an identity");
        assert!(!directory.path().join(UNFINISHED_FILE).exists());
    }

    #[test]
    fn concurrent_first_starts_use_the_same_key() {
        for _ in 0..ROUNDS {
            let directory = tempfile::tempdir().expect("a directory");
            let together = Barrier::new(STARTS_AT_ONCE);
            let keys: Vec<_> = thread::scope(|scope| {
                let start = || {
                    together.wait();
                    load_or_make(directory.path()).expect("an identity").key()
                };
                let starts: Vec<_> = (0..STARTS_AT_ONCE).map(|_| scope.spawn(start)).collect();
                starts.into_iter().map(|start| start.join().expect("no start panics")).collect()
            });
            let kept = load(directory.path()).expect("readable").expect("an identity").key();
            assert_eq!(keys, [kept; STARTS_AT_ONCE]);
            assert!(!directory.path().join(UNFINISHED_FILE).exists());
        }
    }
}
