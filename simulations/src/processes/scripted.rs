//! Makes the writes of a scenario's `[[write]]` tables on a real node, one after the other.

use std::cell::RefCell;
use std::rc::Rc;

use serde_json::Value;
use starling_api::client::{Confirm, PatchKind, WriteOptions};
use starling_api::document::Written;
use starling_api::member::{DocumentVersion, FullWait, WaitQuery};
use starling_api::{Client, ClientError, Code, Heads, Problem};
use starling_crdt::base::id::DocumentName;
use tokio::task::JoinSet;

use super::application::Recorded;
use super::judge::Acknowledged;
use super::{Clock, SPACE, clients};
use crate::checks::journal::OwnWrite;
use crate::scenario::application::Operation;
use crate::world::queue::Time;

/// For each line, whether it changed its document, and the heads.
type Results = Vec<(bool, Heads)>;

pub(super) struct Script {
    pub(super) recorded: Rc<RefCell<Recorded>>,
    /// Its requests must outlast any pause, or a later write could overtake an earlier one.
    pub(super) client: Client,
    pub(super) clock: Clock,
    /// The names of all nodes.
    pub(super) names: Vec<String>,
}

impl Script {
    /// Makes the writes that can begin by the deadline.
    pub(super) async fn run(self, writes: Vec<OwnWrite>, deadline: Time) {
        for write in writes.iter().take_while(|_| self.clock.now() <= deadline) {
            self.clock.sleep_until(write.at).await;
            self.recorded.borrow_mut().journal.begin(write, self.clock.now());
            let allowed = self.is_allowed(write).await;
            self.recorded.borrow_mut().counts.asked += u64::from(allowed != Some(false));
            if allowed == Some(true) {
                self.write(write).await;
            }
        }
    }

    /// `None` if the node does not answer.
    async fn is_allowed(&self, write: &OwnWrite) -> Option<bool> {
        if write.operation.condition.is_none() {
            return Some(true);
        }
        let value = match self.client.document(SPACE, write.operation.document().as_str()).await {
            Ok(document) => Some(document.value),
            Err(error) if error.problem()?.code == Code::UnknownDocument => None,
            Err(_) => return None,
        };
        Some(self.recorded.borrow_mut().journal.allows(write, value.as_ref()))
    }

    async fn write(&self, write: &OwnWrite) {
        let operation = &write.operation;
        let result = match operation.is_transaction {
            true => self.transact(operation).await,
            false => self.send(operation).await.map(|written| vec![(written.changed, written.heads)]),
        };
        let confirm = write.operation.confirm.filter(|_| result.is_ok());
        self.record(write, result);
        let Some(confirm) = confirm else { return };
        if self.is_confirmed(write, confirm).await {
            self.recorded.borrow_mut().journal.confirmed(write);
        }
    }

    /// A name pattern cannot express every selector, so this waits for each of its nodes until one has confirmed.
    async fn is_confirmed(&self, write: &OwnWrite, confirm: Confirm) -> bool {
        let alternatives = write.confirm_from.as_ref().map_or(vec![Vec::new()], |group| {
            group
                .iter()
                .filter(|node| **node != write.node)
                .map(|node| vec![self.names[*node].clone()])
                .collect()
        });
        let mut waits = JoinSet::new();
        for from in alternatives {
            let mut wait =
                FullWait::from(clients::confirmation(write.operation.document().as_str(), confirm));
            if write.operation.is_transaction {
                let version =
                    |name: &DocumentName| DocumentVersion::new(name.as_str().to_owned(), Heads::default());
                (wait.doc, wait.docs) = (None, Some(write.operation.documents().map(version).collect()));
            }
            wait.from = from;
            let client = self.client.clone();
            waits.spawn_local(async move { client.wait_for(SPACE, &wait, &WaitQuery::default()).await });
        }
        while let Some(result) = waits.join_next().await {
            if matches!(result, Ok(Ok(waited)) if waited.satisfied) {
                return true;
            }
        }
        false
    }

    async fn transact(&self, operation: &Operation) -> Result<Results, ClientError> {
        let lines = operation
            .lines
            .iter()
            .map(|line| starling_api::internal::json::parse(&line.text).unwrap_or_default());
        let committed =
            self.client.transact_lines(SPACE, &Vec::from_iter(lines), &WriteOptions::default()).await?;
        Ok(committed.results.into_iter().map(|result| (result.changed, result.heads)).collect())
    }

    /// A batch would not tell whether the write changed anything.
    async fn send(&self, operation: &Operation) -> Result<Written, ClientError> {
        let invalid = |error: serde_json::Error| {
            ClientError::Refused(Problem::new(Code::BadRequest, error.to_string()).into())
        };
        let client = if operation.always { &self.client.clone().with_always_set() } else { &self.client };
        let client = if operation.wins { &client.clone().with_winning_set() } else { client };
        let name = operation.document().as_str();
        let mut line: Value =
            starling_api::internal::json::parse(&operation.lines[0].text).map_err(invalid)?;
        line.as_object_mut().and_then(|members| members.remove("doc"));
        let options = &WriteOptions::default();
        match (line["op"].as_str(), &operation.entry) {
            (_, Some((_, ttl))) => client.put_entry(SPACE, name, line["value"].to_string(), *ttl).await,
            (Some("put"), _) => client.put(SPACE, name, line["value"].to_string(), options).await,
            (Some("delete"), _) => client.delete(SPACE, name, options).await,
            (Some("patch"), _) => {
                client.patch(SPACE, name, line["patch"].to_string(), PatchKind::Json, options).await
            }
            (Some("merge"), _) => {
                client.patch(SPACE, name, line["patch"].to_string(), PatchKind::Merge, options).await
            }
            _ => client.operate(SPACE, name, &serde_json::from_value(line).map_err(invalid)?, options).await,
        }
    }

    fn record(&self, write: &OwnWrite, result: Result<Results, ClientError>) {
        let recorded = &mut *self.recorded.borrow_mut();
        let at = self.clock.now();
        recorded.counts.acknowledged += u64::from(result.is_ok());
        match result {
            Ok(results) => {
                let is_put = write.operation.entry.as_ref().is_some_and(|(_, ttl)| !ttl.is_zero());
                let mut changed = Vec::new();
                for (index, (_, heads)) in
                    results.into_iter().enumerate().filter(|(_, (is_new, _))| *is_new || is_put)
                {
                    if write.operation.entry.is_some() {
                        changed.push((index, Vec::new()));
                        continue;
                    }
                    changed.push((index, heads.hashes().to_vec()));
                    let document = write.operation.lines[index].document.as_str().to_owned();
                    recorded.acknowledged.push(Acknowledged {
                        node: write.node,
                        at,
                        document,
                        heads: heads.into(),
                    });
                }
                match changed.is_empty() {
                    true => recorded.journal.unchanged(write),
                    false => recorded.journal.made(at, write, changed),
                }
            }
            Err(ClientError::Refused(problem)) => {
                recorded.counts.refused += 1;
                let index = problem.line.and_then(|line| line.checked_sub(1));
                // The journal names the line by its operation, so the detail loses its line number.
                let detail =
                    index.and(problem.detail.split_once(": ")).map_or(&*problem.detail, |(_, rest)| rest);
                recorded.journal.refused(write, index, detail);
            }
            // The node is down, and the write stays missed.
            Err(_) => {}
        }
    }
}
