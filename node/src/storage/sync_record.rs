//! The file `sync.json`, which records whether the store may be a stale copy.
//!
//! It names the store, its last commit and the file's own inode. If any of them does not match, the directory was
//! restored, copied or rolled back. A snapshot of the whole file system keeps all three, so only its age reveals it. A
//! directory without the file comes from an older release and counts as synced. If it names spaces of
//! another store that this one lacks, the store was lost.
//!
//! The file also keeps each space's `CopyState`. A copy is `Current` once it has caught up. Otherwise it waits for a
//! sync: after a join with the space's first bootstrap secret (`Founding`), after another join (`Joined`), knowing that
//! the fleet has data (`Behind`), or because its store was `Restored` or `Lost`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Read as _, Write as _},
    ops::Not,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard},
    time::{Duration, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};
use starling_crdt::base::id::{AuthorKey, SpaceId};
use starling_crdt::base::locks::lock;
use starling_crdt::base::time::WallTime;
use starling_crdt::replica::AwaitedSync;
use starling_crdt::replica::{CONFIRMATION_AGE_MAX, CopyState, FreshnessReport, WaitReason};
use starling_crdt::view::{ReadFault, Reader};

use crate::bootstrap::Bootstrap;
use crate::storage::store_summary::{last_commit, space_names};

/// The file's name in the data directory. An empty file marks a restored store.
pub const SYNC_FILE: &str = "sync.json";

/// Up to 0.3.0, a file with this prefix and the ID of a space took the place of [`SpaceEntry::joining`].
const MARKER_PREFIX: &str = "joining-";

/// The part of a [`CopyState`] that release 0.3.0 reads.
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
    #[serde(default, skip_serializing_if = "Not::not")]
    joining: bool,
    /// Set by releases up to 0.8.0 on a host that took its fleet for new. See [`SyncRecord::adopt_assumed`].
    #[serde(default, skip_serializing_if = "Not::not")]
    assumed: bool,
    #[serde(default, skip_serializing_if = "Not::not")]
    lost: bool,
    #[serde(default, skip_serializing_if = "Not::not")]
    behind: bool,
    #[serde(default, skip_serializing_if = "Not::not")]
    created: bool,
    #[serde(skip)]
    has_secret: bool,
}

impl SpaceEntry {
    pub(crate) fn report(&self) -> FreshnessReport {
        let state = match self.awaits {
            None => CopyState::Current,
            Some(Reason::Bootstrapped) => CopyState::Waiting(WaitReason::Founding),
            Some(Reason::Joined) if self.behind => CopyState::Waiting(WaitReason::Behind),
            Some(Reason::Joined) => CopyState::Waiting(WaitReason::Joined),
            Some(Reason::Restored) if self.lost => CopyState::Waiting(WaitReason::Lost),
            Some(Reason::Restored) => CopyState::Waiting(WaitReason::Restored),
        };
        let replaced_key = self.replaced_key.as_deref().and_then(|key| key.parse().ok());
        FreshnessReport {
            state,
            replaced_key,
            is_joining: self.joining,
            is_created: self.created,
            ..FreshnessReport::default()
        }
    }

    fn set_state(&mut self, state: CopyState) {
        self.awaits = match state {
            CopyState::Current => None,
            CopyState::Waiting(WaitReason::Founding) => Some(Reason::Bootstrapped),
            CopyState::Waiting(WaitReason::Joined | WaitReason::Behind) => Some(Reason::Joined),
            CopyState::Waiting(WaitReason::Restored | WaitReason::Lost) => Some(Reason::Restored),
        };
        self.assumed = false;
        self.lost = state == CopyState::Waiting(WaitReason::Lost);
        self.behind = state == CopyState::Waiting(WaitReason::Behind);
    }

    pub(crate) fn awaited(&self) -> AwaitedSync {
        self.report().awaited(self.has_secret)
    }
}

/// The strictest of the readiness checks of release 0.4.0 that the node has passed.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Passed {
    Joined,
    Synced,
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
    ready: Option<Passed>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    left: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Not::not")]
    ready_confirmed: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    held: BTreeMap<String, bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    name: Option<String>,
}

