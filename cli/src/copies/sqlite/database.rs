//! The SQLite database of `starling sql` and `starling sync --sqlite`. Its table `docs` is a copy of some documents.
//!
//! A full load is collected in `starling_load`, and reaches `docs` in one transaction once it is complete. Readers
//! therefore never see a part of it. Every transaction also stores the change feed position of its rows.
//!
//! In a failover, the rows are loaded again from another node, which may be behind. To detect that, `starling_deleted`
//! keeps the heads of recent deletions. `starling_sync` holds the settings, such as the position and the node's key.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use rusqlite::config::DbConfig;
use rusqlite::{Connection, ErrorCode, OptionalExtension as _, params};
use starling_api::internal::failover::{DELETIONS_MAX, Failover};

use super::index::{self, Index};
use super::lock::Lock;
use crate::bundle::omit_private_contents;
use crate::terminal::failure::Failure;

/// A file without this setting is from release 0.4.0, and is loaded again. In format 2, rows may have the contents of a
/// bundle's private files.
const FORMAT: &str = "3";

const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS starling_deleted(space TEXT NOT NULL, name TEXT NOT NULL, heads TEXT NOT NULL, UNIQUE (space, name));
    CREATE TABLE IF NOT EXISTS starling_sync(key TEXT PRIMARY KEY, value TEXT NOT NULL);
    CREATE TABLE IF NOT EXISTS starling_spaces(id TEXT PRIMARY KEY, space TEXT NOT NULL UNIQUE);";

const BEGIN_LOAD: &str = "
    DROP TABLE IF EXISTS starling_load;
    DELETE FROM starling_sync WHERE key = 'position';
    DELETE FROM starling_spaces;
    CREATE TABLE starling_load(
        space TEXT NOT NULL, name TEXT NOT NULL, heads TEXT NOT NULL, value TEXT NOT NULL, PRIMARY KEY (space, name));";

/// Changes only the rows that differ, so that the user's indexes and triggers stay valid.
const MERGE_LOAD: &str = "
    DELETE FROM docs
        WHERE NOT EXISTS (SELECT 1 FROM starling_load AS new WHERE new.space = docs.space AND new.name = docs.name);
    UPDATE docs SET heads = new.heads, value = new.value FROM starling_load AS new
        WHERE new.space = docs.space AND new.name = docs.name AND (new.heads != docs.heads OR new.value != docs.value);
    INSERT INTO docs(space, name, heads, value) SELECT space, name, heads, value FROM starling_load AS new
        WHERE NOT EXISTS (SELECT 1 FROM docs WHERE new.space = docs.space AND new.name = docs.name);
    DROP TABLE starling_load;";

/// Time for which a statement waits for another program's lock.
const BUSY_TIME_MAX: Duration = Duration::from_millis(200);

/// The columns `space` and `name` of a row.
pub(super) type Key = (String, String);

pub(crate) struct Database {
    pub(crate) connection: Connection,
    indexes: Vec<Index>,
    /// True while rows go to `starling_load`.
    is_loading: bool,
    /// The value of the column `space` for each space's ID.
    spaces: BTreeMap<String, String>,
    /// `None` for a temporary database.
    lock: Option<Lock>,
    /// False while the rows may not match the stored position.
    is_trusted: bool,
    /// The setting `complete` after this process's last commit.
    committed: Option<String>,
}

impl Drop for Database {
    fn drop(&mut self) {
        // After any failure here, the next start loads the rows again.
        let _ = self.connection.execute_batch("ROLLBACK");
        if self.check_not_replaced().is_ok()
            && self.is_trusted
            && let Some(lock) = &self.lock
            && self.truncate_wal() == Ok(true)
        {
            let _ = lock.mark_closed();
        }
    }
}

impl From<rusqlite::Error> for Failure {
    fn from(error: rusqlite::Error) -> Self {
        Self::failed("cannot update the SQLite file")
            .because(error.to_string())
            .next("fix the cause and start again; the sync resumes where it stopped")
    }
}

