//! Warns of writes with `--wins` that cannot win, or that do not use the flag.

use std::collections::{BTreeMap, BTreeSet};

use starling_api::command::suggest;
use starling_api::document::BatchLine;
use starling_crdt::document::{Json, Pointer};
use starling_crdt::internal::list_around_unnamed_record;

use crate::remote::connect::Session;
use crate::terminal::output::note;

/// Most places that are checked. Each document costs a read.
const PLACES_MAX: usize = 10_000;
/// Most warnings that are printed.
const WARNINGS_MAX: usize = 10;

/// The winning writes of one command.
#[derive(Default)]
pub(crate) struct Wins {
    has_set: bool,
    /// By document, the pointers that may pass through a list.
    places: BTreeMap<String, BTreeSet<String>>,
    count: usize,
}

impl Wins {
    pub(crate) fn add(&mut self, doc: &str, pointer: &str) {
        self.has_set = true;
        if self.count < PLACES_MAX && pointer.split('/').any(|step| step.parse::<usize>().is_ok()) {
            self.count +=
                usize::from(self.places.entry(doc.to_owned()).or_default().insert(pointer.to_owned()));
        }
    }

    pub(crate) fn add_line(&mut self, line: &BatchLine) {
        if let BatchLine::Set { doc, pointer, .. } = line {
            self.add(doc, pointer);
        }
    }

    /// Prints the warnings, after the writes.
    pub(crate) async fn review(self, session: &Session, space: &str) {
        if !self.has_set {
            note("warning: --wins had no effect, because it applies only to lines with \"op\": \"set\"");
        }
        let mut warned = 0;
        for (doc, pointers) in &self.places {
            let Ok(read) = session.client.document(space, doc).await else { continue };
            let Ok(value) = Json::parse(read.value.to_string()) else { continue };
            for pointer in pointers.iter().filter_map(|pointer| pointer.parse::<Pointer>().ok()) {
                let Some(list) = list_around_unnamed_record(&value, &pointer) else { continue };
                if warned == WARNINGS_MAX {
                    return note("further such warnings are not shown");
                }
                warned += 1;
                let whole = suggest("set --wins").operand(doc).operand(list.to_string());
                note(&format!(
                    "warning: {doc}: {pointer} loses to a concurrent put, because its record has no ID; give the record \
                     an \"id\" of its own, or set the whole list with `{whole} JSON`"
                ));
            }
        }
    }
}
