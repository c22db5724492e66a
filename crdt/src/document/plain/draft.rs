//! Builds the operations of one change on the fast path, which edits map fields without an automerge document. It
//! updates the fast path's copy of the fields to match.

use std::collections::BTreeMap;

use automerge::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use automerge::{ActorId, ObjType, ScalarValue};

use super::{Member, Members, Value};
use crate::base::id::Actor;
use crate::base::limits::{CHANGE_OPS_MAX, COUNTER_STEP_MAX};
use crate::document::bridge;
use crate::document::edit::patched;
use crate::document::json::Json;
use crate::document::write::intermediate_value;

/// A change under construction. A method returns `None` if the edit needs the full document.
pub(super) struct Draft {
    actor: ActorId,
    /// The largest operation counter so far.
    last: u64,
    operations: Vec<Op>,
}

impl Draft {
    /// Starts a change by `actor` whose operation counters follow `last`.
    pub(super) fn new(actor: Actor, last: u32) -> Self {
        Self { actor: bridge::actor_id(actor), last: u64::from(last), operations: Vec::new() }
    }

    pub(super) fn operations(self) -> Vec<Op> {
        self.operations
    }

    fn push(&mut self, action: OpType, obj: &ObjectId, key: Key, before: Option<&OpId>) -> Option<OpId> {
        if self.operations.len() as u64 >= CHANGE_OPS_MAX {
            return None;
        }
        let insert = matches!(key, Key::Seq(_));
        self.operations.push(Op {
            action,
            obj: obj.clone(),
            key,
            pred: before.cloned().into_iter().collect(),
            insert,
        });
        self.last += 1;
        Some(OpId(self.last, self.actor.clone()))
    }

    /// Updates a map's fields to match `wanted`.
    pub(super) fn change_members(
        &mut self,
        map: &ObjectId,
        members: &mut Members,
        wanted: &BTreeMap<String, Json>,
    ) -> Option<()> {
        let gone: Vec<String> = members.keys().filter(|key| !wanted.contains_key(*key)).cloned().collect();
        let mut gone = gone.into_iter().peekable();
        for (key, value) in wanted {
            while let Some(before) = gone.next_if(|gone| gone < key) {
                self.remove_member(map, members, &before)?;
            }
            self.change_member(map, members, key, value)?;
        }
        gone.try_for_each(|key| self.remove_member(map, members, &key))
    }

    /// Applies a JSON Merge Patch to a map's fields.
    pub(super) fn patch_members(
        &mut self,
        map: &ObjectId,
        members: &mut Members,
        changes: &BTreeMap<String, Json>,
    ) -> Option<()> {
        changes.iter().try_for_each(|(key, change)| match (change, members.get_mut(key)) {
            (Json::Null, None) => Some(()),
            (Json::Null, Some(_)) => self.remove_member(map, members, key),
            (Json::Map(inner), Some(Member { id, value: Value::Map(below) })) => {
                self.patch_members(&ObjectId::Id(id.clone()), below, inner)
            }
            _ => self.change_member(map, members, key, &patched(None, change)),
        })
    }

    /// Removes a field, which must exist.
    pub(super) fn remove_member(&mut self, map: &ObjectId, members: &mut Members, key: &str) -> Option<()> {
        let gone = members.remove(key)?;
        self.push(OpType::Delete, map, Key::Map(key.into()), Some(&gone.id)).map(|_| ())
    }

