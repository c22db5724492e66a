//! The short procedures of a drill, such as registering an entry, compacting a store or inviting a guest.
//!
//! Each checks its own result, and leaves the fleet's members and documents as they were.

use std::path::Path;

use rustix::process::{Pid, Signal, kill_process};
use starling_api::ExitCode as Exit;
use starling_api::member::MemberState;

use super::agreement::{Agreement, Needs};
use super::secrets::SHARED;
use super::site::{Site, text};
use super::{Halt, reading};
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::processes::fleet::Outage;
use crate::scenario::drill::{Kind, Step};

/// Waits until `hosts` all show a document or entry, or all lack it.
pub(super) async fn until_shown(
    site: &Site<'_>,
    agreement: &Agreement,
    (hosts, space): (&[usize], usize),
    (name, is_shown): (&str, bool),
) -> Result<(), Halt> {
    for &host in hosts {
        let client = site.fleet.client(host);
        let space = &site.secrets.spaces[space].name;
        let fault = format!("{} {name}", if is_shown { "does not show" } else { "still shows" });
        agreement
            .until(host, &fault, async || client.document(space, name).await.is_ok() == is_shown)
            .await?;
    }
    Ok(())
}

/// Keeps an expiring entry alive until the host's side shows it, and then ends it.
pub(super) async fn register(site: &Site<'_>, agreement: &Agreement, step: Step) -> Result<(), Halt> {
    let name = format!("service/{}", step.choice);
    let hosts = agreement.hosts(site, step.space, agreement.side(step.on));
    let space = &site.secrets.spaces[step.space].name;
    let child = site.spawn(step.on, &["register", &name, "{}", "--ttl", "3s", "--space", space])?;
    until_shown(site, agreement, (&hosts, step.space), (&name, true)).await?;
    if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        kill_process(pid, Signal::TERM).map_err(std::io::Error::from)?;
    }
    site.log(&["interrupt"]);
    until_shown(site, agreement, (&hosts, step.space), (&name, false)).await
}

/// Repairs and compacts a sound store, and readmits although nothing is hidden.
pub(super) async fn maintain(site: &Site<'_>, agreement: &Agreement, step: Step) -> Result<(), Halt> {
    site.run(step.on, &["verify", "--repair"]).await?;
    site.run(step.on, &["compact"]).await?;
    if !agreement.is_unaware(step.on) && reading::quarantine(site, step.on, step.space).await?.is_empty() {
        site.run_in(step.on, step.space, &["readmit", "--all"]).await?;
    }
    Ok(())
}

/// Joins another space and leaves it. Its secret, if it has one, must not bring it back.
pub(super) async fn leave(site: &mut Site<'_>, agreement: &Agreement, step: Step) -> Result<(), Halt> {
    let on = step.on;
    let out = site.unused_path("visited");
    let has_secret = site.secrets.has_sites() && step.draws().below(3) > 0;
    let name = out.rsplit('/').next().unwrap_or_default().to_owned();
    let client = site.fleet.client(on);
    if has_secret {
        site.run(on, &["space", "init", &name, "--out", &out]).await?;
        site.copy(&Path::new(&out).join("bootstrap"), &site.held_secrets(on).join(&name))?;
        site.reload(on);
        let has_joined = async || client.members(&name).await.is_ok_and(|members| !members.items.is_empty());
        agreement.until(on, "does not join a space at a reload", has_joined).await?;
    } else {
        site.run(on, &["space", "create", &name]).await?;
    }
    site.run(on, &["put", "note", "{}", "--space", &name]).await?;
    site.run(on, &["space", "leave", &name, "--yes", "--force"]).await?;
    if has_secret && agreement.partition.is_none() {
        site.restart(on).await?;
        let finding = Finding::at(Property::NoResurrection, on, "is back in a space that it has left");
        if client.space(&name).await.is_ok() {
            agreement.report(finding);
            site.run(on, &["space", "leave", &name, "--yes", "--force"]).await?;
        }
    }
    if has_secret {
        let file = site.held_secrets(on).join(&name);
        site.log(&["rm", &text(&file)]);
        std::fs::remove_file(file)?;
    }
    Ok(())
}

