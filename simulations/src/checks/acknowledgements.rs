//! Accounts for each acknowledged change to a document at the end of a simulated run.

use starling_crdt::base::id::{ChangeHash, DocumentName};
use starling_crdt::store::Table;

use super::fleet::Fleet;
use super::oracle::chunk::Hash;
use super::oracle::rows;
use super::pruning::views::fates_with_retention;
use crate::record::data::{Fates, Step};
use crate::world::queue::Time;

/// Most writes that a record lists.
const LISTED_MAX: usize = 100;

/// Every acknowledged change to a document.
#[derive(Default)]
pub(crate) struct Acknowledgements {
    all: Vec<Acknowledged>,
}

struct Acknowledged {
    at: Time,
    node: usize,
    document: DocumentName,
    change: Hash,
    is_confirmed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Arrived,
    Pending,
    Lost,
    Dropped,
    Hidden,
    Erased,
}

impl Acknowledgements {
    /// Records a write that made `heads` the heads of its document.
    pub(crate) fn note_acknowledged(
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
        self.all.extend(heads.first().map(write));
    }

    /// Records that a wait for a node's latest write with these heads has succeeded.
    pub(crate) fn note_confirmed(&mut self, node: usize, document: &DocumentName, heads: Option<&[Hash]>) {
        let is_meant = |write: &&mut Acknowledged| {
            (write.node, &write.document) == (node, document)
                && heads.is_none_or(|heads| heads.contains(&write.change))
        };
        self.all.iter_mut().rfind(is_meant).into_iter().for_each(|write| write.is_confirmed = true);
    }

    pub(crate) fn account_for_writes(&self, fleet: &Fleet<'_>) -> Fates {
        let mut fates = Fates::default();
        let pruned = fleet.retention.is_on().then(|| fates_with_retention(fleet));
        for write in &self.all {
            let fate = match &pruned {
                Some(fate_of) => fate_of(&write.document, ChangeHash(write.change)),
                None => fate(fleet, write),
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
}

fn fate(fleet: &Fleet<'_>, Acknowledged { node: author, document, change, .. }: &Acknowledged) -> Fate {
    let ledger = &fleet.oracle.ledger;
    let name = document.as_str();
    let all = 0..fleet.world.nodes().len();
    let members = Vec::from_iter(all.filter(|node| fleet.is_honest(*node) && ledger.replicates(*node, name)));
    let holders = Vec::from_iter(members.iter().copied().filter(|node| ledger.holds(*node, name, change)));
    let may_be_hidden = !fleet.is_honest(*author) || !fleet.scenario.revoke.is_empty() || has_forks(fleet);
    let is_hidden = may_be_hidden && holders.iter().any(|node| is_hidden(fleet, *node, document, *change));
    let is_excused = ledger.change(name, change).is_some_and(|(.., entry)| entry.excused);
    let is_reissued =
        || may_be_hidden && members.iter().all(|node| has_reissue(fleet, *node, document, *change));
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

fn has_forks(fleet: &Fleet<'_>) -> bool {
    fleet.world.nodes().len() > fleet.plans.len() || !fleet.scenario.equivocate.is_empty()
}

fn is_hidden(fleet: &Fleet<'_>, node: usize, name: &DocumentName, change: Hash) -> bool {
    fleet.world.node(node).reader().is_some_and(|reader| {
        let key = fleet.oracle.index_of(reader.store(), name.as_str()).quarantined(name, ChangeHash(change));
        matches!(reader.store().value(Table::Quarantine, &key), Ok(Some(_)))
    })
}

/// Returns true if a node stores a change that writes this one again, and so names it in its message.
fn has_reissue(fleet: &Fleet<'_>, node: usize, name: &DocumentName, change: Hash) -> bool {
    let named = ChangeHash(change).to_string();
    let stored = fleet.world.node(node).reader().and_then(|reader| {
        let prefix = fleet.oracle.index_of(reader.store(), name.as_str()).document_rows(name);
        rows(reader.store(), Table::Deltas, &prefix).ok()
    });
    stored.iter().flatten().any(|(_, row)| row.windows(named.len()).any(|part| part == named.as_bytes()))
}
