//! Property 21: concurrent writes merge according to the merge rules.
//!
//! In a race, up to three nodes create the same document simultaneously, and each then makes one more write. The
//! expected result depends on which of those writes were acknowledged, and on whether the first node had seen the
//! others' writes.

use serde_json::{Value, json};

/// The writes that the nodes of a race make after creating the document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Race {
    /// All put the same new version.
    SameVersion,
    /// The first removes a record and changes its neighbour. The others edit the removed record.
    RemovedRecord,
    /// The first deletes the document. Each of the others sets a field.
    Deletion,
    /// Each sets a different field.
    DifferentFields,
    /// Each increments a counter that does not exist.
    NewCounter,
    /// Each sets the same new field to its rank, and all but the first do so with `wins`.
    Winner,
}

/// The result of a race on one node.
pub(crate) struct Outcome {
    /// The ranks of the nodes whose second write was acknowledged.
    pub(crate) writers: Vec<usize>,
    /// True if the first node wrote without having seen at least one of the other nodes' writes.
    pub(crate) is_concurrent: bool,
    /// The ranks whose second write no other one has seen, each with its node's clock before and after it.
    pub(crate) latest: Vec<(usize, [i64; 2])>,
    /// The ranks whose second write was deleted with a document that the remaining writes have never seen.
    pub(crate) deleted: Vec<usize>,
    /// Null for a deleted document.
    pub(crate) shown: Value,
    /// Each pointer with its values, the shown one first.
    pub(crate) conflicts: Vec<(String, Vec<Value>)>,
}

/// The document that every node of a race creates.
pub(crate) fn first_version() -> Value {
    json!({
        "hosts": ["x"], "stock": {"$counter": 10}, "motd": {"$text": "v1"}, "limits": {"0": 1, "1": 1, "2": 1},
        "users": [{"name": "first", "admin": false}, {"name": "second", "admin": false, "quota": 1}],
    })
}

fn second_version() -> Value {
    json!({"hosts": ["x", "y"], "stock": {"$counter": 0}, "motd": {"$text": "v2"}})
}

fn remaining_users() -> Value {
    json!([{"name": "second", "admin": false, "quota": 2}])
}

impl Race {
    pub(crate) const ALL: [Self; 6] = [
        Self::SameVersion,
        Self::RemovedRecord,
        Self::Deletion,
        Self::DifferentFields,
        Self::NewCounter,
        Self::Winner,
    ];

    /// Returns true if the second write of the node of this rank is made to win.
    pub(crate) fn wins(self, rank: usize) -> bool {
        self == Self::Winner && rank > 0
    }

    /// The second write of the node of this rank, as a line of a batch.
    pub(crate) fn write(self, rank: usize) -> Value {
        match (self, rank) {
            (Self::SameVersion, _) => json!({"op": "put", "value": second_version()}),
            (Self::RemovedRecord, 0) => json!({"op": "set", "pointer": "/users", "value": remaining_users()}),
            (Self::RemovedRecord, _) => json!({"op": "patch", "patch": [
                {"op": "test", "path": "/users/0/name", "value": "first"},
                {"op": "replace", "path": "/users/0/admin", "value": true},
            ]}),
            (Self::Deletion, 0) => json!({"op": "delete"}),
            (Self::Deletion | Self::DifferentFields, _) => {
                json!({"op": "set", "pointer": format!("/limits/{rank}"), "value": 8})
            }
            (Self::NewCounter, _) => json!({"op": "increment", "pointer": "/hits", "by": 3}),
            (Self::Winner, _) => json!({"op": "set", "pointer": "/switch", "value": rank}),
        }
    }

    /// The expected document, and the pointer and losing value of the conflict that must be listed.
    fn expected(self, outcome: &Outcome) -> (Value, Option<(&'static str, Value)>) {
        let mut value = first_version();
        let writers = &outcome.writers;
        let mut conflict = None;
        match self {
            _ if writers.is_empty() => {}
            Self::SameVersion => value = second_version(),
            Self::RemovedRecord if writers.contains(&0) => {
                value["users"] = remaining_users();
                conflict = Some(("/users", json!([{"name": "first", "admin": true}, value["users"][0]])));
            }
            Self::RemovedRecord => value["users"][0]["admin"] = json!(true),
            Self::Deletion if writers.contains(&0) && !outcome.is_concurrent => value = Value::Null,
            Self::Deletion | Self::DifferentFields => {
                for rank in writers
                    .iter()
                    .filter(|rank| self != Self::Deletion || (**rank > 0 && !outcome.deleted.contains(rank)))
                {
                    value["limits"][rank.to_string()] = json!(8);
                }
                conflict = (self == Self::Deletion).then_some(("", Value::Null));
            }
            Self::Winner => {
                // Of two writes that overlap by their clocks, either may be the later.
                let order = |(rank, times): &&(usize, [i64; 2])| {
                    (
                        self.wins(*rank),
                        times[usize::from(outcome.shown["switch"] == *rank)],
                        outcome.shown["switch"] == *rank,
                    )
                };
                value["switch"] = json!(outcome.latest.iter().max_by_key(order).map(|(rank, _)| rank));
                let loser = outcome.latest.iter().find(|(rank, _)| value["switch"] != *rank);
                return (value, loser.map(|(rank, _)| ("/switch", json!(rank))));
            }
            Self::NewCounter => value["hits"] = json!({"$counter": 3 * writers.len()}),
        }
        (value, conflict.filter(|_| outcome.is_concurrent))
    }

    /// Describes how an outcome differs from the expected one, if it does.
    pub(crate) fn check(self, outcome: &Outcome) -> Option<String> {
        let (value, conflict) = self.expected(outcome);
        if outcome.shown != value {
            return Some(format!("shows {} after concurrent writes; expected {value}", outcome.shown));
        }
        match (conflict, outcome.conflicts.as_slice()) {
            (None, []) => None,
            (None, [(at, _), ..]) => Some(format!("lists a conflict at {at:?} between writes that agree")),
            (Some((pointer, lost)), [(at, values)])
                if at == pointer && values.first() == value.pointer(at) && values.contains(&lost) =>
            {
                None
            }
            (Some((pointer, _)), _) => {
                Some(format!("does not list the lost write as one conflict at {pointer:?}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_merges_of_release_0_1_0_are_violations() {
        for (race, pointer, wrong) in [
            (Race::SameVersion, "/hosts", json!(["x", "y", "y"])),
            (Race::RemovedRecord, "/users/0/admin", json!(true)),
            (Race::Deletion, "", json!({})),
            (Race::DifferentFields, "/limits/0", json!(1)),
            (Race::NewCounter, "/hits/$counter", json!(3)),
            (Race::Winner, "/switch", json!(0)),
            (Race::Winner, "/switch", json!(2)),
        ] {
            let mut outcome = Outcome {
                writers: vec![0, 1],
                latest: vec![(0, [8, 9]), (1, [5, 6]), (2, [3, 4])],
                is_concurrent: true,
                deleted: Vec::new(),
                shown: Value::Null,
                conflicts: Vec::new(),
            };
            let (right, conflict) = race.expected(&outcome);
            outcome.shown = right.clone();
            assert_eq!(race.check(&outcome).is_some(), conflict.is_some(), "{race:?} without a conflict");
            outcome
                .conflicts
                .extend(conflict.map(|(at, lost)| (at.to_owned(), vec![json!(right.pointer(at)), lost])));
            assert_eq!(race.check(&outcome), None);
            *outcome.shown.pointer_mut(pointer).expect("it is there") = wrong;
            assert!(race.check(&outcome).is_some(), "{race:?}");
        }
    }
}
