//! A document that is trimmed at any moment must behave as its whole history does.

use automerge::legacy::{ElementId, Key, ObjectId, OpId};
use automerge::{Change, ExpandedChange};
use proptest::prelude::*;

use super::*;
use crate::base::codec;
use crate::document::{
    BlameRange, Commit, Conflict, Edit, Json, LocalChange, PlainDocument, Pointer, bridge, replayed_value,
};
use crate::history::chunk::ChangeChunk;

mod scrub;
mod shortcuts;

const START: &str =
    r#"{"a":1,"m":{"a":1},"n":{"$counter":1},"l":[{"id":1},2,{"$counter":0}],"t":{"$text":"a b"}}"#;

/// Commit metadata for an actor. A node's actor number increases by three at each restart.
fn commit(actor: usize) -> Commit<'static> {
    Commit {
        actor: Actor([(actor as u8).wrapping_mul(101).wrapping_add(1); 16]),
        time_seconds: 0,
        message: None,
    }
}

fn json(text: &str) -> Json {
    Json::parse(text).expect("JSON")
}

fn at(text: &str) -> Pointer {
    text.parse().expect("a pointer")
}

fn set(pointer: &str, value: &str) -> Edit {
    Edit::Set { pointer: at(pointer), value: json(value) }
}

#[derive(Default, Clone)]
struct Pair {
    whole: Document,
    trimmed: Document,
    snapshot: Option<Snapshot>,
    log: Vec<LocalChange>,
}

impl Pair {
    fn edit(&mut self, actor: usize, edit: &Edit) {
        self.edit_with_message(actor, edit, None);
    }

    fn edit_with_message(&mut self, actor: usize, edit: &Edit, message: Option<&str>) {
        let commit = Commit { message, ..commit(actor) };
        let write = if actor % 3 == 2 { Document::edit_in_early_form } else { Document::edit };
        let before = self.whole.has_deleted_branch().then(|| self.whole.clone());
        let expected = write(&mut self.whole, commit, edit);
        let edited = write(&mut self.trimmed, commit, edit);
        match (before, &edited, &expected) {
            // The write first records the dead operations, and a snapshot has dropped some that have no effect. Its
            // changes must then give the whole history the same value and conflicts.
            (Some(mut whole), Ok(edited), Ok(expected)) if edited != expected => {
                let changes = Vec::from_iter(edited.changes.iter().map(|change| change.bytes.as_slice()));
                assert_eq!(whole.apply(&changes), []);
                let shown = |document: &Document| {
                    let conflicts = document.conflicts().expect("conflicts").into_iter();
                    let values =
                        |it: Conflict| (it.pointer, Vec::from_iter(it.values.into_iter().map(|it| it.value)));
                    (document.read(None, None), Vec::from_iter(conflicts.map(values)))
                };
                assert_eq!(shown(&whole), shown(&self.whole), "{edit:?}");
                self.whole = whole;
            }
            _ => assert_eq!(edited, expected, "{edit:?}"),
        }
        self.log.extend(edited.into_iter().flat_map(|edited| edited.changes));
        self.compare();
    }

    fn receive(&mut self, log: &[LocalChange]) {
        let known = self.log.len();
        self.log.extend(log.iter().filter(|change| !self.whole.contains(&change.chunk.hash)).cloned());
        let new = Vec::from_iter(self.log[known..].iter().map(|change| change.bytes.as_slice()));
        assert_eq!(self.whole.apply(&new), []);
        if !self.trimmed.apply(&new).is_empty() {
            self.snapshot = None;
            self.trim(0);
        }
        self.compare();
    }