#[derive(Clone, Default)]
struct State {
    spaces: BTreeMap<SpaceId, SpaceEntry>,
    /// The spaces that this node has left while it still has a bootstrap secret for them.
    left: BTreeSet<String>,
    /// The spaces that it has left and not synced again, each with false if that fleet may still be new.
    held: BTreeMap<String, bool>,
    /// True once the node has passed the readiness check.
    is_ready: bool,
    /// The node's name, which the store does not have.
    name: Option<String>,
}

/// The name under which a stopped node last ran.
pub(crate) fn last_name(directory: &Path) -> Option<String> {
    serde_json::from_slice::<Contents>(&fs::read(directory.join(SYNC_FILE)).ok()?).ok()?.name
}

/// Reads the entry of every space that is in the store or was lost with an earlier one.
fn load(directory: &Path, reader: &Reader) -> io::Result<State> {
    let parse = |mut file: File| {
        let mut text = String::new();
        file.read_to_string(&mut text).ok()?;
        let contents: Contents = serde_json::from_str(&text).ok()?;
        let is_original = FileId::of(&file).is_ok_and(|id| id == contents.file)
            && contents.store == reader.store().store_id().to_string()
            && last_commit(reader.store()).is_ok_and(|commit| commit >= contents.commit);
        Some((contents, is_original))
    };
    let (mut stored, is_original) = match File::open(directory.join(SYNC_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => (Contents::default(), true),
        opened => opened.ok().and_then(parse).unwrap_or_default(),
    };
    let is_ready = stored.ready_confirmed && is_original;
    let held = stored.left.iter().map(|space| (space.clone(), true)).chain(stored.held).collect();
    let mut state = State { is_ready, held, left: stored.left, ..State::default() };
    for space in space_names(reader.store(), &BTreeMap::new()).map_err(io::Error::other)?.into_keys() {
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
            state.spaces.entry(space).or_default().set_state(CopyState::Waiting(WaitReason::Lost));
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
        (None, Some(at)) => (Duration::from_millis(now.0.abs_diff(at)) > CONFIRMATION_AGE_MAX)
            .then_some("its last run ended more than an hour ago"),
    }
}

/// Returns true if a stopped node's copy of a space has not synced since it was made or restored.
#[must_use]
pub(crate) fn awaits_sync(directory: &Path, reader: &Reader, space: SpaceId) -> bool {
    load(directory, reader)
        .is_ok_and(|state| state.spaces.get(&space).is_some_and(|entry| entry.awaits.is_some()))
}

/// The record of a running node.
#[derive(Default)]
pub(crate) struct SyncRecord {
    /// `None` for a second service of the same node, which keeps its record in memory.
    directory: Option<PathBuf>,
    state: Mutex<State>,
    /// Held during a write, so that readers of `state` never wait for the disk.
    writing: Mutex<()>,
}

impl SyncRecord {
    /// Reads the record at the start of a run, which has not synced yet.
    pub(crate) fn open(directory: &Path, reader: &Reader) -> io::Result<Self> {
        let mut state = load(directory, reader)?;
        state.spaces.values_mut().for_each(|entry| entry.synced_at = None);
        Ok(Self {
            directory: Some(directory.to_owned()),
            state: Mutex::new(state),
            writing: Mutex::default(),
        })
    }

    /// Makes the copies current that an older release only assumed to be, if the node was ready with them: it had passed
    /// the readiness check, or has no seed and so would have. The others wait.
    pub(crate) fn adopt_assumed(&self, reader: &Reader, seeds: &[String]) {
        let State { spaces, is_ready, .. } = &mut *self.state();
        let is_only_space = spaces.len() == 1;
        let has_no_seed =
            seeds.is_empty() && starling_crdt::replica::has_added_seeds(reader).is_ok_and(|has| !has);
        for (space, entry) in spaces {
            // An empty space may have been added after the check, while its hosts were out of reach.
            let has_data = || reader.totals(*space).is_ok_and(|totals| totals.changes > 0);
            if entry.assumed
                && entry.awaits == Some(Reason::Bootstrapped)
                && (has_no_seed || (*is_ready && (is_only_space || has_data())))
            {
                entry.set_state(CopyState::Current);
                entry.created = true;
            }
        }
    }

    pub(crate) fn set_name(&self, name: &str) {
        self.state().name = Some(name.to_owned());
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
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

    /// Records that a space is about to be joined, unless the store has it. Returns true if so.
    pub(crate) fn begin_join(&self, space: SpaceId, reason: WaitReason, reader: &Reader) -> bool {
        if !matches!(reader.space(space), Err(ReadFault::UnknownSpace(_))) {
            return false;
        }
        let State { spaces, left, held, .. } = &mut *self.state();
        left.remove(&space.to_string());
        let entry = spaces.entry(space).or_default();
        entry.joining = true;
        entry.set_state(CopyState::Waiting(match held.get(&space.to_string()) {
            _ if entry.lost => WaitReason::Lost,
            Some(true) => WaitReason::Behind,
            Some(false) => WaitReason::Joined,
            None => reason,
        }));
        true
    }

    /// Adds the space of a bootstrap secret, and returns its state for the replica. `own` is this node's key.
    pub(crate) fn add_secret(&self, secret: &Bootstrap, reader: &Reader, own: AuthorKey) -> AwaitedSync {
        let space = secret.ticket().genesis.space_id();
        self.begin_join(
            space,
            if secret.is_reissued() { WaitReason::Joined } else { WaitReason::Founding },
            reader,
        );
        // A secret that was issued without a node may lack revocations. The key of the secret that it replaces is
        // recorded, so that the node can wait for a member to show that key's withdrawal.
        let replaced = secret
            .replaced_key()
            .filter(|_| self.entry(space).awaits.is_some() && !secret.has_admitted(reader, own));
        let mut state = self.state();
        let entry = state.spaces.entry(space).or_default();
        entry.has_secret = true;
        entry.replaced_key = replaced.map(|key| key.to_string()).or(entry.replaced_key.take());
        entry.awaited()
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.state().is_ready
    }

    /// Records that the readiness check has passed. Returns false if it had before.
    pub(crate) fn pass(&self) -> bool {
        !std::mem::replace(&mut self.state().is_ready, true)
    }

    /// Drops the secrets of the spaces that this node has left. It forgets such a space once no secret names it, so that
    /// a secret that is added later joins again.
    pub(crate) fn skip_left(&self, secrets: &mut Vec<(PathBuf, Bootstrap)>) {
        let left = &mut self.state().left;
        let mut named = BTreeSet::new();
        secrets.retain(|(path, secret)| {
            let Some(space) = left.get(&secret.ticket().genesis.space_id().to_string()) else { return true };
            let file = path.display();
            tracing::info!(event = "bootstrap_skipped", space, %file, "this node has left the secret's space");
            named.insert(space.clone());
            false
        });
        *left = named;
    }

    pub(crate) fn leave(&self, space: SpaceId, copy: CopyState) {
        let mut state = self.state();
        let is_new = matches!(copy, CopyState::Waiting(WaitReason::Founding | WaitReason::Joined));
        state.held.insert(space.to_string(), !is_new);
        state.left.insert(space.to_string());
        state.spaces.remove(&space);
        if state.spaces.is_empty() {
            state.is_ready = false;
        }
    }

    /// Adopts the replica's latest `reports`, and replaces the file. Blocks.
    pub(crate) fn save(
        &self,
        reader: &Reader,
        reports: impl FnOnce() -> BTreeMap<SpaceId, FreshnessReport>,
        now: WallTime,
    ) -> io::Result<()> {
        let _writing = lock(&self.writing);
        let mut state = self.state();
        for (space, report) in reports() {
            if report.state == CopyState::Current {
                state.held.remove(&space.to_string());
            }
            let entry = state.spaces.entry(space).or_default();
            if let Some(directory) = self.directory.as_ref().filter(|_| entry.joining && !report.is_joining) {
                // A marker that stays behind only makes the next start wait for one more sync.
                fs::remove_file(marker(directory, space)).ok();
            }
            entry.set_state(report.state);
            entry.joining = report.is_joining;
            entry.created = report.is_created;
            entry.replaced_key = report.replaced_key.map(|key| key.to_string());
            entry.synced_at = report.has_synced.then_some(now.0);
            entry.confirmed_at = report.confirmed.map(|(_, time)| time.0).or(entry.confirmed_at);
        }
        let contents = Contents {
            spaces: state.spaces.iter().map(|(space, entry)| (space.to_string(), entry.clone())).collect(),
            ready: state.is_ready.then_some(Passed::Synced),
            ready_confirmed: state.is_ready,
            left: state.left.clone(),
            held: state.held.clone(),
            name: state.name.clone(),
            ..Contents::default()
        };
        drop(state);
        let Some(directory) = &self.directory else { return Ok(()) };
        let commit = last_commit(reader.store()).map_err(io::Error::other)?;
        let store = reader.store().store_id().to_string();
        crate::storage::data_dir::replace_file(directory, SYNC_FILE, |file| {
            let contents = Contents { file: FileId::of(file)?, store, commit, ..contents };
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
        let mut mesh = Mesh::new(1, 1);
        let directory = tempfile::tempdir().expect("a directory");
        let space = mesh.create_space(0);
        let directory = directory.path();
        let reader = &mesh.nodes[0].reader;
        let why = |minutes: i64| {
            why_stale(directory, reader, space, WallTime(minutes * 60_000)).unwrap_or("current")
        };
        let run = |synced: &[SpaceId]| {
            let record = SyncRecord::open(directory, reader).expect("a readable store");
            let report =
                FreshnessReport { state: CopyState::Current, has_synced: true, ..FreshnessReport::default() };
            record
                .save(reader, || synced.iter().map(|space| (*space, report)).collect(), WallTime(0))
                .expect("saved");
            record.spaces(|entry| entry.awaits.is_some()).len()
        };
        assert!(why(0).starts_with("no sync") && run(&[]) == 0, "an upgraded node awaits nothing");
        fs::write(marker(directory, space), "").expect("a marker of 0.3.0");
        assert!(load(directory, reader).expect("a readable store").spaces[&space].joining);
        run(&[space]);
        assert_eq!([why(59), why(61)], ["current", "its last run ended more than an hour ago"]);
        run(&[]);
        assert!(why(0).starts_with("no sync"));
        let file = directory.join(SYNC_FILE);
        let copy = directory.join("copy");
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
    fn an_assumed_copy_becomes_current_only_if_the_older_release_was_ready_with_it() {
        let mut mesh = Mesh::new(1, 1);
        let empty = mesh.create_space(0);
        let used = mesh.create_space_numbered(0, 1);
        mesh.put(0, used, "a", "{}");
        let seed = &["hub".to_owned()][..];
        for (spaces, is_ready, seeds, current) in [
            (&[empty, used][..], false, &[][..], &[empty, used][..]),
            (&[empty, used], false, seed, &[]),
            (&[empty, used], true, seed, &[used]),
            (&[empty], true, seed, &[empty]),
        ] {
            let assumed =
                SpaceEntry { awaits: Some(Reason::Bootstrapped), assumed: true, ..Default::default() };
            let spaces = spaces.iter().map(|space| (*space, assumed.clone())).collect();
            let state = Mutex::new(State { spaces, is_ready, ..State::default() });
            let record = SyncRecord { state, ..SyncRecord::default() };
            record.adopt_assumed(&mesh.nodes[0].reader, seeds);
            let adopted = BTreeSet::from_iter(record.spaces(|entry| !entry.report().awaits_first_sync()));
            assert_eq!(adopted, current.iter().copied().collect(), "{is_ready} {seeds:?}");
        }
    }

    #[test]
    fn the_stored_spelling_is_fixed() {
        let old = r#"{"file":{"inode":7,"created":[1,2]},"store":"s","commit":3,"spaces":{"a":{"awaits":"restored","replaced_key":"k","synced_at":4}}}"#;
        let new = old.replace(
            "4}}}",
            r#"4,"confirmed_at":5,"joining":true,"assumed":true,"lost":true}},"ready":"synced","left":["b"]}"#,
        );
        let newer = new
            .replace("true}}", r#"true,"behind":true,"created":true}}"#)
            .replace(r#""]}"#, r#""],"ready_confirmed":true,"held":{"b":true}}"#);
        for text in [old, &new, &newer] {
            let contents: Contents = serde_json::from_str(text).expect("a record");
            assert_eq!(serde_json::to_string(&contents).expect("JSON"), text);
        }
    }
}
