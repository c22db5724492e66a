//! The procedures of a drill that use the offline admin key: issuing bootstrap secrets, revoking hosts, granting roles
//! and rotating the key itself.
//!
//! During a partition a node may refuse them. They then return false, and the operator repeats them after the heal.

use super::Halt;
use super::agreement::{self, Agreement, Needs};
use super::secrets::{SHARED, Secret, Slot};
use super::site::Site;

/// Revokes a stolen host's key, and closes every secret that it may hold.
pub(super) async fn revoke_stolen(
    site: &Site<'_>,
    agreement: &mut Agreement,
    (on, key): (usize, &str),
    by: usize,
) -> Result<bool, Halt> {
    let mut command = vec!["revoke", key, "--yes"];
    let has_sites = site.secrets.has_sites();
    if has_sites || !agreement.is_admin(by) || agreement.is_admin(on) {
        command.extend(["--admin-key", &site.secrets.admin_key]);
    }
    if has_sites {
        command.push("--all-spaces");
    } else {
        command.push("--close-invites");
    }
    let Some(output) = agreement.amend(site, (by, SHARED), &command, Needs::Sync).await? else {
        return Ok(false);
    };
    agreement.roster.closed.extend(agreement::closed(site, by).await?);
    // The operator closes a further secret of the host only if the command points it out.
    let printed = output.stdout + &output.stderr;
    let mut is_done = true;
    for slot in site.secrets.slots(on) {
        let is_named = |secret: &Secret| printed.contains(&format!("{:.8}", secret.invite));
        if site.secrets.current.get(&slot).is_some_and(is_named) || printed.contains("invites stay open") {
            is_done &= close(site, agreement, by, slot).await?;
        }
    }
    Ok(is_done)
}

/// Revokes the key of a host that was lost and replaced.
pub(super) async fn revoke_lost(
    site: &Site<'_>,
    agreement: &Agreement,
    key: &str,
    by: usize,
) -> Result<(), Halt> {
    let mut command = vec!["revoke", key, "--keep-invite", "--yes", "--admin-key", &site.secrets.admin_key];
    command.extend(site.secrets.has_sites().then_some("--all-spaces"));
    agreement.amend(site, (by, SHARED), &command, Needs::Sync).await.map(drop)
}

pub(super) async fn close(
    site: &Site<'_>,
    agreement: &mut Agreement,
    by: usize,
    slot: Slot,
) -> Result<bool, Halt> {
    let open = site
        .secrets
        .current
        .get(&slot)
        .filter(|secret| !agreement.roster.closed.contains_key(&secret.invite));
    let Some(Secret { invite, .. }) = open else { return Ok(true) };
    if agreement.partition.is_none() {
        // Another host may have issued it a moment ago.
        let knows = async || {
            let all = site.fleet.client(by).invites(&site.secrets.spaces[slot.0].name).await;
            all.is_ok_and(|all| all.items.iter().any(|known| known.invite == *invite))
        };
        agreement.until(by, "does not learn of a new secret", knows).await?;
    }
    let command = ["invite", "close", invite, "--admin-key", &site.secrets.admin_key];
    let is_done = agreement.amend(site, (by, slot.0), &command, Needs::Sync).await?.is_some();
    agreement.roster.closed.extend(is_done.then(|| (invite.clone(), slot.0)));
    Ok(is_done)
}

/// Issues a secret, and copies it to the members that it is for, as configuration management would.
pub(super) async fn issue(
    site: &mut Site<'_>,
    agreement: &Agreement,
    (node, slot): (usize, Slot),
    options: &[&str],
) -> Result<bool, Halt> {
    let file = site.unused_path("secret");
    let command =
        ["space", "bootstrap", "--admin-key", &site.secrets.admin_key, "--out", &file, "--output", "json"];
    let Some(output) =
        agreement.amend(site, (node, slot.0), &[&command, options].concat(), Needs::Sync).await?
    else {
        return Ok(false);
    };
    let secret = Secret { invite: site.capture(&output, "invite")?, file };
    site.secrets.current.insert(slot, secret.clone());
    for node in agreement.roster.keys.keys().filter(|node| site.secrets.slots(**node).contains(&slot)) {
        site.install(*node, &[(slot, secret.clone())].into())?;
    }
    Ok(true)
}

/// Issues new secrets in place of those of `on` that no longer work. Returns false if there was none.
pub(super) async fn supply(
    site: &mut Site<'_>,
    agreement: &Agreement,
    on: usize,
    by: usize,
) -> Result<bool, Halt> {
    let mut has_issued = false;
    for slot in site.secrets.slots(on) {
        let is_alone = !site.secrets.has_sites() && !agreement.roster.keys.contains_key(&on);
        match site.secrets.current.get(&slot).cloned() {
            Some(secret) if !agreement.roster.closed.contains_key(&secret.invite) => continue,
            Some(old) if is_alone => issue(site, agreement, (on, slot), &["--from", &old.file]).await?,
            _ => issue(site, agreement, (by, slot), &[]).await?,
        };
        has_issued = true;
    }
    Ok(has_issued)
}

/// Replaces the admin key in the shared space. Returns the old key, unless that is refused.
pub(super) async fn rotate(
    site: &mut Site<'_>,
    agreement: &Agreement,
    by: usize,
) -> Result<Option<String>, Halt> {
    let new = site.unused_path("admin");
    let command = ["space", "rotate-admin", "--admin-key", &site.secrets.admin_key, "--out", &new];
    if agreement.amend(site, (by, SHARED), &command, Needs::FreshSync).await?.is_none() {
        return Ok(None);
    }
    site.secrets.current.clear();
    Ok(Some(std::mem::replace(&mut site.secrets.admin_key, new)))
}

/// Replaces the `old` admin key in the sites' spaces too.
pub(super) async fn rotate_sites(
    site: &Site<'_>,
    agreement: &Agreement,
    by: usize,
    old: &str,
) -> Result<(), Halt> {
    for space in 1..site.secrets.spaces.len() {
        let command = ["space", "rotate-admin", "--admin-key", old, "--to", &site.secrets.admin_key];
        agreement.amend(site, (by, space), &command, Needs::FreshSync).await?;
    }
    Ok(())
}

/// Makes a host an admin of the shared space.
pub(super) async fn grant(
    site: &Site<'_>,
    agreement: &mut Agreement,
    on: usize,
    by: usize,
) -> Result<bool, Halt> {
    let key = agreement.roster.keys[&on].clone();
    let command = ["grant", &key, "--role", "admin", "--admin-key", &site.secrets.admin_key];
    if agreement.roster.admins.contains(&on) {
        return Ok(true);
    }
    let is_done = agreement.amend(site, (by, SHARED), &command, Needs::Nothing).await?.is_some();
    agreement.roster.admins.extend(is_done.then_some(on));
    Ok(is_done)
}
