//! Independent signature checks of the deltas and fork proofs that nodes store.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};
use starling_crdt::base::codec;
use starling_crdt::base::id::{Actor, AuthorKey, DocumentName};
use starling_crdt::history::delta::Delta;
use starling_crdt::history::incarnation::Incarnation;
use starling_crdt::store::tables::{DeltaRecord, ForkRecord, delta_key, record};
use starling_crdt::store::{StoreRead, Table};

use super::findings::Checked;
use super::fleet::Fleet;
use super::oracle::anomaly::Anomaly;
use super::oracle::ledger::ChainKey;
use super::oracle::{self, chunk};
use super::properties::authenticity::{self, Signed, Taken};
use super::properties::{Finding, Property};

/// Checks a changed document's signatures while any node is hostile, so that a violation is detected close to its
/// cause. Otherwise only sweeps check signatures.
pub(crate) fn check_signatures(fleet: &Fleet<'_>, node: usize, document: &str) -> Checked {
    let mut checked = Checked::default();
    let is_hostile = |node: &usize| fleet.world.node(*node).hostile.is_some();
    if !fleet.is_honest(node) || !fleet.oracle.hostile.iter().any(is_hostile) {
        return checked;
    }
    let Some(reader) = fleet.world.node(node).reader() else { return checked };
    let Some(holding) = fleet.oracle.ledger.holdings().get(node) else { return checked };
    let (first, last) = ((document.to_owned(), [0; 16]), (document.to_owned(), [0xff; 16]));
    let keys = holding.tips.range(first..=last).map(|(key, _)| key);
    let found: Vec<Finding> =
        keys.flat_map(|key| invalid_signatures(fleet, node, reader.store(), key)).collect();
    checked.count(Property::Authenticity);
    for finding in found {
        checked.report(finding);
    }
    checked
}

/// Checks the signatures of a document that a node has just written, before a prune removes them.
pub(crate) fn check_stored_signatures(
    fleet: &Fleet<'_>,
    checked: &mut Checked,
    node: usize,
    name: &DocumentName,
    actors: &BTreeSet<Actor>,
) {
    let Some(reader) = fleet.world.node(node).reader().filter(|_| fleet.is_honest(node)) else { return };
    let unsigned =
        |actor: &Actor| invalid_signatures(fleet, node, reader.store(), &(name.to_string(), actor.0));
    let found = Vec::from_iter(actors.iter().flat_map(unsigned));
    checked.count(Property::Authenticity);
    found.into_iter().for_each(|finding| checked.report(finding));
}

/// Reports the stored deltas of a chain that lack a valid signature from an authorised author.
pub(crate) fn invalid_signatures(
    fleet: &Fleet<'_>,
    node: usize,
    store: &dyn StoreRead,
    key: &ChainKey,
) -> Vec<Finding> {
    let index = fleet.oracle.index_of(store, &key.0);
    let actor = Actor(key.1);
    let Ok(name) = DocumentName::new(key.0.as_str()) else { return Vec::new() };
    let Ok(rows) = oracle::rows(store, Table::Deltas, &index.actor_rows(&name, actor)) else {
        return Vec::new();
    };
    let Some(author) = author_in(fleet, store, &key.0, actor) else {
        return vec![
            Finding::at(Property::Authenticity, node, "shows changes of an actor without an author")
                .in_document(&key.0),
        ];
    };
    let mut found = Vec::new();
    for (row, value) in rows {
        let digest: [u8; 32] = Sha256::digest([row.as_slice(), &value].concat()).into();
        if delta_key(&row).is_none() || fleet.oracle.has_verified(&digest) {
            continue;
        }
        let Ok(delta) = record::<DeltaRecord>(&value, "delta record") else { continue };
        let chunks = delta.changes.iter().map(|bytes| bytes.as_slice());
        let Some(signed) = signed(fleet, node, key, author, chunks, delta.signature, Taken::Work) else {
            continue;
        };
        match check_signed(fleet, &signed, author) {
            Some(finding) => found.push(finding),
            None => fleet.oracle.note_verified(digest),
        }
    }
    found
}

