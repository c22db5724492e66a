//! Degraded operation between a failed commit and the next successful one.
//!
//! A failed commit may turn out to be durable once the disk recovers, while memory still reflects the earlier state.
//! Each commit therefore first checks that the store and memory agree on the last commit. While the store rejects
//! commits, writes are refused and gossiped deltas are ignored without being processed.

use std::collections::BTreeSet;

use super::stored_meta;
use crate::base::time::Moment;
use crate::protocol::gossip::{ValidatedDelta, ValidatedFrame};
use crate::replica::Replica;
use crate::replica::interface::input::Input;
use crate::replica::interface::output::{LogEvent, Output, Verdict};
use crate::replica::interface::refusal::Refusal;
use crate::replica::interface::request::LocalRequest;
use crate::store::{Store, StoreError, WriteBatch};

impl<S: Store> Replica<S> {
    /// Commits a batch. After a failure, first checks that the store's last commit is the one that the batch builds on.
    pub(crate) fn commit(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        if self.core.commit_uncertain {
            let mut empty = WriteBatch::default();
            if batch.frees_space() {
                empty.free_space();
            }
            self.probe_store(&empty)?;
        }
        self.store.commit(batch)
    }

    /// Probes the store and, if it still fails, refuses the writes and ignores the gossiped deltas among `inputs`.
    /// Processing them would fail the commit and force a full reload each time. Returns the remaining inputs and the
    /// refusals.
    pub(crate) fn refuse_writes(&mut self, now: Moment, inputs: Vec<Input>) -> (Vec<Input>, Vec<Output>) {
        if !inputs.iter().any(carries_changes) {
            return (inputs, Vec::new());
        }
        let Err(error) = self.probe_store(&WriteBatch::default()) else { return (inputs, Vec::new()) };
        let (writes, others): (Vec<Input>, Vec<Input>) = inputs.into_iter().partition(carries_changes);
        let mut refused = vec![Output::LogEvent(LogEvent::StoreFault { error: error.clone() })];
        let mut source_peers = BTreeSet::new();
        for write in writes {
            match write {
                Input::Local { ticket, .. } => {
                    refused.push(Output::Reply { ticket, reply: Err(Refusal::Store(error.clone())) });
                }
                Input::Gossip { from, token, .. } => {
                    source_peers.insert(from);
                    refused.push(Output::Verdict { token, verdict: Verdict::Ignore });
                }
                _ => {}
            }
        }
        if !source_peers.is_empty() {
            self.core
                .anti_entropy
                .reload(source_peers.into_iter().chain(self.core.documents.orphans().peers()));
            self.core.anti_entropy.store_failed(now, &mut self.core.rng);
            self.core.sessions().sync_after_backoff(now);
        }
        (others, refused)
    }

    /// Probes a failed store at the end of its backoff, before any session can download what it could not store.
    pub(crate) fn probe_if_due(&mut self, now: Moment) {
        if self.core.anti_entropy.probe_due().is_none_or(|due| due > now) {
            return;
        }
        self.core.now = now;
        match self.probe_store(&WriteBatch::default()) {
            Ok(()) => self.core.sessions().on_probe_passed(),
            Err(_) => self.core.sessions().on_probe_failed(now),
        }
    }

    /// Commits an empty batch, which lets the store reopen its file. If the store's last commit then differs from the
    /// one in memory, marks the state as stale and fails.
    fn probe_store(&mut self, empty: &WriteBatch) -> Result<(), StoreError> {
        self.store.commit(empty)?;
        if stored_meta(&self.store)?.commit == self.core.last_commit() {
            return Ok(());
        }
        self.stale = true;
        Err(StoreError::Io("an earlier commit that was reported as failed took effect".to_owned()))
    }
}

/// Returns true if the input is a local write or a gossiped delta that validation did not reject.
fn carries_changes(input: &Input) -> bool {
    let is_valid = |delta: &ValidatedDelta| !matches!(delta, ValidatedDelta::Refused(_));
    match input {
        Input::Local { request: LocalRequest::Write(_), .. } => true,
        Input::Gossip { frame: ValidatedFrame::Delta(delta), .. } => is_valid(delta),
        Input::Gossip { frame: ValidatedFrame::Deltas(deltas, _), .. } => deltas.iter().all(is_valid),
        _ => false,
    }
}
