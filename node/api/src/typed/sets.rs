//! Writes the edit of a set so that it merges as additions and removals, although the node sees a list.

use std::collections::HashSet;
use std::ptr;

use serde_json::Value;

/// The lists in a value that were serialised from sets, by address.
#[derive(Default)]
pub(super) struct KnownSets(HashSet<*const Value>);

impl KnownSets {
    /// `marked` is the same value with [`Sets::Marked`](super::strict::Sets::Marked).
    pub(super) fn find(value: &Value, marked: &Value) -> Self {
        let mut found = Self::default();
        let mut pending = vec![(value, marked)];
        while let Some((value, marked)) = pending.pop() {
            match (value, marked) {
                (Value::Object(fields), _) => {
                    pending.extend(fields.iter().map(|(key, field)| (field, &marked[key])))
                }
                (Value::Array(elements), Value::Array(marked)) => {
                    if marked.len() > elements.len() {
                        found.0.insert(value);
                    }
                    pending.extend(elements.iter().zip(marked));
                }
                _ => {}
            }
        }
        found
    }

    pub(super) fn contains(&self, list: &Value) -> bool {
        self.0.contains(&ptr::from_ref(list))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Orders a set's members. Those that stay come with their stored place. `in_stored` has the places that were read.
///
/// No member moves, and one that is stored twice stays so, because either change could undo a concurrent edit. A new
/// member avoids the places of removed ones, where the node would take it for a replacement, of which only one can win.
pub(super) fn arrange(
    stored: &[Value],
    in_stored: &[Option<usize>],
    members: Vec<(Option<usize>, Value)>,
) -> Value {
    let read: HashSet<_> = in_stored.iter().flatten().collect();
    let wanted: HashSet<_> = members.iter().map(|(_, member)| member).collect();
    let repeated = |(place, member): (usize, &Value)| {
        (!read.contains(&place) && wanted.contains(member)).then(|| member.clone())
    };
    let mut kept = Vec::from_iter(stored.iter().enumerate().map(repeated));
    // Gap `n` lies before place `n`.
    let mut added = Vec::new();
    let mut next_gap = 0;
    for (place, member) in members {
        match place {
            Some(place) => (kept[place], next_gap) = (Some(member), place + 1),
            None => added.push((next_gap, member)),
        }
    }
    let is_clear =
        |gap: &usize| kept[gap.saturating_sub(1)..kept.len().min(gap + 1)].iter().all(Option::is_some);
    let last_clear = (0..=kept.len()).rfind(is_clear);
    for (gap, _) in added.iter_mut().filter(|(gap, _)| !is_clear(gap)) {
        *gap = last_clear.unwrap_or(*gap);
    }
    let kept = kept.into_iter().enumerate().filter_map(|(place, member)| Some((place, member?)));
    let mut all = Vec::from_iter(added.into_iter().chain(kept));
    all.sort_by_key(|(place, _)| *place);
    all.into_iter().map(|(_, member)| member).collect()
}
