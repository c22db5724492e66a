//! The backup format: every row of one commit, portable and checksummed.
//!
//! A file begins with [`MAGIC`], followed by frames. A frame is a kind byte, a 4-byte big-endian length and CBOR
//! content. The header comes first, then the rows of each table in key order, then an end frame with the row count and
//! the SHA-256 of all preceding bytes. An optional last frame holds the node's identity and the host's files, each with
//! its own SHA-256. Releases before 0.3.0 skip the files.
//!
//! The same commit always gives the same frames. The reader accepts input in pieces of any size, buffers one frame at a
//! time, and detects truncation and alteration. File I/O is the caller's job, and verification checks the rows'
//! contents.

mod read;
mod write;

use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use crate::base::codec;
use crate::base::id::{AuthorKey, StoreId};
use crate::base::time::WallTime;

pub use read::{BackupReader, Part};
pub use write::BackupWriter;

/// The first bytes of every backup.
pub const MAGIC: &[u8; 16] = b"starling-backup\n";
/// The newest format version. A backup has it only if its store has the row
/// [`NEEDS_0_9_KEY`](crate::store::tables::NEEDS_0_9_KEY), so that a host can roll back until then.
pub const VERSION: u32 = 3;
/// The version of any other backup, with the same frames. Rows are copied in the store's encoding, and version 1 used a
/// longer one.
const VERSION_MIN: u32 = 2;

/// Bytes of rows after which a frame is closed.
const FRAME_BYTES: usize = 256 * 1024;
/// Rows read from the store at a time. A row holds up to about 1 MiB.
const PAGE_ROWS: usize = 64;
/// Largest frame that the reader accepts. A frame holds at most one page of rows, and only its last row goes past
/// [`FRAME_BYTES`].
const FRAME_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum total size of the host's files. They share one frame with their names and the identity.
pub const HOST_FILES_BYTES_MAX: usize = 7 * 1024 * 1024;

const HEADER: u8 = 1;
const ROWS: u8 = 2;
const END: u8 = 3;
const IDENTITY: u8 = 4;