/// Takes back a host's new document by author. A name that two hosts have had must be refused.
pub(super) async fn undo_author(site: &Site<'_>, agreement: &Agreement, step: Step) -> Result<(), Halt> {
    let Step { on, space, .. } = step;
    let name = format!("mistake/{}", step.choice);
    let hosts = agreement.hosts(site, space, agreement.side(on));
    let key = &agreement.roster.keys[&on];
    let by = hosts.iter().copied().find(|host| *host == step.by).unwrap_or(on);
    site.run_in(on, space, &["put", &name, "{\"sold\":1}"]).await?;
    until_shown(site, agreement, (&hosts, space), (&name, true)).await?;
    let undo = |author| ["undo", "--author", author, "--since", "1h", "--doc", &name, "--yes"];
    if agreement.roster.replaced.contains(&on) && !agreement.is_unaware(by) {
        let output = site.attempt_in(by, space, &undo(site.fleet.name(on))).await?;
        let finding = Finding::at(
            Property::ConfirmedWritesStay,
            by,
            "runs `undo --author` with a name that two hosts have had",
        )
        .about(on);
        agreement.check(Property::ConfirmedWritesStay, output.is_success().then_some(finding));
    }
    if agreement.amend(site, (by, space), &undo(key), Needs::Sync).await?.is_some() {
        until_shown(site, agreement, (&hosts, space), (&name, false)).await?;
        agreement.count_action(Kind::UndoAuthor);
    }
    Ok(())
}

/// Applies a directory. If that succeeds, every member must already show it, on either side of a partition.
pub(super) async fn apply(site: &mut Site<'_>, agreement: &Agreement, step: Step) -> Result<(), Halt> {
    if agreement.is_unaware(step.on) {
        return Ok(());
    }
    let directory = site.unused_path("applied");
    let prefix = format!("applied/{}/", step.choice);
    site.write(&format!("{directory}/flags.json"), "{}")?;
    let must_pass = agreement.must_confirm(site, step.on);
    let command =
        ["apply", &directory, "--prefix", &prefix, "--timeout", if must_pass { "30s" } else { "5s" }];
    let output = site.attempt_in(step.on, step.space, &command).await?;
    if !output.succeeded_or(if must_pass { &[] } else { &[Exit::Unconfirmed, Exit::TryLater] })?.is_success()
    {
        return Ok(());
    }
    let space = &site.secrets.spaces[step.space].name;
    for host in [0, 1].into_iter().flat_map(|side| agreement.hosts(site, step.space, side)) {
        let is_missing = site.fleet.client(host).document(space, &format!("{prefix}flags")).await.is_err();
        let finding =
            Finding::at(Property::ConfirmedWritesStay, host, "lacks a document after `apply` succeeded")
                .about(step.on);
        agreement.check(Property::ConfirmedWritesStay, is_missing.then_some(finding));
    }
    agreement.count_action(Kind::Apply);
    Ok(())
}

/// Writes off a member that is running, which must last only until it is heard from.
pub(super) async fn write_off(site: &Site<'_>, agreement: &Agreement, step: Step) -> Result<(), Halt> {
    let key = &agreement.roster.keys[&step.on];
    if agreement.side(step.on) != agreement.side(step.by) {
        let is_missed = async || {
            let members = site.fleet.client(step.by).members(crate::processes::SPACE).await;
            members
                .is_ok_and(|all| all.items.iter().all(|it| it.key != *key || it.state != MemberState::Alive))
        };
        agreement.until(step.by, "shows a member that is cut off as alive", is_missed).await?;
    }
    let output = site
        .attempt_in(
            step.by,
            SHARED,
            &["dismiss", "members-away", "--member", key, "--admin-key", &site.secrets.admin_key],
        )
        .await?;
    // A member that is alive is refused, and an old copy may know neither it nor the admin key.
    if output.succeeded_or(&[Exit::Precondition, Exit::NotFound, Exit::NotAllowed])?.is_success() {
        agreement.count_action(Kind::WriteOff);
    }
    Ok(())
}

