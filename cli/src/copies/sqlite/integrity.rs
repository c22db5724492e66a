//! Checks a SQLite file after an unclean exit.
//!
//! The user's own tables and indexes may need functions and collations that this process lacks. So only the file's
//! structure and the contents of the sync's own tables are checked.

use rusqlite::{Connection, ErrorCode};

const OWN_TABLES: &str = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name IN
    ('docs', 'starling_deleted', 'starling_sync', 'starling_spaces', 'starling_load')";
const USER_INDEXES: &str =
    "SELECT name FROM sqlite_schema WHERE type = 'index' AND tbl_name = 'docs' AND sql IS NOT NULL
    AND name != 'starling_by_name'";
/// SQLite puts this before its findings about pages and trees.
const STRUCTURAL: &str = "*** in database";

/// Describes the damage, if there is any.
pub(super) fn find_damage(connection: &Connection) -> Option<String> {
    let check = || {
        connection.execute_batch("PRAGMA ignore_check_constraints = ON")?;
        let broken =
            lines(connection, "PRAGMA quick_check")?.into_iter().find(|line| line.starts_with(STRUCTURAL));
        if broken.is_some() {
            return Ok(broken);
        }
        lines(connection, OWN_TABLES)?
            .iter()
            .find_map(|table| check_table(connection, table).transpose())
            .transpose()
    };
    let found = check().unwrap_or_else(|error: rusqlite::Error| Some(error.to_string()));
    let _ = connection.execute_batch("PRAGMA ignore_check_constraints = OFF");
    found
}

fn check_table(connection: &Connection, table: &str) -> rusqlite::Result<Option<String>> {
    let check = || {
        Ok(lines(connection, &format!("PRAGMA integrity_check({table})"))?
            .into_iter()
            .find(|line| line != "ok"))
    };
    let found = check()?;
    // Another version of SQLite may compute other keys for an index on an expression.
    let indexes = lines(connection, USER_INDEXES)?;
    if found.as_ref().is_some_and(|line| indexes.iter().any(|index| line.contains(index))) {
        for index in indexes {
            lines(connection, &format!("REINDEX \"{}\"", index.replace('"', "\"\"")))?;
        }
        return check();
    }
    Ok(found)
}

/// The first column of a statement's result. It is empty after any error but corruption.
fn lines(connection: &Connection, statement: &str) -> rusqlite::Result<Vec<String>> {
    let read =
        || connection.prepare(statement)?.query_map([], |row| row.get(0))?.collect::<rusqlite::Result<_>>();
    read().or_else(|error: rusqlite::Error| match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => Err(error),
        _ => Ok(Vec::new()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A database whose schema was edited to `sql` for the object `own`, as if another program had made it.
    fn edited(made: &str, sql: &str) -> Connection {
        let connection = Connection::open_in_memory().unwrap();
        let tables = "CREATE TABLE docs(name, value); CREATE INDEX starling_by_name ON docs(name); CREATE TABLE notes(host);
            INSERT INTO docs VALUES ('a', 1), ('b', 2); INSERT INTO notes VALUES ('web');";
        connection.execute_batch(&format!("{tables} {made}; PRAGMA writable_schema = ON")).unwrap();
        let name = sql.split([' ', '(']).nth(2);
        connection.execute("UPDATE sqlite_schema SET sql = ?1 WHERE name = ?2", (sql, name)).unwrap();
        connection.execute_batch("PRAGMA writable_schema = RESET").unwrap();
        connection
    }

    #[test]
    fn what_the_user_has_added_is_no_damage() {
        for (made, sql) in [
            ("CREATE TABLE own(a); INSERT INTO own VALUES (1)", "CREATE TABLE own(a CHECK (a REGEXP 'x'))"),
            ("CREATE TABLE own(a); INSERT INTO own VALUES (NULL)", "CREATE TABLE own(a NOT NULL)"),
            ("CREATE INDEX own ON notes(host)", "CREATE INDEX own ON notes(host COLLATE uint)"),
            ("CREATE INDEX own ON notes(host)", "CREATE INDEX own ON notes(sha3(host))"),
            ("CREATE INDEX own ON docs(value + 1)", "CREATE INDEX own ON docs(value + 2)"),
        ] {
            assert_eq!(find_damage(&edited(made, sql)), None, "{sql}");
        }
    }

    #[test]
    fn a_wrong_index_of_the_sync_is_damage() {
        let found = find_damage(&edited("SELECT 1 WHERE 0", "CREATE INDEX starling_by_name ON docs(value)"));
        assert!(found.is_some_and(|why| why.contains("starling_by_name")));
    }
}
