//! `starling patch`: applies a merge patch or a JSON Patch.

use clap::{Args, ValueEnum};
use starling_api::client::PatchKind;

use crate::terminal::args::{Global, WriteArgs};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::input;
use crate::terminal::output::Output;
use crate::writing::write::{Kind, Write};

/// Change parts of a document atomically.
///
/// A merge patch is an object: its fields are added or replaced, and `null` removes a field. A JSON Patch is a list
/// of operations: add, remove, replace, move, copy and test. Concurrent insertions into a list are kept. If a test
/// fails, nothing is written and the exit code is 5.
#[derive(Debug, Args)]
pub(crate) struct PatchArgs {
    /// The document's name.
    doc: String,
    /// The patch itself, `@FILE`, or `-` for standard input.
    #[arg(value_name = "PATCH|@FILE|-", allow_hyphen_values = true)]
    patch: String,
    /// `merge` (RFC 7396) or `json` (RFC 6902). By default, an object is a merge patch and a list is a JSON Patch.
    #[arg(long, value_enum, value_name = "TYPE")]
    r#type: Option<PatchType>,
    #[command(flatten)]
    write: WriteArgs,
}

/// The values of `--type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum PatchType {
    Merge,
    Json,
}

pub(crate) async fn run(global: &Global, args: PatchArgs, out: &mut Output) -> Outcome {
    let patch = input::argument(Some(&args.patch))?;
    let kind = match args.r#type {
        Some(PatchType::Merge) => PatchKind::Merge,
        Some(PatchType::Json) => PatchKind::Json,
        None => kind_of(&patch)?,
    };
    let write = Write::open(global, &args.doc, args.write).await?;
    let written = write.session.client.patch(&write.space, &args.doc, patch, kind, &write.options).await?;
    write.end(Kind::Part, written.into(), out).await
}

/// Infers a patch's type from its first character.
fn kind_of(patch: &str) -> Result<PatchKind, Failure> {
    match patch.trim_start().as_bytes().first() {
        Some(b'[') => Ok(PatchKind::Json),
        Some(b'{') => Ok(PatchKind::Merge),
        _ => Err(Failure::usage("a patch must be a JSON list of operations, or a JSON object to merge")
            .next("see the examples in `starling patch --help`")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_a_json_patch_and_an_object_a_merge_patch() {
        assert_eq!(kind_of(" \n[]").ok(), Some(PatchKind::Json));
        assert_eq!(kind_of("{}").ok(), Some(PatchKind::Merge));
        assert!(kind_of("").is_err() && kind_of("null").is_err());
    }
}
