//! `--confirm` and `--confirm-from`: checks the arguments, and reports the members that did not confirm a write.
//!
//! A holder is a node that is known to have the data.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use starling_api::client::Confirm;
use starling_api::document::Confirmed;
use starling_api::member::{Holder, MemberState, Nodes};
use starling_api::{Code, ExitCode as Exit, Problem, fleet};

use crate::fleet::health::distinct;
use crate::remote::connect::Session;
use crate::terminal::args::ConfirmArgs;
use crate::terminal::failure::Failure;
use crate::terminal::format::counted;
use crate::terminal::output::note;

/// Most members that a message on a terminal names.
const NAMES_MAX: usize = 8;

/// The hint after an unconfirmed write.
pub(super) const UNCONFIRMED_HINT: &str = "check `starling members`; the data is durable on this node and will replicate when the others are \
     reachable";

/// The hint if more nodes were asked for than there are.
const FEWER_HINT: &str = "the data is durable; ask for fewer nodes: --confirm counts only the others, and `wait --nodes` also this one";

impl ConfirmArgs {
    /// The wait that the node can make as it writes. One for named members needs a request of its own.
    pub(crate) fn count(&self) -> Option<Confirm> {
        self.confirm
            .filter(|_| self.confirm_from.is_empty())
            .map(|nodes| Confirm { nodes, timeout: self.time_max() })
    }

    pub(crate) fn is_given(&self) -> bool {
        self.confirm.is_some() || !self.confirm_from.is_empty()
    }

    pub(crate) fn time_max(&self) -> Duration {
        self.timeout.unwrap_or(self.others().default_timeout())
    }

    /// The required number of other nodes.
    pub(super) fn others(&self) -> Nodes {
        self.confirm.unwrap_or(Nodes::AtLeast(1))
    }

    /// The required number of nodes in a wait, which counts the node itself.
    pub(crate) fn nodes_with_own(&self) -> Nodes {
        self.others().with_own()
    }

    /// The first pattern of `--confirm-from` that matches none of the holders.
    pub(crate) fn unmet_pattern(&self, holders: &[Holder]) -> Option<&String> {
        self.confirm_from
            .iter()
            .find(|pattern| !holders.iter().any(|holder| fleet::matches(pattern, &holder.name)))
    }

    /// Fails if too few nodes confirmed, and otherwise names those that were not waited for.
    pub(crate) fn judge(&self, confirmed: &Confirmed) -> Result<(), Failure> {
        if confirmed.satisfied {
            note_left_out(confirmed.asked, &confirmed.not_waited_for);
            return Ok(());
        }
        Err(self.failure(confirmed))
    }

    pub(super) fn failure(&self, confirmed: &Confirmed) -> Failure {
        let Some(pattern) = self.unmet_pattern(&confirmed.holders).filter(|_| confirmed.problem.is_none())
        else {
            return too_few(confirmed);
        };
        let what = format!("written locally, but confirmed by no member that matches {pattern:?}");
        with_holders(unconfirmed(what, &confirmed.missing, &[]), &confirmed.holders)
    }

    /// Refuses a `--confirm-from` that no member could satisfy. Call it before writing.
    pub(crate) async fn check(&self, session: &Session, space: &str) -> Result<(), Failure> {
        if matches!(self.confirm, Some(Nodes::AtLeast(2..))) {
            warn_of_too_few(session, space, self.nodes_with_own()).await;
        }
        if self.confirm_from.is_empty() {
            return Ok(());
        }
        let mut members = session.client.expected_members(space).await?.items;
        members.retain(|member| member.state != MemberState::Own);
        let is_unmatched =
            |pattern: &&String| !members.iter().any(|member| fleet::matches(pattern, &member.name));
        let Some(pattern) = self.confirm_from.iter().find(is_unmatched) else { return Ok(()) };
        Err(Failure::new(
            Exit::NotFound,
            "unknown-member",
            format!("no other member's name matches {pattern:?}"),
        )
        .because("nothing was written")
        .next("`starling members` shows the names"))
    }
}

/// Warns if a wait for `nodes`, which include this one, needs more members than the space has.
pub(crate) async fn warn_of_too_few(session: &Session, space: &str, nodes: Nodes) {
    if let Nodes::AtLeast(count @ 2..) = nodes
        && let Ok(space) = session.client.space(space).await
        && (1..count.into()).contains(&space.members)
    {
        let others = counted(space.members - 1, "other member");
        note(&format!("warning: this node knows of only {others}, so this times out unless more join"));
    }
}