fn is_busy(error: &rusqlite::Error) -> bool {
    error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy)
}

impl Database {
    /// Opens or creates a file. Call [`Self::prepare`] next.
    pub(super) fn open(path: &Path, mut lock: Lock, indexes: Vec<Index>) -> Result<Self, Failure> {
        let unusable = |why: String| {
            Failure::failed(format!("cannot use {} as a SQLite file", path.display()))
                .because(why)
                .next("fix the cause, or choose another path with --to")
        };
        // An absolute path is never read as a URI or as `:memory:`.
        let absolute = std::path::absolute(path).map_err(|error| unusable(error.to_string()))?;
        let connection = Connection::open(absolute).map_err(|error| unusable(error.to_string()))?;
        let was_closed = lock.mark_open().map_err(|error| unusable(error.to_string()))?;
        let mut database = Self::new(connection, indexes, Some(lock));
        let has_table = |name| database.has_table(name).map_err(|error| unusable(error.to_string()));
        if has_table("docs")? && !has_table("starling_sync")? {
            return Err(unusable("it has a table `docs` that no sync made".to_owned()));
        }
        // The last setting lets a table be renamed while a view refers to its new name.
        let settings = "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA secure_delete = ON;
                        PRAGMA cache_size = -16384; PRAGMA legacy_alter_table = ON;";
        database.connection.execute_batch(settings).map_err(|error| unusable(error.to_string()))?;
        // A user who cannot create the files `-wal` and `-shm` can read only while they exist.
        database.connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
        if !was_closed && let Some(why) = super::integrity::find_damage(&database.connection) {
            return Err(Failure::failed(format!("{} is damaged", path.display())).because(why).next(
                "remove it with its -wal and -shm files, restore any backup only then, and start again",
            ));
        }
        if has_table("starling_sync")? {
            database.committed = database.complete_at()?;
        }
        // After an unclean exit, SQLite may have applied a leftover WAL to a restored backup, which then has old rows
        // and a new position.
        database.is_trusted = was_closed;
        database.connection.busy_timeout(BUSY_TIME_MAX)?;
        Ok(database)
    }

    fn new(connection: Connection, indexes: Vec<Index>, lock: Option<Lock>) -> Self {
        Self {
            connection,
            indexes,
            is_loading: false,
            spaces: BTreeMap::new(),
            lock,
            is_trusted: false,
            committed: None,
        }
    }

    /// Fails if another program has replaced the file, or restored a backup into it.
    pub(super) fn check_not_replaced(&mut self) -> Result<(), Failure> {
        let Some(lock) = &self.lock else { return Ok(()) };
        if !lock.is_replaced() && (self.committed.is_none() || self.complete_at()? == self.committed) {
            return Ok(());
        }
        self.is_trusted = false;
        Err(Failure::failed(format!("{} was removed or replaced", lock.database.display()))
            .next("start the sync again"))
    }

    /// Drops the cached pages, which would hide a file that was copied over this one.
    pub(super) fn drop_cache(&self) -> rusqlite::Result<()> {
        self.connection.execute_batch("PRAGMA shrink_memory")
    }

    /// A database that is deleted when it is dropped.
    pub(crate) fn temporary() -> Result<Self, Failure> {
        let connection = Connection::open("")?;
        connection.execute_batch("PRAGMA synchronous = OFF; PRAGMA cache_size = -65536;")?;
        Ok(Self::new(connection, Vec::new(), None))
    }