    /// Replays the changes after the snapshot, trimming after every second change.
    fn trim(&mut self, recent: usize) {
        let mut rest =
            self.log[self.snapshot.as_ref().map_or(0, |snapshot| snapshot.held.changes as usize)..].to_vec();
        rest.sort_by_key(|change| change.chunk.start_op);
        while !rest.is_empty() {
            let mut compactor = self
                .snapshot
                .as_ref()
                .map_or_else(Compactor::new, |base| Compactor::resume(base).expect("it restores"));
            for change in rest.drain(..rest.len().min(2)) {
                assert_eq!(compactor.add(change.chunk, change.bytes), Ok(()), "a replay never goes back");
            }
            self.snapshot =
                compactor.snapshot(recent, rest.iter().map(|change| change.chunk.dependencies.as_slice()));
            assert!(self.snapshot.is_some());
        }
        if let Some(snapshot) = &self.snapshot {
            let decoded = codec::decode(&codec::encode(snapshot), "snapshot").expect("it decodes");
            self.trimmed = Document::restore(&decoded).expect("it restores");
            self.compare();
        }
    }

    /// Forges a change that refers to a different operation. The trimmed document must give the same verdict as the
    /// whole history, or no final verdict.
    fn forge(&self, actor: usize, edit: &Edit, (part, counter, author): (u8, u64, usize)) {
        let Some(change) =
            self.whole.clone().edit(commit(actor), edit).ok().and_then(|mut edited| edited.changes.pop())
        else {
            return;
        };
        let mut forged =
            ExpandedChange { hash: None, ..Change::from_bytes(change.bytes).expect("a change").decode() };
        let Some(op) = forged.operations.first_mut() else {
            return;
        };
        let id = OpId(counter, bridge::actor_id(commit(author).actor));
        match part {
            0 => op.obj = ObjectId::Id(id),
            1 => op.key = Key::Seq(ElementId::Id(id)),
            _ => op.pred = vec![id].into(),
        }
        let bytes = Change::from(forged).raw_bytes().to_vec();
        let mut pair = self.clone();
        pair.trim(0);
        let (Some(mut compactor), Ok(chunk)) =
            (pair.snapshot.as_ref().and_then(Compactor::resume), ChangeChunk::parse(&bytes))
        else {
            return;
        };
        let verdict = pair.whole.apply(&[&bytes]).first().map(|poison| poison.reason);
        let found = compactor.add(chunk, bytes.clone()).err();
        if found.is_none_or(|reason| compactor.is_final_rejection(reason)) {
            assert_eq!(found, verdict);
            pair.trimmed.apply(&[&bytes]);
            pair.compare();
        }
    }

    fn changes(&self) -> impl Iterator<Item = (&ChangeChunk, &[u8])> {
        self.log.iter().map(|change| (&change.chunk, change.bytes.as_slice()))
    }

