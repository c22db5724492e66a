//! Salvages a store with corrupt pages for `starling verify --repair`, by copying its readable rows into a new file.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use starling_api::ExitCode as Exit;
use starling_crdt::admin::verify::{Finding, Report, verify};
use starling_store::{Copied, OpenError, RedbStore, StoreOptions};

use super::{give_to_owner, new_store_id, store_path};
use crate::terminal::failure::Failure;
use crate::terminal::output::activity_indicator;

/// The result of rebuilding a store.
pub(crate) struct Rebuilt {
    pub(crate) copied: Copied,
    /// The path at which the damaged file is kept.
    pub(crate) kept: PathBuf,
}

/// Verifies a store with corrupt pages. The report has the page damage and any findings in the readable rows.
pub(crate) fn verify_damaged(directory: &Path, why: &str) -> Report {
    let read = RedbStore::read_damaged(&store_path(directory)).and_then(|salvage| salvage.rows()).ok();
    // If no rows are readable, report only the page damage.
    let mut report = read.and_then(|rows| verify(rows.as_ref(), None).ok()).unwrap_or_default();
    let what = format!("the store file is damaged: {why}");
    report.wrong += 1;
    report.findings.insert(0, Finding { code: "pages", space: None, document: None, what, mendable: true });
    report
}

/// Copies the readable rows into a new store, which replaces the old one.
pub(crate) fn rebuild(directory: &Path) -> Result<Rebuilt, Failure> {
    let _working = activity_indicator("copying readable data");
    let (old, new) = (store_path(directory), directory.join("store.redb.rebuilding"));
    let hopeless = |error: &OpenError| {
        // Their own messages advise this very repair.
        let why = match error {
            OpenError::Corrupt { why, .. } | OpenError::Io { why, .. } => why.clone(),
            other => other.to_string(),
        };
        Failure::new(Exit::CheckFailed, "store-damaged", "no part of the store is readable")
            .because(why)
            .next("restore a backup, or move the data directory away, keep identity.pem, and join again")
    };
    let from = RedbStore::read_damaged(&old).map_err(|error| hopeless(&error))?;
    match fs::remove_file(&new) {
        // A file left by an interrupted repair was never used, so it is safe to remove.
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(not_made(&new, &error)),
        _ => {}
    }
    // Use a new store ID to invalidate old watch positions: commits after the damage are lost, and their numbers will
    // be reused.
    let mut to = RedbStore::open(&new, StoreOptions::create(new_store_id()?))
        .map_err(|error| Failure::failed("cannot create a new store").caused_by(&error))?;
    let copied =
        from.copy_into(&mut to).map_err(|error| Failure::failed("cannot copy the data").caused_by(&error))?;
    // Keep the old store locked until it is replaced, or a node starting now would keep writing to it.
    drop(to);
    let kept = directory.join(format!("store.redb.damaged-{}", jiff::Timestamp::now().as_millisecond()));
    // Link, then rename, so that the path always holds a store. Otherwise a node starting in between would create an
    // empty one.
    give_to_owner(&new, &old, &old)
        .and_then(|()| fs::hard_link(&old, &kept))
        .and_then(|()| fs::rename(&new, &old))
        .and_then(|()| File::open(directory)?.sync_all())
        .map_err(|error| not_made(&old, &error))?;
    Ok(Rebuilt { copied, kept })
}

fn not_made(path: &Path, error: &io::Error) -> Failure {
    Failure::failed(format!("cannot replace {}", path.display())).caused_by(error)
}
