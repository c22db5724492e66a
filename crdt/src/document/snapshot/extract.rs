//! Assembles a snapshot from the operations that `prune` chose to keep, and the changes that the validator and the
//! merge rules still need.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::prune::{Keep, Pruned};
use super::{KeptAction, KeptChange, KeptKey, KeptOp, KeptRaces, Snapshot};

use crate::document::conflicts::DeletionConflict;
use crate::document::index::{ChangeRef, Clock, Effect, Index, Kind, NONE, OpRef};
use crate::document::merge::Scope;
use crate::document::tag::Settlement;
use crate::history::Frontier;
use crate::store::tables::FrontierRecord;

/// The new position of each kept change or operation.
struct Positions(Vec<Option<u32>>);

impl Positions {
    fn new(kept: impl Iterator<Item = bool>) -> Self {
        let mut next = 0..;
        Self(kept.map(|is_kept| if is_kept { next.next() } else { None }).collect())
    }

    fn of(&self, old: u32) -> Option<u32> {
        *self.0.get(old as usize)?
    }
}

struct Extraction<'a> {
    scope: Scope<'a>,
    pruned: &'a Pruned,
    changes: Positions,
    ops: Positions,
}

/// Builds the snapshot that `pruned` describes. `actions` returns the action of each operation of a change.
pub(super) fn snapshot(
    index: &Index,
    horizon: &Clock,
    pruned: &Pruned,
    actions: impl Fn(ChangeRef) -> Option<Vec<KeptAction>>,
) -> Option<Snapshot> {
    let scope = Scope::with_dead(index, None);
    let mut kept = needed_changes(&scope, horizon, pruned);
    let retired = keep_tips(index, horizon, &mut kept);
    let extraction = Extraction {
        changes: Positions::new((0..index.changes() as ChangeRef).map(|change| kept.contains(&change))),
        ops: Positions::new(pruned.keep.iter().map(|keep| *keep != Keep::Nothing)),
        scope,
        pruned,
    };
    // For each change, the nearest kept ones in its past, itself included.
    let mut nearest = Vec::<Rc<[ChangeRef]>>::new();
    let mut changes = Vec::new();
    for change in 0..index.changes() as ChangeRef {
        let below = match index.dependencies(change) {
            [only] => nearest[*only as usize].clone(),
            // The change and its dependencies are all kept, so skip `latest`. It needs clocks, and only serves to
            // shorten the lists that dropped changes pass on.
            several if several.iter().chain([&change]).all(|one| extraction.changes.of(*one).is_some()) => {
                several.into()
            }
            several => extraction
                .scope
                .latest(several.iter().flat_map(|one| nearest[*one as usize].iter().copied()).collect())
                .into(),
        };
        if extraction.changes.of(change).is_none() {
            nearest.push(below);
            continue;
        }
        nearest.push([change].into());
        let ops =
            index.ops_of(change).zip(actions(change)?).filter(|(op, _)| extraction.ops.of(*op).is_some());
        changes.push(KeptChange {
            in_horizon: index.covers(horizon, change),
            dependencies: below.iter().filter_map(|change| extraction.changes.of(*change)).collect(),
            ops: ops.map(|(op, action)| extraction.op(op, action)).collect::<Option<_>>()?,
            ..index.kept_change(change)
        });
    }
    for (settlement, change) in index.settlements() {
        if let Some(position) = extraction.changes.of(change) {
            changes[position as usize].settlements.insert(settlement);
        }
    }
    Some(Snapshot {
        rules: super::SNAPSHOT_RULES,
        held: *index.held(),
        latest_time: index.latest_time(),
        changes,
        has_branches: false,
        retired,
    })
}

