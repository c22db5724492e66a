//! Compares the model with two replicas in memory, under random edits, undos and partitions.
//!
//! `MODEL_SEEDS` sets the number of seeds, and `MODEL_FROM` the first. `STARLING_PLANT` injects a defect in a build that
//! has them.

use std::time::Duration;

use serde_json::Value;
use starling_crdt::base::id::{ChangeHash, DocumentName, SpaceId};
use starling_crdt::document::{Annotation, Document, Edit as CoreEdit, Json, Pointer};
use starling_crdt::view::ChangeFilter;
use starling_testkit::mesh::Mesh;

use super::*;
use crate::scenario::rng::{Purpose, RandomSource, RandomStream};

/// The number of recent writes among which an undo chooses, as in a drill.
const RECENT: usize = 3;
/// The documents of one seed, which share a mesh.
const DOCUMENTS: u64 = 8;

#[derive(Clone, Copy)]
enum Verb {
    Increment,
    Set,
    SetAlways,
    Unset,
    Insert,
    Put,
    Delete,
    Undo,
}

const VERBS: [Verb; 7] =
    [Verb::Increment, Verb::Set, Verb::SetAlways, Verb::Unset, Verb::Insert, Verb::Put, Verb::Delete];

/// One document on both nodes, and its model.
struct Trial<'a> {
    mesh: &'a mut Mesh,
    space: SpaceId,
    name: DocumentName,
    draws: RandomStream,
    /// The few verbs and fields of this document, so that its commands often meet.
    verbs: Vec<Verb>,
    places: Vec<Place>,
    log: Log,
    versions: [Version; 2],
    /// Each write that can be undone: its operation and its change.
    writes: Vec<(usize, ChangeHash)>,
    tokens: u64,
    /// The commands so far, for the message of a failure.
    story: Vec<String>,
}

fn value_of(json: &Json) -> Value {
    serde_json::from_str(&json.to_text()).unwrap()
}

fn json_of(value: &Value) -> Json {
    Json::parse(value.to_string()).unwrap()
}

fn pointer(text: &str) -> Pointer {
    text.parse().unwrap()
}

