//! Tests an ephemeral (short-lived) host in a drill.
//!
//! The host must hand over its last write when it stops, and every member must then show it as gone without an
//! operator's help.

use std::path::Path;

use starling_api::member::MemberState;

use super::Halt;
use super::agreement::{Agreement, Needs};
use super::errands::until_shown;
use super::secrets::SHARED;
use super::site::Site;
use crate::processes::SPACE;
use crate::processes::fleet::Outage;
use crate::scenario::drill::Step;

/// The host writes and stops, returns and is killed. It is revoked at the end, because a member may be rolled back.
pub(super) async fn visit(site: &mut Site<'_>, agreement: &Agreement, step: Step) -> Result<(), Halt> {
    let members = Vec::from_iter(agreement.roster.keys.keys().copied());
    let Some(worker) = prepare(site, agreement, step.by).await? else { return Ok(()) };
    let name = format!("worker/{}", step.choice);
    let mut key = String::new();
    for outage in [Outage::Stop, Outage::Kill] {
        site.start(worker).await?;
        key = site.key(worker).await?;
        agreement
            .until(step.by, "has an ephemeral host that does not sync", async || site.is_ready(worker).await)
            .await?;
        until_listed(site, agreement, &key, Listed::Running).await?;
        if matches!(outage, Outage::Stop) {
            site.run(worker, &["put", &name, "{}"]).await?;
        }
        site.stop(worker, outage).await?;
        until_shown(site, agreement, (&members, SHARED), (&name, true)).await?;
        until_listed(site, agreement, &key, Listed::Gone).await?;
    }
    site.run_in(step.by, SHARED, &["rm", &name]).await?;
    until_shown(site, agreement, (&members, SHARED), (&name, false)).await?;
    let revoke = ["revoke", &key, "--yes", "--admin-key", &site.secrets.admin_key];
    agreement.amend(site, (step.by, SHARED), &revoke, Needs::Sync).await?;
    until_listed(site, agreement, &key, Listed::No).await
}

/// Adds a stopped host with a new ephemeral secret, unless that is refused.
async fn prepare(site: &mut Site<'_>, agreement: &Agreement, by: usize) -> Result<Option<usize>, Halt> {
    let file = site.unused_path("secret");
    let issue =
        ["space", "bootstrap", "--ephemeral=2s", "--admin-key", &site.secrets.admin_key, "--out", &file];
    if agreement.amend(site, (by, SHARED), &issue, Needs::Sync).await?.is_none() {
        return Ok(None);
    }
    let worker = site.add_beside(by, "worker");
    agreement.add_process();
    site.copy(Path::new(&file), &site.held_secrets(worker))?;
    site.configure(worker)?;
    Ok(Some(worker))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Listed {
    Running,
    Gone,
    No,
}

async fn until_listed(
    site: &Site<'_>,
    agreement: &Agreement,
    key: &str,
    expected: Listed,
) -> Result<(), Halt> {
    let (gone, fault) = match expected {
        Listed::Running => (Some(false), "does not count a running ephemeral host"),
        Listed::Gone => (Some(true), "still counts an ephemeral host that has ended"),
        Listed::No => (None, "lists a revoked ephemeral host"),
    };
    for &node in agreement.roster.keys.keys() {
        let agrees = async || {
            let Ok(members) = site.fleet.client(node).members(SPACE).await else { return false };
            let found = members.items.iter().find(|member| member.key == key);
            // A leaf does not follow the other members' states.
            let is_leaf = members.items.iter().any(|member| member.state == MemberState::Unknown);
            found.map(|member| member.gone) == gone || (is_leaf && found.is_some() == gone.is_some())
        };
        agreement.until(node, fault, agrees).await?;
    }
    Ok(())
}
