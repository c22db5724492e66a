//! Accounts for each acknowledged change to a document at the end of a simulated run.

use starling_crdt::base::id::{ChangeHash, DocumentName};
use starling_crdt::store::Table;

use super::run::Run;
use crate::checks::oracle::chunk::Hash;
use crate::checks::oracle::rows;
use crate::record::data::{Fates, Step};
use crate::world::queue::Time;

/// Most writes that a record lists.
const LISTED_MAX: usize = 100;

pub(super) struct Acknowledged {
    at: Time,
    node: usize,
    document: DocumentName,
    change: Hash,
    is_confirmed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Arrived,
    Pending,
    Lost,
    Dropped,
    Hidden,
    Erased,
}

impl Run<'_> {
    /// Records a write that made `heads` the heads of its document.
    pub(super) fn note_acknowledged(
        &mut self,
        at: Time,
        node: usize,
        document: &DocumentName,
        heads: &[Hash],
    ) {
        let write = |change: &Hash| Acknowledged {
            at,
            node,
            document: document.clone(),
            change: *change,
            is_confirmed: false,
        };
        self.acknowledged.extend(heads.first().map(write));
    }

    /// Records that a wait for a node's latest write with these heads has succeeded.
    pub(super) fn note_confirmed(&mut self, node: usize, document: &DocumentName, heads: Option<&[Hash]>) {
        let is_meant = |write: &&mut Acknowledged| {
            (write.node, &write.document) == (node, document)
                && heads.is_none_or(|heads| heads.contains(&write.change))
        };
        self.acknowledged.iter_mut().rfind(is_meant).into_iter().for_each(|write| write.is_confirmed = true);
    }

    pub(super) fn account_for_writes(&self) -> Fates {
        let mut fates = Fates::default();
        let pruned = self.retention.is_on().then(|| self.fates_with_retention());
        for write in &self.acknowledged {
            let fate = match &pruned {
                Some(fate_of) => fate_of(&write.document, ChangeHash(write.change)),
                None => self.fate(write),
            };
            let (count, words) = match fate {
                Fate::Arrived => (&mut fates.arrived, None),
                Fate::Pending => (&mut fates.pending, None),
                Fate::Lost => (&mut fates.lost, None),
                Fate::Dropped => (&mut fates.dropped, Some("dropped by a revocation or fork")),
                Fate::Hidden => (&mut fates.hidden, Some("hidden by a prune")),
                Fate::Erased => (&mut fates.erased, Some("erased")),
            };
            *count += 1;
            fates.total += 1;
            fates.lost_confirmed += u64::from(write.is_confirmed && fate == Fate::Lost);
            fates.taken_confirmed += u64::from(write.is_confirmed && words.is_some());
            if let Some(words) = words.filter(|_| fates.listed.len() < LISTED_MAX) {
                let text = format!("{}: {words}", write.document.as_str());
                fates.listed.push(Step { at_us: write.at, node: write.node as u32, text });
            }
        }
        fates
    }

    fn fate(&self, Acknowledged { node: author, document, change, .. }: &Acknowledged) -> Fate {
        let ledger = &self.oracle.ledger;
        let name = document.as_str();
        let all = 0..self.world.nodes().len();
        let members =
            Vec::from_iter(all.filter(|node| self.is_honest(*node) && ledger.replicates(*node, name)));
        let holders =
            Vec::from_iter(members.iter().copied().filter(|node| ledger.holds(*node, name, change)));
        let may_be_hidden = !self.is_honest(*author) || !self.scenario.revoke.is_empty() || self.has_forks();
        let is_hidden = may_be_hidden && holders.iter().any(|node| self.is_hidden(*node, document, *change));
        let is_excused = ledger.change(name, change).is_some_and(|(.., entry)| entry.excused);
        let is_reissued =
            || may_be_hidden && members.iter().all(|node| self.has_reissue(*node, document, *change));
        if (holders.len() == members.len() && !is_hidden) || is_reissued() {
            Fate::Arrived
        } else if is_hidden || (holders.is_empty() && !is_excused && may_be_hidden) {
            Fate::Dropped
        } else if holders.is_empty() {
            Fate::Lost
        } else {
            Fate::Pending
        }
    }

    fn has_forks(&self) -> bool {
        self.world.nodes().len() > self.plans.len() || !self.scenario.equivocate.is_empty()
    }

    fn is_hidden(&self, node: usize, name: &DocumentName, change: Hash) -> bool {
        self.world.node(node).reader().is_some_and(|reader| {
            let key =
                self.oracle.index_of(reader.store(), name.as_str()).quarantined(name, ChangeHash(change));
            matches!(reader.store().value(Table::Quarantine, &key), Ok(Some(_)))
        })
    }

    /// Returns true if a node stores a change that writes this one again, and so names it in its message.
    fn has_reissue(&self, node: usize, name: &DocumentName, change: Hash) -> bool {
        let named = ChangeHash(change).to_string();
        let stored = self.world.node(node).reader().and_then(|reader| {
            let prefix = self.oracle.index_of(reader.store(), name.as_str()).document_rows(name);
            rows(reader.store(), Table::Deltas, &prefix).ok()
        });
        stored.iter().flatten().any(|(_, row)| row.windows(named.len()).any(|part| part == named.as_bytes()))
    }
}