impl Trial<'_> {
    fn document(&self, node: usize) -> Document {
        let view =
            self.mesh.nodes[node].reader.view(self.space, &self.name, |view, _| view.document().clone());
        view.map(|(document, _)| document).unwrap_or_default()
    }

    fn value(&self, node: usize) -> Option<Value> {
        self.document(node).existing_value(None).unwrap().as_ref().map(value_of)
    }

    fn shown(&self, node: usize) -> Option<Content> {
        self.value(node).as_ref().map(Content::of)
    }

    fn atom(&mut self, place: Place, present: &Value) -> Atom {
        self.tokens += 1;
        match place {
            Place::Flag => Atom::Word(if present["flag"] == "on" { "off" } else { "on" }.into()),
            Place::Counter => Atom::Amount(1_000 * self.tokens.cast_signed()),
            _ => Atom::token(self.tokens),
        }
    }

    /// A command as the core and as the model take it. `None` if the document lacks what it needs.
    fn edit(&mut self, verb: Verb, present: Option<Value>) -> Option<(CoreEdit, Edit)> {
        let place = *self.draws.pick(&self.places)?;
        let exists = present.is_some();
        let present = present.unwrap_or_default();
        let field = present.get(place.field());
        let at = pointer(&place.pointer());
        let atom = self.atom(place, &present);
        Some(match verb {
            Verb::Increment => {
                // Equal increments are the ones that a wrong merge counts once.
                let by = *self.draws.pick(&[2, 5, 5])?;
                (
                    CoreEdit::Increment { pointer: pointer("/count"), by },
                    Edit::Add(Place::Counter, Atom::Amount(by)),
                )
            }
            Verb::Insert if place == Place::List && field.is_some() => {
                let atom = if self.draws.below(2) == 0 { atom } else { Atom::Word("tea".into()) };
                let value = Json::String(atom.to_string());
                (CoreEdit::Insert { pointer: at.child("-"), value }, Edit::Add(place, atom))
            }
            Verb::Insert if place == Place::Text && field.is_some() => (
                CoreEdit::Splice { pointer: at, at: 0, delete: 0, insert: format!("{atom} ") },
                Edit::Add(place, atom),
            ),
            // A drill sets a list or a text only to create it.
            Verb::Set | Verb::Insert if field.is_none() || !matches!(place, Place::List | Place::Text) => (
                CoreEdit::Set { pointer: at, value: json_of(&place.json(&atom)) },
                Edit::Set(vec![(place, Some(atom))]),
            ),
            Verb::SetAlways => {
                let word = present["flag"].as_str().unwrap_or("on");
                let set = CoreEdit::Set { pointer: pointer("/flag"), value: Json::String(word.into()) };
                (set, Edit::Always(Place::Flag, Atom::Word(word.into())))
            }
            Verb::Unset if field.is_some() && matches!(place, Place::Counter | Place::Name) => {
                (CoreEdit::Unset { pointer: at }, Edit::Set(vec![(place, None)]))
            }
            Verb::Put => {
                let fields = Place::ALL.map(|place| (place, self.atom(place, &present)));
                let value =
                    Value::from_iter(fields.iter().map(|(place, atom)| (place.field(), place.json(atom))));
                let edit = Edit::Set(fields.into_iter().map(|(place, atom)| (place, Some(atom))).collect());
                (CoreEdit::Put { value: json_of(&value), base: None }, edit)
            }
            Verb::Delete if exists => (CoreEdit::Remove, Edit::Delete),
            _ => return None,
        })
    }

    fn write(&mut self, node: usize, verb: Verb) {
        let Some((command, edit)) = self.edit(verb, self.value(node)) else { return };
        self.story.push(format!("node {node}, operation {}: {edit:?}", self.log.len()));
        let annotation = match verb {
            Verb::SetAlways => Annotation::default().with_always(&command),
            _ => Annotation::default(),
        };
        let written =
            self.mesh.write_annotated(node, (self.space, self.name.as_str()), (command, annotation), None);
        let number = self.log.write(&mut self.versions[node], edit);
        if let (Some(number), &[head]) = (number, written.unwrap().heads.as_slice()) {
            self.writes.push((number, head));
        }
    }

    /// Does what `starling undo CHANGE` does.
    fn run_undo(&mut self, node: usize, change: ChangeHash) {
        let mut filter = ChangeFilter::default();
        filter.hashes.push(change.to_string());
        let host = &self.mesh.nodes[node];
        let mut witness = host.reader.witness(self.space).unwrap();
        let selected =
            host.reader.undoable(self.space, &self.name, (&filter, host.key), &mut witness).unwrap();
        let document = self.document(node);
        let annotation = Annotation::default().with_unit(&format!("u{:012x}", self.story.len())).unwrap();
        let undo = document.undo(&selected.expect("the node has the change"), Some(&annotation)).unwrap();
        if undo.needs_record || undo.value != document.existing_value(None).unwrap() {
            let options = starling_crdt::replica::WriteOptions::for_undo(&undo);
            let edit = undo
                .value
                .map_or(CoreEdit::Remove, |value| CoreEdit::Put { value, base: Some(document.heads()) });
            let write = (edit, options);
            self.mesh.write_annotated(node, (self.space, self.name.as_str()), write, None).unwrap();
        }
        if undo.is_partial {
            self.run_undo(node, change);
        }
    }

    fn undo(&mut self, node: usize) -> Result<(), String> {
        let seen = self.writes.iter().rev().filter(|(number, _)| self.versions[node].has_seen(*number));
        let Some(&(target, change)) = self.draws.pick(&Vec::from_iter(seen.take(RECENT).copied())) else {
            return Ok(());
        };
        self.story.push(format!("node {node}, operation {}: undo {target}", self.log.len()));
        self.run_undo(node, change);
        let shown = self.shown(node);
        let version = &mut self.versions[node];
        if !self.log.undo(version, target) {
            self.log.undo_fault(version, target, shown.as_ref()).map_or(Ok(()), Err)?;
            self.log.observe(version, shown.as_ref());
        }
        Ok(())
    }

    /// Runs up to `most` random commands on a node.
    fn commands(&mut self, node: usize, most: u64) -> Result<(), String> {
        for _ in 0..self.draws.between(0, most) {
            // The model orders writes by their numbers, so no two may have the same time.
            self.mesh.run(Duration::from_millis(1));
            match *self.draws.pick(&self.verbs).expect("a verb") {
                Verb::Undo => self.undo(node)?,
                verb => self.write(node, verb),
            }
            let [shown, expected] = [self.shown(node), self.versions[node].content()];
            if shown != expected {
                return Err(format!("shows {shown:?}, not {expected:?}"));
            }
        }
        Ok(())
    }

    /// Lets the nodes exchange their changes, judges the merge, and cuts them apart again.
    fn merge(&mut self) -> Result<(), String> {
        self.story.push("merge".to_owned());
        self.mesh.heal();
        self.mesh.connect_all();
        self.mesh.run(Duration::from_secs(2));
        self.mesh.partition(&[0], &[1]);
        if self.value(0) != self.value(1) {
            return Err("the nodes differ".to_owned());
        }
        let shown = self.shown(0);
        let conflicts = self.document(0).conflicts().unwrap().into_iter().filter(|_| shown.is_some());
        let conflicts = conflicts.flat_map(|conflict| {
            let at = conflict.pointer.to_string();
            conflict.values.into_iter().map(move |side| {
                (at.clone(), Content::at(&at, &side.value.as_ref().map_or(Value::Null, value_of)))
            })
        });
        let evidence = Evidence { conflicts: conflicts.collect(), shown };
        let [one, other] = &self.versions;
        self.log.wrong_winner([one, other], History::Whole, |_| true, &evidence).map_or(Ok(()), Err)?;
        let (merged, faults) = self.log.merge([one, other], &BTreeSet::new(), &evidence);
        self.versions = [merged.clone(), merged];
        faults.into_iter().next().map_or(Ok(()), |(_, words)| Err(words))
    }

    fn run(&mut self) -> Result<(), String> {
        self.write(0, Verb::Put);
        self.merge()?;
        for _ in 0..3 {
            self.commands(0, 3)?;
            self.commands(1, 3)?;
            self.merge()?;
        }
        self.commands(0, 2)
    }
}