/// A backup's metadata.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct Header {
    /// Format version.
    #[n(0)]
    pub version: u32,
    /// ID of the source store. A restored store gets a new ID.
    #[n(1)]
    pub store: StoreId,
    /// The node's public key.
    #[n(2)]
    pub key: AuthorKey,
    /// Creation time, by the node's clock.
    #[n(3)]
    pub created: WallTime,
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct Rows {
    #[n(0)]
    table: String,
    /// Key, value, key, value, …
    #[n(1)]
    cells: Vec<ByteVec>,
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct End {
    #[n(0)]
    rows: u64,
    #[cbor(n(1), with = "minicbor::bytes")]
    hash: [u8; 32],
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct Identity {
    #[cbor(n(0), with = "minicbor::bytes")]
    pem: Vec<u8>,
    #[cbor(n(1), with = "minicbor::bytes")]
    hash: [u8; 32],
    /// An encoded list of [`HostFile`].
    #[n(2)]
    files: Option<ByteVec>,
    #[n(3)]
    files_hash: Option<ByteArray<32>>,
}

impl Identity {
    fn new(pem: &[u8], files: Option<Vec<u8>>) -> Self {
        let files_hash = files.as_ref().map(|files| <[u8; 32]>::from(Sha256::digest(files)).into());
        let hash = Sha256::digest(pem).into();
        let files = files.map(ByteVec::from);
        Self { pem: pem.to_vec(), hash, files, files_hash }
    }
}

/// A file that a node needs besides its store and identity, such as its configuration. It may hold a secret.
#[derive(Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
#[non_exhaustive]
pub struct HostFile {
    /// Path to restore it to, relative to the data directory. The reader does not validate it.
    #[n(0)]
    pub name: String,
    /// Its contents.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub bytes: Vec<u8>,
    /// Its path on the original host.
    #[n(2)]
    pub origin: String,
    /// The setting that named it. `None` for a file with a fixed name in the data directory.
    #[n(3)]
    pub setting: Option<String>,
}

/// The frame that adds a node's identity and the host's files to the end of a backup. Their contents must not exceed
/// [`HOST_FILES_BYTES_MAX`] in total.
pub fn host_frame(pem: &[u8], files: &[HostFile]) -> Vec<u8> {
    frame(IDENTITY, &codec::encode(&Identity::new(pem, Some(codec::encode(&files)))))
}

fn frame(kind: u8, content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(content.len()).unwrap_or(u32::MAX);
    [&[kind], length.to_be_bytes().as_slice(), content].concat()
}

/// A backup that cannot be restored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The magic bytes are missing.
    #[error("not a Starling backup")]
    NotABackup,
    /// The backup was made by a later release.
    #[error(
        "the backup has version {found}, and this program reads versions {VERSION_MIN} to {VERSION}; use a later release"
    )]
    Newer {
        /// Its version.
        found: u32,
    },
    /// The backup was made by an earlier release, whose store format is not supported.
    #[error(
        "the backup has version {found}, and this program reads versions {VERSION_MIN} to {VERSION}; use the release that made it"
    )]
    Older {
        /// Its version.
        found: u32,
    },
    /// The backup is truncated.
    #[error("the backup is truncated")]
    Truncated,
    /// The backup was altered or damaged.
    #[error("the backup was altered or damaged: {0}")]
    Altered(&'static str),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{KeyRange, MemoryStore, Store, StoreRead, Table, WriteBatch};

    fn store() -> MemoryStore {
        let mut store = MemoryStore::new(StoreId([1; 16]));
        let mut batch = WriteBatch::default();
        for number in 0..500_u32 {
            let value = vec![number as u8; (number as usize * 37) % 5_000];
            batch.put(Table::Deltas, number.to_be_bytes().to_vec(), value);
        }
        batch.put(Table::Deltas, b"large".to_vec(), vec![7; 1_100_000]);
        batch.put(Table::Meta, b"".to_vec(), b"".to_vec());
        batch.put(Table::Peers, b"p".to_vec(), b"q".to_vec());
        store.commit(&batch).unwrap();
        store
    }

    /// Damage beyond the header takes a long read to find, so only `STARLING_TEST_EXHAUSTIVE` tries every chosen offset.
    fn stride() -> usize {
        if std::env::var_os("STARLING_TEST_EXHAUSTIVE").is_some() { 1 } else { 11 }
    }

    fn backup(store: &MemoryStore) -> Vec<u8> {
        let mut writer = BackupWriter::new(store, AuthorKey([2; 32]), WallTime(3));
        let mut bytes = Vec::new();
        while let Some(more) = writer.next_bytes().unwrap() {
            bytes.extend(more);
        }
        bytes
    }

    fn read(bytes: &[u8], piece: usize) -> Result<Vec<Part>, BackupError> {
        let mut reader = BackupReader::new();
        let mut parts = Vec::new();
        for piece in bytes.chunks(piece) {
            parts.extend(reader.take(piece)?);
        }
        reader.end().map(|()| parts)
    }

    /// An identity frame without host files, which older backups have.
    fn identity_frame(pem: &[u8]) -> Vec<u8> {
        frame(IDENTITY, &codec::encode(&Identity::new(pem, None)))
    }

    #[test]
    fn a_backup_round_trips_in_pieces_of_any_size() {
        let store = store();
        let bytes = [backup(&store), identity_frame(b"secret")].concat();
        for piece in [1 << 20, 7_919, 13] {
            let parts = read(&bytes, piece).unwrap();
            let id = StoreId([1; 16]);
            let key = AuthorKey([2; 32]);
            let created = WallTime(3);
            let header = Header { version: VERSION_MIN, store: id, key, created };
            assert_eq!(parts.first(), Some(&Part::Header(header)));
            assert_eq!(
                parts[parts.len() - 2..],
                [Part::End { rows: 503 }, Part::Identity(b"secret".to_vec())]
            );
            let mut copy = MemoryStore::new(StoreId([1; 16]));
            for part in parts {
                if let Part::Rows(table, rows) = part {
                    let mut batch = WriteBatch::default();
                    rows.into_iter().for_each(|(key, value)| batch.put(table, key, value));
                    copy.commit(&batch).unwrap();
                }
            }
            for table in Table::ALL {
                let all = |store: &MemoryStore| store.rows(table, KeyRange::ALL, 1_000).unwrap();
                assert_eq!(all(&copy), all(&store), "{table:?}");
            }
        }
    }

    fn host_files() -> [HostFile; 1] {
        let name = "k".to_owned();
        let origin = "/k".to_owned();
        let setting = Some("tls_key".to_owned());
        [HostFile { name, bytes: vec![7], origin, setting }]
    }

    /// The identity frame with the key `secret` and [`host_files`], as release 0.3.0 writes it.
    const HOST_FRAME: &str = "\
        0400000066a400467365637265740158202bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a2\
        5b025581a400616b01410702622f6b0367746c735f6b65790358205941162e14ecd8109b42437d504ebafa207f7a9bef\
        1599c7935c8f97f77ba84a";

    #[test]
    fn host_files_keep_their_encoding_and_older_readers_skip_them() {
        /// The frame's content in releases 0.1.0 and 0.2.0.
        #[derive(Encode, Decode)]
        #[cbor(map)]
        struct Released {
            #[n(0)]
            pem: ByteVec,
            #[n(1)]
            hash: ByteArray<32>,
        }
        let with_files = host_frame(b"secret", &host_files());
        assert_eq!(crate::base::id::Hex(&with_files).to_string(), HOST_FRAME);
        let released: Released = codec::decode(&with_files[5..], "identity").unwrap();
        assert_eq!(frame(IDENTITY, &codec::encode(&released)), identity_frame(b"secret"));

        let rows = backup(&MemoryStore::new(StoreId([1; 16])));
        for (last, files) in [(with_files, Some(&host_files()[..])), (identity_frame(b"secret"), None)] {
            let mut reader = BackupReader::new();
            reader.take(&[rows.as_slice(), &last].concat()).unwrap();
            assert!(reader.host_files() == files);
        }
    }

    #[test]
    fn truncation_is_detected_at_any_offset() {
        let bytes = backup(&store());
        let cuts = (200..bytes.len()).step_by(9_973).chain(bytes.len() - 60..bytes.len());
        for cut in (0..200).chain(cuts.rev().step_by(stride())) {
            let expected = if cut == 0 { BackupError::NotABackup } else { BackupError::Truncated };
            assert_eq!(read(&bytes[..cut], 1 << 20), Err(expected), "{cut}");
        }
    }

    #[test]
    fn any_altered_byte_is_detected() {
        let bytes = [backup(&store()), host_frame(b"secret", &host_files())].concat();
        let places = (200..bytes.len()).step_by(4_999).chain(bytes.len() - 200..bytes.len());
        for place in (0..200).chain(places.rev().step_by(stride())) {
            let mut altered = bytes.clone();
            altered[place] ^= 1;
            assert!(read(&altered, 1 << 20).is_err(), "{place}");
        }
        assert!(read(&[bytes.as_slice(), b"x"].concat(), 1 << 20).is_err(), "something follows");
        assert_eq!(read(b"nonsense", 3), Err(BackupError::NotABackup));
    }

    #[test]
    fn another_version_is_named_before_anything_else() {
        let of = |version| {
            let header =
                Header { version, store: StoreId([1; 16]), key: AuthorKey([2; 32]), created: WallTime(3) };
            let bytes = [MAGIC.as_slice(), &frame(HEADER, &codec::encode(&header))].concat();
            read(&bytes, 1 << 20)
        };
        assert_eq!(of(VERSION + 1), Err(BackupError::Newer { found: 4 }));
        assert_eq!(of(VERSION_MIN - 1), Err(BackupError::Older { found: 1 }));
    }
}
