//! The columns that `--index` adds.

use std::str::FromStr;

const OWN_COLUMNS: [&str; 5] = ["space", "name", "heads", "value", "rowid"];

/// A generated column for one place in the values.
#[derive(Clone, Debug)]
pub(crate) struct Index {
    pub(super) pointer: String,
    /// It has only lower-case letters, digits and `_`.
    pub(super) column: String,
    pub(super) expression: String,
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
        let extract = |has_lists: bool| {
            let step = |step: &String| match step.parse::<u32>() {
                Ok(at) if has_lists => format!("[{at}]"),
                _ => format!(".\"{}\"", step.replace('\'', "''")),
            };
            // Programs with a SQLite before 3.38 could not read a schema with the operator `->>`.
            format!("json_extract(value, '${}')", String::from_iter(steps.iter().map(step)))
        };
        let (by_key, by_position) = (extract(false), extract(true));
        let expression =
            if by_key == by_position { by_key } else { format!("coalesce({by_position}, {by_key})") };
        let mut column =
            steps.join("_").to_lowercase().replace(|character: char| !character.is_alphanumeric(), "_");
        if OWN_COLUMNS.contains(&column.as_str()) || !column.starts_with(char::is_alphabetic) {
            column.insert_str(0, "value_");
        }
        Ok(Self { pointer: pointer.to_owned(), column, expression })
    }
}
