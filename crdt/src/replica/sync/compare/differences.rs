//! Builds the list that `starling compare` shows: resolves the differing item keys from set reconciliation to
//! documents, actors and authors, and drops those that have converged since.

use std::collections::{BTreeMap, BTreeSet};

use super::CompareRequest;
use crate::base::id::{Actor, AuthorKey};
use crate::base::limits::COMPARED_ITEMS_MAX;
use crate::history::{ItemKey, Items};
use crate::protocol::sync::{ItemName, Reconciliation, SyncStatus};
use crate::replica::interface::comparison::Difference;
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::store::StoreError;

/// The differing items, with the peer's sequence numbers.
pub(super) struct DifferingItems {
    items: BTreeMap<ItemKey, u64>,
    forked: BTreeSet<ItemKey>,
    /// Lower bound on the number of differing items.
    pub(super) count: u64,
    pub(super) complete: bool,
    /// Items whose names this node does not know, in request order.
    pub(super) unknown: Vec<ItemKey>,
}

impl DifferingItems {
    pub(super) fn nothing() -> Self {
        Self {
            items: BTreeMap::new(),
            forked: BTreeSet::new(),
            count: 0,
            complete: true,
            unknown: Vec::new(),
        }
    }

    pub(super) fn of(items: &Items, reconciliation: Reconciliation) -> Self {
        let complete = reconciliation.is_complete();
        let Reconciliation { wants, offers, forked, .. } = reconciliation;
        let seq = |key: &ItemKey| items.item(*key).map_or(0, |item| item.tip.seq);
        let count = (wants.len() + offers.len() + forked.len()) as u64;
        let forks = forked.iter().map(|key| (*key, seq(key)));
        let peer_behind = offers.iter().map(|offer| (offer.mine.key, offer.theirs));
        let all: BTreeMap<ItemKey, u64> = wants.into_iter().chain(peer_behind).chain(forks).collect();
        let listed: BTreeMap<ItemKey, u64> = all.into_iter().take(COMPARED_ITEMS_MAX).collect();
        let unknown = listed.keys().filter(|key| items.item(**key).is_none()).copied().collect();
        let forked = forked.into_iter().collect();
        Self { complete: complete && count <= listed.len() as u64, items: listed, forked, count, unknown }
    }
}

/// Returns the remaining differences, sorted by document and actor, and the number resolved since the reconciliation.
pub(super) fn differences(
    step: &Step<'_>,
    space: &Space,
    params: &CompareRequest,
    found: &DifferingItems,
    after: &SyncStatus,
) -> Result<(Vec<Difference>, u64), StoreError> {
    let listed = names(&found.unknown, after);
    let mut authors: BTreeMap<Actor, Option<AuthorKey>> = BTreeMap::new();
    let mut differences = Vec::new();
    let mut resolved = 0;
    for (key, theirs) in &found.items {
        let item = space.items.item(*key);
        let ours = item.map_or(0, |item| item.tip.seq);
        let forked = found.forked.contains(key);
        if ours == *theirs && !forked {
            resolved += 1;
            continue;
        }
        let held = item.map(|item| ItemName { document: item.document(), actor: item.actor });
        let name = held.or_else(|| listed.get(key).cloned());
        let is_other =
            |name: &ItemName| params.document.as_ref().is_some_and(|wanted| *wanted != name.document);
        if name.as_ref().is_some_and(is_other) {
            continue;
        }
        let (document, actor) = name.map(|name| (name.document, name.actor)).unzip();
        if let Some(actor) = actor.filter(|actor| !authors.contains_key(actor)) {
            let incarnation = space.incarnation(&step.transaction, actor)?;
            authors.insert(actor, incarnation.map(|incarnation| incarnation.author()));
        }
        let author = actor.and_then(|actor| authors.get(&actor).copied().flatten());
        differences.push(Difference { document, actor, author, ours, theirs: *theirs, forked });
    }
    differences.sort_by(|a, b| (&a.document, a.actor).cmp(&(&b.document, b.actor)));
    Ok((differences, resolved))
}

/// Returns the item names in the peer's response, dropping any that do not hash to their key.
fn names(asked: &[ItemKey], listed: &SyncStatus) -> BTreeMap<ItemKey, ItemName> {
    let pairs = asked.iter().zip(&listed.named).filter_map(|(key, name)| Some((*key, name.clone()?)));
    pairs.filter(|(key, name)| ItemKey::of(&name.document, name.actor) == *key).collect()
}
