//! Progress, output and exit code of the commands that undo, revert or compare many documents.
//!
//! A unit is an ID that all writes of one command carry, so that `starling undo` can take them back together. A place
//! is a location in a document, named by a JSON pointer. The empty pointer names the whole document.

use std::collections::{BTreeMap, BTreeSet};

use indicatif::ProgressBar;
use starling_api::ExitCode as Exit;
use starling_api::client::ClientError;
use starling_api::past::Writer;
use starling_api::undo::{DiffPage, DocumentDiff, Effect};

use super::unit::Unit;
use super::write::OwnWrites;
use crate::terminal::differences::print_diff;
use crate::terminal::failure::Failure;
use crate::terminal::format::counted;
use crate::terminal::output::{Output, Printed, note, progress};

/// Maximum warnings and errors printed. The rest are only counted.
const REMARKS_MAX: u64 = 50;

/// Prints the results of a command and keeps their totals.
pub(crate) struct Report {
    unit: Unit,
    /// True if nothing is written, and each document's differences are printed.
    is_preview: bool,
    has_written: bool,
    bar: ProgressBar,
    effects: BTreeMap<Effect, u64>,
    skipped: u64,
    kept: u64,
    /// The changes and units that the command undoes.
    pub(crate) selected: BTreeSet<String>,
    failed: u64,
    first_failure: Option<Exit>,
    remarks: u64,
    printed: Printed,
    /// The writes that `--confirm` waits for.
    pub(crate) own_writes: OwnWrites,
}

impl Report {
    /// `unit` is `None` for a preview.
    pub(crate) fn new(unit: Option<Unit>) -> Self {
        Self {
            is_preview: unit.is_none(),
            has_written: false,
            unit: unit.unwrap_or_default(),
            bar: progress(None, "examined"),
            effects: BTreeMap::new(),
            skipped: 0,
            kept: 0,
            selected: BTreeSet::new(),
            failed: 0,
            first_failure: None,
            remarks: 0,
            printed: Printed::default(),
            own_writes: OwnWrites::default(),
        }
    }

    /// Requests and prints every page. `request` takes the cursor.
    pub(crate) async fn pages(
        &mut self,
        out: &mut Output,
        mut request: impl AsyncFnMut(Option<String>) -> Result<DiffPage, ClientError>,
    ) -> Result<(), Failure> {
        let mut after = None;
        loop {
            let page = request(after).await.map_err(|error| match error {
                ClientError::Lost { .. } | ClientError::TimedOut { .. } => {
                    Failure::from(error).next("run the command again; nothing is applied twice")
                }
                _ => error.into(),
            })?;
            self.bar.inc(page.examined);
            self.bar.clone().suspend(|| {
                page.items.iter().for_each(|item| self.item(item, out));
                self.printed.print(|| out.flush());
            });
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    fn item(&mut self, item: &DocumentDiff, out: &mut Output) {
        let doc = &item.doc;
        // The unit's ID is printed at the first write, because a command that writes nothing leaves no unit.
        if item.heads.is_some() && !std::mem::replace(&mut self.has_written, true) {
            self.unit.announce(out);
        }
        if let Some(problem) = &item.error {
            self.failed += 1;
            self.first_failure.get_or_insert(problem.exit_code());
            let hint = problem.hint.as_ref().map_or_else(String::new, |hint| format!(" ({hint})"));
            self.remark(&format!("{doc}: {problem}{hint}"));
        } else {
            self.own_writes.record(doc, item.heads.clone().unwrap_or_default());
            *self.effects.entry(item.effect).or_default() += 1;
            let mut kept = self.report_kept(item);
            for pointer in item.skipped.iter().filter(|pointer| !kept.remove(pointer)) {
                self.skipped += 1;
                self.remark(&match (item.effect, pointer.as_str()) {
                    (Effect::AlreadyUndone, "") => format!("{doc}: an earlier undo left parts of it alone"),
                    (Effect::AlreadyUndone, _) => {
                        format!("{doc}: an earlier undo left all or part of {pointer} alone")
                    }
                    (_, "") => {
                        format!("{doc}: left the whole document alone, because a later change touched it")
                    }
                    _ => format!("{doc}: left {pointer} alone, because a later change touched it"),
                });
            }
            for pointer in &item.ended_conflicts {
                let place =
                    if pointer.is_empty() { "over its deletion".to_owned() } else { format!("at {pointer}") };
                self.remark(&format!(
                    "note: {doc}: the undo ends the conflict {place}; `starling history` still has its other values"
                ));
            }
            warnings(item).iter().for_each(|warning| self.remark(warning));
        }
        let Self { unit, is_preview, printed, .. } = self;
        printed.print(|| match (out.is_json(), *is_preview) {
            (true, _) => out.json_line(&unit.add_to(item)),
            _ if item.error.is_some() => Ok(()),
            (false, true) => print_diff(item, out),
            (false, false) => out.rows(&[], [vec![doc.clone(), item.effect.name().to_owned()]]),
        });
    }

    /// Names the changes that keep an undone value, unless this command undoes them too. Returns all their pointers.
    fn report_kept<'a>(&mut self, item: &'a DocumentDiff) -> BTreeSet<&'a String> {
        for kept in &item.kept {
            if self.selected.contains(&kept.by.change)
                || kept.unit.as_ref().is_some_and(|unit| self.selected.contains(unit))
            {
                continue;
            }
            self.kept += 1;
            let what = if kept.pointer.is_empty() { "the deletion" } else { &kept.pointer };
            let unit = kept.unit.as_ref().map_or_else(String::new, |unit| format!(" (unit {unit})"));
            self.remark(&format!(
                "{}: {what} stays, because {}{unit} made the same edit",
                item.doc,
                change_by(&kept.by)
            ));
        }
        item.kept.iter().map(|kept| &kept.pointer).collect()
    }

