//! The file `sync.json`, which records whether the store may be a stale copy.
//!
//! It names the store, its last commit and the file's own inode. If any of them does not match, the directory was
//! restored, copied or rolled back. A snapshot of the whole file system keeps all three, so only its age reveals it. A
//! directory without the file comes from an older release and counts as synced. If it names spaces of
//! another store that this one lacks, the store was lost.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Read as _, Write as _},
    ops::Not,
    os::unix::fs::MetadataExt as _,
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
use crate::{config::Config, network::address};
use starling_crdt::internal::{FreshnessReport, Source};

/// The file's name in the data directory. An empty file marks a restored store.
pub const SYNC_FILE: &str = "sync.json";

/// Age at which a sync no longer counts as recent.
pub(crate) const AGE_MAX: Duration = Duration::from_secs(60 * 60);

/// Up to 0.3.0, a file with this prefix and the ID of a space took the place of [`SpaceEntry::joining`].
const MARKER_PREFIX: &str = "joining-";

/// The part of a [`Source`] that release 0.3.0 reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Reason {
    /// It was joined with the secret from `space init`, so this may be the fleet's first host.
    Bootstrapped,
    Joined,
    Restored,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct SpaceEntry {
    awaits: Option<Reason>,
    /// See [`AwaitedSync::replaced_key`].
    replaced_key: Option<String>,
    /// The end of the last run, or a time within it, in milliseconds. Absent unless that run completed a sync.
    synced_at: Option<i64>,
    /// The time of the last confirmation in any run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) confirmed_at: Option<i64>,
    /// True from just before a join until the node has caught up with the members that it found.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) joining: bool,
    #[serde(default, skip_serializing_if = "Not::not")]
    assumed: bool,
    #[serde(default, skip_serializing_if = "Not::not")]
    lost: bool,
}

impl SpaceEntry {
    /// The source of the copy, unless it is current.
    pub(crate) fn source(&self) -> Option<Source> {
        Some(match self.awaits? {
            Reason::Bootstrapped if self.assumed => Source::Assumed,
            Reason::Bootstrapped => Source::Founding,
            Reason::Joined => Source::Joined,
            Reason::Restored if self.lost => Source::Lost,
            Reason::Restored => Source::Restored,
        })
    }

    fn set_source(&mut self, source: Option<Source>) {
        self.awaits = source.map(|source| match source {
            Source::Founding | Source::Assumed => Reason::Bootstrapped,
            Source::Joined => Reason::Joined,
            Source::Restored | Source::Lost => Reason::Restored,
        });
        self.assumed = source == Some(Source::Assumed);
        self.lost = source == Some(Source::Lost);
        self.replaced_key.take_if(|_| source.is_none());
    }

    pub(crate) fn awaited(&self) -> Option<AwaitedSync> {
        Some(self.source()?.awaited(self.replaced_key.as_deref().and_then(|key| key.parse().ok())))
    }
}

/// A readiness check. Each includes the one before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Ready {
    Joined,
    Synced,
}

/// The configured seeds, compared with the addresses that this node advertises.
#[derive(Clone, Copy, Default)]
pub(crate) struct Seeds {
    /// It has no seed, or is one of them.
    may_be_first: bool,
    /// It has seeds, and all are its own addresses.
    pub(crate) are_only_own: bool,
}

