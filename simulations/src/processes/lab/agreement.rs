//! The convergence check of `starling lab`: groups the nodes that have the same changes, expiring entries and
//! membership log.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use starling_api::charter::CharterQuery;
use starling_api::{Client, ClientError};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::checks::journal::Version;
use crate::processes::{SPACE, application};

/// Timeout for a node to report its state. A node that misses it agrees with no other.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Agreement {
    /// The nodes that have answered and are not revoked, in order.
    pub(super) sets: Vec<Vec<usize>>,
    pub(super) revoked: BTreeSet<usize>,
}

/// The part of a node's state that replicates.
#[derive(PartialEq)]
struct State {
    fingerprint: Option<String>,
    entries: Vec<Version>,
    statements: BTreeSet<String>,
}

struct Answer {
    state: State,
    is_revoked: bool,
    own_key: Option<String>,
    members: BTreeSet<String>,
}

impl Agreement {
    pub(super) async fn read(nodes: impl Iterator<Item = (usize, Rc<Client>)>) -> Self {
        let mut probes = JoinSet::new();
        for (node, client) in nodes {
            probes.spawn_local(async move {
                Some((node, timeout(PROBE_TIMEOUT, Answer::read(&client)).await.ok()?.ok()?))
            });
        }
        let answers = BTreeMap::from_iter(probes.join_all().await.into_iter().flatten());
        let mut agreement = Self::default();
        for (node, answer) in &answers {
            if answer.is_revoked || answers.values().any(|other| other.has_removed(answer)) {
                agreement.revoked.insert(*node);
            } else if let Some(set) =
                agreement.sets.iter_mut().find(|set| answers[&set[0]].state == answer.state)
            {
                set.push(*node);
            } else {
                agreement.sets.push(vec![*node]);
            }
        }
        agreement
    }
}

impl Answer {
    async fn read(client: &Client) -> Result<Self, ClientError> {
        // The statements are read first, so that everything else is at least as recent.
        let statements = statements(client).await?;
        let space = client.space(SPACE).await?;
        let members = client.members(SPACE).await?.items;
        let own = members.iter().find(|member| member.state == starling_api::member::MemberState::Own);
        Ok(Self {
            is_revoked: space.is_revoked(),
            state: State {
                fingerprint: space.fingerprint,
                entries: application::entries(client).await?,
                statements,
            },
            own_key: own.map(|member| member.key.clone()),
            members: members.into_iter().map(|member| member.key).collect(),
        })
    }

    /// Returns true if this node knows of a revocation that has not reached the other.
    fn has_removed(&self, other: &Self) -> bool {
        other.own_key.as_ref().is_some_and(|key| !self.members.contains(key))
            && self.state.statements.is_superset(&other.state.statements)
    }
}

async fn statements(client: &Client) -> Result<BTreeSet<String>, ClientError> {
    let mut statements = BTreeSet::new();
    let mut query = CharterQuery::default();
    loop {
        let page = client.charter(SPACE, &query).await?;
        statements.extend(page.items.into_iter().map(|entry| entry.statement));
        query.after = page.next;
        if query.after.is_none() {
            return Ok(statements);
        }
    }
}
