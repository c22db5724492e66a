//! Checks property 38 in a drill: every warning can be cleared as documented.
//!
//! The simulated operator pastes each warning's command, and then takes the step that the manual names.

use starling_api::ExitCode as Exit;
use starling_api::status::Warning;
use tokio::time::sleep;

use super::Halt;
use super::agreement::{Agreement, Needs};
use super::documents::Documents;
use super::effects::Outcome;
use super::reading;
use super::secrets::SHARED;
use super::site::Site;
use super::traffic::{self, INTERVAL};
use crate::checks::properties::Finding;
use crate::checks::properties::Property;

/// Warnings about the machine that runs the drill, or about an upgrade that is not finished.
const EXPECTED: [&str; 6] = ["no-room", "low-room", "low-memory", "clock-unset", "versions", "old-version"];
/// Warnings that a restart clears. Most report an event of the last ten minutes.
const UNTIL_RESTART: [&str; 7] =
    ["erase-pending", "same-identity", "turned-away", "cannot-sync", "slow-peer", "slow-watch", "busy"];
/// Warnings that the operator dismisses after a review.
const REVIEWED: [&str; 4] = ["hidden-changes", "late-changes", "struck", "prune-withdrawn"];
const EXIT_INTERNAL: i32 = 1;
const EXIT_USAGE: i32 = 2;
const EXIT_DENIED: i32 = 4;

/// Pastes the command of each warning on each member. Adds only the flags that a refusal asks for.
pub(super) async fn paste_all(site: &Site<'_>, agreement: &Agreement) -> Result<(), Halt> {
    for &node in agreement.roster.keys.keys() {
        for warning in site.full_warnings(node).await {
            paste(site, agreement, node, &warning).await?;
        }
    }
    Ok(())
}

pub(super) async fn paste(
    site: &Site<'_>,
    agreement: &Agreement,
    node: usize,
    warning: &Warning,
) -> Result<(), Halt> {
    let words = split(&warning.command);
    let Warning { code, command, .. } = warning;
    // Other programs would act on the machine that runs the drill, and `top` needs a terminal.
    let words = match &Vec::from_iter(words.iter().map(String::as_str))[..] {
        ["starling", words @ ..] if !EXPECTED.contains(&code.as_str()) && words.first() != Some(&"top") => {
            words.to_vec()
        }
        _ => return Ok(()),
    };
    let fault = |why: &str| {
        Finding::at(Property::WarningsRepairable, node, format!("warns {code}, and `{command}` {why}"))
    };
    // A word in capitals, such as `KEY`, is a placeholder that the node did not fill in.
    if words.iter().any(|word| word.len() > 2 && word.bytes().all(|byte| byte.is_ascii_uppercase())) {
        site.log(&["on", site.fleet.name(node), "status"]);
        agreement.report(fault("has a placeholder"));
        return Ok(());
    }
    if agreement.partition.is_some() && code.contains("keeper") {
        agreement.allows_rival_prunes.set(true);
    }
    let mut flags = Vec::new();
    let mut output = site.paste(node, code, &words, &[]).await?;
    // There are two passes, because a command may ask for the flags in either order.
    for (flag, value) in [("--admin-key", Some(site.secrets.admin_key.as_str())), ("--yes", None)].repeat(2) {
        let is_asked = output.stderr.contains(flag) || value.is_some() && output.code == Some(EXIT_DENIED);
        if !output.is_success() && is_asked && !flags.contains(&flag) {
            flags.extend([flag].into_iter().chain(value));
            output = site.paste(node, code, &words, &flags).await?;
        }
    }
    agreement.check(
        Property::WarningsRepairable,
        output
            .code
            .is_none_or(|code| [EXIT_INTERNAL, EXIT_USAGE].contains(&code))
            .then(|| fault(&format!("cannot be pasted: {}", output.stderr.trim()))),
    );
    Ok(())
}

/// Splits a command as a shell would. Warnings use only single quotes and backslashes.
fn split(command: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut is_quoted = false;
    let mut characters = command.chars();
    while let Some(character) = characters.next() {
        match character {
            '\'' => is_quoted = !is_quoted,
            ' ' if !is_quoted => words.push(String::new()),
            '\\' if !is_quoted => {
                words.last_mut().into_iter().for_each(|word| word.extend(characters.next()))
            }
            _ => words.last_mut().into_iter().for_each(|word| word.push(character)),
        }
    }
    words
}

