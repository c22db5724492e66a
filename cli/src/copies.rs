//! Local copies of documents: files, SQLite databases and the commands that run after a change.

pub(crate) mod failures;
pub(crate) mod hook;
pub(crate) mod spelling;
pub(crate) mod sqlite;
