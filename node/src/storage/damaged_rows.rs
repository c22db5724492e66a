//! Saves the damaged rows that store repair removes, so that a repair destroys no data.
//!
//! The file, `aside-….ndjson`, is next to the store and has one JSON object per line, with bytes in hex.
//!
//! Rows are durable when [`DamagedRowsFile::keep`] returns. Only the owner can read the file.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use starling_crdt::admin::verify::Aside;
use starling_crdt::store::StoreError;

/// A file of damaged rows, created when the first row is saved.
pub struct DamagedRowsFile {
    directory: PathBuf,
    open: Option<(PathBuf, File)>,
}

impl DamagedRowsFile {
    /// Prepares a file in `directory`. Its name will contain the time at which the first row is saved.
    #[must_use]
    pub fn in_directory(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), open: None }
    }

    /// The file's path, if any rows have been saved.
    #[must_use]
    pub fn path(&self) -> Option<&Path> {
        self.open.as_ref().map(|(path, _)| path.as_path())
    }

    /// Appends rows and syncs the file.
    ///
    /// # Errors
    /// [`StoreError`] if the write fails. Some of the rows may still be in the file.
    pub fn keep(&mut self, rows: &[Aside]) -> Result<(), StoreError> {
        self.append(rows).map_err(|error| match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => StoreError::Full,
            _ => StoreError::Io(format!("cannot save a copy of the damaged rows: {error}")),
        })
    }

    fn append(&mut self, rows: &[Aside]) -> io::Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        let file = match &mut self.open {
            Some((_, file)) => file,
            none => {
                let now = jiff::Timestamp::now().as_millisecond();
                let path = self.directory.join(format!("aside-{now}.ndjson"));
                let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
                File::open(&self.directory)?.sync_all()?;
                &mut none.insert((path, file)).1
            }
        };
        for row in rows {
            let key = hex(&row.key);
            let value = hex(&row.value);
            let line = serde_json::json!({ "table": row.table.name(), "key": key, "value": value });
            writeln!(file, "{line}")?;
        }
        file.sync_all()
    }
}

fn hex(bytes: &[u8]) -> String {
    use std::fmt::Write as _;
    bytes.iter().fold(String::with_capacity(2 * bytes.len()), |mut text, byte| {
        // Writing to a string does not fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}