pub(super) async fn dismiss(
    site: &Site<'_>,
    agreement: &Agreement,
    (node, space): (usize, usize),
    code: &str,
) -> Result<(), Halt> {
    if code == "hidden-changes" && space == SHARED {
        // An admin's dismissal covers every member.
        for host in agreement.hosts(site, space, 0) {
            agreement.accept_hidden(&reading::quarantine(site, host, space).await?);
        }
    }
    let command = ["dismiss", code, "--yes", "--admin-key", &site.secrets.admin_key];
    agreement.amend(site, (node, space), &command, Needs::Nothing).await.map(drop)
}

/// Resolves every conflict of a space in favour of the value that is shown, which must not change it.
pub(super) async fn resolve_all(
    site: &Site<'_>,
    agreement: &Agreement,
    documents: &mut Documents,
    space: usize,
) -> Result<(), Halt> {
    let hosts = agreement.hosts(site, space, 0);
    let Some(&host) = hosts.first() else { return Ok(()) };
    let client = site.fleet.client(host);
    let name = &site.secrets.spaces[space].name;
    let listing = reading::list(site, host, space, "").await?;
    for document in listing.contents().into_keys() {
        let shown = listing.value(&document).map(traffic::numbers).unwrap_or_default();
        let conflicts = reading::unless_absent(client.conflicts(name, &document).await)?
            .map(|list| list.items)
            .unwrap_or_default();
        for conflict in conflicts.iter().rev() {
            let values = conflict.values.iter().filter_map(|value| value.value.as_ref());
            agreement.give_up(values.flat_map(traffic::numbers).filter(|number| !shown.contains(number)));
            // An expiring document can be gone by now.
            let output = site.attempt_in(host, space, &["resolve", &document, &conflict.pointer]).await?;
            if output.succeeded_or(&[Exit::NotFound])?.is_success() {
                agreement.count(Outcome::ConflictResolved);
            }
            documents.resolved(&(space, document.clone()));
        }
    }
    documents.check(site, agreement, (space, 0), "`resolve`").await.map(drop)
}

/// Repairs until every member is ready and has no warning.
pub(super) async fn clear(
    site: &mut Site<'_>,
    agreement: &Agreement,
    documents: &mut Documents,
) -> Result<(), Halt> {
    let since = agreement.now();
    loop {
        let mut left = Vec::new();
        for &node in agreement.roster.keys.keys().collect::<Vec<_>>() {
            let mut warnings = site.full_warnings(node).await;
            warnings.retain(|warning| !EXPECTED.contains(&warning.code.as_str()));
            for warning in &warnings {
                repair(site, agreement, documents, node, warning).await?;
            }
            let is_ready = site.is_ready(node).await;
            left.extend(
                warnings.iter().map(|warning| (node, format!("warns {}: {}", warning.code, warning.message))),
            );
            left.extend((!is_ready).then(|| (node, "is not ready".to_owned())));
        }
        if left.is_empty() {
            agreement.check(Property::WarningsRepairable, None);
            return Ok(());
        } else if agreement.is_overdue(since) {
            let finding = |(node, words)| {
                Finding::at(Property::WarningsRepairable, node, format!("after the repairs, still {words}"))
            };
            return Err(Halt::Violated(left.into_iter().map(finding).collect()));
        }
        sleep(INTERVAL * 2).await;
    }
}

async fn repair(
    site: &mut Site<'_>,
    agreement: &Agreement,
    documents: &mut Documents,
    node: usize,
    warning: &Warning,
) -> Result<(), Halt> {
    paste(site, agreement, node, warning).await?;
    let code = warning.code.as_str();
    if UNTIL_RESTART.contains(&code) {
        return site.restart(node).await;
    }
    for space in site.secrets.spaces_of(node) {
        if !warning.message.contains(&format!("{:?}", site.secrets.spaces[space].name)) {
            continue;
        } else if REVIEWED.contains(&code) {
            dismiss(site, agreement, (node, space), code).await?;
        } else if code == "conflicts" {
            resolve_all(site, agreement, documents, space).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_command_is_split_at_spaces_outside_quotes() {
        assert_eq!(
            super::split(r"starling history 'it'\''s a' --space '*'"),
            ["starling", "history", "it's a", "--space", "*"]
        );
    }
}
