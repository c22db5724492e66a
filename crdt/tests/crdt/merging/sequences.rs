//! Every combination of short edit sequences, on the sides of a partition. The model knows only each side's own values.
//!
//! - Each value that a side ends with is shown or listed, unless another side had received and replaced it.
//! - Of the sides' scalars in a top-level field, the latest is shown.
//! - Each removal is in effect or listed.
//! - Nothing is shown that no side ends with, unless an edit has revived the document.
//!
//! The results must not change at a snapshot, at a prune or at later writes of other fields.

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::document::through_snapshot;
use starling_crdt::document::{Document, Edit, Json};

use super::fleet::Fleet;
use super::undo::assert_survives_prune;
use super::{command, is_exhaustive, json};

const FEW: [&str; 4] = ["set /x 1", "set /x 2", "rm /x", "rm"];
const MORE: [&str; 8] = [
    "set /x 0",
    "set /y 1",
    "inc /x",
    r#"set /x {"p":1}"#,
    r#"set /x {"q":1}"#,
    "set /x/p 2",
    r#"put {"x":1}"#,
    OLD,
];
const OLD: &str = r#"put {"k":0,"x":0}"#;
/// The commands that all sides have received, and those that side 1 has missed.
const STARTS: [[&[&str]; 2]; 8] = [
    [&[], &[]],
    [&[OLD], &[]],
    [&[r#"put {"k":0}"#], &[]],
    [&[OLD, "rm"], &[]],
    [&[], &[OLD, "rm"]],
    [&[], &[OLD]],
    [&[r#"put {"k":0,"x":{"p":0}}"#], &[]],
    [&[r#"put {"k":0,"x":{"$counter":4096}}"#], &[]],
];
/// Documents in one mesh.
const PAGE: usize = 1_000;

/// A pointer with a scalar, with `{}` for a map, or with one bit of a counter. Each increment has its own bit.
type Fact = (String, String);
/// The writer of a fact, and the number of its command. Writers 3 and 4 made the start.
type Write = (usize, usize);

/// Orders writes by time: the start comes first, and then each side in turn.
fn time_of((writer, number): Write) -> (bool, usize, usize) {
    (writer < 3, writer, number)
}

fn is_scalar((_, value): &Fact) -> bool {
    value != "{}" && value != "zero" && !value.starts_with("bit")
}

fn facts(at: &str, value: &Json) -> BTreeSet<Fact> {
    match value {
        Json::Map(fields) => {
            let inner = fields.iter().flat_map(|(key, field)| facts(&format!("{at}/{key}"), field));
            inner.chain([(at.to_owned(), "{}".to_owned())]).collect()
        }
        Json::Counter(sum) => {
            let bits = (0..64).filter(|bit| sum >> bit & 1 == 1).map(|bit| format!("bit {bit}"));
            bits.chain((*sum == 0).then(|| "zero".to_owned())).map(|bit| (at.to_owned(), bit)).collect()
        }
        scalar => [(at.to_owned(), scalar.to_text())].into(),
    }
}

fn is_within(pointer: &str, outer: &str) -> bool {
    pointer.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn map_at(pointer: &str) -> Fact {
    (pointer.to_owned(), "{}".to_owned())
}

#[derive(Clone, Default)]
struct Side {
    now: BTreeMap<Fact, Write>,
    /// Every fact that the side has had.
    seen: BTreeSet<(Fact, Write)>,
    /// The facts before its last deletion of the document.
    deleted: BTreeMap<Fact, Write>,
    /// The pointers that it has removed.
    removed: BTreeSet<String>,
    commands: Vec<String>,
}

impl Side {
    /// The state after a command; `None` if that would be refused or change nothing.
    fn after(&self, text: &str, write: Write) -> Option<Self> {
        let bit = 3 * write.0 + write.1;
        let text = if text == "inc /x" { format!("inc /x {}", 1 << bit) } else { text.to_owned() };
        let held =
            |at: &str| BTreeSet::from_iter(self.now.keys().filter(|fact| is_within(&fact.0, at)).cloned());
        let (at, wanted) = match command(&text) {
            Edit::Put { value, .. } => (String::new(), facts("", &value)),
            Edit::Set { pointer, value } => (pointer.to_string(), facts(&pointer.to_string(), &value)),
            Edit::Unset { pointer } => (pointer.to_string(), BTreeSet::new()),
            Edit::Remove => (String::new(), BTreeSet::new()),
            _ if held("/x").iter().any(|fact| !fact.1.starts_with("bit")) => return None,
            _ => ("/x".to_owned(), &held("/x") | &facts("/x", &Json::Counter(1 << bit))),
        };
        // A set of a scalar is recorded even if the field shows it.
        let is_recorded = text.starts_with("set") && wanted.iter().all(is_scalar);
        if (wanted == held(&at) && !is_recorded) || (at == "/x/p" && !self.now.contains_key(&map_at("/x"))) {
            return None;
        }
        let mut next = self.clone();
        if text == "rm" {
            next.deleted = self.now.clone();
        }
        next.now.retain(|fact, _| !is_within(&fact.0, &at) || (wanted.contains(fact) && !is_recorded));
        for fact in wanted.iter().cloned().chain(wanted.first().map(|_| map_at(""))) {
            next.now.entry(fact).or_insert(write);
        }
        next.removed.extend(&self.pointers() - &next.pointers());
        next.seen.extend(next.now.clone());
        next.commands.push(text);
        Some(next)
    }

    fn pointers(&self) -> BTreeSet<String> {
        self.now.keys().map(|fact| fact.0.clone()).collect()
    }

    /// The same state on another node.
    fn received(&self) -> Self {
        Self { removed: BTreeSet::new(), commands: Vec::new(), ..self.clone() }
    }

    fn play(&self, writer: usize, commands: &[&str]) -> Self {
        let step = |side: Self, (number, text): (usize, &&str)| side.after(text, (writer, number)).unwrap();
        commands.iter().enumerate().fold(self.received(), step)
    }

    /// The states after one to `length` commands.
    fn futures(&self, writer: usize, commands: &[&str], length: usize) -> Vec<Self> {
        let mut levels = vec![vec![self.received()]];
        for number in 0..length {
            let step = |side: &Self| {
                Vec::from_iter(commands.iter().filter_map(|text| side.after(text, (writer, number))))
            };
            levels.push(levels[number].iter().flat_map(step).collect());
        }
        levels[1..].concat()
    }
}

#[derive(Clone)]
struct Trial {
    shared: Side,
    ahead: Side,
    sides: Vec<Side>,
}

fn trials(starts: &[[&[&str]; 2]], commands: &[&str], length: usize, nodes: usize) -> Vec<Trial> {
    let of_start = |[shared, ahead]: &[&[&str]; 2]| {
        let shared = Side::default().play(3, shared);
        let ahead = shared.play(4, ahead);
        let mut all = vec![Trial { shared: shared.clone(), ahead: ahead.clone(), sides: Vec::new() }];
        for writer in 0..nodes {
            let mut futures = if writer == 1 { &shared } else { &ahead }.futures(writer, commands, length);
            futures.extend((writer != 1 && !ahead.commands.is_empty()).then(|| ahead.received()));
            let extend = |trial: &Trial| {
                let with = |side: &Side| Trial {
                    sides: [&trial.sides[..], std::slice::from_ref(side)].concat(),
                    ..trial.clone()
                };
                Vec::from_iter(futures.iter().map(with))
            };
            all = all.iter().flat_map(extend).collect();
        }
        all
    };
    starts.iter().flat_map(of_start).collect()
}

/// A document's value, and the values of each conflict.
#[derive(Debug, PartialEq)]
struct Outcome {
    value: Option<Json>,
    conflicts: BTreeMap<String, Vec<Option<Json>>>,
}

impl Outcome {
    fn of(document: &Document) -> Self {
        let conflicts = document.conflicts().unwrap().into_iter();
        let conflicts = conflicts
            .map(|open| (open.pointer.to_string(), open.values.into_iter().map(|it| it.value).collect()));
        Self { value: document.existing_value(None).unwrap(), conflicts: conflicts.collect() }
    }
}

impl Trial {
    /// Describes the first breach of the rules.
    fn breach(&self, outcome: &Outcome) -> Option<String> {
        let shown = outcome.value.as_ref().map(|value| facts("", value)).unwrap_or_default();
        let versions = Vec::from_iter(outcome.conflicts.iter().flat_map(|(at, values)| {
            values
                .iter()
                .map(move |value| (at, value.as_ref().map(|value| facts(at, value)).unwrap_or_default()))
        }));
        let has = |facts: &BTreeSet<Fact>, pointer: &str| facts.iter().any(|fact| fact.0 == pointer);
        // A side that deleted only documents which no other side ends with has no effect on theirs.
        let lives = Vec::from_iter(
            self.sides.iter().filter_map(|side| Some((map_at(""), *side.now.get(&map_at(""))?))),
        );
        let is_stranger =
            |side: &Side| side.now.is_empty() && lives.iter().all(|life| !side.seen.contains(life));
        for (number, side) in self.sides.iter().enumerate() {
            let others = || {
                self.sides.iter().enumerate().filter(move |(other, _)| *other != number).map(|(_, side)| side)
            };
            for (fact, write) in &side.now {
                let has_replaced = |other: &Side, write: &Write| {
                    other.seen.contains(&(fact.clone(), *write)) && other.now.get(fact) != Some(write)
                };
                // Equal seeds count as one, whichever side edits its own.
                let parent = map_at(fact.0.rsplit_once('/').map_or("", |(parent, _)| parent));
                let edits_seed = |other: &Side| {
                    side.now[&parent] == *write
                        && !is_stranger(other)
                        && other.seen.iter().any(|(_, write)| has_replaced(other, write))
                };
                let is_kept = shown.contains(fact) || versions.iter().any(|(_, facts)| facts.contains(fact));
                if others().any(|other| has_replaced(other, write) || edits_seed(other)) {
                    continue;
                }
                if !is_kept {
                    return Some(format!("{fact:?} is lost"));
                }
                if let Some(earlier) = shown.iter().find(|rival| self.beats((fact, *write), rival)) {
                    return Some(format!("{earlier:?} is shown, although {fact:?} is later"));
                }
            }
            for pointer in &self.shared.pointers() - &side.pointers() {
                let is_listed =
                    versions.iter().any(|(at, facts)| is_within(&pointer, at) && !has(facts, &pointer));
                if has(&shown, &pointer)
                    && !is_listed
                    && !others().any(|other| other.removed.contains(&pointer))
                {
                    return Some(format!("the removal of {pointer:?} is lost"));
                }
            }
        }
        let explains = |side: &Side, fact: &Fact| {
            let is_revived = side.now.is_empty() && !is_stranger(side) && outcome.conflicts.contains_key("");
            side.now.contains_key(fact) || (is_revived && side.deleted.contains_key(fact))
        };
        let unexplained = shown.iter().find(|fact| !self.sides.iter().any(|side| explains(side, fact)));
        unexplained.map(|fact| format!("nobody has {fact:?}"))
    }

    /// Returns true if two facts are different scalars in one top-level field, and every write of `rival` is earlier.
    fn beats(&self, (fact, write): (&Fact, Write), rival: &Fact) -> bool {
        let is_contest = fact != rival && fact.0 == rival.0 && is_scalar(fact) && is_scalar(rival);
        let mut seen = self.sides.iter().flat_map(|side| &side.seen);
        is_contest
            && fact.0.rfind('/') == Some(0)
            && seen.all(|(other, written)| other != rival || time_of(*written) < time_of(write))
    }

    fn describe(&self) -> String {
        let sides = [&self.shared, &self.ahead].into_iter().chain(&self.sides);
        Vec::from_iter(sides.map(|side| side.commands.join(", "))).join(" | ")
    }
}

fn name(number: usize) -> String {
    format!("d{number}")
}

fn merge(trials: &[Trial]) -> Fleet {
    let nodes = trials[0].sides.len();
    let mut fleet = Fleet::new(nodes as u8);
    let write = |fleet: &mut Fleet, node: usize, side: &dyn Fn(&Trial) -> &Side| {
        for (number, trial) in trials.iter().enumerate() {
            side(trial).commands.iter().for_each(|text| _ = fleet.run(node, &name(number), text));
        }
        fleet.wait(5);
    };
    write(&mut fleet, 0, &|trial| &trial.shared);
    fleet.mesh.partition(&[1], &[0, 2][..nodes - 1]);
    write(&mut fleet, 0, &|trial| &trial.ahead);
    fleet.split();
    (0..nodes).for_each(|node| write(&mut fleet, node, &|trial| &trial.sides[node]));
    fleet.heal();
    fleet.mesh.assert_converged(fleet.space);
    fleet
}

fn from_snapshot(fleet: &Fleet, name: &str) -> Document {
    let (history, _) =
        fleet.mesh.nodes[0].reader.export_history(fleet.space, &name.parse().unwrap()).unwrap();
    let changes = automerge::Automerge::load(&history.bytes.unwrap()).unwrap().get_changes(&[]);
    through_snapshot(&Vec::from_iter(changes.iter().map(automerge::Change::raw_bytes))).expect("a snapshot")
}

/// Returns the wrong merges of one page. Every other page is pruned before its later writes.
fn check(page: usize, trials: &[Trial]) -> Vec<String> {
    let mut fleet = merge(trials);
    let outcomes = |fleet: &Fleet| {
        Vec::from_iter((0..trials.len()).map(|number| Outcome::of(&fleet.document(1, &name(number)))))
    };
    let merged = outcomes(&fleet);
    let mut wrong = Vec::new();
    let mut compare = |when: &str, found: Vec<Outcome>, wanted: &[Outcome]| {
        let differing =
            trials.iter().zip(found.iter().zip(wanted)).filter(|(_, (found, wanted))| found != wanted);
        wrong
            .extend(differing.map(|(trial, pair)| format!("{}: differs {when}: {pair:?}", trial.describe())));
    };
    compare(
        "in a snapshot",
        (0..trials.len()).map(|number| Outcome::of(&from_snapshot(&fleet, &name(number)))).collect(),
        &merged,
    );
    if page.is_multiple_of(2) {
        assert_survives_prune(&mut fleet);
        compare("after a prune", outcomes(&fleet), &merged);
        fleet.stop_pruning();
    }

    // Both sides add a field, and one of them may also overwrite `/k`. Nothing else may change.
    fleet.split();
    let mut wanted = Vec::new();
    for (number, outcome) in merged.iter().enumerate() {
        let mut value = outcome.value.clone();
        if let Some(Json::Map(fields)) = &mut value {
            let second = if outcome.conflicts.contains_key("/k") { "w" } else { "k" };
            for (node, field) in [(number % 2, "z"), (1 - number % 2, second)] {
                fleet.run(node, &name(number), &format!("set /{field} 7"));
                fields.insert(field.to_owned(), json("7"));
            }
        }
        wanted.push(value);
    }
    fleet.heal();
    let fields = |value: Option<Json>, outcome: &Outcome| {
        let mut conflicts = outcome.conflicts.clone();
        conflicts.remove("");
        Outcome { value, conflicts }
    };
    let later = outcomes(&fleet);
    let wanted =
        Vec::from_iter(wanted.into_iter().zip(&merged).map(|(value, outcome)| fields(value, outcome)));
    compare(
        "after later writes",
        later.iter().map(|outcome| fields(outcome.value.clone(), outcome)).collect(),
        &wanted,
    );
    assert_survives_prune(&mut fleet);
    compare("after later writes and a prune", outcomes(&fleet), &later);

    let breach = |(trial, outcome): (&Trial, &Outcome)| {
        Some(format!("{}: {} in {outcome:?}", trial.describe(), trial.breach(outcome)?))
    };
    wrong.extend(trials.iter().zip(&merged).filter_map(breach));
    wrong
}

/// Checks all trials, or by default an even sample of about `count`.
fn assert_right(trials: Vec<Trial>, count: usize) {
    let step = if is_exhaustive() { 1 } else { (trials.len() / count) | 1 };
    let trials = Vec::from_iter(trials.into_iter().step_by(step));
    let pages = trials.chunks(PAGE.min(trials.len().div_ceil(2))).enumerate();
    let wrong = Vec::from_iter(pages.flat_map(|(page, trials)| check(page, trials)));
    assert!(
        wrong.is_empty(),
        "{} of {}:\n{}",
        wrong.len(),
        trials.len(),
        wrong[..wrong.len().min(20)].join("\n")
    );
}

#[test]
fn two_edits_of_any_kind_on_two_sides() {
    assert_right(trials(&STARTS, &[&FEW[..], &MORE].concat(), 2, 2), 500);
}

#[test]
fn three_edits_on_two_sides() {
    assert_right(trials(&STARTS[..6], &[&FEW[..], &MORE[..1]].concat(), 3, 2), 300);
}

#[test]
fn two_edits_on_three_sides() {
    assert_right(trials(&STARTS[..6], &FEW, 2, 3), 300);
}

#[test]
fn the_model_sees_a_deleted_value_and_a_hidden_write() {
    let trial = |start: &[&str], sides: [&[&str]; 2]| {
        let shared = Side::default().play(3, start);
        let sides = vec![shared.play(0, sides[0]), shared.play(1, sides[1])];
        Trial { ahead: shared.received(), shared, sides }
    };
    for (trial, value) in [
        (trial(&[], [&["set /y 1", "rm"], &["set /x 1"]]), r#"{"x":1,"y":1}"#),
        (trial(&[OLD], [&["set /x 1", "set /x 2"], &["set /x 1"]]), r#"{"k":0,"x":2}"#),
        (trial(&[OLD], [&["rm /x"], &["set /x 1"]]), r#"{"k":0,"x":1}"#),
    ] {
        let outcome = Outcome { value: Some(json(value)), conflicts: BTreeMap::new() };
        assert!(trial.breach(&outcome).is_some(), "{}", trial.describe());
    }
}

#[test]
fn the_model_wants_the_later_value_even_if_its_side_showed_it_already() {
    let shared = Side::default().play(3, &[OLD]);
    let sides = vec![shared.play(0, &["set /x 1"]), shared.play(1, &["set /x 0"])];
    let trial = Trial { ahead: shared.received(), shared, sides };
    for (values, is_right) in [(["0", "1"], true), (["1", "0"], false)] {
        let value = Some(json(&format!(r#"{{"k":0,"x":{}}}"#, values[0])));
        let conflicts = BTreeMap::from([("/x".to_owned(), values.map(|value| Some(json(value))).to_vec())]);
        assert_eq!(trial.breach(&Outcome { value, conflicts }).is_none(), is_right, "{values:?}");
    }
}
