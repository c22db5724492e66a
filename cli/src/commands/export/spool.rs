//! Holds the documents of an export in a temporary SQLite database, until they form a whole state.
//!
//! What exceeds the cache goes to a file that has no name, so memory stays bounded and nothing is left behind.

use rusqlite::{Connection, OptionalExtension as _, params};

use crate::terminal::failure::Failure;

/// A row without `content` is no part of the export. One with `wanted_heads` has yet to be read from the node.
const SCHEMA: &str = "
    PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA cache_size = -65536;
    CREATE TABLE docs(space INTEGER, name TEXT, wanted_heads TEXT, content BLOB, UNIQUE(space, name));
    BEGIN;";

pub(super) struct Spool {
    connection: Connection,
}

/// The documents of one space in a [`Spool`].
pub(super) struct Rows<'a> {
    connection: &'a Connection,
    space: u32,
}

/// A document whose content has yet to be read.
pub(super) struct Unread {
    pub(super) name: String,
    pub(super) heads: String,
}

impl Spool {
    pub(super) fn new() -> Result<Self, Failure> {
        let connection = Connection::open("").map_err(failed)?;
        connection.execute_batch(SCHEMA).map_err(failed)?;
        Ok(Self { connection })
    }

    /// `space` counts the spaces of the export.
    pub(super) const fn rows(&self, space: u32) -> Rows<'_> {
        Rows { connection: &self.connection, space }
    }
}

impl Rows<'_> {
    pub(super) fn clear(&self) -> Result<(), Failure> {
        self.connection.execute("DELETE FROM docs WHERE space = ?", [self.space]).map(drop).map_err(failed)
    }

    /// Stores a document's content, or its absence.
    pub(super) fn set(&self, name: &str, content: Option<&[u8]>) -> Result<(), Failure> {
        let sql = "INSERT OR REPLACE INTO docs VALUES (?, ?, NULL, ?)";
        let mut statement = self.connection.prepare_cached(sql).map_err(failed)?;
        statement.execute(params![self.space, name, content]).map(drop).map_err(failed)
    }

    /// Records that a document must be read. It keeps its content until then.
    pub(super) fn mark_unread(&self, name: &str, heads: &str) -> Result<(), Failure> {
        let sql = "INSERT INTO docs VALUES (?1, ?2, ?3, NULL) ON CONFLICT DO UPDATE SET wanted_heads = ?3";
        let mut statement = self.connection.prepare_cached(sql).map_err(failed)?;
        statement.execute(params![self.space, name, heads]).map(drop).map_err(failed)
    }

    /// The first `count` unread documents whose names follow `after`.
    pub(super) fn unread(&self, after: &str, count: u32) -> Result<Vec<Unread>, Failure> {
        let sql =
            "SELECT name, wanted_heads FROM docs WHERE space = ? AND name > ? AND wanted_heads IS NOT NULL
                   ORDER BY name LIMIT ?";
        let mut statement = self.connection.prepare_cached(sql).map_err(failed)?;
        let rows = statement.query_map(params![self.space, after, count], |row| {
            Ok(Unread { name: row.get(0)?, heads: row.get(1)? })
        });
        rows.and_then(Iterator::collect).map_err(failed)
    }

    pub(super) fn content(&self, name: &str) -> Result<Option<Vec<u8>>, Failure> {
        let sql = "SELECT content FROM docs WHERE space = ? AND name = ? AND content IS NOT NULL";
        self.connection.query_row(sql, params![self.space, name], |row| row.get(0)).optional().map_err(failed)
    }

    /// Visits each document's name and content, in the order of the names.
    pub(super) fn for_each(
        &self,
        mut visit: impl FnMut(&str, Vec<u8>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let sql = "SELECT name, content FROM docs WHERE space = ? AND content IS NOT NULL ORDER BY name";
        let mut statement = self.connection.prepare(sql).map_err(failed)?;
        let rows = statement.query_map([self.space], |row| Ok((row.get::<_, String>(0)?, row.get(1)?)));
        for row in rows.map_err(failed)? {
            let (name, content) = row.map_err(failed)?;
            visit(&name, content)?;
        }
        Ok(())
    }
}

fn failed(error: rusqlite::Error) -> Failure {
    Failure::failed("cannot keep the documents in a temporary file")
        .caused_by(&error)
        .next("set TMPDIR to a directory with free space")
}
