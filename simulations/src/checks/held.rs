//! Checks what each node claims that a member has held (property 19) against that member's store.

use std::collections::BTreeMap;

use starling_crdt::store::Table;
use starling_crdt::store::tables::{DocumentRecord, SpaceIndex, record};
use starling_crdt::view::Reader;

use super::findings::Checked;
use super::fleet::Fleet;
use super::oracle::rows;
use super::properties::confirmation;
use crate::scenario::layout::SHARED;

/// Most nodes whose claims are checked, and most members for each, at one sample.
const CHECKED_MAX: usize = 8;

/// Most documents in one check: those that changed last.
const DOCUMENTS_MAX: usize = 16;

/// What is known of each node.
#[derive(Default)]
pub(crate) struct Held {
    claims: BTreeMap<usize, Claims>,
}

/// What is known of one node.
#[derive(Default)]
struct Claims {
    /// The commit that was last checked, by member.
    checked: BTreeMap<usize, u64>,
    /// A commit by which the node had each statement.
    statements: BTreeMap<Vec<u8>, u64>,
}

impl Held {
    pub(crate) fn check_held(&mut self, fleet: &Fleet<'_>) -> Checked {
        let mut checked = Checked::default();
        let nodes = fleet.plans.len();
        let is_reliable = |node: &usize| {
            let key = fleet.world.node(*node).key;
            fleet.is_honest(*node) && !fleet.loses_disk(*node) && fleet.world.nodes_of(key).count() == 1
        };
        let reliable = Vec::from_iter((0..nodes).filter(is_reliable).take(CHECKED_MAX));
        for (node, member) in reliable.iter().flat_map(|node| reliable.iter().map(|member| (*node, *member)))
        {
            let key = fleet.world.node(member).key;
            let Some(commit) = fleet.world.node(node).held_commit(fleet.spaces[SHARED].id, key) else {
                continue;
            };
            let mut claims = self.claims.remove(&node).unwrap_or_default();
            // An unreadable store is no evidence.
            let lacking = (claims.checked.insert(member, commit) != Some(commit))
                .then(|| lacking(fleet, &mut claims, node, member, commit))
                .flatten();
            self.claims.insert(node, claims);
            if let Some(what) = lacking {
                checked.report(confirmation::not_held(node, member, &what));
            }
        }
        checked
    }
}

/// Describes something that `node` had at `commit`, and that `member` lacks.
fn lacking(
    fleet: &Fleet<'_>,
    claims: &mut Claims,
    node: usize,
    member: usize,
    commit: u64,
) -> Option<String> {
    let [own, theirs] = [fleet.world.node(node).reader()?, fleet.world.node(member).reader()?];
    let index = |reader: &Reader| fleet.oracle.index_of_space(reader.store(), SHARED);
    let table = |reader: &Reader, table: Table| {
        let prefix = SpaceIndex::all(index(reader));
        let found = rows(reader.store(), table, &prefix).ok()?;
        Some(BTreeMap::from_iter(found.into_iter().map(|(key, row)| (key[prefix.len()..].to_vec(), row))))
    };
    let meta = own.store().value(Table::Meta, starling_crdt::store::tables::META_KEY).ok()??;
    let last = record::<starling_crdt::store::tables::MetaRecord>(&meta, "meta record").ok()?.commit;
    for id in table(own, Table::Statements)?.into_keys() {
        claims.statements.entry(id).or_insert(last);
    }
    let statements = table(theirs, Table::Statements)?;
    if claims.statements.iter().any(|(id, since)| *since <= commit && !statements.contains_key(id)) {
        return Some("a statement".to_owned());
    }
    // A fork lowers frontiers.
    table(theirs, Table::Forks).filter(BTreeMap::is_empty)?;
    let space = fleet.spaces[SHARED].id;
    let mut entry = own.changed_before(space, None).ok()?;
    for _ in 0..DOCUMENTS_MAX {
        let (changed, name) = entry?;
        entry = own.changed_before(space, Some((changed, &name))).ok()?;
        let DocumentRecord { heads, deleted, .. } = own.document(space, &name).ok()?;
        let of = [name.as_str().as_bytes(), &[0]].concat();
        let held = fleet.oracle.frontiers(theirs.store(), &of).ok()?;
        // The member may have pruned a deletion since.
        let may_be_pruned = fleet.retention.is_on() && (deleted || held.is_empty());
        let mut tips = fleet.oracle.frontiers(own.store(), &of).ok()?.into_iter();
        let is_lacking = tips.any(|(chain, seq, hash)| {
            // An erasure or a prune may have taken the change from the member since.
            heads.iter().any(|head| head.0 == hash && !fleet.retention.has_held(member, &name, head))
                && !held.iter().any(|(other, last, _)| *other == chain && *last >= seq)
        });
        if changed <= commit && is_lacking && !may_be_pruned {
            return Some(format!("a change to {name}"));
        }
    }
    None
}