/// Returns the number of operations, or the story of the first document that differs from the model.
fn try_seed(seed: u64) -> Result<usize, String> {
    let mut mesh = Mesh::new(2, seed);
    let space = mesh.shared_space();
    mesh.connect_all();
    mesh.run(Duration::from_secs(2));
    let mut operations = 0;
    for document in 0..DOCUMENTS {
        let mut draws = RandomSource::new(seed).stream(Purpose::Workload, document, 0);
        let mut verbs = Vec::from_iter((0..draws.between(2, 5)).filter_map(|_| draws.pick(&VERBS).copied()));
        verbs.push(Verb::Undo);
        let places =
            Vec::from_iter((0..draws.between(1, 3)).filter_map(|_| draws.pick(&Place::ALL).copied()));
        let mut trial = Trial {
            mesh: &mut mesh,
            space,
            name: format!("doc-{document}").parse().unwrap(),
            draws,
            verbs,
            places,
            log: Log::default(),
            versions: Default::default(),
            writes: Vec::new(),
            tokens: 0,
            story: Vec::new(),
        };
        trial.run().map_err(|fault| format!("{}\n{fault}", trial.story.join("\n")))?;
        operations += trial.log.len();
    }
    Ok(operations)
}

#[test]
fn replicas_follow_the_model_under_random_edits_and_undos() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().expect(name));
    if let Ok(defect) = std::env::var("STARLING_PLANT") {
        assert!(starling_crdt::base::planted::plant(&defect), "this build has no defects");
    }
    let first = number("MODEL_FROM", 0);
    for seed in first..first + number("MODEL_SEEDS", 20) {
        let operations =
            try_seed(seed).unwrap_or_else(|fault| panic!("MODEL_FROM={seed} MODEL_SEEDS=1:\n{fault}"));
        assert!(operations > 2 * DOCUMENTS as usize, "seed {seed} made only {operations} operations");
    }
}