    /// Updates one field to match `wanted`.
    pub(super) fn change_member(
        &mut self,
        map: &ObjectId,
        members: &mut Members,
        key: &str,
        wanted: &Json,
    ) -> Option<()> {
        let Some(member) = members.get_mut(key) else {
            let member = self.write_value(map, key, None, wanted)?;
            members.insert(key.to_owned(), member);
            return Some(());
        };
        match (&mut member.value, wanted) {
            (Value::Map(inner), Json::Map(wanted)) => {
                return self.change_members(&ObjectId::Id(member.id.clone()), inner, wanted);
            }
            // The full document rejects this edit, and supplies the error.
            (Value::Scalar(Json::Counter(count)), Json::Counter(wanted))
                if count.abs_diff(*wanted) > COUNTER_STEP_MAX.unsigned_abs() =>
            {
                return None;
            }
            (Value::Scalar(value), wanted) if value == wanted => return Some(()),
            // Changing one needs the IDs of its elements, which are not tracked.
            (Value::Sequence(text), Json::List(_) | Json::Text(_)) => {
                return (*text.as_ref()? == wanted.to_text()).then_some(());
            }
            _ => {}
        }
        self.replace(map, key, member, wanted)
    }

    /// Replaces a field's value as a whole.
    pub(super) fn replace(
        &mut self,
        map: &ObjectId,
        key: &str,
        member: &mut Member,
        wanted: &Json,
    ) -> Option<()> {
        // Automerge may skip a write of a counter or an equal value, so the full document writes another in between.
        // The fast path must produce the same operations.
        if let Value::Scalar(old) = &member.value
            && let Some(intermediate_value) = intermediate_value(old, wanted)
        {
            *member = self.write_value(map, key, Some(&member.id), &intermediate_value)?;
        }
        *member = self.write_value(map, key, Some(&member.id), wanted)?;
        Some(())
    }

    /// Adds to a field, which must be a counter.
    pub(super) fn increment(
        &mut self,
        map: &ObjectId,
        key: &str,
        member: &mut Member,
        by: i64,
    ) -> Option<()> {
        let Value::Scalar(Json::Counter(count)) = &mut member.value else { return None };
        *count = count.checked_add(by)?;
        if by != 0 {
            self.push(OpType::Increment(by), map, Key::Map(key.into()), Some(&member.id))?;
        }
        Some(())
    }

    /// Writes a whole value to a field, with `before` as its predecessor.
    fn write_value(
        &mut self,
        map: &ObjectId,
        key: &str,
        before: Option<&OpId>,
        value: &Json,
    ) -> Option<Member> {
        let id = self.push(action(value)?, map, Key::Map(key.into()), before)?;
        let value = self.fill(&id, value)?;
        Some(Member { id, value })
    }

    /// Writes the contents of a newly created value. Recursion is bounded by its depth, which was already checked.
    fn fill(&mut self, id: &OpId, value: &Json) -> Option<Value> {
        let made = || ObjectId::Id(id.clone());
        match value {
            Json::Map(members) => {
                let map = made();
                let members = members
                    .iter()
                    .map(|(key, value)| Some((key.clone(), self.write_value(&map, key, None, value)?)));
                members.collect::<Option<_>>().map(Value::Map)
            }
            Json::List(items) => {
                let list = made();
                let mut before = ElementId::Head;
                for item in items {
                    let element = self.push(action(item)?, &list, Key::Seq(before), None)?;
                    self.fill(&element, item)?;
                    before = ElementId::Id(element);
                }
                Some(Value::Sequence(Some(value.to_text())))
            }
            Json::Text(text) => {
                let text_made = made();
                let mut before = ElementId::Head;
                for character in text.chars() {
                    let action = OpType::Put(ScalarValue::Str(String::from(character).into()));
                    before = ElementId::Id(self.push(action, &text_made, Key::Seq(before), None)?);
                }
                Some(Value::Sequence(Some(value.to_text())))
            }
            scalar => Some(Value::Scalar(scalar.clone())),
        }
    }
}

/// The action that creates a value. Its contents need further operations.
fn action(value: &Json) -> Option<OpType> {
    Some(match value {
        Json::Map(_) => OpType::Make(ObjType::Map),
        Json::List(_) => OpType::Make(ObjType::List),
        Json::Text(_) => OpType::Make(ObjType::Text),
        scalar => OpType::Put(bridge::scalar(scalar)?),
    })
}
