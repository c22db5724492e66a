//! Removes from a snapshot what an erasure must not leave: all that one version of the document no longer shows.
//!
//! A snapshot keeps some dead operations for the merge rules. The scrub keeps their IDs and links, and blanks the rest:
//!
//! - A scalar becomes null, and every character but a newline becomes the same one.
//! - Field names, amounts and digests go through a key that is then discarded. Equal ones stay equal.
//!
//! The merge rules read digests, so the result may differ from the original. It is then refused, and the document must
//! be settled first. Change hashes stay, because heads, frontiers and ETags need them.

mod preview;
mod shown;

use std::collections::{BTreeMap, BTreeSet};

use self::shown::Shown;
use super::{Compactor, KeptAction, KeptKey, Snapshot};
use crate::base::codec::Signable;
use crate::base::id::ChangeHash;
use crate::document::index::{ChangeRef, Effect, Index, Kind, NONE, OpRef};
use crate::document::merge::Scope;
use crate::document::{Document, digest};
use crate::history::chunk::{Action, Scalar};

const BLANK: &str = "\u{fffd}";

/// Random bytes that are used for one prune, and never stored.
#[derive(Clone, Copy)]
pub(crate) struct ScrubKey(pub(crate) [u64; 2]);

impl std::fmt::Debug for ScrubKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("ScrubKey")
    }
}

impl ScrubKey {
    fn hide(self, bytes: &[u8]) -> u64 {
        let hash = Signable::new("starling/scrub").number(self.0[0]).number(self.0[1]).bytes(bytes).hash();
        u64::from_be_bytes(std::array::from_fn(|at| hash[at]))
    }
}

/// The reason why a snapshot cannot be scrubbed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unscrubbed {
    /// A change outside the horizon has not seen the erased version. A later snapshot will include it.
    Concurrent,
    /// The value or a conflict depends on what the scrub removes.
    Unsettled,
}

impl Snapshot {
    /// Scrubs everything in the version `erased` that it does not show. `later` holds the dependencies of the changes
    /// that follow this snapshot.
    pub(crate) fn scrub(
        &self,
        erased: &Self,
        later: &[Vec<ChangeHash>],
        key: ScrubKey,
    ) -> Result<Self, Unscrubbed> {
        let scrubbed = self.blank(erased, later, key)?;
        let contents = scrubbed.contents();
        if contents.is_some() && contents == self.contents() {
            Ok(scrubbed)
        } else {
            Err(Unscrubbed::Unsettled)
        }
    }

    fn blank(&self, erased: &Self, later: &[Vec<ChangeHash>], key: ScrubKey) -> Result<Self, Unscrubbed> {
        let upcoming = later.iter().map(Vec::as_slice);
        let trimmed = Compactor::resume(self).and_then(|all| all.snapshot_of_all(upcoming));
        let mut snapshot = trimmed.ok_or(Unscrubbed::Unsettled)?;
        let index = &Index::restore(&snapshot, Default::default()).ok_or(Unscrubbed::Unsettled)?;
        let scope = &Scope::with_dead(index, None);
        let tips = erased.floor().tips;
        let is_erased = Vec::from_iter(
            snapshot.changes.iter().map(|it| tips.get(&it.actor).is_some_and(|tip| it.seq <= tip.seq)),
        );
        let changes = || (0..).zip(&snapshot.changes);
        let past = index.clock(changes().filter(|(at, _)| is_erased[*at as usize]).map(|(at, _)| at));
        let is_behind = |at: ChangeRef| is_erased[at as usize] || !scope.clock(at).includes(&past);
        if changes().any(|(at, change)| !change.in_horizon && is_behind(at)) {
            return Err(Unscrubbed::Concurrent);
        }
        let shown = Document::restore(erased).and_then(|version| Shown::of(&version));
        let shown = shown.ok_or(Unscrubbed::Unsettled)?.in_index(scope, &past);
        let is_dead = |op: OpRef| index.covers(&past, scope.change(op)) && !shown.contains(&op);
        let is_value = |op: &OpRef| index.op(*op).effect != Effect::Delete;
        let name = |op: OpRef| {
            let op = index.op(op);
            (index.object(op.object).kind == Kind::Map).then(|| index.name(op.key))
        };
        let altered = altered_objects(&snapshot, index, is_dead);
        let live = || (0..index.next_op()).filter(|op| is_value(op) && !is_dead(*op));
        let names = BTreeSet::from_iter(live().filter_map(name));
        // A value that is still there is no secret, and must stay equal to its dead copies.
        let is_secret =
            |op: OpRef| is_dead(op) || (index.covers(&past, scope.change(op)) && altered.contains(&op));
        let digests = BTreeSet::from_iter(
            live().filter(|op| !is_secret(*op)).map(|op| (name(op), index.op(op).content)),
        );
        for (op, kept) in (0..).zip(snapshot.changes.iter_mut().flat_map(|change| &mut change.ops)) {
            if let Some(name) = name(op).filter(|name| !names.contains(name)) {
                kept.key = KeptKey::Member(format!("{:016x}", key.hide(name.as_bytes())));
            }
            if !is_value(&op) || !is_secret(op) {
                continue;
            }
            let found = index.op(op);
            if index.object(found.object).kind == Kind::Text && found.effect == Effect::Scalar {
                let blank = if digest::to_ascii(kept.content) == b'\n' { "\n" } else { BLANK };
                kept.action = KeptAction::Text(blank.to_owned());
                kept.content = digest::of_action(Action::Put(Scalar::Text(blank)));
                continue;
            }
            if found.effect == Effect::Scalar {
                kept.action = KeptAction::Null;
            }
            if !digests.contains(&(name(op), kept.content)) {
                let is_amount = matches!(found.effect, Effect::Counter | Effect::Increment);
                // Automerge adds up the amounts.
                kept.content = key.hide(&kept.content.to_be_bytes()) >> if is_amount { 32 } else { 0 };
            }
        }
        Ok(snapshot)
    }
}

/// The objects whose digests cover initial contents that are now dead or dropped.
fn altered_objects(snapshot: &Snapshot, index: &Index, is_dead: impl Fn(OpRef) -> bool) -> BTreeSet<OpRef> {
    let mut digests = BTreeMap::new();
    for (at, kept) in (0..).zip(snapshot.ops()) {
        let op = index.op(at);
        let content = match kept.action {
            KeptAction::Make(Kind::Map) => digest::of_action(Action::MakeMap),
            KeptAction::Make(Kind::List) => digest::of_action(Action::MakeList),
            KeptAction::Make(Kind::Text) => digest::of_action(Action::MakeText),
            _ => op.content,
        };
        digests.extend((op.effect == Effect::Make).then_some((at, content)));
        let holder = index.object(op.object);
        let name = if holder.kind == Kind::Map { index.name(op.key) } else { "" };
        let word = digest::of_member(name, holder.depth, content);
        let mut maker = holder.maker;
        while maker != NONE && index.op(maker).change == op.change && !is_dead(at) {
            digests.entry(maker).and_modify(|digest| *digest = digest::fold(*digest, word));
            maker = index.object(index.op(maker).object).maker;
        }
    }
    digests.into_iter().filter(|(op, digest)| index.op(*op).content != *digest).map(|(op, _)| op).collect()
}
