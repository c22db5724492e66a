//! The file `entries.cbor`, which carries the signed versions of expiring entries across a restart.
//!
//! It is a cache. The replica checks every version that it gets back, and a node without the file asks its peers.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard},
};

use minicbor::{Decode, Encode};
use starling_crdt::base::codec;
use starling_crdt::base::id::SpaceId;
use starling_crdt::base::locks::lock;
use starling_crdt::protocol::entry::Saved;

use crate::storage::data_dir;

const ENTRIES_FILE: &str = "entries.cbor";

#[derive(Default, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Contents {
    /// True if the node wrote the file as it stopped, so that no version is missing.
    #[n(0)]
    pub(crate) is_final: bool,
    #[n(1)]
    pub(crate) spaces: BTreeMap<SpaceId, Vec<Saved>>,
}

#[derive(Default)]
pub(crate) struct EntryFile {
    state: Mutex<State>,
    /// Held during a write, so that the replica never waits for the disk.
    writing: Mutex<()>,
    /// Held from collecting the versions until they are durable, so that concurrent removals share the work.
    pub(crate) saving: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// `None` until the file has been read.
    directory: Option<PathBuf>,
    contents: Contents,
    /// The spaces whose versions have changed since they were put into `contents`.
    dirty: BTreeSet<SpaceId>,
    is_written: bool,
}

impl EntryFile {
    /// Reads the file of the previous run, and enables writing. Returns `None` if it is missing or damaged.
    pub(crate) fn open(&self, directory: &Path) -> Option<Contents> {
        self.state().directory = Some(directory.to_owned());
        codec::decode(&fs::read(directory.join(ENTRIES_FILE)).ok()?, "saved entries").ok()
    }

    pub(crate) fn mark_dirty(&self, space: SpaceId) {
        self.state().dirty.insert(space);
    }

    pub(crate) fn dirty(&self) -> BTreeSet<SpaceId> {
        self.state().dirty.clone()
    }

    pub(crate) fn set(&self, space: SpaceId, saved: Vec<Saved>) {
        let mut state = self.state();
        state.dirty.remove(&space);
        state.is_written = false;
        if saved.is_empty() {
            state.contents.spaces.remove(&space);
        } else {
            state.contents.spaces.insert(space, saved);
        }
    }

    /// Records that the node has stopped taking puts.
    pub(crate) fn finish(&self) {
        let mut state = self.state();
        state.contents.is_final = true;
        state.is_written &= state.contents.spaces.is_empty();
    }

    /// Replaces the file if it is out of date, and returns the number of bytes written. Blocks.
    pub(crate) fn write(&self) -> io::Result<usize> {
        let _writing = lock(&self.writing);
        let mut state = self.state();
        let Some(directory) = state.directory.clone().filter(|_| !state.is_written) else { return Ok(0) };
        let bytes = codec::encode(&state.contents);
        state.is_written = true;
        drop(state);
        data_dir::replace_file(&directory, ENTRIES_FILE, |file| std::io::Write::write_all(file, &bytes))
            .inspect_err(|_| self.state().is_written = false)?;
        Ok(bytes.len())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_bytes_are_fixed_and_a_damaged_file_counts_as_missing() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = EntryFile::default();
        let path = directory.path().join(ENTRIES_FILE);
        let envelope = [&[0x83, 0x58, 32][..], &[2; 32], &[0x41, 7, 0x58, 64], &[3; 64]].concat();
        let bytes =
            [&[0xa2, 0, 0xf5, 1, 0xa1, 0x58, 32][..], &[1; 32], &[0x81, 0x82], &envelope, &[9]].concat();
        fs::write(&path, &bytes[..50]).expect("a file");
        assert!(file.open(directory.path()).is_none());
        fs::write(&path, &bytes).expect("a file");
        for (space, saved) in file.open(directory.path()).expect("valid").spaces {
            file.set(space, saved);
        }
        file.finish();
        assert_eq!([file.write().ok(), file.write().ok()], [Some(bytes.len()), Some(0)]);
        assert_eq!(fs::read(&path).expect("a file"), bytes);
    }
}
