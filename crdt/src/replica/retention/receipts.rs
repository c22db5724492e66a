//! Stores each member's latest receipt, and serves the receipts to peers.
//!
//! A keeper waits for receipts before it prunes. They also show which members have applied an erasure.

use std::collections::BTreeMap;

use crate::base::id::{AuthorKey, SpaceId};
use crate::base::limits::SYNC_CHUNK_BYTES;
use crate::base::time::Moment;
use crate::protocol::sync::Signed;
use crate::protocol::sync::confirm::Envelope;
use crate::protocol::sync::retention::{LISTED_MAX, Receipt};
use crate::replica::state::step::Step;
use crate::store::retention::Kind;
use crate::store::tables::{SpaceIndex, record};
use crate::store::{StoreError, StoreRead, Table};

#[derive(Default)]
pub(super) struct Receipts {
    /// Each receipt with its cursor, which increases with every one that this process stores.
    by_author: BTreeMap<AuthorKey, (u64, Signed<Receipt>)>,
    cursor: u64,
    digest: u64,
}

fn term(receipt: &Signed<Receipt>) -> u64 {
    let hash = receipt.digest();
    u64::from_be_bytes(std::array::from_fn(|at| hash[at]))
}

impl Receipts {
    /// A damaged row is skipped, and a peer sends it again.
    pub(super) fn load(
        store: &dyn StoreRead,
        id: SpaceId,
        index: SpaceIndex,
        now: Moment,
    ) -> Result<Self, StoreError> {
        // After a failed commit, peers still hold cursors from before the reload.
        let mut receipts = Self { cursor: now.0, ..Self::default() };
        Kind::Receipt.each(store, index, |_, row| {
            let receipt = record(row, "receipt").ok().and_then(|envelope| Signed::verify(id, envelope).ok());
            receipt.into_iter().for_each(|receipt| receipts.insert(receipt));
            Ok(())
        })?;
        Ok(receipts)
    }

    fn insert(&mut self, receipt: Signed<Receipt>) {
        self.cursor += 1;
        self.digest = self.digest.wrapping_add(term(&receipt));
        if let Some((_, old)) = self.by_author.insert(receipt.author(), (self.cursor, receipt)) {
            self.digest = self.digest.wrapping_sub(term(&old));
        }
    }

    /// Stores a receipt unless a later one by its author is known. Returns true if it was stored.
    pub(super) fn accept(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        receipt: Signed<Receipt>,
    ) -> bool {
        let is_new = self.is_new(&receipt);
        if is_new {
            step.transaction.put(
                Table::Meta,
                Kind::Receipt.key(index, &receipt.author().0),
                receipt.envelope(),
            );
            self.insert(receipt);
        }
        is_new
    }

    pub(super) fn is_new(&self, receipt: &Signed<Receipt>) -> bool {
        self.of(receipt.author())
            .is_none_or(|known| (known.counter, known.digest()) < (receipt.counter, receipt.digest()))
    }

    /// Removes the receipts of former members.
    pub(super) fn retain(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        is_member: impl Fn(AuthorKey) -> bool,
    ) {
        self.by_author.retain(|author, (_, receipt)| {
            if !is_member(*author) {
                step.transaction.remove(Table::Meta, Kind::Receipt.key(index, &author.0));
                self.digest = self.digest.wrapping_sub(term(receipt));
            }
            is_member(*author)
        });
    }

    pub(super) fn of(&self, author: AuthorKey) -> Option<&Signed<Receipt>> {
        self.by_author.get(&author).map(|(_, receipt)| receipt)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Signed<Receipt>> {
        self.by_author.values().map(|(_, receipt)| receipt)
    }

    pub(super) fn has_confirmed(&self, member: AuthorKey, mark: u64) -> bool {
        self.of(member).is_some_and(|receipt| receipt.confirmed.contains(&mark))
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    /// One page of the receipts after a cursor, for a peer with this digest. Also returns the next cursor, and true if
    /// more follow.
    pub(super) fn after(&self, cursor: u64, their_digest: u64) -> (Vec<Envelope>, (u64, bool)) {
        let is_wanted = |(at, _): &&(u64, _)| *at > cursor && their_digest != self.digest;
        let mut newer = Vec::from_iter(self.by_author.values().filter(is_wanted));
        newer.sort_unstable_by_key(|(at, _)| *at);
        let mut page = Vec::new();
        let mut bytes = 0;
        for (at, receipt) in newer {
            page.push(receipt.envelope().clone());
            bytes += receipt.envelope().body.len() + 128;
            if page.len() == LISTED_MAX || bytes >= SYNC_CHUNK_BYTES / 16 {
                return (page, (*at, true));
            }
        }
        (page, (self.cursor, false))
    }
}
