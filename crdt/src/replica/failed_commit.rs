//! What a replica does from a commit that failed to the next one that succeeds.
//!
//! Whether the failed one happened may show only when the disk answers again, and memory rests on what the store
//! showed until then. So nothing is committed before the store was found to hold the very commit that memory knows
//! as the last; and while it takes nothing, writes are refused and deltas of gossip ignored before anything is done.

use std::collections::BTreeSet;

use super::Replica;
use super::core::stored_meta;
use super::effect::{Effect, Note, Refusal, Verdict};
use super::event::Event;
use super::input::{Input, LocalRequest};
use crate::gossip::{ScreenedDelta, ScreenedFrame};
use crate::store::{Store, StoreError, WriteBatch};
use crate::time::Moment;

impl<S: Store> Replica<S> {
    /// Commits what rests on the last commit, if that is the store's last as well.
    pub(super) fn commit(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        if self.core.doubted {
            let mut nothing = WriteBatch::default();
            if batch.makes_room() {
                nothing.make_room();
            }
            self.try_store(&nothing)?;
        }
        self.store.commit(batch)
    }

    /// Refuses the writes among the inputs while the store takes none, and does without the deltas that gossip brings. Done
    /// and then lost, each would have all of memory read from the store again.
    pub(super) fn refuse_writes(&mut self, now: Moment, inputs: Vec<Event>) -> (Vec<Event>, Vec<Effect>) {
        if !inputs.iter().any(brings_changes) {
            return (inputs, Vec::new());
        }
        let Err(error) = self.try_store(&WriteBatch::default()) else { return (inputs, Vec::new()) };
        let (writes, others): (Vec<Event>, Vec<Event>) = inputs.into_iter().partition(brings_changes);
        let mut refused = vec![Effect::Note(Note::StoreFault { error: error.clone() })];
        let mut brought_by = BTreeSet::new();
        for write in writes {
            match write {
                Event::Input(Input::Local { ticket, .. }) => {
                    refused.push(Effect::Reply { ticket, reply: Err(Refusal::Store(error.clone())) });
                }
                Event::Input(Input::Gossip { from, token, .. }) => {
                    brought_by.insert(from);
                    refused.push(Effect::Verdict { token, verdict: Verdict::Ignore });
                }
                _ => {}
            }
        }
        if !brought_by.is_empty() {
            self.core.repair.reload(brought_by.into_iter().chain(self.core.documents.orphans().peers()));
            self.core.repair.store_failed(now, &mut self.core.rng);
            self.core.sessions().ask_after_rest(now);
        }
        (others, refused)
    }

    /// Lets the store find another handle on the disk, by a commit of nothing. Where it then holds another last commit
    /// than memory knows, memory is read again before anything is committed.
    fn try_store(&mut self, nothing: &WriteBatch) -> Result<(), StoreError> {
        self.store.commit(nothing)?;
        if stored_meta(&self.store)?.commit == self.core.last_commit() {
            return Ok(());
        }
        self.stale = true;
        Err(StoreError::Io("an earlier commit that was reported as failed took effect".to_owned()))
    }
}

/// Whether an input brings changes that are to be kept.
fn brings_changes(event: &Event) -> bool {
    let Event::Input(input) = event else { return false };
    match input {
        Input::Local { request: LocalRequest::Write(_), .. } => true,
        Input::Gossip { frame: ScreenedFrame::Delta(delta), .. } => {
            !matches!(delta, ScreenedDelta::Refused(_))
        }
        _ => false,
    }
}
