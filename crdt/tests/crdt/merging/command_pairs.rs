//! Every pair of commands with which two sides of a partition can react to one bad write, judged only by values.

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::base::id::ChangeHash;
use starling_crdt::document::{Annotation, Edit, EditError, Json};
use starling_crdt::replica::Refusal;
use starling_crdt::view::ChangeFilter;

use super::fleet::Fleet;
use super::undo::{assert_survives_prune, counters};
use super::{command, is_exhaustive, json, pointer};

/// The good value of `/v`, the bad writes, and further reactions. `apply` writes what `put` does.
const TYPES: &str = r#"
{"a":1,"b":1} | set /v/a 2; set /v/a 3; rm /v/a; set /v/c 1 | set /v/a 4; set /v/b 4; rm /v/b
#10 | inc /v 100; inc /v -3; set /v #110; set /v #7 | inc /v 5
[1,2,3] | set /v [1,3]; rm /v/1; set /v/1 8; set /v/1 9; set /v [1,2,7,3]; insert /v/1 6 | insert /v/- 5; rm /v/0
[{"id":1},{"id":2}] | set /v [{"id":1}]; rm /v/1; set /v/1/p 8; set /v/1/p 9; insert /v/- {"id":6} | insert /v/0 {"id":5}; set /v/0/q 1
<a~n 1~z~> | set /v <a~z~>; set /v <a~n 2~z~>; set /v <a~n 3~z~>; set /v <a~n 1~x~z~> | set /v <a~n 1~z~y~>"#;
const ANY_BAD_WRITE: [&str; 2] = ["rm /v", "rm"];
const ANY_REACTION: [&str; 8] =
    ["undo", "revert", "resolve /v", "rm /v", "rm", "set /s 1", "inc /n 1", "insert /log/- 1"];

struct Type {
    start: String,
    bad: Vec<String>,
    reactions: Vec<String>,
}

