//! `starling compact`: merges deltas on a running node, or shrinks a stopped node's store file.

use std::path::Path;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_crdt::store::StoreError;
use starling_node::erasure;

use crate::remote::connect::Session;
use crate::stopped::store;
use crate::stopped::{directory_or_own, node, store_path};
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::{Output, activity_indicator, note};

/// Reclaim disk space; keeps all history.
///
/// On a running node, merges small batches of signed changes and verifies the result. The node also does this
/// when idle, and reuses the freed space. On a stopped node, shrinks the store file and removes the bytes of
/// erased data from it.
#[derive(Debug, Args)]
pub(crate) struct CompactArgs {}

pub(crate) async fn run(global: &Global, _args: CompactArgs, out: &mut Output) -> Outcome {
    let session = match Session::open(global) {
        Ok(session) => session,
        Err(failure) => return stopped_node(global, failure, out),
    };
    let working = activity_indicator("compacting");
    let report = session.client.compact().await?;
    drop(working);
    if out.is_json() {
        out.json(&report)?;
    } else {
        out.fields([
            ("documents", Some(report.documents.to_string())),
            (
                out.wording("deltas", "signed runs"),
                Some(format!("{} before, {} after", report.deltas_before, report.deltas_after)),
            ),
            (
                out.wording("their size", "their bytes"),
                Some(sizes(report.bytes_before, report.bytes_after, "", out)),
            ),
            (
                out.wording("damaged, skipped", "damaged, left alone"),
                (report.refused > 0).then(|| report.refused.to_string()),
            ),
            ("file", Some(out.size(report.store_bytes))),
        ])?;
    }
    out.flush()?;
    note("to shrink the file, stop the node and run this again");
    Ok(Exit::Done)
}

/// `unit` follows the first number in a pipe.
fn sizes(before: u64, after: u64, unit: &str, out: &Output) -> String {
    match out.is_terminal() {
        true => format!("{} before, {} after", out.size(before), out.size(after)),
        false => format!("{before}{unit} before, {after} after"),
    }
}

fn refused(error: StoreError) -> Failure {
    match error {
        StoreError::Full => Failure::new(Exit::TryLater, "storage-full", "cannot shrink the store")
            .caused_by(&error)
            .next("free 16 MiB on its disk and run this again; nothing is lost"),
        other => node::damaged(other),
    }
}

fn not_rewritten(error: StoreError) -> Failure {
    let what = "cannot remove erased data from the store file";
    match error {
        StoreError::Full => Failure::new(Exit::TryLater, "storage-full", what)
            .caused_by(&error)
            .next("free enough space for a copy of the store and run this again; nothing is lost"),
        _ => Failure::new(Exit::Failed, "store-failed", what).caused_by(&error),
    }
}

/// Returns true if the store held erased data and was rewritten.
fn erase_and_shrink(directory: &Path) -> Result<bool, Failure> {
    let mut store = store::open(directory)?;
    let mut rewritten = erasure::finish(&mut store);
    if rewritten == Err(StoreError::Full) {
        // Shrinking works in place, and may free enough space for the copy.
        store.shrink().map_err(refused)?;
        store = store::open(directory)?;
        rewritten = erasure::finish(&mut store);
    }
    let rewritten = rewritten.map_err(not_rewritten)?;
    // Only a copy fills half-empty pages. Shrinking alone still returns the free ones.
    if !rewritten && let Err(error) = store.rewrite() {
        note(&format!("the store could not be copied, so its pages were not packed: {error}"));
    }
    store.shrink().map_err(refused)?;
    Ok(rewritten)
}

fn stopped_node(global: &Global, failure: Failure, out: &mut Output) -> Outcome {
    let directory = directory_or_own(global, failure)?;
    let path = store_path(&directory);
    let size = || {
        let known = path.metadata().map(|metadata| metadata.len());
        known.map_err(|error| Failure::failed("cannot read the size of the store").caused_by(&error))
    };
    let before = size()?;
    let working = activity_indicator("compacting");
    let rewritten = erase_and_shrink(&directory)?;
    drop(working);
    let copies = if rewritten { erasure::other_copies(&directory) } else { Vec::new() };
    for copy in &copies {
        note(&format!("{} may still hold erased data; delete it if you do not need it", copy.display()));
    }
    let after = size()?;
    if out.is_json() {
        out.json(&serde_json::json!({ "store_bytes_before": before, "store_bytes": after }))?;
    } else {
        out.fields([("file", Some(sizes(before, after, " bytes", out)))])?;
    }
    Ok(Exit::Done)
}