/// Waits until no member shows another as gone.
pub(super) async fn until_alive(site: &Site<'_>, agreement: &Agreement) -> Result<(), Halt> {
    for &node in agreement.roster.keys.keys() {
        let is_alive = async || {
            let members = site.fleet.client(node).members(&site.secrets.spaces[SHARED].name).await;
            members.is_ok_and(|members| members.items.iter().all(|member| member.state != MemberState::Left))
        };
        agreement.until(node, "shows a running member as left", is_alive).await?;
    }
    Ok(())
}

/// Creates a ticket, unless that is refused.
pub(super) async fn invite(
    site: &Site<'_>,
    agreement: &Agreement,
    by: usize,
) -> Result<Option<String>, Halt> {
    let command = ["invite", "--uses", "1", "--admin-key", &site.secrets.admin_key, "--output", "json"];
    let output = agreement.amend(site, (by, SHARED), &command, Needs::Nothing).await?;
    output.map(|output| site.capture(&output, "ticket")).transpose()
}

/// A guest joins with a ticket and is lost with an unsent write. After its revocation it must report that write.
pub(super) async fn host_guest(
    site: &mut Site<'_>,
    agreement: &Agreement,
    by: usize,
    ticket: &str,
) -> Result<(), Halt> {
    let guest = site.add_beside(by, "guest");
    agreement.add_process();
    site.start(guest).await?;
    site.run(guest, &["join", ticket, "--wait"]).await?;
    let key = site.key(guest).await?;
    let members = Vec::from_iter(agreement.roster.keys.keys().copied());
    for &node in &members {
        let lists = async || {
            site.fleet
                .client(node)
                .members(crate::processes::SPACE)
                .await
                .is_ok_and(|all| all.items.iter().any(|member| member.key == key))
        };
        agreement.until(node, "does not list a member that joined with a ticket", lists).await?;
    }
    site.stop(guest, Outage::Stop).await?;
    let revoke = ["revoke", &key, "--yes", "--admin-key", &site.secrets.admin_key];
    agreement.amend(site, (by, SHARED), &revoke, Needs::Sync).await?;
    for &node in &members {
        let lists = async || {
            site.fleet
                .client(node)
                .members(crate::processes::SPACE)
                .await
                .is_ok_and(|all| all.items.iter().all(|member| member.key != key))
        };
        agreement.until(node, "lists a revoked guest", lists).await?;
    }
    let cut = site.disconnect(crate::world::partition::Reachability::Alone, &[vec![by]]);
    site.start(guest).await?;
    site.run(guest, &["put", "unsent", "{\"sold\":1}"]).await?;
    site.reconnect(cut);
    agreement
        .until(by, "has a guest that never learns of its revocation", async || {
            site.warnings(guest).await.iter().any(|code| code == "revoked")
        })
        .await?;
    let reports = async || {
        let is_shown = site.fleet.client(guest).document(crate::processes::SPACE, "unsent").await.is_ok();
        !is_shown && site.full_warnings(guest).await.iter().any(|warning| warning.message.contains("hidden"))
    };
    if !agreement.briefly(reports).await {
        agreement.report(Finding::at(
            Property::NothingHiddenSilently,
            by,
            "has a revoked guest that hides its unsent write without a warning",
        ));
    }
    let out = site.unused_path("admin");
    let admin_key = &site.secrets.admin_key;
    let rotation =
        site.attempt(guest, &["space", "rotate-admin", "--admin-key", admin_key, "--out", &out]).await?;
    if rotation.is_success() {
        agreement.report(Finding::at(
            Property::NoStaleAction,
            by,
            "has a revoked guest that accepts `space rotate-admin`",
        ));
    }
    site.stop(guest, Outage::Kill).await
}
