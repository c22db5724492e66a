//! Counts the operations in an encoded Automerge change, so that limits can be checked before any is decoded.
//!
//! The operations are stored as run-length encoded columns. Rows are counted from the runs, without ever iterating one.

use super::ChunkError;
use super::reader::Reader;
use crate::base::limits::{CHANGE_COLUMNS_MAX, CHANGE_OPS_MAX, CHANGE_PREDECESSORS_MAX};

/// Bit of a column specification that marks a deflated column.
const DEFLATED: u64 = 0b1000;

/// A column's encoding.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// Runs of unsigned numbers.
    Unsigned,
    /// Runs of indexes into the actor list, where 0 is the author.
    Actor,
    /// Runs of signed differences.
    Delta,
    /// Runs of length-prefixed strings.
    Text,
    /// Lengths of alternating runs of false and true.
    Boolean,
    /// Raw bytes, whose lengths are in another column.
    Raw,
}

/// The unit of a column's rows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rows {
    /// One per operation.
    Op,
    /// One per predecessor of an operation.
    Predecessor,
    /// The bytes of values.
    ValueBytes,
}

// Column specification numbers, in order: an operation's target, insert flag, action, value and predecessors.
pub(super) const OBJECT_ACTOR: u64 = 1;
pub(super) const OBJECT_COUNTER: u64 = 2;
pub(super) const KEY_ACTOR: u64 = 17;
pub(super) const KEY_COUNTER: u64 = 19;
pub(super) const KEY_TEXT: u64 = 21;
pub(super) const INSERT: u64 = 52;
/// Has one row per operation, and so defines their number.
pub(super) const ACTION: u64 = 66;
/// Type and length of each value.
pub(super) const VALUE_META: u64 = 86;
pub(super) const VALUE: u64 = 87;
/// Number of predecessors of each operation.
pub(super) const PREDECESSOR_COUNT: u64 = 112;
pub(super) const PREDECESSOR_ACTOR: u64 = 113;
pub(super) const PREDECESSOR_COUNTER: u64 = 115;
const MARK_EXPANDS: u64 = 148;
const MARK_NAME: u64 = 165;

/// Every column a change has, in order.
const COLUMNS: [(u64, Layout, Rows); 14] = [
    (OBJECT_ACTOR, Layout::Actor, Rows::Op),
    (OBJECT_COUNTER, Layout::Unsigned, Rows::Op),
    (KEY_ACTOR, Layout::Actor, Rows::Op),
    (KEY_COUNTER, Layout::Delta, Rows::Op),
    (KEY_TEXT, Layout::Text, Rows::Op),
    (INSERT, Layout::Boolean, Rows::Op),
    (ACTION, Layout::Unsigned, Rows::Op),
    (VALUE_META, Layout::Unsigned, Rows::Op),
    (VALUE, Layout::Raw, Rows::ValueBytes),
    (PREDECESSOR_COUNT, Layout::Unsigned, Rows::Op),
    (PREDECESSOR_ACTOR, Layout::Actor, Rows::Predecessor),
    (PREDECESSOR_COUNTER, Layout::Delta, Rows::Predecessor),
    (MARK_EXPANDS, Layout::Boolean, Rows::Op),
    (MARK_NAME, Layout::Text, Rows::Op),
];

/// Totals over one column's runs. Sums saturate, which is safe because all limits are far lower.
#[derive(Default)]
struct Tally {
    rows: u64,
    /// Sum of the numbers in the rows, or of the lengths of texts.
    sum: u64,
    /// Sum of the value lengths. Meaningful only for `VALUE_META`, whose rows hold a type in the low four bits and a
    /// length in the rest.
    value_bytes: u64,
}

impl Tally {
    fn add(&mut self, rows: u64, number: u64) {
        self.rows = self.rows.saturating_add(rows);
        self.sum = self.sum.saturating_add(rows.saturating_mul(number));
        self.value_bytes = self.value_bytes.saturating_add(rows.saturating_mul(number >> 4));
    }
}

/// Totals over a change's columns.
pub(super) struct Counted {
    pub(super) ops: u64,
    /// Bytes of names, counting every row in which they occur.
    pub(super) name_bytes: u64,
}

