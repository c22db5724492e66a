//! `starling verify`: checks and repairs the store of a running or stopped node.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::keep::{Finding, Loss, Repaired, Verification, Verified, Verify};
use starling_crdt::store::Store;
use starling_crdt::store::StoreRead;
use starling_crdt::verify::{Report, verify};
use starling_node::aside::AsideFile;
use starling_node::service::verified;
use starling_store::{OpenError, RedbStore, StoreOptions};

use super::rebuild::{self, Rebuilt};
use super::{directory_or_own, id, stopped, store_path};
use crate::args::Global;
use crate::commands::counted;
use crate::connect::Session;
use crate::failure::{Failure, Outcome};
use crate::output::{Output, activity_indicator, note};

/// The note on recovering lost changes, for a stopped node.
pub(super) const FETCHED_LATER: &str = "after the next start, lost changes are fetched from other nodes";

/// Check the store's signatures and indexes against its history.
///
/// Exits with 8 if it finds a problem. Works on a running node without interrupting it, or on the data
/// directory of a stopped node.
///
/// Checking or repairing a damaged document loads its whole history. If the host lacks the memory, run `starling wait`
/// until another node has its writes, then move the data directory aside and join again.
#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Rebuild rows and indexes from history. Damaged rows are moved to a file next to the store and fetched
    /// again from other nodes. Only damaged file pages require stopping the node.
    #[arg(long)]
    repair: bool,
    /// Check a fork proof from `starling forks --export` instead of a store. Needs no node or network.
    #[arg(long, value_name = "FILE", conflicts_with = "repair")]
    proof: Option<PathBuf>,
}

pub(crate) async fn run(global: &Global, args: &VerifyArgs, out: &mut Output) -> Outcome {
    if let Some(path) = &args.proof {
        return super::proof::verify(path, out);
    }
    let session = match Session::open(global) {
        Ok(session) => session,
        Err(failure) => return stopped_node(global, args, failure, out),
    };
    let working = activity_indicator(if args.repair { "repairing" } else { "checking" });
    let Verification { found, repair } = session.client.verify(Verify { repair: args.repair }).await?;
    drop(working);
    if let Some(repaired) = repair {
        print_repaired(&repaired, "lost changes are being fetched from other nodes", out)?;
    }
    print(&found, out)?;
    Ok(if found.sound { Exit::Done } else { Exit::CheckFailed })
}

fn stopped_node(global: &Global, args: &VerifyArgs, failure: Failure, out: &mut Output) -> Outcome {
    let directory = directory_or_own(global, failure)?;
    // Without a readable key, losses are just not attributed to this node.
    let own = id::known(&directory).ok().flatten();
    if !args.repair {
        return match RedbStore::read_verified(&store_path(&directory)) {
            // An unreadable sector counts as damage too: the rest of the file can be salvaged.
            Err(OpenError::Corrupt { why, .. } | OpenError::Io { why, .. }) => {
                print(&verified(&rebuild::verify_damaged(&directory, &why), own), out)?;
                note(
                    "`starling verify --repair` copies the readable data to a new store and keeps the old file",
                );
                Ok(Exit::CheckFailed)
            }
            store => check(store.map_err(unopened)?.as_ref(), own, out),
        };
    }
    let mut store = match RedbStore::open(&store_path(&directory), StoreOptions::existing()) {
        Err(OpenError::Corrupt { why, .. } | OpenError::Io { why, .. }) => {
            let Rebuilt { copied, kept } = rebuild::rebuild(&directory)?;
            note(&format!(
                "the file was damaged ({why}): {} written into a new store, and the old one kept as {}",
                counted(copied.rows, "row"),
                kept.display()
            ));
            if let Some(why) = copied.log_damage {
                note(&format!("{why}: later commits could not be read"));
            }
            for (table, why) in copied.partly {
                note(&format!("the table {} could be read only in part: {why}", table.name()));
            }
            open(&directory)?
        }
        Ok(store) => store,
        Err(_) => open(&directory)?,
    };
    let (report, aside) = repair(&mut store, &directory)?;
    let aside = aside.map(|path| path.display().to_string());
    print_repaired(&Repaired { repaired: verified(&report, own), aside }, FETCHED_LATER, out)?;
    check(store.reader().as_ref(), own, out)
}

fn check(store: &dyn StoreRead, own: Option<starling_crdt::id::AuthorKey>, out: &mut Output) -> Outcome {
    let working = activity_indicator("checking");
    let report = verify(store, None).map_err(stopped::damaged)?;
    drop(working);
    let found = verified(&report, own);
    print(&found, out)?;
    Ok(if found.sound { Exit::Done } else { Exit::CheckFailed })
}

/// Opens the store of a stopped node for a check.
pub(super) fn open(directory: &Path) -> Result<RedbStore, Failure> {
    RedbStore::open(&store_path(directory), StoreOptions::existing()).map_err(unopened)
}

/// The same for reading only, which also works on a read-only disk.
pub(super) fn read(directory: &Path) -> Result<Arc<dyn StoreRead>, Failure> {
    RedbStore::read_verified(&store_path(directory)).map_err(unopened)
}

fn unopened(error: OpenError) -> Failure {
    match error {
        OpenError::Corrupt { .. } | OpenError::NotAStore { .. } => {
            Failure::new(Exit::CheckFailed, "store-damaged", "the store is damaged").caused_by(&error)
        }
        other => stopped::refused(other),
    }
}

/// Repairs the store. Returns the findings and the file of rows that were set aside, if any.
pub(super) fn repair(store: &mut RedbStore, directory: &Path) -> Result<(Report, Option<PathBuf>), Failure> {
    let _working = activity_indicator("repairing");
    let mut aside = AsideFile::in_directory(directory);
    let reader = store.reader();
    let outcome = starling_crdt::verify::repair(reader.as_ref(), &mut |wrong| {
        // Make the rows durable in the aside file before removing them from the store.
        aside.keep(&wrong.mend.aside)?;
        store.commit(&wrong.mend.batch)
    });
    let report = outcome.map_err(|error| {
        let what = "the repair stopped early; completed repairs are kept";
        Failure::new(Exit::Failed, "store-failed", what).caused_by(&error)
    })?;
    Ok((report, aside.path().map(Path::to_owned)))
}

/// Reports the repairs. `asked` is the note on when lost changes will be fetched from other nodes.
pub(super) fn print_repaired(repaired: &Repaired, asked: &str, out: &mut Output) -> std::io::Result<()> {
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
pub(super) fn print(found: &Verified, out: &mut Output) -> std::io::Result<()> {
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

fn losses(found: &Verified, out: &mut Output) -> std::io::Result<()> {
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
