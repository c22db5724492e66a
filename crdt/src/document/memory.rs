//! Estimates the memory of a parsed edit. `Edit::weight` is far lower for small maps, and cannot change, because it
//! also limits input.

use super::{Edit, Json, PatchStep};

/// A B-tree allocates a node for eleven entries at once.
const MAP_BYTES: usize = 11 * size_of::<(String, Json)>();

/// Estimated memory of an edit, in bytes.
#[must_use]
pub fn edit_bytes(edit: &Edit) -> usize {
    let maps = match edit {
        Edit::Put { value, .. }
        | Edit::Set { value, .. }
        | Edit::Insert { value, .. }
        | Edit::Merge { patch: value, .. } => maps(value),
        Edit::Patch(patch) => patch.steps().iter().map(maps_of_step).sum(),
        _ => 0,
    };
    edit.estimated_size() + maps * MAP_BYTES
}

fn maps_of_step(step: &PatchStep) -> usize {
    match step {
        PatchStep::Add { value, .. } | PatchStep::Replace { value, .. } | PatchStep::Test { value, .. } => {
            maps(value)
        }
        _ => 0,
    }
}

fn maps(value: &Json) -> usize {
    match value {
        Json::Map(fields) => 1 + fields.values().map(maps).sum::<usize>(),
        Json::List(items) => items.iter().map(maps).sum(),
        _ => 0,
    }
}