impl Seeds {
    pub(crate) fn of(config: &Config) -> Self {
        let [seeds, own] = [&config.join, &config.advertise].map(|texts| {
            BTreeSet::from_iter(
                texts
                    .iter()
                    .flat_map(|text| address::parse(text).unwrap_or_default())
                    .map(|seed| seed.address),
            )
        });
        Self {
            may_be_first: config.join.is_empty() || !seeds.is_disjoint(&own),
            are_only_own: !seeds.is_empty() && seeds.is_subset(&own),
        }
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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ready: Option<Ready>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    left: BTreeSet<String>,
}

#[derive(Clone, Default)]
struct State {
    spaces: BTreeMap<SpaceId, SpaceEntry>,
    /// The spaces that this node has left while it still has a bootstrap secret for them.
    left: BTreeSet<String>,
    /// The strictest check that the node has passed.
    ready: Option<Ready>,
}

/// Reads the entry of every space that is in the store or was lost with an earlier one.
fn load(directory: &Path, reader: &Reader) -> io::Result<State> {
    let parse = |mut file: File| {
        let mut text = String::new();
        file.read_to_string(&mut text).ok()?;
        let contents: Contents = serde_json::from_str(&text).ok()?;
        let is_original = FileId::of(&file).is_ok_and(|id| id == contents.file)
            && contents.store == reader.store().store_id().to_string()
            && read::position(reader).is_ok_and(|position| position.commit >= contents.commit);
        Some((contents, is_original))
    };
    let (mut stored, is_original) = match File::open(directory.join(SYNC_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => (Contents::default(), true),
        opened => opened.ok().and_then(parse).unwrap_or_default(),
    };
    let mut state =
        State { ready: stored.ready.filter(|_| is_original), left: stored.left, ..State::default() };
    for space in read::space_names(reader).map_err(io::Error::other)?.into_keys() {
        let mut entry = stored.spaces.remove(&space.to_string()).unwrap_or_default();
        entry.joining |= marker(directory, space).exists();
        if !is_original {
            entry.awaits = Some(Reason::Restored);
            entry.confirmed_at = None;
        }
        state.spaces.insert(space, entry);
    }
    let is_other_store = stored.store != reader.store().store_id().to_string();
    for (space, _) in stored.spaces.iter().filter(|(_, entry)| is_other_store || entry.lost) {
        if let Ok(space) = space.parse() {
            state.spaces.entry(space).or_default().set_source(Some(Source::Lost));
        }
    }
    Ok(state)
}

fn marker(directory: &Path, space: SpaceId) -> PathBuf {
    directory.join(format!("{MARKER_PREFIX}{space}"))
}

/// Returns the reason why a stopped node's copy of a space may be stale, or `None` if it is not.
#[must_use]
pub fn why_stale(directory: &Path, reader: &Reader, space: SpaceId, now: WallTime) -> Option<&'static str> {
    let Ok(mut state) = load(directory, reader) else { return Some("its spaces cannot be read") };
    let entry = state.spaces.remove(&space).unwrap_or_default();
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
    seeds: Seeds,
    state: Mutex<State>,
    /// Held during a write, so that readers of `state` never wait for the disk.
    writing: Mutex<()>,
}

impl SyncRecord {
    /// Reads the record at the start of a run, which has not synced yet.
    pub(crate) fn open(directory: &Path, reader: &Reader, seeds: Seeds) -> io::Result<Self> {
        let mut state = load(directory, reader)?;
        for entry in state.spaces.values_mut() {
            entry.synced_at = None;
            entry.assumed |= seeds.may_be_first && entry.source() == Some(Source::Founding);
        }
        Ok(Self {
            directory: Some(directory.to_owned()),
            seeds,
            state: Mutex::new(state),
            writing: Mutex::default(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn seeds(&self) -> Seeds {
        self.seeds
    }

    /// A space's entry as of the last save.
    pub(crate) fn entry(&self, space: SpaceId) -> SpaceEntry {
        self.state().spaces.get(&space).cloned().unwrap_or_default()
    }

    pub(crate) fn spaces(&self, is_selected: impl Fn(&SpaceEntry) -> bool) -> Vec<SpaceId> {
        self.state().spaces.iter().filter(|(_, entry)| is_selected(entry)).map(|(space, _)| *space).collect()
    }

    /// The number of spaces that were lost with a store, and have not synced since.
    pub(crate) fn lost(&self) -> usize {
        self.spaces(|entry| entry.lost).len()
    }

    /// Records that a space is about to be joined, unless it has an entry.
    pub(crate) fn begin(&self, space: SpaceId, source: Source) {
        let mut entry = SpaceEntry::default();
        entry.set_source(Some(source));
        let mut state = self.state();
        state.left.remove(&space.to_string());
        state.spaces.entry(space).or_insert(entry);
    }

    /// Adds the space of a bootstrap secret. `own` is this node's key.
    pub(crate) fn add_secret(&self, secret: &Bootstrap, reader: &Reader, own: AuthorKey) {
        let space = secret.ticket().genesis.space_id();
        if self.state().left.contains(&space.to_string()) {
            return;
        }
        let founding = if self.seeds.may_be_first { Source::Assumed } else { Source::Founding };
        self.begin(space, if secret.is_reissued() { Source::Joined } else { founding });
        if let Some(key) = secret.replaced_key()
            && self.entry(space).source().is_some()
            && !secret.has_admitted(reader, own)
        {
            self.state().spaces.entry(space).or_default().replaced_key = Some(key.to_string());
        }
    }

    pub(crate) fn set_joining(&self, space: SpaceId, is_joining: bool) {
        self.state().spaces.entry(space).and_modify(|entry| entry.joining = is_joining);
        if let Some(directory) = &self.directory {
            // A marker that stays behind only makes the next start wait for one more sync.
            fs::remove_file(marker(directory, space)).ok();
        }
    }

    pub(crate) fn ready(&self) -> Option<Ready> {
        self.state().ready
    }

    /// Records that a check has passed. Returns false if it had before.
    pub(crate) fn pass(&self, check: Ready) -> bool {
        let ready = &mut self.state().ready;
        std::mem::replace(ready, Some(check).max(*ready)) < Some(check)
    }

    /// Drops the secrets of the spaces that this node has left. It forgets such a space once no secret names it, so that
    /// a secret that is added later joins again.
    pub(crate) fn skip_left(&self, secrets: &mut Vec<(PathBuf, Bootstrap)>) {
        let (left, mut named) = (&mut self.state().left, BTreeSet::new());
        secrets.retain(|(path, secret)| {
            let Some(space) = left.get(&secret.ticket().genesis.space_id().to_string()) else { return true };
            let file = path.display();
            tracing::info!(event = "bootstrap_skipped", space, %file, "this node has left the secret's space");
            named.insert(space.clone());
            false
        });
        *left = named;
    }

    pub(crate) fn leave(&self, space: SpaceId) {
        let mut state = self.state();
        state.left.insert(space.to_string());
        state.spaces.remove(&space);
        if state.spaces.is_empty() {
            state.ready = None;
        }
    }

    /// Adopts the replica's latest `reports`, and replaces the file. Blocks.
    pub(crate) fn save(
        &self,
        reader: &Reader,
        reports: impl FnOnce() -> BTreeMap<SpaceId, FreshnessReport>,
        now: WallTime,
    ) -> io::Result<()> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut state = self.state();
        for (space, report) in reports() {
            let entry = state.spaces.entry(space).or_default();
            entry.set_source(report.unconfirmed);
            entry.synced_at = report.has_synced.then_some(now.0);
            entry.confirmed_at = report.confirmed.map(|last| last.time.0).or(entry.confirmed_at);
        }
        let spaces = state.spaces.iter().map(|(space, entry)| (space.to_string(), entry.clone())).collect();
        let (ready, left) = (state.ready, state.left.clone());
        drop(state);
        let Some(directory) = &self.directory else { return Ok(()) };
        let commit = read::position(reader).map_err(io::Error::other)?.commit;
        let store = reader.store().store_id().to_string();
        crate::data_dir::replace_file(directory, SYNC_FILE, |file| {
            let contents = Contents { file: FileId::of(file)?, store, commit, spaces, ready, left };
            file.write_all(&serde_json::to_vec(&contents)?)
        })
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
            let record = SyncRecord::open(directory, reader, Seeds::default()).expect("a readable store");
            let report = FreshnessReport { has_synced: true, ..FreshnessReport::default() };
            record
                .save(reader, || synced.iter().map(|space| (*space, report)).collect(), WallTime(0))
                .expect("saved");
            record.spaces(|entry| entry.source().is_some()).len()
        };
        assert!(why(0).starts_with("no sync") && run(&[]) == 0, "an upgraded node awaits nothing");
        fs::write(marker(directory, space), "").expect("a marker of 0.3.0");
        assert!(load(directory, reader).expect("a readable store").spaces[&space].joining);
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
        let old = r#"{"file":{"inode":7,"created":[1,2]},"store":"s","commit":3,"spaces":{"a":{"awaits":"restored","replaced_key":"k","synced_at":4}}}"#;
        let new = old.replace(
            "4}}}",
            r#"4,"confirmed_at":5,"joining":true,"assumed":true,"lost":true}},"ready":"synced","left":["b"]}"#,
        );
        for text in [old, &new] {
            let contents: Contents = serde_json::from_str(text).expect("a record");
            assert_eq!(serde_json::to_string(&contents).expect("JSON"), text);
        }
    }
}
