//! The file `sync.json`, which records whether the store may be a stale copy.
//!
//! It names the store, its last commit and the file's own inode. If any of them does not match, the directory was
//! restored, copied or rolled back. A snapshot of the whole file system keeps all three, so only its age reveals it. A
//! directory without the file comes from an older release and counts as synced.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Read as _, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};
use starling_crdt::{
    id::{AuthorKey, SpaceId},
    replica::AwaitedSync,
    time::WallTime,
    view::Reader,
};

use crate::{bootstrap::Bootstrap, service::read};

/// The file's name in the data directory. An empty file marks a restored store.
pub const SYNC_FILE: &str = "sync.json";

/// Age at which a stopped node's store may be stale, even if it was synced.
const AGE_MAX: Duration = Duration::from_secs(60 * 60);

/// The reason why a space awaits a sync.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Reason {
    /// It was joined with the secret from `space init`, so this may be the fleet's first host.
    Bootstrapped,
    Joined,
    Restored,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct SpaceEntry {
    awaits: Option<Reason>,
    /// See [`AwaitedSync::replaced_key`].
    replaced_key: Option<String>,
    /// The end of the last run, or a time within it, in milliseconds. Absent unless that run completed a sync.
    synced_at: Option<i64>,
}

impl SpaceEntry {
    fn awaited(&self) -> Option<(Reason, AwaitedSync)> {
        let (reason, mut awaited) = (self.awaits?, AwaitedSync::default());
        awaited.is_restored = reason == Reason::Restored;
        awaited.replaced_key = self.replaced_key.as_deref().and_then(|key| key.parse().ok());
        Some((reason, awaited))
    }
}

#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
struct FileId {
    inode: u64,
    /// Creation time, where the file system records it. It tells a new file from a deleted one with the same inode.
    created: Option<(u64, u32)>,
}

impl FileId {
    fn of(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Ok(Self { inode: metadata.ino(), created: created.map(|time| (time.as_secs(), time.subsec_nanos())) })
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Contents {
    file: FileId,
    store: String,
    commit: u64,
    spaces: BTreeMap<String, SpaceEntry>,
}

/// Reads the entry of every space in the store.
fn load(directory: &Path, reader: &Reader) -> io::Result<BTreeMap<SpaceId, SpaceEntry>> {
    let parse = |mut file: File| {
        let mut text = String::new();
        file.read_to_string(&mut text).ok()?;
        let contents: Contents = serde_json::from_str(&text).ok()?;
        let is_original = FileId::of(&file).is_ok_and(|id| id == contents.file)
            && contents.store == reader.store().store_id().to_string()
            && read::position(reader).is_ok_and(|position| position.commit >= contents.commit);
        Some((contents.spaces, is_original))
    };
    let (mut stored, is_original) = match File::open(directory.join(SYNC_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => (BTreeMap::new(), true),
        opened => opened.ok().and_then(parse).unwrap_or_default(),
    };
    let entry = |space: SpaceId| {
        let entry = stored.remove(&space.to_string()).unwrap_or_default();
        (space, if is_original { entry } else { SpaceEntry { awaits: Some(Reason::Restored), ..entry } })
    };
    Ok(read::space_names(reader).map_err(io::Error::other)?.into_keys().map(entry).collect())
}

/// Returns the reason why a stopped node's copy of a space may be stale, or `None` if it is not.
#[must_use]
pub fn why_stale(directory: &Path, reader: &Reader, space: SpaceId, now: WallTime) -> Option<&'static str> {
    let Ok(mut entries) = load(directory, reader) else { return Some("its spaces cannot be read") };
    let entry = entries.remove(&space).unwrap_or_default();
    match (entry.awaits, entry.synced_at) {
        (Some(Reason::Restored), _) => Some("it was restored or copied, and has not synced since"),
        (Some(_), _) => Some("it has never synced"),
        (None, None) => Some("no sync is recorded for its last run"),
        (None, Some(at)) => (Duration::from_millis(now.0.abs_diff(at)) > AGE_MAX)
            .then_some("its last run ended more than an hour ago"),
    }
}

/// The record of a running node.
#[derive(Default)]
pub(crate) struct SyncRecord {
    /// `None` for a second service of the same node, which keeps its record in memory.
    directory: Option<PathBuf>,
    spaces: Mutex<BTreeMap<SpaceId, SpaceEntry>>,
    /// Held during a write, so that readers of `spaces` never wait for the disk.
    writing: Mutex<()>,
}

impl SyncRecord {
    /// Reads the record at the start of a run, which has not synced yet.
    pub(crate) fn open(directory: &Path, reader: &Reader) -> io::Result<Self> {
        let mut spaces = load(directory, reader)?;
        spaces.values_mut().for_each(|entry| entry.synced_at = None);
        Ok(Self {
            directory: Some(directory.to_owned()),
            spaces: Mutex::new(spaces),
            writing: Mutex::default(),
        })
    }

    /// Adds the space of a bootstrap secret.
    pub(crate) fn add_secret(&self, secret: &Bootstrap) {
        let space = secret.ticket().genesis.space_id();
        self.begin(space, if secret.is_reissued() { Reason::Joined } else { Reason::Bootstrapped });
        if let Some(key) = secret.replaced_key() {
            self.note_replaced(space, key);
        }
    }

    fn spaces(&self) -> MutexGuard<'_, BTreeMap<SpaceId, SpaceEntry>> {
        self.spaces.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a space is about to be joined, unless it has an entry.
    pub(crate) fn begin(&self, space: SpaceId, reason: Reason) {
        self.spaces().entry(space).or_insert(SpaceEntry { awaits: Some(reason), ..SpaceEntry::default() });
    }

    /// Records that a space that awaits a sync is started with a secret that was issued without a node.
    fn note_replaced(&self, space: SpaceId, key: AuthorKey) {
        if let Some(entry) = self.spaces().get_mut(&space).filter(|entry| entry.awaits.is_some()) {
            entry.replaced_key = Some(key.to_string());
        }
    }

    pub(crate) fn forget(&self, space: SpaceId) {
        self.spaces().remove(&space);
    }

    /// The spaces that awaited a sync when the record was last saved.
    pub(crate) fn awaited(&self) -> BTreeMap<SpaceId, (Reason, AwaitedSync)> {
        self.spaces().iter().filter_map(|(space, entry)| Some((*space, entry.awaited()?))).collect()
    }

    /// Like [`Self::awaited`], for one space.
    pub(crate) fn awaited_in(&self, space: SpaceId) -> Option<(Reason, AwaitedSync)> {
        self.spaces().get(&space)?.awaited()
    }

    /// Marks the `synced` spaces as up to date at `now`, and replaces the file. Blocks.
    pub(crate) fn save(&self, reader: &Reader, synced: &BTreeSet<SpaceId>, now: WallTime) -> io::Result<()> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = SpaceEntry { synced_at: Some(now.0), ..SpaceEntry::default() };
        self.spaces().extend(synced.iter().map(|space| (*space, entry.clone())));
        let Some(directory) = &self.directory else { return Ok(()) };
        let spaces = self.spaces().iter().map(|(space, entry)| (space.to_string(), entry.clone())).collect();
        let commit = read::position(reader).map_err(io::Error::other)?.commit;
        let temporary = directory.join(format!("{SYNC_FILE}.new"));
        let write = || {
            let mut file =
                File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
            let store = reader.store().store_id().to_string();
            file.write_all(&serde_json::to_vec(&Contents {
                file: FileId::of(&file)?,
                store,
                commit,
                spaces,
            })?)?;
            file.sync_all()?;
            fs::rename(&temporary, directory.join(SYNC_FILE))?;
            File::open(directory)?.sync_all()
        };
        write().inspect_err(|_| drop(fs::remove_file(&temporary)))
    }
}

#[cfg(test)]
mod tests {
    use starling_testkit::mesh::Mesh;

