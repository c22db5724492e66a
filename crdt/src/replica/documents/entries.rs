//! Puts, receives and reports expiring entries. None of this touches the store.

pub(crate) mod state;

use crate::entry::{Digest, Put, Rejection, Source, TOO_MANY_NAMES, TOO_MANY_PUTS, Version};
use crate::exchange::confirm::Signed;
use crate::gossip::ExtendedFrame;
use crate::id::{AuthorKey, SpaceId};
use crate::replica::core::Core;
use crate::replica::effect::{Effect, Refusal, Verdict};
use crate::replica::event::Action;
use crate::replica::step::Step;
use crate::time::Now;

impl Core {
    pub(crate) fn put_entry(&mut self, step: &mut Step<'_>, id: SpaceId, put: Put) -> Result<(), Refusal> {
        self.check_writer(id, &put.name)?;
        let space = self.spaces.get(&id).ok_or(Refusal::UnknownSpace(id))?;
        let own = self.identity.key();
        let table = &mut self.entries.entry(id).or_default().table;
        let version = Signed::sign(&self.identity, id, table.next_version(step.now.wall, own, put));
        let payload = ExtendedFrame::Entry(version.envelope().clone()).seal(&space.key);
        table.insert(step.now, version, Source::Local).map_err(|rejection| match rejection {
            Rejection::TooManyNames => Refusal::TooMany { what: TOO_MANY_NAMES },
            Rejection::TooManyPuts => Refusal::TooMany { what: TOO_MANY_PUTS },
            Rejection::Invalid | Rejection::Untimely | Rejection::Stale => Refusal::Internal,
        })?;
        step.effects.push(Effect::Publish { topic: space.topic, payload });
        Ok(())
    }

    /// A rejection depends on this node's clock, charter and limits, so it never counts against the sender.
    pub(crate) fn take_entry(&mut self, now: Now, id: Option<SpaceId>, version: Signed<Version>) -> Verdict {
        let Some(space) = id.and_then(|id| self.spaces.get(&id)) else { return Verdict::Ignore };
        let taken = space.charter.may_write(version.author(), &version.name)
            && self.entries.entry(space.id).or_default().table.insert(now, version, Source::Gossip).is_ok();
        if taken { Verdict::Accept } else { Verdict::Ignore }
    }

    pub(crate) fn take_entry_digest(
        &mut self,
        id: SpaceId,
        peer: AuthorKey,
        digest: &Digest,
        is_reply: bool,
    ) {
        self.entries.entry(id).or_default().on_digest(peer, digest, is_reply);
    }

    pub(crate) fn take_entries(&mut self, now: Now, id: SpaceId, page: Vec<(Signed<Version>, u32)>) {
        let Some(space) = self.spaces.get(&id) else { return };
        let entries = self.entries.entry(id).or_default();
        for (version, remaining_ms) in page {
            let name = version.name.clone();
            let before = entries.table.shown(&name).map(|entry| entry.value);
            // A sync often overtakes the gossip of a refresh. Spreading those would never end.
            if space.charter.may_write(version.author(), &name)
                && entries.table.insert(now, version, Source::Sync { remaining_ms }).is_ok()
                && entries.table.shown(&name).map(|entry| entry.value) != before
            {
                entries.spread(now.monotonic);
            }
        }
    }

    pub(crate) fn entries_tick(&mut self, now: Now) {
        for (id, entries) in &mut self.entries {
            if let Some(space) = self.spaces.get(id) {
                entries.tick(now, &space.charter, &mut self.notices);
            }
        }
    }

    /// What has changed since the last call. It holds whether or not the step's commit succeeded.
    pub(crate) fn report_entries(&mut self, actions: &mut Vec<Action>) {
        self.entries.retain(|space, entries| {
            let is_held = self.spaces.contains_key(space);
            if !is_held {
                entries.table.retain(|_| false);
            }
            for name in entries.table.take_touched() {
                actions.push(Action::Entry { space: *space, entry: entries.table.shown(&name), name });
            }
            is_held
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::Json;
    use crate::entry::{TTL_MAX, Table};
    use crate::id::StoreId;
    use crate::identity::Identity;
    use crate::store::MemoryStore;

    #[test]
    fn a_receiver_checks_the_right_to_write() {
        let store = MemoryStore::new(StoreId([1; 16]));
        let (mut core, step, space) = Core::alone(&store);
        for (seed, verdict, shown) in [(2, Verdict::Ignore, 0), (1, Verdict::Accept, 1)] {
            let author = Identity::from_seed(&[seed; 32]);
            let put = Put::new("a".parse().unwrap(), &Json::parse("{}").unwrap(), TTL_MAX).unwrap();
            let version =
                Signed::sign(&author, space, Table::default().next_version(step.now.wall, author.key(), put));
            core.take_entries(step.now, space, vec![(version.clone(), 1_000)]);
            assert_eq!(core.take_entry(step.now, Some(space), version), verdict);
            let mut actions = Vec::new();
            core.report_entries(&mut actions);
            assert_eq!(actions.len(), shown);
        }
    }
}