/// The author that a node's store names for an actor of a document's space.
fn author_in(fleet: &Fleet<'_>, store: &dyn StoreRead, document: &str, actor: Actor) -> Option<AuthorKey> {
    let key = fleet.oracle.index_of(store, document).incarnation(actor);
    let certificate = store.value(Table::Incarnations, &key).ok().flatten()?;
    record::<Incarnation>(&certificate, "incarnation").ok().map(|incarnation| incarnation.author)
}

/// Decodes a delta's changes into the input of the authenticity check.
fn signed<'a>(
    fleet: &Fleet<'_>,
    node: usize,
    key: &ChainKey,
    author: AuthorKey,
    chunks: impl Iterator<Item = &'a [u8]>,
    signature: [u8; 64],
    taken: Taken,
) -> Option<Signed> {
    let changes: Vec<chunk::Change> = chunks.map(chunk::read).collect::<Option<_>>()?;
    let last = changes.last()?;
    let place = fleet.world.nodes_of(author).next();
    let members = &fleet.layout.spaces[fleet.layout.space_of(&key.0)].members;
    let may_write =
        place.and_then(|place| members.get(&place)).is_some_and(|rights| rights.may_write(&key.0));
    Some(Signed {
        taken,
        node,
        space: fleet.space_id(&key.0).0,
        document: key.0.clone(),
        actor: key.1,
        last_seq: last.seq,
        last_hash: last.hash,
        author: author.0,
        signature,
        may_write,
        is_chain: authenticity::is_chain(&key.1, &changes),
    })
}

/// Runs the authenticity check, and adds the claimed author and the hostile sender to any finding.
fn check_signed(fleet: &Fleet<'_>, signed: &Signed, author: AuthorKey) -> Option<Finding> {
    let found = authenticity::check(signed)?;
    let sender = fleet.world.forger(&signed.last_hash, &signed.signature).or(only_hostile_node(fleet));
    let found = found.sent_by(sender);
    Some(match fleet.world.nodes_of(author).next() {
        Some(place) => found.about(place).since(0),
        None => found,
    })
}

/// Returns the hostile node if there is exactly one.
fn only_hostile_node(fleet: &Fleet<'_>) -> Option<usize> {
    let mut liars = fleet.oracle.hostile.iter();
    liars.next().copied().filter(|_| liars.next().is_none())
}

/// Reports forged deltas behind a fork that a node detected. Empty if the author signed both branches.
pub(crate) fn forged_fork(fleet: &Fleet<'_>, node: usize, wrong: &Anomaly) -> Vec<Finding> {
    let Anomaly::Forked { author, actor, document, seq } = wrong else { return Vec::new() };
    let Some(reader) = fleet.world.node(node).reader() else { return Vec::new() };
    let store = reader.store();
    let own = actor.map(|actor| invalid_signatures(fleet, node, store, &(document.clone(), actor)));
    let own = own.unwrap_or_default();
    if own.is_empty() { forged_proofs(fleet, node, store, document, (*author, *seq)) } else { own }
}

/// Reports forged deltas in a node's stored fork proofs for one document, author and sequence number.
fn forged_proofs(
    fleet: &Fleet<'_>,
    node: usize,
    store: &dyn StoreRead,
    document: &str,
    (author, seq): (usize, u64),
) -> Vec<Finding> {
    let Ok(name) = DocumentName::new(document) else { return Vec::new() };
    let prefix = fleet.oracle.index_of(store, document).document_rows(&name);
    let rows = oracle::rows(store, Table::Forks, &prefix).unwrap_or_default();
    let mut found = Vec::new();
    for (row, value) in rows {
        let Some((actor, proven)) = delta_key(&row) else { continue };
        let Some(key) = author_in(fleet, store, document, actor) else { continue };
        if proven != seq || key != fleet.world.node(author).key {
            continue;
        }
        let Ok(proof) = record::<ForkRecord>(&value, "fork record") else { continue };
        for side in [&proof.first, &proof.second] {
            let Ok(delta) = codec::decode::<Delta>(side, "delta") else { continue };
            let chunks = delta.changes.iter().map(|bytes| bytes.as_slice());
            let run = (document.to_owned(), actor.0);
            let signed = signed(fleet, node, &run, key, chunks, delta.signature.0, Taken::Proof);
            found.extend(signed.and_then(|signed| check_signed(fleet, &signed, key)));
        }
    }
    found
}
