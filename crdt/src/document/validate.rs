//! The validator, which checks a change against its causal past.
//!
//! The verdict depends only on the change and its causal past, so all nodes agree regardless of arrival order.
//! Automerge can apply the accepted changes in any causal order and batching, and the result is always the same
//! document, with a loadable file. Each rule has a [`RejectionReason`].
//!
//! Stateless rules are in `chunk` and `canonical`, and document size limits are in `capacity`.

use super::apply::RejectionReason;
use super::digest;
use super::index::{
    ActorRef, ChangeRef, Clock, Effect, Index, Kind, Mark, NONE, NewChange, Object, ObjectRef, Op, OpRef,
    ROOT,
};
use super::origin::Origin;
use super::tag::Tag;
use crate::base::limits::{COUNTER_START_MAX, COUNTER_STEP_MAX, DOCUMENT_DEPTH_MAX, OP_COUNTER_MAX};
use crate::history::chunk::{Action, ChangeChunk, Key, NonCanonical, OpId, Operation, Operations, Scalar};

/// Validates a parsed change and adds it to the index. On failure the index is unchanged.
pub(super) fn admit(index: &mut Index, chunk: &ChangeChunk, bytes: &[u8]) -> Result<(), RejectionReason> {
    check(index, chunk, bytes, |_, _| ()).map(|valid| valid.commit(index, chunk))
}

/// A valid change whose operations are in the index, but which is not yet in its graph.
#[must_use]
pub(super) struct Valid {
    pub(super) mark: Mark,
    clock: Clock,
    start_op: u32,
}

/// The first step of [`admit`]. Calls `each` with every operation, as soon as that is the index's last.
pub(super) fn check<'a>(
    index: &mut Index,
    chunk: &ChangeChunk,
    bytes: &'a [u8],
    each: impl FnMut(&Index, &Operation<'a, '_>),
) -> Result<Valid, RejectionReason> {
    let dependencies = &chunk.dependencies;
    if let Some(missing) = dependencies.iter().find(|hash| !index.can_follow(hash)) {
        return Err(RejectionReason::Dependency(*missing));
    }
    // The clock omits dependencies on retired actors (see `snapshot`). That is safe because the horizon covers them,
    // and a trimmed document only accepts changes whose past includes the horizon.
    let clock = index.past(dependencies);
    if index.base().is_some_and(|base| !clock.includes(&base.horizon)) {
        // This rejection is not final: the caller retries from an older snapshot or the whole history.
        return Err(RejectionReason::Dependency(index.node(0).hash));
    }
    let start_op = check_sequence(index, chunk)?;
    let mut operations = chunk.operations(bytes).map_err(malformed)?;
    let mark = index.mark();
    let actor = index.intern_actor(chunk.actor);
    let actors = operations.actors().iter().map(|actor| index.actor(*actor)).collect();
    let mut checker = Checker { index, clock: &clock, actor, actors, start_op, first: None };
    if let Err(reason) = checker.all(&mut operations, each) {
        index.reset(mark);
        return Err(reason);
    }
    Ok(Valid { mark, clock, start_op })
}

impl Valid {
    /// The second step of [`admit`].
    pub(super) fn commit(self, index: &mut Index, chunk: &ChangeChunk) {
        let new = NewChange {
            hash: chunk.hash,
            actor: chunk.actor,
            seq: chunk.seq,
            start_op: self.start_op,
            dependencies: &chunk.dependencies,
            deletion: chunk.deletes(),
            origin: Origin::parse(chunk.message.as_deref()),
            tag: Tag::parse(chunk.message.as_deref()),
            time: chunk.time,
            bytes: chunk.bytes,
        };
        index.commit(&new, self.mark, self.clock);
    }
}

/// Never reached for a change that passed [`super::canonical`].
fn malformed(_: NonCanonical) -> RejectionReason {
    RejectionReason::Malformed
}

