//! Resolves duplicate document names in the input of `starling import`.
//!
//! Within a file the last record wins, as in a log. Only that one is written, so that importing the file again
//! changes nothing. Across files the first wins and the others are refused.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::sync::LazyLock;

use super::files::Source;
use super::{Item, Items};

/// Items, and their bytes, that are held while looking for repeated names. A longer file is read twice.
const WINDOW_ITEMS: usize = 500;
const WINDOW_BYTES: usize = 4 * 1024 * 1024;

/// Maximum names tracked for a stream, which may be endless. Later names get no warning when they repeat.
const STREAM_NAMES_MAX: usize = 1_000_000;

/// A 128-bit hash of a name or path, to save memory. Collisions are negligible.
type Fingerprint = [u64; 2];

fn fingerprint(value: impl Hash) -> Fingerprint {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    [0_u8, 1].map(|half| HASHER.hash_one((half, &value)))
}

/// The items of one source, with every record but the last of its name marked as superseded.
pub(super) fn last_wins<'a>(source: &Source, read: impl Fn() -> Items<'a>) -> Items<'a> {
    let mut rest = read().fuse();
    let mut window = Vec::new();
    let mut bytes = 0;
    // A single large record must not cause a second read of its file.
    let is_whole = loop {
        let Some(item) = rest.next() else { break true };
        let is_full = bytes > WINDOW_BYTES || window.len() + 1 == WINDOW_ITEMS;
        if let Item::Record(record) = &item {
            bytes += record.size.bytes;
        }
        window.push(item);
        if is_full {
            break false;
        }
    };
    if !is_whole && !source.is_file() {
        return warn_of_repeats(window.into_iter().chain(rest));
    }
    let names = window.iter().filter_map(name).chain(rest.filter_map(|item| name(&item)));
    let last: HashMap<Fingerprint, usize> = names.zip(1..).collect();
    let items: Items<'a> = if is_whole { Box::new(window.into_iter()) } else { read() };
    let mut position = 0;
    Box::new(items.map(move |item| {
        let Item::Record(record) = item else { return item };
        position += 1;
        match last.get(&fingerprint(&record.name)) {
            Some(last) if *last > position => Item::Superseded(record),
            _ => Item::Record(record),
        }
    }))
}

fn name(item: &Item) -> Option<Fingerprint> {
    match item {
        Item::Record(record) => Some(fingerprint(&record.name)),
        _ => None,
    }
}

/// A stream cannot be read twice, so all its records are written in order.
fn warn_of_repeats<'a>(items: impl Iterator<Item = Item> + 'a) -> Items<'a> {
    let mut seen = HashSet::new();
    Box::new(items.flat_map(move |item| {
        let mut warning = None;
        if let Item::Record(record) = &item {
            let name = fingerprint(&record.name);
            if seen.contains(&name) {
                warning =
                    Some(record.origin.fault(format!("replaces an earlier record named {:?}", record.name)));
            } else if seen.len() < STREAM_NAMES_MAX {
                seen.insert(name);
            }
        }
        warning.map(Item::Warning).into_iter().chain([item])
    }))
}

/// Refuses records whose name an earlier file has used.
pub(super) fn first_file_wins<'a>(items: impl Iterator<Item = Item> + 'a) -> Items<'a> {
    let mut files = HashMap::new();
    Box::new(items.map(move |item| {
        let (Item::Record(record) | Item::Superseded(record)) = &item else { return item };
        let file = fingerprint(&record.origin.file);
        if *files.entry(fingerprint(&record.name)).or_insert(file) == file {
            return item;
        }
        Item::Refused(
            record.origin.fault(format!("an earlier file already has a record named {:?}", record.name)),
        )
    }))
}
