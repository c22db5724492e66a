//! `starling verify`: checks and repairs the store of a running or stopped node.

use std::path::PathBuf;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::keep::{Repaired, Verification, Verify};
use starling_crdt::admin::verify::verify;
use starling_crdt::store::Store;
use starling_crdt::store::StoreRead;
use starling_node::service::verified;
use starling_store::{OpenError, RedbStore, StoreOptions};

use crate::remote::connect::Session;
use crate::stopped::proof;
use crate::stopped::rebuild;
use crate::stopped::rebuild::Rebuilt;
use crate::stopped::store::{FETCHED_LATER, open, print, print_repaired, repair, unopened};
use crate::stopped::{directory_or_own, id, node, store_path};
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::output::{Output, activity_indicator, note};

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
        return proof::verify(path, out);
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
            if let Some(why) = copied.wal_damage {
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

fn check(
    store: &dyn StoreRead,
    own: Option<starling_crdt::base::id::AuthorKey>,
    out: &mut Output,
) -> Outcome {
    let working = activity_indicator("checking");
    let report = verify(store, None).map_err(node::damaged)?;
    drop(working);
    let found = verified(&report, own);
    print(&found, out)?;
    Ok(if found.sound { Exit::Done } else { Exit::CheckFailed })
}