    /// Returns true if the history can be replayed without automerge. The result must then equal the built document's.
    #[track_caller]
    fn compare_replay(&self) -> bool {
        let heads = self.whole.heads();
        let Some(value) = replayed_value(self.changes(), &heads) else { return false };
        assert_eq!((Ok(value), Ok(Vec::new())), (self.whole.read(None, None), self.whole.conflicts()));
        assert!(heads.is_empty() || replayed_value(self.changes(), &heads[1..]).is_none());
        let edit = set("/m", r#"{"a":7,"b":{}}"#);
        let mut plain = PlainDocument::replay(self.changes(), &heads).expect("it has few fields");
        if let Ok(Some(edited)) = plain.edit(commit(99), &edit) {
            assert_eq!(Ok(edited), self.whole.clone().edit(commit(99), &edit));
        }
        true
    }

    #[track_caller]
    fn compare(&self) {
        self.compare_replay();
        let all = BlameRange { skip: 0, limit: usize::MAX, weight: usize::MAX };
        let whole = &self.whole;
        let trimmed = &self.trimmed;
        assert_eq!((trimmed.heads(), trimmed.changes()), (whole.heads(), whole.changes()));
        assert_eq!(trimmed.tips(), whole.tips());
        assert_eq!(trimmed.read(None, None), whole.read(None, None));
        assert_eq!(trimmed.conflicts(), whole.conflicts());
        assert_eq!(trimmed.blame(&Pointer::root(), None, all), whole.blame(&Pointer::root(), None, all));
        assert!(
            whole.timeline(None).expect("readable").starts_with(&trimmed.timeline(None).expect("readable"))
        );
        for change in self.log.iter().rev().take(3) {
            if let Ok(version) = trimmed.read(None, Some(&[change.chunk.hash])) {
                assert_eq!(Ok(version), whole.read(None, Some(&[change.chunk.hash])));
            }
            if let Some(tips) = trimmed.tips_below(&[change.chunk.hash]) {
                assert_eq!(Some(tips), whole.tips_below(&[change.chunk.hash]));
            }
        }
    }

    fn size(&self) -> (u32, usize) {
        (self.trimmed.index.next_op(), self.trimmed.index.changes())
    }
}

#[test]
fn a_snapshot_keeps_a_guess_until_it_is_resolved() {
    let mut pairs = vec![Pair::default(); 3];
    pairs[0].edit(0, &set("/l", r#"[{"n":1}]"#));
    sync_all(&mut pairs);
    for (node, list) in [r#"[{"n":1,"a":true}]"#, r#"[{"n":1,"b":true}]"#].into_iter().enumerate() {
        pairs[node].edit_with_message(node, &set("/l", list), Some("~pending c1"));
    }
    sync_all(&mut pairs);
    let pair = &mut pairs[0];
    let resolve = Edit::Resolve { pointer: at("/l"), value: None };
    for (edit, open) in [(set("/l/0/a", "1"), 1), (set("/l/0/b", "2"), 1), (resolve, 0), (set("/z", "1"), 0)]
    {
        pair.edit(0, &edit);
        pair.trim(0);
        assert_eq!(pair.trimmed.conflicts().expect("conflicts").len(), open, "{edit:?}");
    }
}

/// Generates edits at the pointers that match a pattern. Fewer pointers give more races.
fn edit(places: &'static str) -> impl Strategy<Value = Edit> {
    let place = move || places.prop_map(|text| at(&text));
    let values = &[
        "1",
        "2",
        "1",
        "0.5",
        "{}",
        r#"{"id":2}"#,
        r#"{"id":1,"a":2}"#,
        r#"{"$counter":0}"#,
        r#"{"$counter":5}"#,
        "[1]",
        "[2,1]",
        r#"[2,{"id":1}]"#,
        r#"{"$text":"a c"}"#,
        r#"{"$text":"d b"}"#,
    ][..];
    let value = || proptest::sample::select(values).prop_map(json);
    prop_oneof![
        24 => (place(), value()).prop_map(|(pointer, value)| Edit::Set { pointer, value }),
        12 => (place(), 1_i64..4).prop_map(|(pointer, by)| Edit::Increment { pointer, by }),
        12 => (place(), value()).prop_map(|(pointer, value)| Edit::Insert { pointer, value }),
        10 => place().prop_map(|pointer| Edit::Unset { pointer }),
        6 => (0_usize..3, 0_usize..2, "[xy]{0,2}").prop_map(|(position, delete, insert)| Edit::Splice { pointer: at("/t"), at: position, delete, insert }),
        3 => "(/[almnt])?".prop_map(|text| Edit::Resolve { pointer: at(&text), value: None }),
        2 => Just(set("", START)),
        1 => Just(Edit::Remove),
    ]
}

#[derive(Debug, Clone)]
enum Step {
    /// Makes the edit on each node whose bit is set.
    Edit(usize, Edit),
    /// Makes a set with a priority. Those are in no order, as with skewed clocks.
    Prioritised(usize, Edit, u8),
    Receive {
        to: usize,
        from: usize,
    },
    SyncAll,
    Restart(usize),
    Trim {
        node: usize,
        recent: usize,
    },
    Forge(usize, Edit, (u8, u64, usize)),
}

fn steps(places: &'static str) -> impl Strategy<Value = Vec<Step>> {
    let node = || 0_usize..3;
    let step = prop_oneof![
        12 => (proptest::sample::select(&[1, 1, 1, 1, 2, 2, 4, 3, 5, 7][..]), edit(places)).prop_map(|(writers, edit)| Step::Edit(writers, edit)),
        4 => (node(), node()).prop_map(|(to, from)| Step::Receive { to, from }),
        4 => (node(), edit(places), 0_u8..4).prop_map(|(node, edit, priority)| match edit {
            Edit::Set { .. } => Step::Prioritised(node, edit, priority),
            _ => Step::Edit(1 << node, edit),
        }),
        2 => Just(Step::SyncAll),
        2 => node().prop_map(Step::Restart),
        4 => (node(), 0_usize..3).prop_map(|(node, recent)| Step::Trim { node, recent }),
        1 => (node(), edit(places), (0_u8..3, 1_u64..24, node())).prop_map(|(node, edit, how)| Step::Forge(node, edit, how)),
    ];
    proptest::collection::vec(step, 1..60)
}

/// Steps in which the nodes often delete the document and create it again, with few fields and values.
fn deletions() -> impl Strategy<Value = Vec<Step>> {
    let node = || 0_usize..3;
    let edit = prop_oneof![
        4 => Just(Edit::Remove),
        5 => ("/[ab]", "[12]|\\{\\}|\\[1\\]").prop_map(|(pointer, value)| set(&pointer, &value)),
        1 => "/a/[ab0]".prop_map(|pointer| set(&pointer, "3")),
        1 => r#"\{("a":[12])?\}"#.prop_map(|value| set("", &value)),
        2 => "/[an]".prop_map(|pointer| Edit::Increment { pointer: at(&pointer), by: 1 }),
        1 => "/[abn]".prop_map(|pointer| Edit::Unset { pointer: at(&pointer) }),
    ];
    let step = prop_oneof![
        12 => (node(), edit).prop_map(|(node, edit)| Step::Edit(1 << node, edit)),
        3 => (node(), node()).prop_map(|(to, from)| Step::Receive { to, from }),
        1 => node().prop_map(Step::Restart),
        3 => (node(), 0_usize..2).prop_map(|(node, recent)| Step::Trim { node, recent }),
    ];
    proptest::collection::vec(step, 1..24)
}

const ANYWHERE: &str = "/(a|b|m|n|m/a|m/n|l|l/0|l/1|l/-|l/0/a|t)";

fn sync_all(pairs: &mut [Pair]) {
    for (to, from) in [(0, 1), (0, 2), (1, 0), (2, 0)] {
        let log = pairs[from].log.clone();
        pairs[to].receive(&log);
    }
}

fn run(creators: usize, steps: &[Step]) -> Vec<Pair> {
    let mut pairs = vec![Pair::default(); 3];
    let mut actors = [0, 1, 2];
    let start = [Step::Edit(creators, set("", START)), Step::SyncAll];
    for step in start.iter().chain(steps).chain(&[
        Step::SyncAll,
        Step::Trim { node: 1, recent: 0 },
        Step::Edit(1, set("/z", "1")),
        Step::Trim { node: 0, recent: 0 },
    ]) {
        match step {
            Step::Edit(writers, edit) => (0..3)
                .filter(|node| writers >> node & 1 == 1)
                .for_each(|node| pairs[node].edit(actors[node], edit)),
            Step::Receive { to, from } => {
                let log = pairs[*from].log.clone();
                pairs[*to].receive(&log);
            }
            Step::Prioritised(node, edit, priority) => {
                pairs[*node].edit_with_message(actors[*node], edit, Some(&format!("~pending a w{priority}")))
            }
            Step::SyncAll => sync_all(&mut pairs),
            Step::Restart(node) => actors[*node] += 3,
            Step::Trim { node, recent } => pairs[*node].trim(*recent),
            Step::Forge(node, edit, how) => pairs[*node].forge(actors[*node], edit, *how),
        }
    }
    pairs
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 4_096, ..ProptestConfig::with_cases(ProptestConfig::default().cases / 12) })]