/// Checks a change's sequence number and operation counters, and returns its first counter.
fn check_sequence(index: &Index, change: &ChangeChunk) -> Result<u32, RejectionReason> {
    // An actor's first change depends on none of its own changes. A later one depends on exactly the previous one.
    let this_op = index.seqs_of_actor(change.actor, &change.dependencies);
    let follows = match this_op.as_slice() {
        [] => change.seq == 1,
        [last] => change.seq == last + 1,
        _ => false,
    };
    if !follows {
        return Err(RejectionReason::Sequence);
    }
    if index.tip(change.actor).map_or(0, |tip| tip.seq) >= change.seq {
        return Err(RejectionReason::Fork);
    }
    let past_max = change.dependencies.iter().filter_map(|hash| index.max_op(hash)).max().unwrap_or(0);
    let start_op = u32::try_from(change.start_op).map_err(|_| RejectionReason::StartOp)?;
    let end = change.start_op + change.ops;
    if start_op != past_max + 1 || end >= OP_COUNTER_MAX {
        return Err(RejectionReason::StartOp);
    }
    Ok(start_op)
}

struct Checker<'a> {
    index: &'a mut Index,
    clock: &'a Clock,
    actor: ActorRef,
    /// The change's actor list, in order; `None` for an actor that has not written to this document.
    actors: Vec<Option<ActorRef>>,
    start_op: u32,
    /// Position in the index of the change's first operation. Set when that operation is checked.
    first: Option<OpRef>,
}

impl Checker<'_> {
    fn all<'a>(
        &mut self,
        operations: &mut Operations<'a>,
        mut each: impl FnMut(&Index, &Operation<'a, '_>),
    ) -> Result<(), RejectionReason> {
        while let Some(op) = operations.next().map_err(malformed)? {
            self.op(&op)?;
            each(self.index, &op);
        }
        Ok(())
    }

    fn op(&mut self, op: &Operation<'_, '_>) -> Result<(), RejectionReason> {
        let this_op = self.index.next_op();
        let first = *self.first.get_or_insert(this_op);
        let counter = self.start_op + (this_op - first);
        let object = self.object(op.object)?;
        let holder = self.index.object(object);
        let (effect, makes) = effect(op.action)?;
        let key = self.key(op, object, holder.kind, this_op)?;
        if holder.kind == Kind::Text {
            check_text(op, effect)?;
        }
        let made = match makes {
            None => None,
            Some(kind) => Some(Object { kind, depth: deeper(holder.depth)?, maker: this_op }),
        };
        let replaced = self.check_predecessors(op, object, key, effect, counter)?;
        // The merge rules need the element that an insertion follows, and for any other operation the previous value.
        let link = match op.key {
            Key::Element(anchor) if op.insert => self.resolve(anchor).unwrap_or(NONE),
            _ => replaced,
        };
        let change = self.index.changes() as ChangeRef;
        let content = digest::of_action(op.action);
        let op = Op { object, key, effect, insert: op.insert, change, link, previous: NONE, content };
        self.index.push_op(op, made);
        Ok(())
    }

    /// The operation with this id, if it lies in the causal past or earlier in this change.
    fn resolve(&self, id: OpId) -> Option<OpRef> {
        let counter = u32::try_from(id.counter).ok()?;
        let actor = *self.actors.get(id.actor)?.as_ref()?;
        if actor == self.actor && counter >= self.start_op {
            let place = self.first?.checked_add(counter - self.start_op)?;
            return (place < self.index.next_op()).then_some(place);
        }
        self.index.find(actor, counter).filter(|op| self.index.covers(self.clock, self.index.op(*op).change))
    }

    fn object(&self, object: Option<OpId>) -> Result<ObjectRef, RejectionReason> {
        let Some(id) = object else { return Ok(ROOT) };
        let op = self.resolve(id).ok_or(RejectionReason::UnknownObject)?;
        self.index.made(op).filter(|_| !self.index.is_stub(op)).ok_or(RejectionReason::UnknownObject)
    }

    /// Validates an operation's key and converts it to the index's form: an interned field name, or the operation that
    /// inserted the element.
    fn key(
        &mut self,
        op: &Operation<'_, '_>,
        object: ObjectRef,
        kind: Kind,
        this_op: OpRef,
    ) -> Result<u32, RejectionReason> {
        match (op.key, kind) {
            (Key::Member(name), Kind::Map) if !op.insert => Ok(self.index.intern(name)),
            (Key::Head, Kind::List | Kind::Text) if op.insert => Ok(this_op),
            (Key::Element(id), Kind::List | Kind::Text) => {
                let element = self.resolve(id).ok_or(RejectionReason::UnknownElement)?;
                let found = self.index.op(element);
                if found.object != object || !found.insert {
                    return Err(RejectionReason::UnknownElement);
                }
                Ok(if op.insert { this_op } else { element })
            }
            _ => Err(RejectionReason::KeyKind),
        }
    }

    /// Validates the predecessors. Returns the value at the key before this change, or [`NONE`].
    fn check_predecessors(
        &mut self,
        op: &Operation<'_, '_>,
        object: ObjectRef,
        key: u32,
        effect: Effect,
        counter: u32,
    ) -> Result<OpRef, RejectionReason> {
        let needed = matches!(effect, Effect::Delete | Effect::Increment);
        if (op.insert && !op.predecessors.is_empty()) || (needed && op.predecessors.is_empty()) {
            return Err(RejectionReason::Predecessor);
        }
        let mut counters = 0;
        let mut last = None;
        let mut replaced = NONE;
        for id in op.predecessors {
            // Predecessors are sorted, so duplicates are adjacent.
            if last == Some(id) || id.counter >= u64::from(counter) {
                return Err(RejectionReason::Predecessor);
            }
            last = Some(id);
            let value = self.resolve(*id).ok_or(RejectionReason::Predecessor)?;
            let found = self.index.op(value);
            // A predecessor must be a value at the same object and key, whose contents no snapshot has dropped.
            if found.object != object
                || found.key != key
                || !found.effect.is_value()
                || self.index.is_stub(value)
            {
                return Err(RejectionReason::Predecessor);
            }
            counters += usize::from(found.effect == Effect::Counter);
            // If this change wrote the predecessor too, follow its link to the value from before the change.
            let is_own = self.first.is_some_and(|first| value >= first);
            replaced = if is_own && !found.insert { found.link } else { value };
            self.index.push_predecessor(value);
        }
        if effect == Effect::Increment && counters == 0 {
            return Err(RejectionReason::NoCounter);
        }
        Ok(replaced)
    }
}

