//! `starling export` on a stopped node.

use std::path::Path;

use starling_crdt::document::ReadError;
use starling_node::service::read;

use super::read::{fault, open};
use crate::args::Global;
use crate::commands::export::{Content, ExportArgs, Sink, Wanted};
use crate::failure::{Failure, Outcome};
use crate::output::{Output, hint};

/// Exports the selected documents from the store in `directory`.
pub(crate) fn run(global: &Global, directory: &Path, args: &ExportArgs, out: &mut Output) -> Outcome {
    let node = open(directory)?;
    let space = node.space(global.space.as_deref())?;
    let mut sink = Sink::open(args, out)?;
    let mut query = args.query();
    loop {
        let page = read::list(&node.reader, space, &query)?;
        for item in page.items {
            let name = read::document_name(&item.document.name)?;
            let (found, poison) = match sink.wanted() {
                Wanted::Value => {
                    let seen = node.reader.recent(
                        space,
                        &name,
                        |view, _| view.document().read(None, None),
                        |_| true,
                    );
                    let (value, poison) = seen.map_err(fault)?;
                    (Found::Text(value.map_err(|error| unreadable(&error))?.to_text()), poison)
                }
                Wanted::Automerge => {
                    let (file, poison) = read::automerge_file(&node.reader, space, &name)?;
                    (Found::File(file.bytes), poison)
                }
            };
            if !poison.is_empty() {
                hint(&format!(
                    "{} changes of {name} could not be applied and are not exported",
                    poison.len()
                ));
            }
            sink.document(name.as_str(), found.content()?)?;
        }
        query.after = page.next;
        if query.after.is_none() {
            return sink.end();
        }
    }
}

fn unreadable(error: &ReadError) -> Failure {
    Failure::failed("cannot read a document").caused_by(error)
}

/// One document as read from the store.
enum Found {
    Text(String),
    File(Vec<u8>),
}

impl Found {
    fn content(self) -> Result<Content, Failure> {
        match self {
            Self::File(bytes) => Ok(Content::Automerge(bytes)),
            Self::Text(text) => serde_json::from_str(&text)
                .map(Content::Value)
                .map_err(|error| Failure::failed("cannot convert a document to JSON").caused_by(&error)),
        }
    }
}
