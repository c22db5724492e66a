//! Opens, verifies and repairs a stopped node's store.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use starling_api::ExitCode as Exit;
use starling_api::keep::{Finding, Loss, Repaired, Verified};
use starling_crdt::admin::verify::Report;
use starling_crdt::store::Store as _;
use starling_crdt::store::StoreRead;
use starling_node::aside::DamagedRowsFile;
use starling_store::{OpenError, RedbStore, StoreOptions};

use crate::stopped::{node, store_path};
use crate::terminal::failure::Failure;
use crate::terminal::format::counted;
use crate::terminal::output::{Output, activity_indicator, note};

/// The note on recovering lost changes, for a stopped node.
pub(crate) const FETCHED_LATER: &str = "after the next start, lost changes are fetched from other nodes";

/// Opens the store of a stopped node for a check.
pub(crate) fn open(directory: &Path) -> Result<RedbStore, Failure> {
    RedbStore::open(&store_path(directory), StoreOptions::existing()).map_err(unopened)
}

/// The same for reading only, which also works on a read-only disk.
pub(crate) fn read(directory: &Path) -> Result<Arc<dyn StoreRead>, Failure> {
    RedbStore::read_verified(&store_path(directory)).map_err(unopened)
}

pub(crate) fn unopened(error: OpenError) -> Failure {
    match error {
        OpenError::Corrupt { .. } | OpenError::NotAStore { .. } => {
            Failure::new(Exit::CheckFailed, "store-damaged", "the store is damaged").caused_by(&error)
        }
        other => node::refused(other),
    }
}

/// Repairs the store. Returns the findings and the file of rows that were set aside, if any.
pub(crate) fn repair(store: &mut RedbStore, directory: &Path) -> Result<(Report, Option<PathBuf>), Failure> {
    let _working = activity_indicator("repairing");
    let mut aside = DamagedRowsFile::in_directory(directory);
    let reader = store.reader();
    let outcome = starling_crdt::admin::verify::repair(reader.as_ref(), &mut |wrong| {
        // Make the rows durable in the aside file before removing them from the store.
        aside.keep(&wrong.repair.aside)?;
        store.commit(&wrong.repair.batch)
    });
    let report = outcome.map_err(|error| {
        let what = "the repair stopped early; completed repairs are kept";
        Failure::new(Exit::Failed, "store-failed", what).caused_by(&error)
    })?;
    Ok((report, aside.path().map(Path::to_owned)))
}

/// Reports the repairs. `asked` is the note on when lost changes will be fetched from other nodes.
pub(crate) fn print_repaired(repaired: &Repaired, asked: &str, out: &mut Output) -> std::io::Result<()> {
    if out.is_json() {
        return out.json_line(repaired);
    }
    let Repaired { repaired: found, aside } = repaired;
    found
        .findings
        .iter()
        .filter(|finding| finding.mendable)
        .try_for_each(|finding| line(out, out.wording("repaired", "mended"), finding))?;
    losses(found, out)?;
    if let Some(aside) = aside {
        note(&format!("damaged rows were moved to {aside}"));
    }
    if found.lost > 0 {
        note(&format!("{asked}; changes that only this node had cannot be recovered"));
    }
    Ok(())
}

/// Prints the findings and the totals checked.
pub(crate) fn print(found: &Verified, out: &mut Output) -> std::io::Result<()> {
    if out.is_json() {
        return out.json_line(found);
    }
    found.findings.iter().try_for_each(|finding| line(out, out.wording("damaged", "wrong"), finding))?;
    losses(found, out)?;
    let unnamed = found.wrong.saturating_sub(found.findings.len() as u64);
    if unnamed > 0 {
        out.sentence(&format!("and {unnamed} more"))?;
    }
    let verdict = if found.sound { "sound".to_owned() } else { counted(found.wrong, "thing") + " wrong" };
    out.sentence(&format!(
        "{verdict}: {}, {}, {}, {}",
        counted(found.spaces, "space"),
        counted(found.documents, "document"),
        counted(found.deltas, "signature"),
        counted(found.changes, "change"),
    ))
}

fn line(out: &mut Output, verb: &str, finding: &Finding) -> std::io::Result<()> {
    let space = finding.space.as_deref().map_or(String::new(), |space| format!("{space:.8} "));
    let doc = finding.doc.as_deref().map_or(String::new(), |doc| format!("{doc}: "));
    let remedy = match finding.code.as_str() {
        _ if finding.mendable => "",
        // A corrupt page needs a new store file, which requires a stopped node.
        "unreadable" => " (stop the node, then repeat with --repair)",
        _ => " (cannot be repaired: restore a backup, or join again with a ticket)",
    };
    out.sentence(&format!("{verb} {}: {space}{doc}{}{remedy}", finding.code, finding.what))
}

pub(crate) fn losses(found: &Verified, out: &mut Output) -> std::io::Result<()> {
    found.losses.iter().try_for_each(|loss: &Loss| {
        let whose = match (&loss.author, loss.own) {
            (_, true) => "this node".to_owned(),
            (Some(author), _) => format!("{author:.8}"),
            (None, _) => "an author no longer known".to_owned(),
        };
        out.sentence(&format!(
            "lost {:.8} {}: changes {} to {} of actor {:.8} by {whose}",
            loss.space, loss.doc, loss.first, loss.last, loss.actor
        ))
    })
}