    /// Creates the tables and indexes, in a transaction that the caller has begun. `source` describes the documents. If
    /// the file has those of another source, they are replaced only if `may_adopt` is true.
    pub(super) fn prepare(&mut self, source: &str, may_adopt: bool) -> Result<(), Failure> {
        self.connection.execute_batch(SCHEMA)?;
        let other = self.setting("source")?.filter(|other| other != source);
        if let Some(other) = other.as_ref().filter(|_| !may_adopt) {
            return Err(Failure::usage("the file holds the documents of another sync")
                .because(format!("they come from {other}"))
                .next("choose another path with --to, or pass --adopt to replace them"));
        }
        self.set("source", source)?;
        let has_docs = self.has_table("docs")?;
        let has_load = self.has_table("starling_load")?;
        self.is_loading = has_load;
        let format = self.setting("format")?;
        let is_old = format.is_none();
        if format.as_deref() != Some(FORMAT) {
            self.omit_stored_private_contents()?;
        }
        self.set("format", FORMAT)?;
        if is_old && has_docs {
            index::upgrade(&self.connection)?;
        }
        if other.is_some() || !has_docs {
            self.connection.execute_batch(
                "DELETE FROM starling_deleted; DELETE FROM starling_sync WHERE key = 'node'",
            )?;
        } else if is_old {
            // An empty key marks rows from an unknown node, so the next load counts as a failover.
            self.set("node", "")?;
        }
        let can_resume = self.is_trusted && !is_old && (has_docs || has_load) && self.position()?.is_some();
        if other.is_some() || !can_resume {
            self.begin_load()?;
        }
        for index in &self.indexes {
            let key = format!("column {}", index.column);
            if let Some(other) = self.setting(&key)?.filter(|other| *other != index.pointer) {
                return Err(Failure::usage(format!(
                    "--index {} and {other} both need the {key}",
                    index.pointer
                ))
                .next("index one of them, and create your own index for the other"));
            }
            self.set(&key, &index.pointer)?;
        }
        if has_docs {
            self.add_indexes()?;
        }
        let mut spaces = self.connection.prepare("SELECT id, space FROM starling_spaces")?;
        self.spaces =
            spaces.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?.collect::<Result<_, _>>()?;
        Ok(())
    }

    fn omit_stored_private_contents(&self) -> rusqlite::Result<()> {
        for table in ["docs", "starling_load"] {
            if !self.has_table(table)? {
                continue;
            }
            let bundles = format!("SELECT space, name FROM {table} WHERE value LIKE '%\"bundle\":%private%'");
            let mut bundles = self.connection.prepare(&bundles)?;
            let keys = bundles.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?;
            for (space, name) in keys.collect::<Result<Vec<Key>, _>>()? {
                let read = format!("SELECT value FROM {table} WHERE space = ?1 AND name = ?2");
                let text: String = self.connection.query_row(&read, [&space, &name], |row| row.get(0))?;
                let Ok(mut value) = starling_api::internal::json::parse(&text) else { continue };
                omit_private_contents(&mut value);
                let write =
                    format!("UPDATE {table} SET value = ?3 WHERE space = ?1 AND name = ?2 AND value != ?3");
                self.connection.execute(&write, [space, name, value.to_string()])?;
            }
        }
        Ok(())
    }

    /// Returns true for a file that other users may read, and false for a temporary database.
    pub(super) fn is_shared(&self) -> bool {
        self.lock.is_some()
    }

    fn has_table(&self, name: &str) -> rusqlite::Result<bool> {
        self.connection.prepare("SELECT 1 FROM sqlite_schema WHERE name = ?1 COLLATE NOCASE")?.exists([name])
    }

    fn setting(&self, key: &str) -> rusqlite::Result<Option<String>> {
        self.connection
            .query_row("SELECT value FROM starling_sync WHERE key = ?1", [key], |row| row.get(0))
            .optional()
    }

    fn set(&self, key: &str, value: &str) -> rusqlite::Result<()> {
        self.connection
            .prepare_cached("REPLACE INTO starling_sync VALUES (?1, ?2)")?
            .execute([key, value])
            .map(drop)
    }

