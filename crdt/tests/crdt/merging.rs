//! Concurrent writes merge as a three-way merge would.

mod always;
mod cases;
mod command_pairs;
mod corrections;
mod delivery;
mod fleet;
mod guesses;
mod line_pairs;
mod lines;
mod manual;
mod oracle;
mod overdue;
mod paths;
mod random;
mod returning;
mod saves;
mod sequences;
mod stale;
mod stamps;
mod tokens;
mod undo;
mod winners;

use starling_crdt::base::id::{Actor, SpaceId};
use starling_crdt::document::{Annotation, Commit, Conflict, Document, Edit, Json, Pointer};
use starling_testkit::mesh::Mesh;

fn json(text: &str) -> Json {
    Json::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// Returns true if enumerations are to use their larger bound.
fn is_exhaustive() -> bool {
    std::env::var_os("STARLING_TEST_EXHAUSTIVE").is_some()
}

fn pointer(text: &str) -> Pointer {
    text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// The edit of a command as `docs/concepts/merging.md` writes it.
fn command(text: &str) -> Edit {
    let (verb, rest) = text.split_once(' ').unwrap_or((text, ""));
    let (at, value) = rest.split_once(' ').unwrap_or((rest, ""));
    match verb {
        "put" => Edit::Put { value: json(rest), base: None },
        "set" => Edit::Set { pointer: pointer(at), value: json(value) },
        "insert" => Edit::Insert { pointer: pointer(at), value: json(value) },
        "inc" => Edit::Increment { pointer: pointer(at), by: value.parse().expect("a number") },
        "rm" if at.is_empty() => Edit::Remove,
        "rm" => Edit::Unset { pointer: pointer(at) },
        "resolve" => Edit::Resolve { pointer: pointer(at), value: (!value.is_empty()).then(|| json(value)) },
        "splice" => {
            let words: Vec<&str> = value.splitn(3, ' ').collect();
            let [start, delete] = [0, 1].map(|word| words[word].parse().expect("a number"));
            Edit::Splice { pointer: pointer(at), at: start, delete, insert: words[2].to_owned() }
        }
        _ => panic!("unknown command {text}"),
    }
}

/// The same for a command that may end in `--wins` or `--always`.
fn annotated(text: &str) -> (Edit, Annotation) {
    let (text, flag) = text.split_once(" --").unwrap_or((text, ""));
    let edit = command(text);
    let annotation = match flag {
        "wins" => Annotation::default().with_wins(&edit),
        "always" => Annotation::default().with_always(&edit),
        "" => Annotation::default(),
        _ => panic!("unknown flag {flag}"),
    };
    (edit, annotation)
}

/// A copy of a document as a node of the mesh shows it.
fn shown_document(mesh: &Mesh, node: usize, space: SpaceId, name: &str) -> Document {
    let view = mesh.nodes[node]
        .reader
        .view(space, &name.parse().expect("a name"), |view, _| view.document().clone());
    view.expect("the document exists").0
}

/// The form in which a change is written.
#[derive(Clone, Copy)]
enum Form {
    Current,
    /// As in the stores of releases before 0.5.0.
    Early,
}

#[derive(Clone)]
struct Node {
    actor: Actor,
    form: Form,
    document: Document,
    log: Vec<Vec<u8>>,
}

impl Node {
    fn new(actor: u8) -> Self {
        Self { actor: Actor([actor; 16]), form: Form::Current, document: Document::new(), log: Vec::new() }
    }

    fn writing_words(actor: u8) -> Self {
        Self { form: Form::Early, ..Self::new(actor) }
    }

    fn write(&mut self, edit: &Edit, message: Option<&str>, form: Form) {
        let commit = Commit { actor: self.actor, time_seconds: 0, message };
        let edited = match form {
            Form::Current => self.document.edit(commit, edit),
            Form::Early => self.document.edit_in_early_form(commit, edit),
        };
        let edited = edited.unwrap_or_else(|error| panic!("{edit:?}: {error}"));
        self.log.extend(edited.changes.into_iter().map(|change| change.bytes));
    }

    fn edit(&mut self, edit: &Edit) {
        self.write(edit, None, self.form);
    }

    fn run(&mut self, text: &str) {
        self.edit(&command(text));
    }

    fn put(&mut self, value: &Json) {
        self.edit(&Edit::Put { value: value.clone(), base: None });
        assert_eq!(self.value().to_text(), value.to_text(), "a put reads back");
    }

    fn receive(&mut self, log: &[Vec<u8>]) {
        let new: Vec<Vec<u8>> = log.iter().filter(|change| !self.log.contains(change)).cloned().collect();
        assert_eq!(self.document.apply(&new.iter().map(Vec::as_slice).collect::<Vec<_>>()), []);
        self.log.extend(new);
    }

    fn value(&self) -> Json {
        self.document.read(None, None).expect("readable")
    }

    fn conflicts(&self) -> Vec<Conflict> {
        self.document.conflicts().expect("readable")
    }

    /// Checks that `get`, `conflicts` and `resolve` agree, and that every listed value can be restored.
    fn check_conflicts(&self) {
        for Conflict { pointer, values, .. } in self.conflicts() {
            assert_eq!(values[0].value, self.document.read(Some(&pointer), None).ok(), "{pointer}");
            for value in values.iter().map(|value| value.value.clone()).chain([None]) {
                let mut node = self.clone();
                node.edit(&Edit::Resolve { pointer: pointer.clone(), value: value.clone() });
                assert_eq!(node.document.read(Some(&pointer), None).ok(), value.or(values[0].value.clone()));
                assert_eq!(node.conflicts().iter().find(|open| open.pointer == pointer), None);
            }
        }
    }
}

/// Gives every node all changes, each in another order, and checks that they agree.
fn heal(nodes: &mut [Node]) {
    let logs: Vec<_> = nodes.iter().map(|node| node.log.clone()).collect();
    for (rank, node) in nodes.iter_mut().enumerate() {
        logs.iter().cycle().skip(rank).take(logs.len()).for_each(|log| node.receive(log));
    }
    let first = (nodes[0].value(), nodes[0].conflicts());
    for node in &nodes[1..] {
        assert_eq!((node.value(), node.conflicts()), first);
    }
}
