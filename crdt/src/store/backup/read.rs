//! The streaming backup reader. It decodes a backup from pieces of any size, and detects truncation and alteration.
//!
//! A backup is a magic number followed by frames. Each frame has a 5-byte head: its kind in one byte, then the length
//! of its content in four.

use sha2::{Digest, Sha256};

use super::{
    BackupError, END, End, FRAME_BYTES_MAX, HEADER, Header, HostFile, IDENTITY, Identity, MAGIC, ROWS, Rows,
    VERSION, VERSION_MIN,
};
use crate::base::codec;
use crate::store::{Row, Table};

/// A decoded part of a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Part {
    /// The header. It comes first.
    Header(Header),
    /// Rows of a table.
    Rows(Table, Vec<Row>),
    /// The end of the rows. Their count and checksum match.
    End {
        /// Number of rows.
        rows: u64,
    },
    /// The node's identity, as the text of its file.
    Identity(Vec<u8>),
}

/// Reads a backup in pieces of any size. Rows are unverified until [`Part::End`] is returned.
#[derive(Default)]
pub struct BackupReader {
    buffer: Vec<u8>,
    has_magic: bool,
    order: Order,
    hash: Sha256,
}

/// The parts seen so far, which determine the parts allowed next.
#[derive(Default)]
struct Order {
    header: bool,
    ended: bool,
    identity: bool,
    host_files: Option<Vec<HostFile>>,
    rows: u64,
}

impl Order {
    /// Accepts the next part if it is in order. `hash` covers every byte before it.
    fn take(&mut self, part: Frame, hash: &Sha256) -> Result<Part, BackupError> {
        match part {
            Frame::Header(header) if !self.header => {
                self.header = true;
                match header.version {
                    found if found > VERSION => Err(BackupError::Newer { found }),
                    found if found < VERSION_MIN => Err(BackupError::Older { found }),
                    _ => Ok(Part::Header(header)),
                }
            }
            Frame::Rows(table, rows) if self.header && !self.ended => {
                self.rows += rows.len() as u64;
                Ok(Part::Rows(table, rows))
            }
            Frame::End(end) if self.header && !self.ended => {
                let hash: [u8; 32] = hash.clone().finalize().into();
                if hash != end.hash || self.rows != end.rows {
                    return Err(BackupError::Altered("checksum mismatch"));
                }
                self.ended = true;
                Ok(Part::End { rows: end.rows })
            }
            Frame::Identity(identity) if self.ended && !self.identity => {
                if <[u8; 32]>::from(Sha256::digest(&identity.pem)) != identity.hash {
                    return Err(BackupError::Altered("checksum mismatch in its identity"));
                }
                self.host_files = host_files(&identity)?;
                self.identity = true;
                Ok(Part::Identity(identity.pem))
            }
            _ => Err(BackupError::Altered("its parts are out of order")),
        }
    }
}

impl BackupReader {
    /// Creates a reader at the start of a backup.
    pub fn new() -> Self {
        Self::default()
    }

    /// Consumes the next bytes and returns the parts that they complete.
    ///
    /// # Errors
    /// [`BackupError`]. The reader cannot continue afterwards.
    pub fn take(&mut self, bytes: &[u8]) -> Result<Vec<Part>, BackupError> {
        self.buffer.extend_from_slice(bytes);
        let mut at = 0;
        if !self.has_magic {
            let length = self.buffer.len().min(MAGIC.len());
            if self.buffer[..length] != MAGIC[..length] {
                return Err(BackupError::NotABackup);
            }
            if length < MAGIC.len() {
                return Ok(Vec::new());
            }
            self.has_magic = true;
            self.hash.update(MAGIC);
            at = MAGIC.len();
        }
        let mut parts = Vec::new();
        while let Some((kind, content)) = frame_at(&self.buffer[at..])? {
            let whole = &self.buffer[at..at + 5 + content.len()];
            let part = read_part(kind, content)?;
            at += whole.len();
            parts.push(self.order.take(part, &self.hash)?);
            self.hash.update(whole);
        }
        self.buffer.drain(..at);
        Ok(parts)
    }

    /// The host's files, once [`Part::Identity`] has been returned. `None` if the backup has no identity or was made
    /// before release 0.3.0.
    pub fn host_files(&self) -> Option<&[HostFile]> {
        self.order.host_files.as_deref()
    }

    /// Signals the end of input.
    ///
    /// # Errors
    /// [`BackupError`] if the backup is incomplete.
    pub fn end(self) -> Result<(), BackupError> {
        match (self.has_magic, self.order.ended, self.buffer.is_empty()) {
            (false, ..) if self.buffer.is_empty() => Err(BackupError::NotABackup),
            (true, true, true) => Ok(()),
            _ => Err(BackupError::Truncated),
        }
    }
}

/// Checks and decodes the files in an identity frame.
fn host_files(identity: &Identity) -> Result<Option<Vec<HostFile>>, BackupError> {
    match (&identity.files, &identity.files_hash) {
        (None, None) => Ok(None),
        (Some(files), Some(hash)) if <[u8; 32]>::from(Sha256::digest(files.as_slice())) == **hash => {
            let files = codec::decode(files, "host files");
            files.map(Some).map_err(|_| BackupError::Altered("its host files cannot be read"))
        }
        _ => Err(BackupError::Altered("checksum mismatch in its host files")),
    }
}

/// A decoded frame, not yet checked.
enum Frame {
    Header(Header),
    Rows(Table, Vec<Row>),
    End(End),
    Identity(Identity),
}

/// Returns the frame at the start of `bytes`, if it is complete.
fn frame_at(bytes: &[u8]) -> Result<Option<(u8, &[u8])>, BackupError> {
    let Some((head, rest)) = bytes.split_first_chunk::<5>() else { return Ok(None) };
    let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
    if length > FRAME_BYTES_MAX {
        return Err(BackupError::Altered("a part exceeds the maximum size"));
    }
    Ok(rest.get(..length).map(|content| (head[0], content)))
}

fn read_part(kind: u8, content: &[u8]) -> Result<Frame, BackupError> {
    let malformed = |_| BackupError::Altered("a part cannot be read");
    Ok(match kind {
        HEADER => Frame::Header(codec::decode(content, "header").map_err(malformed)?),
        ROWS => {
            let Rows { table, cells } = codec::decode(content, "rows").map_err(malformed)?;
            let table = Table::ALL.into_iter().find(|known| known.name() == table);
            let table = table.ok_or(BackupError::Altered("it has rows of an unknown table"))?;
            if !cells.len().is_multiple_of(2) {
                return Err(BackupError::Altered("a row has no value"));
            }
            let mut cells = cells.into_iter().map(Vec::from);
            let mut rows = Vec::new();
            while let (Some(key), Some(value)) = (cells.next(), cells.next()) {
                rows.push((key, value));
            }
            Frame::Rows(table, rows)
        }
        END => Frame::End(codec::decode(content, "end").map_err(malformed)?),
        IDENTITY => Frame::Identity(codec::decode(content, "identity").map_err(malformed)?),
        _ => return Err(BackupError::Altered("it has a part of an unknown kind")),
    })
}
