//! `starling status --check`: the verdict of the status screen as an exit code, for monitoring and deployment gates.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use serde::Serialize;
use starling_api::command::in_space;
use starling_api::member::{Member, MemberState};
use starling_api::space::{JoinState, Role};
use starling_api::status::{Status, Warning};
use starling_api::warning::Severity;
use starling_api::{Client, ClientError, ExitCode as Exit, NodeAddress, route, warning};

use super::screen::{follows, own_state};
use crate::fleet::health;
use crate::remote::across;
use crate::remote::across::SPACES_AT_ONCE_MAX;
use crate::remote::reader::Target;
use crate::stopped::node::{LOCKED, is_locked_by_node};
use crate::terminal::args::Global;
use crate::terminal::failure::Outcome;
use crate::terminal::format::{about, counted};
use crate::terminal::output::{Output, note};

/// A suspicion is usually refuted or confirmed within ten seconds. One that lasts this long is an outage.
const SUSPICION_MS_MAX: u64 = 30_000;

#[derive(Serialize)]
struct Cause {
    code: &'static str,
    message: String,
}

pub(super) async fn run(global: &Global, out: &mut Output) -> Outcome {
    let mut advice = Vec::new();
    let (causes, failed) = match Target::find(global)? {
        Target::Stopped(directory) if is_locked_by_node(directory) => {
            (vec![Cause { code: "not-ready", message: LOCKED.to_owned() }], Exit::Unreachable)
        }
        Target::Stopped(_) => (
            vec![Cause { code: "stopped", message: "this node is not running".to_owned() }],
            Exit::Unreachable,
        ),
        Target::Running(session) => {
            let mut status = session.client.status().await?;
            if let Some(matching) = across::matching(global).await? {
                status.spaces.retain(|space| matching.iter().any(|label| label.id == space.id));
            } else if let Some(name) = &global.space {
                let id = session.client.space(name).await?.id;
                status.spaces.retain(|space| space.id == id);
            }
            let mut causes = own_causes(&session.client, &status).await?;
            let warned = warning_causes(&status, &causes);
            let absent;
            (absent, advice) = absences(&session.client, &status).await?;
            if !warned.is_empty() {
                advice.insert(
                    0,
                    "next: `starling status` explains each warning, and names its repair".to_owned(),
                );
            }
            causes.extend(warned);
            causes.extend(absent);
            (causes, Exit::CheckFailed)
        }
    };
    let printed = if out.is_json() {
        out.json(&serde_json::json!({ "ok": causes.is_empty(), "causes": causes }))
    } else if causes.is_empty() {
        out.line("ok")
    } else {
        causes.iter().try_for_each(|cause| out.fields([(cause.code, Some(cause.message.clone()))]))
    };
    if !out.is_json() && !advice.is_empty() {
        out.flush().ok();
        advice.iter().for_each(|line| note(line));
    }
    // A closed pipe must not turn an outage into a success.
    if causes.is_empty() { Ok(printed.map(|()| Exit::Done)?) } else { Ok(failed) }
}

async fn own_causes(client: &Client, status: &Status) -> Result<Vec<Cause>, ClientError> {
    let spaces = &status.spaces;
    let mut causes = Vec::from_iter(spaces.iter().filter_map(|space| {
        let code = match space.state {
            JoinState::Joining if space.is_revoked() => "revoked",
            JoinState::Joining => "not-joined",
            JoinState::Joined => "not-synced",
        };
        Some(Cause { code, message: format!("{}: {}", space.name, own_state(status, space)?.1) })
    }));
    causes.extend(
        spaces
            .is_empty()
            .then(|| Cause { code: "not-joined", message: "this node is in no space".to_owned() }),
    );
    // Only this probe shows failing commits. Only a node on 0.8.0 needs the parameter.
    if causes.is_empty() {
        match client.get_bytes(&format!("{}?synced", route::READY)).await {
            Err(ClientError::Refused(problem)) if problem.is_catching_up() => {}
            Err(ClientError::Refused(problem)) => {
                causes.push(Cause { code: "not-ready", message: problem.detail })
            }
            answer => _ = answer?,
        }
    }
    Ok(causes)
}

/// One cause for each warning that fails the check, except for the codes that are `known` causes already.
fn warning_causes(status: &Status, known: &[Cause]) -> Vec<Cause> {
    let selected = Vec::from_iter(status.spaces.iter().map(|space| space.id.as_str()));
    let failing = status.warnings.iter().filter(|warning| fails(warning, &selected));
    let causes = failing.filter_map(|warning| {
        let kind = warning::ALL.get(warning::place(&warning.code))?;
        Some(Cause { code: kind.code, message: warning.message.clone() })
    });
    causes.filter(|cause| known.iter().all(|other| other.code != cause.code)).collect()
}

fn fails(warning: &Warning, selected: &[&str]) -> bool {
    match Severity::of(&warning.code) {
        Severity::SpaceError => {
            warning.spaces.is_empty() || warning.spaces.iter().any(|id| selected.contains(&id.as_str()))
        }
        severity => severity.fails_check(),
    }
}