/// Adds to `kept` each actor's last change within the horizon and all its later changes. An actor is retired instead if
/// all its changes are within the horizon and none is needed. Returns all retired actors.
fn keep_tips(index: &Index, horizon: &Clock, kept: &mut BTreeSet<ChangeRef>) -> Frontier {
    // The heads of the horizon are always needed, to check that a new change has seen it. `is_inner` marks the rest.
    let mut is_inner = vec![false; index.changes()];
    for change in (0..index.changes() as ChangeRef).filter(|change| index.covers(horizon, *change)) {
        index.dependencies(change).iter().for_each(|below| is_inner[*below as usize] = true);
    }
    let mut retired = index.base().map(|base| base.retired.clone()).unwrap_or_default();
    for changes in index.changes_by_actor() {
        let (within, outside) =
            changes.split_at(changes.partition_point(|change| index.covers(horizon, *change)));
        kept.extend(outside);
        let Some(&last) = within.last() else { continue };
        let KeptChange { actor, seq, hash, .. } = index.kept_change(last);
        if outside.is_empty() && is_inner[last as usize] && !within.iter().any(|change| kept.contains(change))
        {
            retired.insert(actor, FrontierRecord { seq, hash });
        } else {
            retired.remove(&actor);
            kept.insert(last);
        }
    }
    retired
}

/// The changes that the kept operations and the merge rules refer to.
fn needed_changes(scope: &Scope<'_>, horizon: &Clock, pruned: &Pruned) -> BTreeSet<ChangeRef> {
    let index = scope.index;
    // Every later change has seen the horizon, so only the latest of its deletions can still matter.
    let (within, outside): (Vec<_>, Vec<_>) =
        index.deletions().partition(|change| index.covers(horizon, *change));
    let deletions = scope.latest(within.into_iter().collect()).into_iter().chain(outside);
    let mut kept: BTreeSet<ChangeRef> = deletions.chain(DeletionConflict::deciding_changes(scope)).collect();
    let mut values = BTreeSet::new();
    let has_settlements = index.settlements().next().is_some();
    for (op, keep) in (0..).zip(&pruned.keep).filter(|(_, keep)| **keep != Keep::Nothing) {
        kept.insert(scope.change(op));
        let is_needed = |edit: &ChangeRef| *keep == Keep::Whole && !pruned.old_edits.contains(&(op, *edit));
        kept.extend(scope.last_edits(op).filter(is_needed));
        values.extend(has_settlements.then(|| scope.short_id(op)));
    }
    let applies = |settlement: &Settlement| match settlement {
        Settlement::Document => true,
        Settlement::Sequence(value) | Settlement::Discard(value) => values.contains(value),
    };
    kept.extend(index.settlements().filter(|(settlement, _)| applies(settlement)).map(|(_, change)| change));
    kept
}

impl Extraction<'_> {
    fn op(&self, op: OpRef, action: KeptAction) -> Option<KeptOp> {
        let index = self.scope.index;
        let pruned = self.pruned;
        let found = index.op(op);
        let is_stub = pruned.keep[op as usize] == Keep::Stub;
        let holder = index.object(found.object);
        let has_races = !is_stub && matches!(found.effect, Effect::Make | Effect::Counter);
        // `sums` holds the increments that absorbed dropped ones, and `anchors` the insertions that must follow another
        // element. `races` stores the flags for concurrent edits, which may stem from dropped operations.
        Some(KeptOp {
            counter: u32::try_from(index.id(op).0).ok()?,
            holder: if holder.maker == NONE { None } else { Some(self.ops.of(holder.maker)?) },
            key: match holder.kind {
                Kind::Map => KeptKey::Member(index.name(found.key).to_owned()),
                _ if found.insert => KeptKey::Insert,
                _ => KeptKey::Element(self.ops.of(found.key)?),
            },
            action: if is_stub && found.effect == Effect::Scalar { KeptAction::Null } else { action },
            content: pruned.sums.get(&op).copied().unwrap_or(found.content),
            predecessors: pruned
                .predecessors
                .range((op, 0)..=(op, NONE))
                .filter_map(|(_, value)| self.ops.of(*value))
                .collect(),
            link: self.ops.of(pruned.anchors.get(&op).copied().unwrap_or(found.link)),
            races: (has_races && !index.is_stub(op)).then(|| {
                Box::new(KeptRaces {
                    raced: pruned.raced.contains(&op),
                    edits: self.scope.last_edits(op).filter_map(|edit| self.changes.of(edit)).collect(),
                    ..index.kept_races(op)
                })
            }),
        })
    }
}