    fn add_indexes(&self) -> rusqlite::Result<()> {
        self.connection.execute_batch("CREATE INDEX IF NOT EXISTS starling_by_name ON docs(name)")?;
        for Index { column, expression, .. } in &self.indexes {
            let mut known =
                self.connection.prepare("SELECT 1 FROM pragma_table_xinfo('docs') WHERE name = ?1")?;
            if !known.exists([column])? {
                self.connection
                    .execute_batch(&format!("ALTER TABLE docs ADD COLUMN \"{column}\" AS ({expression})"))?;
            }
            self.connection.execute_batch(&format!(
                "CREATE INDEX IF NOT EXISTS \"starling_by_{column}\" ON docs(\"{column}\")"
            ))?;
        }
        Ok(())
    }

    /// The position to resume from.
    pub(super) fn position(&self) -> rusqlite::Result<Option<String>> {
        self.setting("position")
    }

    /// The position at which `docs` was last complete.
    pub(super) fn complete_at(&self) -> rusqlite::Result<Option<String>> {
        self.setting("complete")
    }

    pub(super) fn is_loading(&self) -> bool {
        self.is_loading
    }

    pub(super) fn is_in_transaction(&self) -> bool {
        !self.connection.is_autocommit()
    }

    /// Begins a transaction, unless one is open. Returns false if another program is writing.
    pub(super) fn begin(&self) -> rusqlite::Result<bool> {
        if self.is_in_transaction() {
            return Ok(true);
        }
        match self.connection.execute_batch("BEGIN IMMEDIATE") {
            Err(error) if is_busy(&error) => Ok(false),
            begun => begun.map(|()| true),
        }
    }

    /// Commits the rows, which hold every change up to `position`.
    pub(super) fn commit(
        &mut self,
        position: Option<&str>,
        failover: &Failover<Key>,
    ) -> rusqlite::Result<()> {
        if let Some(position) = position {
            self.set("position", position)?;
            if !self.is_loading {
                self.set("complete", position)?;
                self.set("node", failover.source().unwrap_or_default())?;
            }
        }
        // The changes that a failover holds back are not stored, so the next start must read them again.
        if failover.is_active() {
            self.connection.execute_batch("DELETE FROM starling_sync WHERE key = 'position'")?;
        }
        let complete = self.complete_at()?;
        self.connection.execute_batch("COMMIT")?;
        self.committed = complete;
        self.is_trusted = true;
        Ok(())
    }

    /// The key of the node that `docs` comes from. It is empty if that is unknown, and `None` before the first state.
    pub(super) fn node(&self) -> rusqlite::Result<Option<String>> {
        self.setting("node")
    }

    /// The heads that readers have seen of a document, or of its deletion.
    pub(super) fn shown_heads(&self, (space, name): &Key) -> rusqlite::Result<Option<String>> {
        let query = "SELECT heads FROM docs WHERE space = ?1 AND name = ?2
                     UNION ALL SELECT heads FROM starling_deleted WHERE space = ?1 AND name = ?2";
        self.connection.prepare_cached(query)?.query_row([space, name], |row| row.get(0)).optional()
    }

    /// The documents and deletions that readers have seen, and the collected state lacks.
    pub(super) fn not_loaded(&self) -> rusqlite::Result<BTreeSet<Key>> {
        let query = "SELECT space, name FROM docs UNION SELECT space, name FROM starling_deleted
                     EXCEPT SELECT space, name FROM starling_load";
        self.connection.prepare(query)?.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?.collect()
    }

    /// Carries a present row over into the collected state.
    pub(super) fn keep(&self, (space, name): &Key) -> rusqlite::Result<()> {
        let copy = "REPLACE INTO starling_load SELECT space, name, heads, value FROM docs WHERE space = ?1 AND name = ?2";
        self.connection.prepare_cached(copy)?.execute([space, name]).map(drop)
    }

