//! Handlers for expiring entries.
//!
//! They put local entries, accept those of peers and report changes to the shell. None of this touches the store.

mod space;

use std::collections::BTreeMap;

use self::space::SpaceEntries;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::identity::Identity;
use crate::base::time::{Moment, Now};
use crate::protocol::entry::{Digest, Put, Rejection, Saved, Source, Version};
use crate::protocol::gossip::Frame;
use crate::protocol::gossip::router::Routing;
use crate::protocol::sync::confirm::Signed;
use crate::replica::interface::output::{Output, Verdict};
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::space::Space;
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::replica::sync::notices::Outbox;

/// The expiring entries of all spaces.
#[derive(Default)]
pub(crate) struct Entries(BTreeMap<SpaceId, SpaceEntries>);

impl Entries {
    /// Signs and gossips a local entry. The caller has checked the right to write.
    pub(crate) fn put(
        &mut self,
        step: &mut Step<'_>,
        identity: &Identity,
        space: &Space,
        put: Put,
    ) -> Result<(), Refusal> {
        let id = space.id;
        let own = identity.key();
        let table = &mut self.0.entry(id).or_default().table;
        let version = Signed::sign(identity, id, table.next_version(step.now.wall, own, put));
        let payload = Frame::Entry(version.envelope().clone()).seal(space.key.current());
        table.insert(step.now, version, Source::Local).map_err(|rejection| match rejection {
            Rejection::TooManyNames => Refusal::TooManyEntries,
            Rejection::TooManyPuts => Refusal::TooManyEntryPuts,
            Rejection::Invalid | Rejection::Untimely | Rejection::Stale => Refusal::Internal,
        })?;
        if !space.withholds_gossip() {
            step.publish(Routing::URGENT, space.topic, payload);
        }
        Ok(())
    }

    /// Handles a gossiped entry. A rejection depends on this node's clock, charter and limits, so it never counts
    /// against the sender.
    pub(crate) fn on_gossip(&mut self, now: Now, space: &Space, version: Signed<Version>) -> Verdict {
        let taken = space.charter.may_write(version.author(), &version.name)
            && self.0.entry(space.id).or_default().table.insert(now, version, Source::Gossip).is_ok();
        if taken { Verdict::Accept } else { Verdict::Ignore }
    }

    pub(crate) fn on_greeting(&mut self, now: Moment, space: SpaceId, peer: AuthorKey) {
        self.0.entry(space).or_default().on_greeting(now, peer);
    }

    pub(crate) fn on_peer_down(&mut self, peer: AuthorKey) {
        self.0.values_mut().for_each(|entries| entries.on_peer_down(peer));
    }

    pub(crate) fn on_digest(&mut self, space: SpaceId, peer: AuthorKey, digest: &Digest, is_reply: bool) {
        self.0.entry(space).or_default().on_digest(peer, digest, is_reply);
    }

    pub(crate) fn wakeup(&self) -> Option<Moment> {
        self.0.values().filter_map(SpaceEntries::next_wakeup).min()
    }

    pub(crate) fn on_page(
        &mut self,
        now: Now,
        spaces: &Spaces,
        id: SpaceId,
        page: Vec<(Signed<Version>, u32)>,
    ) {
        let Some(space) = spaces.get(&id) else { return };
        let entries = self.0.entry(id).or_default();
        for (version, remaining_ms) in page {
            let name = version.name.clone();
            let before = entries.table.shown(&name).map(|entry| entry.value);
            // Spread only changed values. A sync often overtakes the gossip of a refresh, and spreading those would
            // never end.
            if space.charter.may_write(version.author(), &name)
                && entries.table.insert(now, version, Source::Sync { remaining_ms }).is_ok()
                && entries.table.shown(&name).map(|entry| entry.value) != before
            {
                entries.spread(now.monotonic);
            }
        }
    }

    pub(crate) fn save(&self, now: Now, space: &Space) -> Vec<Saved> {
        self.0.get(&space.id).map(|entries| entries.table.save(now)).unwrap_or_default()
    }

    /// Adds the versions of an earlier run, with the same checks as for those of a peer.
    pub(crate) fn restore(&mut self, now: Now, spaces: &Spaces, id: SpaceId, saved: Vec<Saved>) {
        let verify = |saved: Saved| {
            let remaining_ms = saved.remaining_ms(now.wall);
            Some((Signed::verify(id, saved.envelope).ok()?, remaining_ms))
        };
        self.on_page(now, spaces, id, saved.into_iter().filter_map(verify).collect());
    }

    pub(crate) fn tick(&mut self, now: Now, spaces: &Spaces, outbox: &mut Outbox) {
        for (id, entries) in self.0.iter_mut().filter(|(_, entries)| !entries.is_idle()) {
            if let Some(space) = spaces.get(id) {
                entries.tick(now, space, outbox);
            }
        }
    }

    /// Reports the entries that changed since the last call, whether or not the step's commit succeeded.
    pub(crate) fn report(&mut self, spaces: &Spaces, outputs: &mut Vec<Output>) {
        // Both maps are sorted, so one pass finds the spaces that were left.
        let mut held = spaces.keys().peekable();
        self.0.retain(|space, entries| {
            while held.next_if(|id| *id < space).is_some() {}
            let is_held = held.peek() == Some(&space);
            if !is_held {
                entries.table.retain(|_| false);
            }
            for name in entries.table.take_changed_names() {
                outputs.push(Output::Entry { space: *space, entry: entries.table.shown(&name), name });
            }
            is_held
        });
    }
}