/// One cause for each absent host, however many spaces it is in, and the advice for them.
async fn absences(client: &Client, status: &Status) -> Result<(Vec<Cause>, Vec<String>), ClientError> {
    let joined = Vec::from_iter(status.spaces.iter().filter(|space| space.state == JoinState::Joined));
    let mut absent = BTreeMap::new();
    let mut needs = BTreeSet::new();
    for spaces in joined.chunks(SPACES_AT_ONCE_MAX) {
        for (space, members) in spaces
            .iter()
            .zip(try_join_all(spaces.iter().map(|space| client.expected_members(&space.id))).await?)
        {
            for member in members.items {
                if let Some(kind) = absence(status, &member) {
                    if space.role != Some(Role::Admin) || space.prefix.is_some() {
                        needs.insert("need an admin's node or --admin-key FILE");
                    }
                    if space.founders.contains(&member.key) {
                        needs.insert("revoke a founder only with a founder's key in --admin-key FILE");
                    } else if member.role == Role::Admin && !space.founders.contains(&status.key) {
                        needs.insert("revoke an admin only as a founder or as the admin who appointed it");
                    }
                    if matches!(client.address(), NodeAddress::Http { .. }) {
                        needs.insert("need an admin token");
                    }
                    let (_, names) = absent
                        .entry((kind, member.name, member.key))
                        .or_insert((member.since_ms, Vec::new()));
                    names.push(space.name.as_str());
                }
            }
        }
    }
    let advice = match Vec::from_iter(absent.keys())[..] {
        [] => Vec::new(),
        [(_, _, key)] if key.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            advice(key, &needs, joined.len())
        }
        _ => advice("KEY", &needs, joined.len()),
    };
    let causes = absent.into_iter().map(|(((code, state), name, key), (since_ms, spaces))| {
        let since = since_ms.map(|ms| format!(" for {}", about(ms))).unwrap_or_default();
        let place =
            if let [only] = spaces[..] { only.to_owned() } else { counted(spaces.len() as u64, "space") };
        Cause { code, message: format!("{place}: {name} ({key:.8}) has been {state}{since}") }
    });
    Ok((causes.collect(), advice))
}

/// A node cannot tell why a member is gone, so each cause gets its command.
fn advice(key: &str, needs: &BTreeSet<&str>, spaces: usize) -> Vec<String> {
    let mut lines = vec!["next: a member that is cut off or restarting catches up when it returns; `starling doctor` checks the connection".to_owned()];
    let dismiss = format!("starling dismiss members-away --member {key}");
    let (dismiss, all) = if spaces > 1 { (in_space(&dismiss, "*"), " --all-spaces") } else { (dismiss, "") };
    lines.extend([
        format!("if it was scaled down and may return: `{dismiss}`"),
        format!("if its volume or disk is lost: `starling revoke {key} --keep-invite{all}`"),
        format!("if it was stolen (this also closes its secret): `starling revoke {key}{all}`"),
        "note: a revocation hides the writes that the member has not delivered".to_owned(),
    ]);
    if !needs.is_empty() {
        lines.push(format!("note: these commands {}", Vec::from_iter(needs.iter().copied()).join(", and ")));
    }
    lines
}

/// The code and the words for a member that counts as absent.
fn absence(status: &Status, member: &Member) -> Option<(&'static str, &'static str)> {
    match member.state {
        _ if health::is_written_off(member) || !follows(status, member.state) => None,
        MemberState::Own | MemberState::Alive => None,
        // A node without a peer, as after a restart in a partition, would hear no refutation.
        MemberState::Suspect if member.since_ms < Some(SUSPICION_MS_MAX) && status.peers > 0 => None,
        MemberState::Suspect | MemberState::Away | MemberState::Unknown => Some(("away", "unreachable")),
        MemberState::Left => Some(("shut-down", "shut down")),
    }
}

#[cfg(test)]
mod tests {
    use starling_api::warning::{CERTIFICATE_INVALID, CONFLICTS, FORK, HIDDEN_CHANGES, KEEPER_AWAY, STRUCK};

    use super::*;

    #[test]
    fn a_warning_fails_the_check_if_it_is_repairable_and_may_concern_a_selected_space() {
        for (kind, spaces, expected) in [
            (CERTIFICATE_INVALID, &[][..], true),
            (STRUCK, &["shop"], true),
            (STRUCK, &["depot"], false),
            (STRUCK, &[], true),
            (HIDDEN_CHANGES, &["depot"], false),
            (KEEPER_AWAY, &["depot", "shop"], true),
            (FORK, &["shop"], false),
            (CONFLICTS, &["shop"], false),
        ] {
            let spaces = spaces.iter().map(ToString::to_string).collect();
            let warning = Warning { spaces, ..kind.warn(r#"hidden in "depot": 1 change to "shop""#) };
            assert_eq!(fails(&warning, &["shop"]), expected, "{warning:?}");
        }
    }
}
