//! The `--index` option of `starling sync --sqlite`: turns a JSON pointer into a generated column to index.

use std::str::FromStr;

const OWN_COLUMNS: [&str; 5] = ["space", "name", "heads", "value", "rowid"];
/// Most numbers in a pointer. Each may be a key or a position, which doubles the paths to try.
const NUMBERS_MAX: usize = 6;

/// A generated column for one place in the values.
#[derive(Clone, Debug)]
pub(crate) struct Index {
    pub(super) pointer: String,
    /// It has only lower-case letters, digits and `_`.
    pub(super) column: String,
    pub(super) expression: String,
    /// The expression in a file of release 0.4.0, which took all numbers as keys or all as positions.
    pub(super) first_expression: String,
}

impl FromStr for Index {
    type Err = String;

    fn from_str(pointer: &str) -> Result<Self, String> {
        let path = pointer.strip_prefix('/').ok_or("give a JSON pointer, such as /sku")?;
        if path.contains(|character: char| matches!(character, '"' | '\\') || character.is_control()) {
            return Err(
                "SQLite cannot address a field with a quote, a backslash or a control character".to_owned()
            );
        }
        let steps = Vec::from_iter(path.split('/').map(|step| step.replace("~1", "/").replace("~0", "~")));
        let is_position =
            |at: &usize| steps[*at].parse::<u32>().is_ok_and(|number| number.to_string() == steps[*at]);
        let numbers = Vec::from_iter((0..steps.len()).filter(is_position));
        if numbers.len() > NUMBERS_MAX {
            return Err(format!("a pointer may have at most {NUMBERS_MAX} numbers"));
        }
        let paths = (0..1_u32 << numbers.len()).rev().map(|choice| {
            extract(&steps, |at| numbers.binary_search(&at).is_ok_and(|bit| choice >> bit & 1 == 1))
        });
        let expression = first_of(paths.collect());
        let first_expression = first_of(vec![extract(&steps, |_| true), extract(&steps, |_| false)]);
        let mut column =
            steps.join("_").to_lowercase().replace(|character: char| !character.is_alphanumeric(), "_");
        if OWN_COLUMNS.contains(&column.as_str()) || !column.starts_with(char::is_alphabetic) {
            column.insert_str(0, "value_");
        }
        Ok(Self { pointer: pointer.to_owned(), column, expression, first_expression })
    }
}

/// The value at a path. `is_position` says which of the steps that are numbers lead into a list.
fn extract(steps: &[String], is_position: impl Fn(usize) -> bool) -> String {
    let path = steps.iter().enumerate().map(|(at, step)| match step.parse::<u32>() {
        Ok(position) if is_position(at) => format!("[{position}]"),
        _ => format!(".\"{}\"", step.replace('\'', "''")),
    });
    // Programs with a SQLite before 3.38 could not read a schema with the operator `->>`.
    format!("json_extract(value, '${}')", String::from_iter(path))
}

fn first_of(mut values: Vec<String>) -> String {
    values.dedup();
    if values.len() == 1 { values.concat() } else { format!("coalesce({})", values.join(", ")) }
}

/// Corrects the columns of a file of release 0.4.0, in the caller's transaction.
///
/// It edits the schema, because SQLite cannot drop a column that a user's view or index names. No row stores the values.
pub(super) fn upgrade(connection: &rusqlite::Connection) -> rusqlite::Result<()> {
    let mut pointers = connection.prepare("SELECT value FROM starling_sync WHERE key LIKE 'column %'")?;
    let pointers: Vec<String> = pointers.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
    let indexes = pointers.iter().flat_map(|pointer| pointer.parse::<Index>());
    for index in indexes.filter(|index| index.first_expression != index.expression) {
        let version: i64 = connection.query_row("PRAGMA schema_version", [], |row| row.get(0))?;
        connection.execute_batch("PRAGMA writable_schema = ON")?;
        connection.execute(
            "UPDATE sqlite_schema SET sql = replace(sql, ?1, ?2) WHERE type = 'table' AND name = 'docs'",
            [index.first_expression, index.expression]
                .map(|expression| format!("\"{}\" AS ({expression})", index.column)),
        )?;
        connection.execute_batch(&format!(
            "PRAGMA schema_version = {}; PRAGMA writable_schema = RESET; REINDEX docs",
            version + 1
        ))?;
    }
    Ok(())
}
