//! Markers: frontier entries with sequence number 0, which accept no change.
//!
//! A frontier part that no removal names has no effect, and every release since 0.2.0 replicates it. Two features use
//! that instead of a new kind of statement, on which older members would stall:
//!
//! - An *anchor* only cites. A chain of anchors lets a removal accept more tips than one statement can cite.
//! - A *dismissal* lists the IDs of incidents that an operator has reviewed.

use std::collections::BTreeSet;

use super::{Accepted, Charter, Drafts};
use crate::history::ItemKey;
use crate::id::AuthorKey;
use crate::limits::TIPS_MAX;
use crate::time::WallTime;

impl Accepted {
    pub(crate) fn marker(id: [u8; 16]) -> Self {
        Self { item: ItemKey(id), seq: 0, hash: [0; 16] }
    }
}

impl Charter {
    /// Starts a chain of statements that has every statement in effect in its causal past. A removal must be drafted
    /// on it, because it strikes whatever it does not cite.
    #[must_use]
    pub fn drafts_citing_all(&self, issuer: AuthorKey, time: WallTime) -> Drafts {
        let first = self.tips_for(issuer);
        let mut rest = self.graph.tips(usize::MAX);
        rest.retain(|tip| first.binary_search(tip).is_err());
        let mut drafts = Drafts::new(self.space, issuer, first, time);
        for tips in rest.chunks(TIPS_MAX - 1) {
            drafts.frontier(vec![Accepted::marker([0; 16])]);
            drafts.cite(tips);
        }
        drafts
    }

    /// The incidents that an admin has dismissed for every node, or that `own` has dismissed for itself.
    pub(crate) fn dismissed(&self, own: AuthorKey) -> BTreeSet<[u8; 16]> {
        let own_keys = self.lineage(own);
        let is_dismissal = |at: &usize| {
            self.entries(*at).first().is_some_and(|entry| entry.seq == 0)
                && self.authority.stands(*at)
                && (self.authority.is_by_admin(*at) || own_keys.contains(&self.graph.statement(*at).issuer))
        };
        (0..self.len())
            .filter(is_dismissal)
            .flat_map(|at| self.entries(at))
            .map(|entry| entry.item.0)
            .collect()
    }
}
