//! Warns of members that hold overdue edits, for `members`, `compare`, `revoke` and similar commands.
//!
//! An edit is overdue if it needs pruned or erased history. It waits in its node's quarantine, so neither heads nor
//! fingerprints show it.

use serde::Serialize;
use starling_api::member::Member;

use crate::remote::connect::Session;
use crate::terminal::format::counted;
use crate::terminal::output::note;

/// The members that have overdue edits, by their last reports.
#[derive(Default)]
pub(crate) struct Overdue(Vec<(Member, u64)>);

/// A command's JSON output, with the overdue edits of the members that it concerns.
#[derive(Serialize)]
struct WithOverdue<'a, T> {
    #[serde(flatten)]
    output: &'a T,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    overdue: Vec<Count<'a>>,
}

#[derive(Serialize)]
struct Count<'a> {
    key: &'a str,
    name: &'a str,
    edits: u64,
}

impl Overdue {
    pub(crate) fn of(members: &[Member]) -> Self {
        Self(members.iter().filter_map(|member| Some((member.clone(), member.overdue?))).collect())
    }

    /// A failure is only reported, because nothing may hold up a revocation.
    pub(crate) async fn load(session: &Session, space: &str) -> Self {
        let members = session.client.members(space).await;
        let members = members.inspect_err(|error| {
            // The command itself fails with a better message if the node is down or refuses the caller.
            if error.problem().is_some_and(|problem| problem.status >= 500) {
                note(&format!("warning: cannot tell which members have overdue edits: {error}"));
            }
        });
        members.map(|members| Self::of(&members.items)).unwrap_or_default()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Keeps the members that a command concerns, and names them on stderr.
    pub(crate) fn warn(mut self, is_concerned: impl Fn(&Member) -> bool) -> Self {
        self.0.retain(|(member, _)| is_concerned(member));
        for (member, edits) in &self.0 {
            let edits = counted(*edits, "overdue edit");
            note(&format!(
                "warning: {} has {edits} that no node shows; see `starling quarantine` on that host",
                member.name
            ));
        }
        self
    }

    pub(crate) fn beside<'a, T: Serialize>(&'a self, output: &'a T) -> impl Serialize {
        let count = |(member, edits): &'a (Member, u64)| Count {
            key: &member.key,
            name: &member.name,
            edits: *edits,
        };
        WithOverdue { output, overdue: self.0.iter().map(count).collect() }
    }
}