    #[test]
    fn values_conflicts_blame_verdicts_and_local_changes_equal_those_of_the_whole_history(
        creators in proptest::sample::select(&[1, 1, 1, 3][..]),
        steps in prop_oneof![steps(ANYWHERE), steps("/n"), steps("/m(/a|/a|/a/a)?"), steps("/l/(0|1|-|0/a)"), steps("/(t|l|l/0)")],
    ) {
        run(creators, &steps);
    }

    #[test]
    fn documents_that_are_deleted_and_created_again_equal_those_of_the_whole_history(
        creators in proptest::sample::select(&[0, 0, 1][..]),
        steps in deletions(),
    ) {
        let mut pairs = run(creators, &steps);
        // The write at the end has changed only its own field.
        let Json::Map(mut fields) = pairs[0].whole.read(None, None).expect("a value") else { unreachable!() };
        fields.remove("z");
        assert_eq!(Ok(Json::Map(fields)), pairs.swap_remove(1).whole.read(None, None));
    }

    #[test]
fn a_base_is_valid_and_one_that_is_altered_is_refused_or_harmless(
    steps in steps(ANYWHERE),
    damage in proptest::collection::vec((any::<proptest::sample::Index>(), 0_u8..32), 16),
) {
    let mut pair = run(1, &steps).swap_remove(0);
    let snapshot = pair.snapshot.take().expect("a snapshot").into_base(|_| false);
    let floor = snapshot.floor();
    let heads = floor.tips.iter().filter(|(_, tip)| floor.heads.contains(&tip.hash));
    let base = Base { first: None,
        name: "d".parse().expect("a name"),
        authors: floor.tips.keys().map(|actor| (*actor, crate::base::id::AuthorKey([0; 32]))).collect(),
        heads: heads.map(|(actor, tip)| crate::store::retention::ChangeId { actor: *actor, seq: tip.seq, serial: None }).collect(),
        height: 1,
        snapshot,
    };
    let whole = &pair.whole;
    assert_eq!(base.validate(), Some((whole.read(None, None).expect("a value"), whole.conflicts().expect("conflicts"), whole.heads())));
    // Small numbers are single bytes, so this alters positions, counters and kinds.
    let bytes = codec::encode(&base);
    let small = Vec::from_iter((0..bytes.len()).filter(|at| bytes[*at] < 24));
    for (at, byte) in damage {
        let mut altered = bytes.clone();
        altered[*at.get(&small)] = byte;
        let Some(base) = codec::decode::<Base>(&altered, "base").ok().filter(|base| base.validate().is_some()) else { continue };
        let mut document = Document::restore(&base.snapshot).expect("it restores");
        let _ = document.blame(&Pointer::root(), None, BlameRange { skip: 0, limit: usize::MAX, weight: usize::MAX });
        let mut compactor = Compactor::resume(&base.snapshot).expect("it resumes");
        for change in document.edit(commit(99), &set("", START)).into_iter().flat_map(|edited| edited.changes) {
            let _ = compactor.add(change.chunk, change.bytes);
        }
        compactor.snapshot(0, std::iter::empty());
    }
}

#[test]
    fn a_linear_history_reads_the_same_without_automerge(edits in proptest::collection::vec((0_usize..2, edit(ANYWHERE)), 0..20)) {
        let mut pair = Pair::default();
        for (actor, edit) in [(0, set("", START))].into_iter().chain(edits).filter(|(_, edit)| *edit != Edit::Remove) {
            pair.edit(actor, &edit);
        }
        let read = replayed_value(pair.changes(), &pair.whole.heads());
        assert_eq!(read, pair.whole.read(None, None).ok());
    }
}

