//! Run-length decoders for one column of an Automerge change. A column holds one attribute of the change's operations.
//!
//! They reject any run that Automerge would encode differently, so a column that reads to its end is canonical. Cost is
//! linear in the number of rows, which the caller must bound first.

use super::reader::Reader;

/// The input is not canonical, or not known to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NonCanonical;

impl From<super::ChunkError> for NonCanonical {
    fn from(_: super::ChunkError) -> Self {
        Self
    }
}

/// The value type of a run-length encoded column.
pub(super) trait Cell<'a>: Copy + PartialEq {
    fn read(reader: &mut Reader<'a>) -> Result<Self, NonCanonical>;
}

impl<'a> Cell<'a> for u64 {
    fn read(reader: &mut Reader<'a>) -> Result<Self, NonCanonical> {
        Ok(reader.unsigned()?)
    }
}

impl<'a> Cell<'a> for i64 {
    fn read(reader: &mut Reader<'a>) -> Result<Self, NonCanonical> {
        Ok(reader.signed()?)
    }
}

impl<'a> Cell<'a> for &'a str {
    fn read(reader: &mut Reader<'a>) -> Result<Self, NonCanonical> {
        let length = reader.length()?;
        std::str::from_utf8(reader.take(length)?).map_err(|_| NonCanonical)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Run {
    /// Before the first run.
    Start,
    Absent,
    /// One value in every row.
    Same,
    /// A value for each row, none equal to the one before.
    Literal,
}

/// A run-length encoded column.
pub(super) struct Runs<'a, T> {
    reader: Reader<'a>,
    run: Run,
    /// Rows left in the current run.
    rows_left: u64,
    /// Value of the last row read.
    value: Option<T>,
}

impl<'a, T: Cell<'a>> Runs<'a, T> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { reader: Reader::new(bytes), run: Run::Start, rows_left: 0, value: None }
    }

    /// Reads the next row. An omitted column yields `None` for every row.
    pub(super) fn next(&mut self) -> Result<Option<T>, NonCanonical> {
        if self.rows_left > 0 {
            if self.run == Run::Literal {
                self.value = Some(self.read_distinct()?);
            }
        } else if self.reader.remaining() > 0 {
            self.begin()?;
        } else {
            return Ok(None);
        }
        self.rows_left -= 1;
        Ok(self.value)
    }

    /// Returns true if the column is fully consumed.
    pub(super) fn is_consumed(&self) -> bool {
        self.rows_left == 0 && self.reader.remaining() == 0
    }

    /// Starts the next run. Automerge never writes an empty run, a repeat of length one, two adjacent absent or literal
    /// runs, or a column with only absent values.
    fn begin(&mut self) -> Result<(), NonCanonical> {
        let before = self.run;
        match self.reader.signed()? {
            0 => {
                self.rows_left = self.reader.unsigned()?;
                let is_whole_column = before == Run::Start && self.reader.remaining() == 0;
                if self.rows_left == 0 || before == Run::Absent || is_whole_column {
                    return Err(NonCanonical);
                }
                self.run = Run::Absent;
                self.value = None;
            }
            1 => return Err(NonCanonical),
            count if count > 0 => {
                self.rows_left = count.unsigned_abs();
                self.value = Some(self.read_distinct()?);
                self.run = Run::Same;
            }
            count => {
                if before == Run::Literal {
                    return Err(NonCanonical);
                }
                self.rows_left = count.unsigned_abs();
                self.value = Some(self.read_distinct()?);
                self.run = Run::Literal;
            }
        }
        Ok(())
    }

    /// Reads a value that must differ from the previous row's, because equal values belong in one run.
    fn read_distinct(&mut self) -> Result<T, NonCanonical> {
        let value = T::read(&mut self.reader)?;
        if self.value == Some(value) { Err(NonCanonical) } else { Ok(value) }
    }
}

/// A delta-encoded column. Each difference is relative to the last non-null row.
pub(super) struct Differences<'a> {
    runs: Runs<'a, i64>,
    last: i64,
}

impl<'a> Differences<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { runs: Runs::new(bytes), last: 0 }
    }

    pub(super) fn next(&mut self) -> Result<Option<u64>, NonCanonical> {
        let Some(difference) = self.runs.next()? else { return Ok(None) };
        self.last = self.last.checked_add(difference).ok_or(NonCanonical)?;
        u64::try_from(self.last).map(Some).map_err(|_| NonCanonical)
    }

    pub(super) fn is_consumed(&self) -> bool {
        self.runs.is_consumed()
    }
}

/// A column of alternating runs of false and true.
pub(super) struct Booleans<'a> {
    reader: Reader<'a>,
    value: bool,
    rows_left: u64,
}

impl<'a> Booleans<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Result<Self, NonCanonical> {
        let mut reader = Reader::new(bytes);
        // Only the first run may be empty, when the first row is true.
        let rows_left = if bytes.is_empty() { 0 } else { reader.unsigned()? };
        Ok(Self { reader, value: false, rows_left })
    }

    pub(super) fn next(&mut self) -> Result<bool, NonCanonical> {
        if self.rows_left == 0 {
            self.rows_left = self.reader.unsigned()?;
            self.value = !self.value;
        }
        self.rows_left = self.rows_left.checked_sub(1).ok_or(NonCanonical)?;
        Ok(self.value)
    }

    pub(super) fn is_consumed(&self) -> bool {
        self.rows_left == 0 && self.reader.remaining() == 0
    }
}
