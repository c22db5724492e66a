//! Resolves duplicate document names in the input of `starling import`.
//!
//! Records of one name must be equal, unless the last one is to be kept. Of a file's records, only the last is written, so
//! that importing the file again changes nothing.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::sync::LazyLock;

use super::files::Source;
use super::{Item, Items, Record};

/// Items, and their bytes, that are held while looking for repeated names. A longer file is read twice.
const WINDOW_ITEMS: usize = 500;
const WINDOW_BYTES: usize = 4 * 1024 * 1024;

const ADVICE: &str = "make the names unique, or pass --keep-last if later records replace earlier ones";

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// A 128-bit hash of a name, to save memory. Collisions are negligible.
type Fingerprint = [u64; 2];

fn fingerprint(value: impl Hash) -> Fingerprint {
    [0_u8, 1].map(|half| HASHER.hash_one((half, &value)))
}

/// The records of one name in a file.
struct Repeats {
    /// The position of the last, counted from 1.
    last: usize,
    /// The hash of their value, if they all have the same.
    value: Option<u64>,
}

/// The items of one source. Every record but the last of its name is superseded, or all of them are refused.
pub(super) fn one_of_each<'a>(source: &Source, keeps_last: bool, read: impl Fn() -> Items<'a>) -> Items<'a> {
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
        let items = window.into_iter().chain(rest);
        return if keeps_last { Box::new(items) } else { until_repeat(items) };
    }
    let mut names = HashMap::<Fingerprint, Repeats>::new();
    let records = window.iter().filter_map(hashes).chain(rest.filter_map(|item| hashes(&item)));
    for ((name, value), last) in records.zip(1..) {
        let repeats = names.entry(name).or_insert(Repeats { last, value: Some(value) });
        *repeats = Repeats { last, value: repeats.value.filter(|first| *first == value) };
    }
    let items: Items<'a> = if is_whole { Box::new(window.into_iter()) } else { read() };
    let mut position = 0;
    Box::new(items.map(move |item| {
        let Item::Record(record) = item else { return item };
        position += 1;
        match names.get(&fingerprint(&record.name)) {
            Some(Repeats { value: None, .. }) if !keeps_last => {
                refusal(&record, "another record of this file", "")
            }
            Some(repeats) if repeats.last > position => Item::Superseded(record),
            _ => Item::Record(record),
        }
    }))
}

/// The hashes of a record's name and value.
fn hashes(item: &Item) -> Option<(Fingerprint, u64)> {
    match item {
        Item::Record(record) => Some((fingerprint(&record.name), HASHER.hash_one(&record.body))),
        _ => None,
    }
}

/// The first value of each name so far.
#[derive(Default)]
struct Seen(HashMap<Fingerprint, u64>);

impl Seen {
    /// Returns the record if an earlier one has its name and another value.
    fn clash<'a>(&mut self, item: &'a Item) -> Option<&'a Record> {
        let (Item::Record(record), Some((name, value))) = (item, hashes(item)) else { return None };
        (*self.0.entry(name).or_insert(value) != value).then_some(record)
    }
}

/// A stream cannot be read twice, so its records are written in order, up to the first repeat with another value.
fn until_repeat<'a>(mut items: impl Iterator<Item = Item> + 'a) -> Items<'a> {
    let mut seen = Some(Seen::default());
    Box::new(std::iter::from_fn(move || {
        let names = seen.as_mut()?;
        let item = items.next()?;
        let Some(record) = names.clash(&item) else { return Some(item) };
        let effect = format!(
            "; a long pipe is written as it arrives, so the {} documents before this record are imported, that one too, \
             and the rest is not read",
            names.0.len()
        );
        seen = None;
        Some(refusal(record, "an earlier record", &effect))
    }))
}

/// Refuses the records to whose name an earlier file has given another value.
pub(super) fn across_files<'a>(items: impl Iterator<Item = Item> + 'a) -> Items<'a> {
    let mut seen = Seen::default();
    Box::new(
        items.map(move |item| seen.clash(&item).map(|it| refusal(it, "an earlier file", "")).unwrap_or(item)),
    )
}

fn refusal(record: &Record, other: &str, effect: &str) -> Item {
    Item::Refused(
        record.origin.fault(format!("{other} gives {:?} a different value{effect}; {ADVICE}", record.name)),
    )
}
