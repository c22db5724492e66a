//! Reads a command's input from an argument, a file or standard input.
//!
//! Reads are bounded, and errors name the source. The node validates the content.

use std::fs::File;
use std::io::{IsTerminal, Read};
use std::path::PathBuf;

use starling_api::ExitCode as Exit;
use starling_api::command::Suggestion;
use starling_api::text::decode;

use crate::import::rules::RULES_DOCUMENT;
use crate::import::{standard_json, steps};
use crate::terminal::failure::Failure;
use crate::terminal::output::note;

/// Maximum document body, equal to the node's limit: one change (1 MiB) and its envelope. The node rejects a longer
/// body before the upload ends, and that response can get lost.
pub(crate) const BODY_BYTES_MAX: u64 = steps::BODY_BYTES_MAX as u64;

/// Reads the text of an `ARGUMENT|@FILE|-` argument, or standard input if there is none. Comments and trailing commas
/// are removed from a file or standard input.
pub(crate) fn argument(argument: Option<&str>) -> Result<String, Failure> {
    match argument {
        None | Some("-") => {
            if std::io::stdin().is_terminal() {
                note("reading JSON from the terminal; end it with Ctrl-D");
            }
            text(std::io::stdin(), "standard input", BODY_BYTES_MAX).map(standard_json)
        }
        Some(argument) => match argument.strip_prefix('@') {
            Some(path) => {
                let file = File::open(path)
                    .map_err(|error| Failure::usage(format!("cannot read {path}")).caused_by(&error))?;
                text(file, path, BODY_BYTES_MAX).map(standard_json)
            }
            None if argument.len() as u64 > BODY_BYTES_MAX => Err(too_long("the argument", BODY_BYTES_MAX)),
            None => Ok(argument.to_owned()),
        },
    }
}

/// Reads one JSON value from an `ARGUMENT|@FILE|-` argument. `usage` is an example of string quoting for the error
/// hint.
pub(crate) fn value(argument: &str, usage: Suggestion) -> Result<serde_json::Value, Failure> {
    let text = self::argument(Some(argument))?;
    crate::import::strict_json(&text).map_err(|why| {
        Failure::usage(format!("the value is not valid JSON: {why}"))
            .next(format!("a string needs double quotes, as in `{}`", usage.operand("\"text\"")))
    })
}

/// Reads all of `source`. Fails if it is longer than `most` bytes.
pub(crate) fn text(source: impl Read, name: &str, most: u64) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    // UTF-16 takes up to twice the bytes, and two for its byte order mark.
    let bytes_max = 2 * most + 2;
    let read = source.take(bytes_max + 1).read_to_end(&mut bytes);
    if read.map_err(|error| Failure::usage(format!("cannot read {name}")).caused_by(&error))? as u64
        > bytes_max
    {
        return Err(too_long(name, most));
    }
    let text = decode(bytes).map_err(|error| {
        Failure::usage(format!("cannot read {name}, line {}", error.line)).caused_by(&error)
    })?;
    if text.len() as u64 > most { Err(too_long(name, most)) } else { Ok(text) }
}

fn too_long(name: &str, most: u64) -> Failure {
    Failure::new(Exit::Usage, "body-too-large", format!("{name} is longer than {most} bytes"))
        .next("split it into several documents, or use `starling import`, which writes a large one in steps")
}

/// Maximum skipped files listed by name. The rest are only counted.
const SKIPPED_NAMED_MAX: usize = 5;

pub(crate) fn report_skipped(paths: &[PathBuf], other_format: &str) {
    for path in paths.iter().take(SKIPPED_NAMED_MAX) {
        let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        let why = if path.file_stem().is_some_and(|stem| stem == RULES_DOCUMENT) {
            "hidden; store the rules with `starling import FILE`"
        } else if is_hidden {
            "hidden; name it on the command line to import it"
        } else if path.is_symlink() {
            "a symbolic link"
        } else {
            other_format
        };
        note(&format!("skipped {}: {why}", path.display()));
    }
    if paths.len() > SKIPPED_NAMED_MAX {
        note(&format!("skipped {} files in all", paths.len()));
    }
}

#[cfg(test)]
mod tests {
    use super::{Exit, argument, text};

    #[test]
    fn an_argument_is_the_text_itself_or_names_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "{}").unwrap();
        assert_eq!(argument(Some("{\"a\":1}")).unwrap(), "{\"a\":1}");
        assert_eq!(argument(Some(&format!("@{}", file.path().display()))).unwrap(), "{}");
        assert_eq!(argument(Some("@/nonexistent/x")).unwrap_err().exit(), Exit::Usage);
    }

    #[test]
    fn too_much_and_non_text_are_refused() {
        assert!(text(&b"12345"[..], "x", 4).is_err());
        assert!(text(&[0xff][..], "x", 4).is_err());
        assert_eq!(text(&b"1234"[..], "x", 4).unwrap(), "1234");
    }
}
