//! `starling id rotate`: replaces a stopped node's key.
//!
//! A succession is the charter statement that passes the old key's rights in one space to the new key. The new key is
//! synced to disk first, then all successions are committed at once, then the key files are swapped. After an
//! interruption at any point, running the command again finishes the same rotation.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_crdt::admin::Planner;
use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::identity::Identity;
use starling_crdt::base::time::WallTime;
use starling_crdt::store::{Store, Table, WriteBatch};
use starling_crdt::view::Reader;
use starling_node::identity::{self, IDENTITY_FILE};
use starling_node::service::{ServiceError, read};
use starling_node::sync_record::why_stale;

use crate::remote::connect::Session;
use crate::replace::replace_file;
use crate::stopped::store;
use crate::stopped::{directory_or_own, give_to_owner, id, node};
use crate::terminal::args::Global;
use crate::terminal::failure::Failure;
use crate::terminal::output::{hint, note};

/// Holds the new key until the successions are committed.
const NEXT_FILE: &str = "identity.pem.next";

/// Replace this node's key, keeping its rights and data. The node must be stopped.
///
/// The old key is retired in every space, and the tickets that it issued stop working. Rotate one node at a time. If the
/// old key may have been copied, afterwards have an admin `starling grant` the new one its role.
#[derive(Debug, Args)]
pub(crate) struct RotateArgs {
    // Only for 0.8.0: its manual shows this flag, which has no effect.
    #[arg(long, hide = true)]
    force: bool,
    /// Proceed although the store may be a stale copy. Whatever the key signed since the copy was made is undone on
    /// every node: writes, grants and revocations.
    #[arg(long)]
    allow_stale: bool,
}

pub(crate) fn run(global: &Global, args: &RotateArgs) -> Result<(), Failure> {
    let Err(no_node) = Session::open(global) else {
        return Err(Failure::new(
            Exit::Precondition,
            "node-running",
            "cannot rotate the key of a running node",
        )
        .next("stop the node, run this again on its host, and start it"));
    };
    let directory = directory_or_own(global, no_node)?;
    let mut store = store::open(&directory)?;
    let path = directory.join(IDENTITY_FILE);
    let next = directory.join(NEXT_FILE);
    let old = identity::load(&directory).map_err(id::refused)?.ok_or_else(id::gone)?;
    let unfinished = identity::load_file(next.clone()).map_err(id::refused)?;
    let new = unfinished.map_or_else(identity::generate, Ok).map_err(id::refused)?;
    // No document is built, so the reader gets a cache of 0 bytes.
    let (batch, notes) = successions(&directory, &Reader::new(store.reader(), 0), &old, new.key(), args)?;
    let failed = |error: io::Error| {
        Failure::failed("cannot write the new key").caused_by(&error).next("fix the cause and run this again")
    };
    write_key(&new, &directory).map_err(failed)?;
    store.commit(&batch).map_err(|error| node::damaged(error).next("fix the cause and run this again"))?;
    fs::rename(&next, &path).and_then(|()| File::open(&directory)?.sync_all()).map_err(failed)?;
    notes.iter().for_each(|line| note(line));
    hint("next: start the node, and replace any backup that holds the old key");
    Ok(())
}

/// Returns the rows that transfer the old key's rights in every space, and notes for the user.
fn successions(
    directory: &Path,
    reader: &Reader,
    old: &Identity,
    new: AuthorKey,
    args: &RotateArgs,
) -> Result<(WriteBatch, Vec<String>), Failure> {
    let mut batch = WriteBatch::default();
    let mut notes = Vec::new();
    let now = WallTime(jiff::Timestamp::now().as_millisecond());
    for (id, name) in read::space_names(reader)? {
        let space = reader.space(id).map_err(ServiceError::from)?;
        let planner = Planner::new(reader.store(), &space, old.key(), now).map_err(node::damaged)?;
        let charter = planner.charter();
        // If the new key is a member instead, an interrupted run has already committed this succession.
        if !charter.is_member(old.key()) {
            notes.extend(
                (!charter.is_member(new))
                    .then(|| format!("{name}: not a member; the new key needs a ticket")),
            );
            continue;
        }
        let has_others = charter.nodes().any(|member| member.key != old.key());
        if let Some(why) = why_stale(directory, reader, id, now).filter(|_| has_others && !args.allow_stale) {
            return Err(stale(&name, why));
        }
        let plan = planner.rotate(new).map_err(ServiceError::from)?;
        notes.extend(plan.closed.iter().map(|invite| format!("{name}: invite {invite:.12} no longer works")));
        let mut rotated = charter.clone();
        // Drafts are unsigned statements. Adding each to a copy of the charter checks its limits before the commit.
        for draft in plan.drafts {
            let statement =
                draft.sign(old).map_err(|error| Failure::failed("cannot sign").caused_by(&error))?;
            batch.put(Table::Statements, space.index.statement(statement.id()), statement.to_bytes());
            rotated.insert(statement).map_err(|error| {
                Failure::new(
                    Exit::Precondition,
                    "limit-reached",
                    format!("{name:?} has no room for a rotation; the key is unchanged"),
                )
                .caused_by(&error)
                .next("join with a new data directory instead, and have an admin revoke this key")
            })?;
        }
    }
    Ok((batch, notes))
}

fn stale(space: &str, why: &str) -> Failure {
    Failure::new(Exit::Precondition, "precondition-failed", format!("this copy of {space:?} may be out of date"))
        .because(format!("{why}; a rotation would undo whatever the key signed that this copy lacks"))
        .next("start the node, wait for `starling wait --nodes 2`, stop it and run this again; or pass --allow-stale")
}

/// Writes [`NEXT_FILE`] atomically.
fn write_key(key: &Identity, directory: &Path) -> io::Result<()> {
    let partial = "identity.pem.partial";
    let current = directory.join(IDENTITY_FILE);
    let parent = File::open(directory)?;
    replace_file(
        &parent,
        (partial.as_ref(), NEXT_FILE.as_ref()),
        rustix::fs::Mode::from_raw_mode(0o600),
        |file| {
            file.write_all(key.to_file().as_bytes())?;
            give_to_owner(&directory.join(partial), &current, &current)?;
            file.sync_all()
        },
    )?;
    parent.sync_all()
}