fn deeper(depth: u8) -> Result<u8, RejectionReason> {
    let deeper = depth.checked_add(1).filter(|depth| usize::from(*depth) <= DOCUMENT_DEPTH_MAX);
    deeper.ok_or(RejectionReason::TooDeep)
}

fn within(number: i64, bound: i64) -> bool {
    number.unsigned_abs() <= bound.unsigned_abs()
}

/// Validates an action. Returns its effect and the kind of object it creates, if any.
fn effect(action: Action<'_>) -> Result<(Effect, Option<Kind>), RejectionReason> {
    match action {
        Action::MakeMap => Ok((Effect::Make, Some(Kind::Map))),
        Action::MakeList => Ok((Effect::Make, Some(Kind::List))),
        Action::MakeText => Ok((Effect::Make, Some(Kind::Text))),
        Action::Delete => Ok((Effect::Delete, None)),
        Action::Increment(by) if !within(by, COUNTER_STEP_MAX) => Err(RejectionReason::CounterRange),
        Action::Increment(_) => Ok((Effect::Increment, None)),
        Action::Put(Scalar::Counter(start)) if !within(start, COUNTER_START_MAX) => {
            Err(RejectionReason::CounterRange)
        }
        Action::Put(Scalar::Counter(_)) => Ok((Effect::Counter, None)),
        Action::Put(Scalar::Float(number)) if !number.is_finite() => Err(RejectionReason::NotFinite),
        Action::Put(_) => Ok((Effect::Scalar, None)),
        Action::Unsupported => Err(RejectionReason::Unsupported),
    }
}

/// A text allows only single-character insertions and deletions, so that its positions count characters.
fn check_text(op: &Operation<'_, '_>, effect: Effect) -> Result<(), RejectionReason> {
    let fits = match op.action {
        Action::Put(Scalar::Text(text)) => op.insert && text.chars().count() == 1,
        _ => effect == Effect::Delete && !op.insert,
    };
    if fits { Ok(()) } else { Err(RejectionReason::NotText) }
}