proptest! {
    #[test]
    fn branches_that_change_different_places_read_the_same_without_automerge(
        rounds in proptest::collection::vec((edit("/(a|m|m/a|m/n)"), edit("/(b|n|l|l/0|l/-|l/0/a)"), any::<bool>()), 1..4),
    ) {
        let mut pairs = vec![Pair::default(); 3];
        pairs[0].edit(0, &set("", START));
        sync_all(&mut pairs);
        // A rewritten text merges by lines, which takes the full document.
        let is_local = |edit: &Edit| !matches!(edit, Edit::Remove | Edit::Resolve { .. } | Edit::Splice { .. } | Edit::Set { value: Json::Text(_), .. }) && *edit != set("", START);
        for (one, other, syncs) in rounds.iter().filter(|(one, other, _)| is_local(one) && is_local(other)) {
            pairs[0].edit(0, one);
            pairs[1].edit(1, other);
            syncs.then(|| sync_all(&mut pairs));
        }
        sync_all(&mut pairs);
        assert!(pairs.iter().all(Pair::compare_replay));
    }
}

/// Runs rounds of edits on three nodes, with the third partitioned after its `late` edit. Returns the final size of the
/// first node's trimmed document.
fn size_after(rounds: usize, late: &Edit, round: impl Fn(usize, usize) -> Edit) -> (u32, usize) {
    let mut pairs = vec![Pair::default(); 3];
    pairs[0].edit(0, &set("", START));
    sync_all(&mut pairs);
    pairs[2].edit(2, late);
    for number in 0..rounds {
        // Each write is concurrent with one of the other node, so the history never has a single head.
        (0..2).for_each(|node| pairs[node].edit(node, &round(number, node)));
        let logs = [1, 0].map(|other| pairs[other].log.clone());
        (0..2).for_each(|node| pairs[node].receive(&logs[node]));
        pairs[0].trim(2);
    }
    let log = pairs[2].log.clone();
    pairs[0].receive(&log);
    pairs[0].size()
}