    /// Remembers the heads of a deletion, for a failover. Without heads, it forgets the document.
    pub(super) fn record_deletion(&self, (space, name): &Key, heads: &str) -> rusqlite::Result<()> {
        if heads.is_empty() {
            return self
                .connection
                .prepare_cached("DELETE FROM starling_deleted WHERE space = ?1 AND name = ?2")?
                .execute([space, name])
                .map(drop);
        }
        self.connection
            .prepare_cached("REPLACE INTO starling_deleted VALUES (?1, ?2, ?3)")?
            .execute([space, name, heads])?;
        let oldest = self.connection.last_insert_rowid() - DELETIONS_MAX as i64;
        self.connection
            .prepare_cached("DELETE FROM starling_deleted WHERE rowid <= ?1")?
            .execute([oldest])
            .map(drop)
    }

    /// Starts to collect a state that will replace the present one.
    pub(super) fn begin_load(&mut self) -> rusqlite::Result<()> {
        self.is_loading = true;
        self.spaces = BTreeMap::new();
        self.connection.execute_batch(BEGIN_LOAD)
    }

    /// Makes the collected state the present one.
    pub(super) fn finish_load(&mut self) -> rusqlite::Result<()> {
        if std::mem::take(&mut self.is_loading) {
            let has_docs = self.has_table("docs")?;
            self.connection.execute_batch(if has_docs {
                MERGE_LOAD
            } else {
                "ALTER TABLE starling_load RENAME TO docs"
            })?;
            self.add_indexes()?;
        }
        Ok(())
    }

    /// The value of the column `space`. A space whose name is taken appears under its ID.
    pub(super) fn label(&mut self, id: &str, space_name: &str) -> rusqlite::Result<String> {
        if !self.spaces.contains_key(id) {
            let label = if self.spaces.values().any(|taken| taken == space_name) { id } else { space_name };
            self.connection.execute("REPLACE INTO starling_spaces VALUES (?1, ?2)", [id, label])?;
            self.spaces.insert(id.to_owned(), label.to_owned());
        }
        Ok(self.spaces[id].clone())
    }

    /// Writes a document's heads and value, or removes it.
    pub(super) fn write(&self, (space, name): &Key, row: Option<(&str, &str)>) -> rusqlite::Result<()> {
        let table = if self.is_loading { "starling_load" } else { "docs" };
        match row {
            Some((heads, value)) => {
                // An upsert would override the conflict clauses in the user's triggers.
                let row = params![space, name, heads, value];
                let insert = format!(
                    "INSERT INTO {table}(space, name, heads, value) VALUES (?1, ?2, ?3, ?4) ON CONFLICT (space, name) DO NOTHING"
                );
                if self.connection.prepare_cached(&insert)?.execute(row)? > 0 {
                    return Ok(());
                }
                let update = format!(
                    "UPDATE {table} SET heads = ?3, value = ?4 WHERE space = ?1 AND name = ?2 AND (heads != ?3 OR value != ?4)"
                );
                self.connection.prepare_cached(&update)?.execute(row)
            }
            None => {
                let delete = format!("DELETE FROM {table} WHERE space = ?1 AND name = ?2");
                self.connection.prepare_cached(&delete)?.execute(params![space, name])
            }
        }
        .map(drop)
    }

    /// The IDs of the spaces that have had rows.
    pub(super) fn spaces(&self) -> impl Iterator<Item = &String> {
        self.spaces.keys()
    }

    pub(super) fn remove_space(&mut self, id: &str) -> rusqlite::Result<()> {
        let Some(space) = self.spaces.remove(id) else { return Ok(()) };
        let table = if self.is_loading { "starling_load" } else { "docs" };
        self.connection.execute(&format!("DELETE FROM {table} WHERE space = ?1"), [&space])?;
        self.connection.execute("DELETE FROM starling_deleted WHERE space = ?1", [space])?;
        self.connection.execute("DELETE FROM starling_spaces WHERE id = ?1", [id]).map(drop)
    }

    /// Empties the WAL, which may hold replaced values. Returns false if another program's transaction prevents that.
    pub(super) fn truncate_wal(&self) -> rusqlite::Result<bool> {
        self.connection
            .query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get(0).map(|is_busy: bool| !is_busy))
    }
}