    fn remark(&mut self, text: &str) {
        match self.remarks {
            ..REMARKS_MAX => note(text),
            REMARKS_MAX => note("further warnings are counted but not shown; --output json has them all"),
            _ => {}
        }
        self.remarks += 1;
    }

    /// Number of documents reported so far.
    pub(crate) fn documents(&self) -> u64 {
        self.effects.values().sum::<u64>() + self.failed
    }

    /// Prints the summary. Fails if a document failed or a place was left alone.
    pub(crate) fn end(self, out: &Output) -> Result<(), Failure> {
        self.bar.finish_and_clear();
        let counts =
            self.effects.iter().map(|(effect, count)| format!("{count} {}", effect.name().replace('-', " ")));
        let counts =
            Vec::from_iter(counts.chain((self.failed > 0).then(|| format!("{} failed", self.failed))));
        let details = if counts.is_empty() { String::new() } else { format!(": {}", counts.join(", ")) };
        let unwritten = if self.has_written || self.is_preview { "" } else { "; nothing was written" };
        out.summary(&format!("{}{details}{unwritten}", counted(self.documents(), "document")));
        if let Some(exit) = self.first_failure {
            return Err(Failure::new(
                exit,
                "partly-refused",
                format!("{} failed", counted(self.failed, "document")),
            )
            .because("see the errors above")
            .next("fix them and run the command again; nothing is applied twice"));
        }
        if self.skipped > 0 {
            let what = format!("{} left alone", counted(self.skipped, "place"));
            return Err(Failure::new(Exit::Precondition, "partly-undone", what)
                .because("a later change touched each of them; see above")
                .next("check them with `starling blame DOC`, and correct them with `starling set` or `starling revert`"));
        }
        if self.kept > 0 {
            return Err(Failure::new(
                Exit::Precondition,
                "partly-undone",
                "an undone value is still in place",
            )
            .because("a concurrent change made the same edit; see above")
            .next("undo that change too"));
        }
        Ok(self.printed.end()?)
    }
}

fn change_by(writer: &Writer) -> String {
    let author = writer.author_name.clone().unwrap_or_else(|| format!("{:.12}", writer.author));
    format!("{:.12} by {author}", writer.change)
}

/// The warnings about the revert of one document.
pub(crate) fn warnings(item: &DocumentDiff) -> Vec<String> {
    let doc = &item.doc;
    let changes = Vec::from_iter(item.also_undoes.iter().map(change_by));
    let others = (!changes.is_empty()).then(|| {
        format!(
            "warning: {doc}: the revert also undoes {}; `starling undo` takes back single changes",
            changes.join(", ")
        )
    });
    let same_second = item.keeps_same_second.then(|| {
        format!(
            "warning: {doc}: a change dated in that very second is kept; go back one more second to undo it"
        )
    });
    others.into_iter().chain(same_second).collect()
}

/// Returns the text of a `--prefix` that deletes or overwrites. It must not be empty, and must end in `/` or `*`.
pub(crate) fn parse_prefix(written: Option<&str>) -> Result<Option<String>, Failure> {
    check_prefix(written)?;
    Ok(starling_api::prefix::parse_optional(written)?)
}

/// Refuses an empty `--prefix`.
pub(crate) fn check_prefix(prefix: Option<&str>) -> Result<(), Failure> {
    if prefix != Some("") {
        return Ok(());
    }
    Err(Failure::usage("an empty prefix matches every document; nothing was written")
        .because("this often means that a shell variable is unset")
        .next("give a prefix"))
}