#[test]
fn overlapping_writers_and_a_late_change_do_not_make_a_document_grow() {
    let status = |number, node| set("/m", &format!("{}", 10 + 2 * number + node));
    let counter = |_, _| Edit::Increment { pointer: at("/hits"), by: 1 };
    let hits = counter(0, 0);
    // A conflict, a lost edit, a deletion conflict, and a counter that is created three times.
    for late in [set("/m", "0"), set("/m/a", "0"), Edit::Remove, hits] {
        assert_eq!(size_after(6, &late, status), size_after(12, &late, status), "{late:?}");
        assert_eq!(size_after(6, &late, counter), size_after(12, &late, counter), "{late:?}");
    }
    let queue = |_, node| {
        if node == 0 {
            Edit::Insert { pointer: at("/l/-"), value: json(r#"{"job":1}"#) }
        } else {
            Edit::Unset { pointer: at("/l/0") }
        }
    };
    assert_eq!(size_after(8, &set("/a", "0"), queue), size_after(16, &set("/a", "0"), queue));
}

#[test]
fn restarts_do_not_make_a_document_grow() {
    let edits = |run: usize| {
        [
            set("/a", &run.to_string()),
            set("/m/a", &run.to_string()),
            Edit::Increment { pointer: at("/n"), by: 2 },
            Edit::Insert { pointer: at("/l/-"), value: json("7") },
            Edit::Unset { pointer: at("/l/3") },
        ]
    };
    let size_after = |runs| {
        let mut pair = Pair::default();
        [set("", START), Edit::Remove, set("", START)].iter().for_each(|edit| pair.edit(0, edit));
        pair.edit(1, &set("/a", "0"));
        for run in 2..runs {
            edits(run).iter().for_each(|edit| pair.edit(run, edit));
            pair.trim(0);
        }
        let size = (pair.size(), pair.trimmed.index.working().actors);
        // A retired actor, such as a long-running idle node, writes again.
        assert!(
            pair.snapshot.as_ref().is_some_and(|snapshot| snapshot.retired.contains_key(&commit(1).actor))
        );
        pair.edit(1, &set("/a", "-1"));
        pair.trim(0);
        size
    };
    assert_eq!(size_after(6), size_after(12));
}

#[test]
fn a_replay_keeps_what_the_next_change_of_a_retired_actor_has_not_seen() {
    let mut pair = Pair::default();
    pair.edit(0, &set("", r#"{"a":0}"#));
    (1..5).for_each(|actor| pair.edit(actor, &set("/a", &actor.to_string())));
    pair.trim(0);
    let mut behind = pair.clone();
    behind.edit(1, &set("/b", "1"));
    let late = behind.log.pop().expect("a change");
    let base = pair.snapshot.clone().expect("a snapshot");
    assert!(base.retired.contains_key(&late.chunk.actor));
    pair.edit(4, &set("/a", "5"));
    let mut compactor = Compactor::resume(&base).expect("it restores");
    let next = pair.log.pop().expect("a change");
    compactor.add(next.chunk, next.bytes).expect("it is valid");
    let snapshot =
        compactor.snapshot(0, [late.chunk.dependencies.as_slice()].into_iter()).expect("a snapshot");
    assert_eq!(Compactor::resume(&snapshot).expect("it restores").add(late.chunk, late.bytes), Ok(()));
}