/// Reads the column list and the columns of a change that lists `actors` actors, its own included.
pub(super) fn count(reader: &mut Reader<'_>, actors: u64) -> Result<Counted, ChunkError> {
    let list = column_list(reader)?;
    let mut tallies = Vec::with_capacity(list.len());
    for ((spec, layout, rows), length) in list {
        let bytes = reader.take(length)?;
        tallies.push((spec, rows, tally(layout, bytes, actors)?));
    }
    let tally_of = |wanted| tallies.iter().find(|(spec, _, _)| *spec == wanted).map(|(_, _, tally)| tally);
    let ops = tally_of(ACTION).map_or(0, |tally| tally.rows);
    if ops > CHANGE_OPS_MAX {
        return Err(ChunkError::TooManyOps);
    }
    let predecessors = tally_of(PREDECESSOR_COUNT).map_or(0, |tally| tally.sum);
    if predecessors > CHANGE_PREDECESSORS_MAX {
        return Err(ChunkError::TooManyPredecessors);
    }
    let value_bytes = tally_of(VALUE_META).map_or(0, |tally| tally.value_bytes);
    for (spec, rows, tally) in &tallies {
        let expected = match rows {
            Rows::Op => ops,
            Rows::Predecessor => predecessors,
            Rows::ValueBytes => value_bytes,
        };
        if tally.rows != expected {
            return Err(ChunkError::ColumnRows { spec: *spec });
        }
    }
    // Declared value bytes and predecessors require their columns.
    for (announced, column) in [(value_bytes, VALUE), (predecessors, PREDECESSOR_ACTOR)] {
        if announced > 0 && tally_of(column).is_none() {
            return Err(ChunkError::ColumnRows { spec: column });
        }
    }
    let names = [KEY_TEXT, MARK_NAME].map(|column| tally_of(column).map_or(0, |tally| tally.sum));
    Ok(Counted { ops, name_bytes: names[0].saturating_add(names[1]) })
}

/// Returns each column's specification number and bytes, in order.
pub(super) fn split<'a>(reader: &mut Reader<'a>) -> Result<Vec<(u64, &'a [u8])>, ChunkError> {
    let list = column_list(reader)?;
    list.into_iter().map(|((spec, _, _), length)| Ok((spec, reader.take(length)?))).collect()
}

type ListedColumn = ((u64, Layout, Rows), usize);

fn column_list(reader: &mut Reader<'_>) -> Result<Vec<ListedColumn>, ChunkError> {
    let count = reader.length()?;
    if count > CHANGE_COLUMNS_MAX {
        return Err(ChunkError::TooManyColumns { columns: count });
    }
    let mut list: Vec<ListedColumn> = Vec::with_capacity(count);
    for _ in 0..count {
        let spec = reader.unsigned()?;
        let length = reader.length()?;
        if spec & DEFLATED != 0 {
            return Err(ChunkError::CompressedColumn);
        }
        let column = COLUMNS.iter().find(|(known, _, _)| *known == spec);
        let column = *column.ok_or(ChunkError::UnknownColumn { spec })?;
        if length == 0 || list.last().is_some_and(|((last, _, _), _)| *last >= spec) {
            return Err(ChunkError::ColumnOrder);
        }
        list.push((column, length));
    }
    Ok(list)
}

fn tally(layout: Layout, bytes: &[u8], actors: u64) -> Result<Tally, ChunkError> {
    let mut tally = Tally::default();
    match layout {
        Layout::Raw => tally.rows = bytes.len() as u64,
        Layout::Boolean => {
            let mut reader = Reader::new(bytes);
            while reader.remaining() > 0 {
                tally.add(reader.unsigned()?, 0);
            }
        }
        Layout::Unsigned | Layout::Actor | Layout::Delta | Layout::Text => {
            runs(layout, bytes, actors, &mut tally)?;
        }
    }
    Ok(tally)
}

/// Tallies a run-length encoded column. A run is a positive count and one repeated value, a negative count and that
/// many literal values, or zero and a count of absent values.
fn runs(layout: Layout, bytes: &[u8], actors: u64, tally: &mut Tally) -> Result<(), ChunkError> {
    let mut reader = Reader::new(bytes);
    while reader.remaining() > 0 {
        match reader.signed()? {
            0 => tally.add(reader.unsigned()?, 0),
            count if count > 0 => {
                let number = value(layout, &mut reader, actors)?;
                tally.add(count.unsigned_abs(), number);
            }
            // Each literal takes at least a byte, so the input length bounds this loop whatever the count.
            count => {
                for _ in 0..count.unsigned_abs() {
                    let number = value(layout, &mut reader, actors)?;
                    tally.add(1, number);
                }
            }
        }
    }
    Ok(())
}

fn value(layout: Layout, reader: &mut Reader<'_>, actors: u64) -> Result<u64, ChunkError> {
    match layout {
        Layout::Unsigned => reader.unsigned(),
        // Automerge panics on an actor index that is out of range.
        Layout::Actor => reader.unsigned().and_then(|place| {
            if place < actors { Ok(place) } else { Err(ChunkError::UnknownActor { place }) }
        }),
        Layout::Delta => reader.signed().map(|_| 0),
        Layout::Text => {
            let length = reader.length()?;
            std::str::from_utf8(reader.take(length)?).map_err(|_| ChunkError::NotUtf8)?;
            Ok(length as u64)
        }
        Layout::Boolean | Layout::Raw => Ok(0),
    }
}