fn types() -> Vec<Type> {
    let table = counters(TYPES).replace('<', r#"{"$text":""#).replace('>', r#""}"#).replace('~', r"\n");
    let row = |row: &str| {
        let cells = Vec::from_iter(row.split(" | "));
        let start = format!(r#"put {{"f":1,"log":[],"v":{}}}"#, cells[0]);
        let mut reactions =
            Vec::from_iter(ANY_REACTION.into_iter().chain(cells[2].split("; ")).map(str::to_owned));
        reactions.extend([start.clone(), format!("set /v {}", cells[0])]);
        Type { start, bad: cells[1].split("; ").chain(ANY_BAD_WRITE).map(str::to_owned).collect(), reactions }
    };
    table.lines().skip(1).map(row).collect()
}

fn pairs(commands: &[String]) -> impl Iterator<Item = [&str; 2]> {
    commands.iter().flat_map(|one| commands.iter().map(|other| [one.as_str(), other]))
}

fn undo(fleet: &mut Fleet, node: usize, name: &str, change: ChangeHash) -> Vec<String> {
    let mut filter = ChangeFilter::default();
    filter.hashes = vec![change.to_string()];
    fleet.undo(node, name, &filter, "u000000000000")
}

/// A three-way merge of values.
struct Oracle {
    /// The number of sides whose command counts even beside an equal one.
    explicit: usize,
    /// The pointers of the listed conflicts.
    listed: Vec<String>,
}

impl Oracle {
    fn accepts(&self, at: &str, [base, left, right, merged]: [Option<&Json>; 4]) -> bool {
        if left == base || right == base || (left == right && self.explicit < 2) {
            return merged == if left == base { right } else { left };
        }
        match (left, right, merged) {
            (Some(Json::Counter(left)), Some(Json::Counter(right)), Some(Json::Counter(merged)))
                if self.explicit > 0 =>
            {
                *merged == left + right - if let Some(Json::Counter(base)) = base { *base } else { 0 }
            }
            (Some(left), Some(right), Some(merged))
                if [left, right, merged].iter().all(|value| parts(value).is_some()) =>
            {
                let all = [base, Some(left), Some(right), Some(merged)]
                    .map(|value| value.and_then(parts).unwrap_or_default());
                let keys = BTreeSet::from_iter(all.iter().flat_map(BTreeMap::keys));
                keys.into_iter().all(|key| {
                    let versions = all.each_ref().map(|parts| parts.get(key));
                    match merged {
                        Json::Map(_) => self.accepts(&format!("{at}/{key}"), versions),
                        // A listed conflict may hide one side's element or line, but none that both have, and adds none.
                        _ => {
                            self.accepts(at, versions)
                                || (self.lists_within(at) && versions[1..3].contains(&versions[3]))
                        }
                    }
                })
            }
            _ => self.listed.iter().any(|listed| listed == at) && [left, right].contains(&merged),
        }
    }

    fn lists_within(&self, at: &str) -> bool {
        self.listed.iter().any(|listed| listed == at || listed.starts_with(&format!("{at}/")))
    }
}

/// The fields of a map, or the number of each line, element and field of a record.
fn parts(value: &Json) -> Option<BTreeMap<String, Json>> {
    let element = |item: &Json| match item {
        Json::Map(fields) => fields.iter().map(|field| format!("{:?} {field:?}", fields["id"])).collect(),
        scalar => vec![scalar.to_text()],
    };
    let all: Vec<String> = match value {
        Json::Map(fields) => return Some(fields.clone()),
        Json::List(items) => items.iter().flat_map(element).collect(),
        Json::Text(text) => text.lines().map(str::to_owned).collect(),
        _ => return None,
    };
    Some(
        all.iter()
            .map(|part| {
                (part.clone(), Json::Counter(all.iter().filter(|other| *other == part).count() as i64))
            })
            .collect(),
    )
}

/// Runs a reaction. Only a command whose target is missing may be refused, and changes nothing.
fn react(fleet: &mut Fleet, node: usize, name: &str, reaction: &str, [good, bad]: [ChangeHash; 2]) {
    let edit = match reaction {
        "undo" => return assert_eq!(undo(fleet, node, name, bad), [""; 0]),
        "revert" => Edit::Revert { to: vec![good] },
        other => command(other),
    };
    let target = reaction.split(' ').nth(1).filter(|word| word.starts_with('/')).unwrap_or_default();
    let before = fleet.value(node, name);
    let has_target = before.is_some()
        && fleet.document(node, name).read(Some(&pointer(target.trim_end_matches("/-"))), None).is_ok();
    match fleet.mesh.write_annotated(node, (fleet.space, name), (edit, Annotation::default()), None) {
        Ok(_) => {}
        Err(
            Refusal::UnknownDocument(_)
            | Refusal::Edit(EditError::NotFound(_) | EditError::MissingParent(_) | EditError::NoPosition(_)),
        ) if !has_target => assert_eq!(fleet.value(node, name), before),
        Err(refusal) => panic!("{reaction} on {before:?}: {refusal}"),
    }
}

/// Returns the wrong merges. The small bound has one order of the actors, and both for an undo.
fn react_in_pairs(kind: &Type, bad: &str) -> Vec<String> {
    let mut fleet = Fleet::new(2);
    let selected =
        pairs(&kind.reactions).filter(|pair| is_exhaustive() || pair.is_sorted() || pair.contains(&"undo"));
    let cases = Vec::from_iter(selected.enumerate().map(|(number, pair)| {
        let name = format!("d{number}");
        ([&kind.start, bad].map(|text| fleet.run(0, &name, text)), name, pair)
    }));
    fleet.heal();
    fleet.split();
    let base = fleet.value(0, "d0");
    let sides = Vec::from_iter(cases.iter().map(|(changes, name, pair)| {
        [0, 1].map(|node| {
            react(&mut fleet, node, name, pair[node], *changes);
            fleet.value(node, name)
        })
    }));
    fleet.heal();
    let mut wrong = Vec::new();
    for ((_, name, pair), [left, right]) in cases.iter().zip(sides) {
        let shown = fleet.shown(name);
        let listed = fleet.listed(name);
        let is_listed = !listed.is_empty();
        let oracle = Oracle { explicit: pair.iter().filter(|text| text.starts_with("in")).count(), listed };
        let is_right = oracle.accepts("", [&base, &left, &right, &fleet.value(0, name)].map(Option::as_ref));
        wrong.extend(
            (!is_right || (is_listed && left == right))
                .then(|| format!("{bad}, then {pair:?} give {shown}, listed: {:?}", oracle.listed)),
        );
    }
    assert_survives_prune(&mut fleet);
    wrong
}

#[test]
fn any_two_reactions_to_a_bad_write_merge_as_their_values_do() {
    let wrong = Vec::from_iter(
        types().iter().flat_map(|kind| kind.bad.iter().flat_map(|bad| react_in_pairs(kind, bad))),
    );
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_oracle_sees_an_undo_that_counts_twice() {
    for row in ["#110 #10 #10 #0", "[1] [1,2] [1,2,3] [1,2,2,3]", r#"{} {"a":1} {"b":1} {"b":1}"#] {
        let values = Vec::from_iter(counters(row).split(' ').map(json));
        assert!(
            !Oracle { explicit: 0, listed: vec!["elsewhere".to_owned()] }
                .accepts("", std::array::from_fn(|at| values.get(at))),
            "{row}"
        );
    }
}

#[test]
fn undoing_any_two_concurrent_writes_in_turn_restores_the_old_value() {
    let mut wrong = Vec::new();
    for kind in types() {
        let mut fleet = Fleet::new(2);
        let orders = pairs(&kind.bad).flat_map(|pair| [(pair, 0), (pair, 1)]);
        let cases = Vec::from_iter((0..).map(|number| format!("d{number}")).zip(orders));
        cases.iter().for_each(|(name, _)| _ = fleet.run(0, name, &kind.start));
        fleet.split();
        let good = fleet.value(0, "d0");
        let changes = Vec::from_iter(
            cases.iter().map(|(name, (pair, _))| [0, 1].map(|node| fleet.run(node, name, pair[node]))),
        );
        fleet.heal();
        for ((name, (pair, first)), changes) in cases.iter().zip(changes) {
            let left = [*first, 1 - first, *first].map(|side| undo(&mut fleet, 0, name, changes[side]));
            let is_kept = pair[0] == pair[1] && !pair[0].starts_with("in");
            let value = fleet.value(0, name);
            if value != good || !left[1..].concat().is_empty() || (is_kept && left[0].is_empty()) {
                wrong.push(format!(
                    "{pair:?}, {first} first, leave {:?} and {left:?}",
                    value.map(|value| value.to_text())
                ));
            }
        }
        fleet.heal();
        assert_survives_prune(&mut fleet);
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The sum of the increments of two commands, unless the second takes back or overwrites the first.
fn kept_increments([bad, reaction]: [&str; 2]) -> i64 {
    let amount = |text: &str| text.strip_prefix("inc /v ").map_or(0, |by| by.parse::<i64>().unwrap());
    let ends_first =
        ["undo", "revert", "rm /v", "set /v ", "put "].iter().any(|start| reaction.starts_with(start));
    amount(reaction) + if ends_first { 0 } else { amount(bad) }
}

#[test]
fn a_winning_set_beats_any_two_commands_whatever_the_clocks() {
    let values = [
        ("/v/a ", "77"),
        ("/v ", "#77"),
        ("/v ", "[77]"),
        ("/v ", r#"[{"id":77}]"#),
        ("/v ", r#"{"$text":"n 77\n"}"#),
    ];
    for ((kind, (at, value)), winner) in types().iter().zip(values).zip([0, 1].into_iter().cycle()) {
        let mut fleet = Fleet::new(2);
        fleet.mesh.clock_offsets_ms.insert(winner, -3_600_000);
        // No other command writes these values. A map is written field by field, and loses to its own removal.
        let (at, set) = (at.trim_end(), counters(&format!("set {at}{value}")));
        let rivals =
            kind.bad.iter().flat_map(|bad| kind.reactions.iter().map(move |reaction| [bad, reaction]));
        let cases = Vec::from_iter(rivals.enumerate().map(|(number, pair)| {
            let name = format!("d{number}");
            (fleet.run(0, &name, &kind.start), name, pair)
        }));
        fleet.split();
        let read =
            |fleet: &Fleet, name: &str| fleet.document(winner, name).read(Some(&pointer(at)), None).ok();
        for (start, name, [bad, reaction]) in &cases {
            fleet.run(winner, name, &format!("{set} --wins"));
            let change = fleet.run(1 - winner, name, bad);
            react(&mut fleet, 1 - winner, name, reaction, [*start, change]);
        }
        fleet.heal();
        let mut wrong = Vec::new();
        for (_, name, pair) in &cases {
            let shown = fleet.shown(name);
            let lost_parent = at != "/v"
                && pair.iter().any(|text| ANY_BAD_WRITE.contains(&text.as_str()))
                && !fleet.listed(name).is_empty();
            let wanted = match json(&counters(value)) {
                Json::Counter(start) => Json::Counter(start + kept_increments(pair.map(String::as_str))),
                other => other,
            };
            wrong.extend(
                (read(&fleet, name) != Some(wanted) && !lost_parent)
                    .then(|| format!("{pair:?} give {shown}")),
            );
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
        assert_survives_prune(&mut fleet);
    }
}
