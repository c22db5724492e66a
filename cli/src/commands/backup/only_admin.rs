//! Finds the spaces that would have no admin if this host were restored without its private key.
//!
//! An offline admin key counts as another admin. A space that cannot be read is skipped, so that a rescue backup always
//! works.

use std::path::Path;

use starling_api::space::Role;
use starling_api::status::Status;
use starling_api::{Client, ExitCode as Exit};
use starling_crdt::base::id::AuthorKey;
use starling_crdt::charter::Charter;

use crate::fleet::health::is_written_off;
use crate::stopped::id;
use crate::stopped::node::StoppedNode;
use crate::terminal::failure::Failure;
use crate::terminal::format::counted;

/// Returns the names of a running node's spaces that have no other admin, except ones that are written off or gone.
pub(super) async fn of_running(client: &Client, status: &Status) -> Vec<String> {
    let mut names = Vec::new();
    for space in status.spaces.iter().filter(|space| space.role == Some(Role::Admin)) {
        if admins_left(client, &space.id).await.is_some_and(|admins| admins == [status.key.as_str()]) {
            names.push(space.name.clone());
        }
    }
    names
}

async fn admins_left(client: &Client, space: &str) -> Option<Vec<String>> {
    let charter = starling_node::internal::exported_charter(&client.export_charter(space).await.ok()?)?;
    let mut lost = client.members(space).await.ok()?.items;
    lost.retain(|member| member.gone || is_written_off(member));
    let keys = admins(&charter).map(|key| key.to_string());
    Some(keys.filter(|key| lost.iter().all(|member| member.key != *key)).collect())
}

/// Returns the names of a stopped node's spaces whose charter has no other admin.
pub(super) fn of_stopped(directory: &Path) -> Option<Vec<String>> {
    let node = StoppedNode::open(directory).ok()?;
    let own = id::known(directory).ok()??;
    let names = node.reports(Some(own)).ok()?.into_iter().filter_map(|space| {
        let record = node.reader.space(space.id.parse().ok()?).ok()?;
        let charter = Charter::load(node.reader.store(), &record).ok()?;
        admins(&charter).eq([own]).then_some(space.name)
    });
    Some(names.collect())
}

fn admins(charter: &Charter) -> impl Iterator<Item = AuthorKey> {
    charter.members().map(|member| member.key).filter(|key| charter.is_admin(*key))
}

/// Fails if the node is the only admin of any space.
pub(super) fn check(spaces: &[String]) -> Result<(), Failure> {
    let place = match spaces {
        [] => return Ok(()),
        [only] => format!("{only:?}"),
        [first, others @ ..] => format!("{first:?} and {}", counted(others.len() as u64, "other space")),
    };
    Err(Failure::new(Exit::CheckFailed, "only-admin", "the backup was written, but lacks the only admin key")
        .because(format!(
            "this node is the only admin of {place}; restored without its key, it could not write, invite or revoke"
        ))
        .next("repeat this on the node's host with --with-identity, or pass --without-identity if you keep a copy of identity.pem"))
}