    use super::*;

    #[test]
    fn only_the_original_directory_of_a_recently_synced_run_is_not_stale() {
        let (mut mesh, directory) = (Mesh::new(1, 1), tempfile::tempdir().expect("a directory"));
        let (space, directory) = (mesh.create_space(0), directory.path());
        let reader = &mesh.nodes[0].reader;
        let why = |minutes: i64| {
            why_stale(directory, reader, space, WallTime(minutes * 60_000)).unwrap_or("current")
        };
        let run = |synced: &[SpaceId]| {
            let record = SyncRecord::open(directory, reader).expect("a readable store");
            record.save(reader, &synced.iter().copied().collect(), WallTime(0)).expect("saved");
            record.awaited().len()
        };
        assert!(why(0).starts_with("no sync") && run(&[]) == 0, "an upgraded node awaits nothing");
        run(&[space]);
        assert_eq!([why(59), why(61)], ["current", "its last run ended more than an hour ago"]);
        run(&[]);
        assert!(why(0).starts_with("no sync"));
        let (file, copy) = (directory.join(SYNC_FILE), directory.join("copy"));
        for restore in
            [&|| fs::copy(&file, &copy).and_then(|_| fs::rename(&copy, &file)), &|| fs::write(&file, "")]
                as [&dyn Fn() -> io::Result<()>; 2]
        {
            assert_eq!((run(&[space]), why(0)), (0, "current"));
            restore().expect("restored");
            assert_eq!((run(&[]), run(&[])), (1, 1), "a restart does not end the wait");
            assert!(why(0).contains("restored"));
        }
    }

    #[test]
    fn the_stored_spelling_is_fixed() {
        let text = r#"{"file":{"inode":7,"created":[1,2]},"store":"s","commit":3,"spaces":{"a":{"awaits":"restored","replaced_key":"k","synced_at":4}}}"#;
        let contents: Contents = serde_json::from_str(text).expect("a record");
        assert_eq!(serde_json::to_string(&contents).expect("JSON"), text);
    }
}