/// Returns true if a wait has failed well before its timeout, which a node does only if more time would not help.
pub(crate) fn is_final(asked: Instant, timeout: Duration) -> bool {
    asked.elapsed() < timeout / 2
}

/// Returns the failure of a wait that met overdue edits, or a node that has not synced.
pub(crate) fn undelivered(what: &str, problem: &Problem) -> Failure {
    Failure::new(Exit::Unconfirmed, "unconfirmed", what)
        .because(&problem.detail)
        .next(problem.hint.as_deref().unwrap_or(UNCONFIRMED_HINT))
}

fn too_few(confirmed: &Confirmed) -> Failure {
    let asked = match confirmed.asked {
        Nodes::All | Nodes::Reachable => {
            (confirmed.count + confirmed.missing.len() as u64).max(1).to_string()
        }
        Nodes::AtLeast(count) => count.to_string(),
    };
    let what = format!("written locally, but confirmed by {} of {asked} other nodes", confirmed.count);
    if let Some(problem) = &confirmed.problem {
        // This code means that the wait met overdue edits, which do not replicate.
        if problem.code == Code::OnlyCopy {
            return undelivered("written locally, but not delivered", problem);
        }
        if problem.code == Code::Joining {
            return undelivered(&what, problem);
        }
        let failure = Failure::new(Exit::Unconfirmed, "unconfirmed", what);
        return failure.because(format!("cannot request confirmation: {problem}")).next(UNCONFIRMED_HINT);
    }
    let failure =
        with_holders(unconfirmed(what, &confirmed.missing, &confirmed.not_waited_for), &confirmed.holders);
    let others = confirmed.holders.len() + confirmed.missing.len() + confirmed.not_waited_for.len();
    match confirmed.asked {
        Nodes::AtLeast(count) if count as usize > others => failure.next(FEWER_HINT),
        _ => failure,
    }
}

fn with_holders(failure: Failure, holders: &[Holder]) -> Failure {
    if holders.is_empty() { failure } else { failure.because(format!("confirmed by: {}", names(holders))) }
}

/// Names on stderr the members that a successful confirmation did not wait for.
pub(crate) fn note_left_out(asked: Nodes, members: &[Holder]) {
    if !members.is_empty() {
        note(&format!("{}: {}", left_out(asked), names(members)));
    }
}

/// The label of the members that a wait for `asked` nodes skips.
pub(crate) fn left_out(asked: Nodes) -> &'static str {
    match asked {
        Nodes::All => "written off or left the space, not waited for",
        Nodes::Reachable | Nodes::AtLeast(_) => "away, not waited for",
    }
}

/// Returns the failure for too few confirmations, naming the missing and away members.
pub(crate) fn unconfirmed(what: String, missing: &[Holder], not_waited_for: &[Holder]) -> Failure {
    let mut failure = Failure::new(Exit::Unconfirmed, "unconfirmed", what);
    for (why, holders) in [("missing", missing), ("away, not waited for", not_waited_for)] {
        if !holders.is_empty() {
            failure = failure.because(format!("{why}: {}", names(holders)));
        }
    }
    if missing.is_empty() && not_waited_for.is_empty() {
        return failure
            .because(
                "there are no more permanent members to wait for; `starling status` shows if a seed has not answered",
            )
            .next(FEWER_HINT);
    }
    failure.next(UNCONFIRMED_HINT)
}

/// Lists the holders for a message: a few on a terminal, and all in a log.
pub(crate) fn names(holders: &[Holder]) -> String {
    if io::stderr().is_terminal() { few_names(holders) } else { all_names(holders) }
}

fn all_names(holders: &[Holder]) -> String {
    if holders.is_empty() {
        return "nobody".to_owned();
    }
    holders.iter().map(|holder| holder.name.as_str()).collect::<Vec<_>>().join(", ")
}

/// The first few names in alphabetical order, and the number of others.
pub(crate) fn few_names(holders: &[Holder]) -> String {
    let mut sorted = holders.to_vec();
    sorted.iter_mut().for_each(|holder| {
        holder.name = distinct(&holder.name, &holder.key, holders.iter().map(|it| &it.name))
    });
    sorted.sort_by(|a, b| a.name.cmp(&b.name));
    match sorted.split_at_checked(NAMES_MAX) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", all_names(first), rest.len()),
        _ => all_names(&sorted),
    }
}
