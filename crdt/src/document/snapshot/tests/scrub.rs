//! A scrubbed base holds nothing that its erased version no longer shows, and merges like the whole history.

use std::collections::BTreeSet;

use super::*;
use crate::document::{Rewrite, ScrubKey, digest};
use crate::history::chunk::{Action, Scalar};

/// Characters that are too long to occur in a hash by chance.
const LETTERS: [(char, char); 4] = [('x', '𝔵'), ('y', '𝔶'), ('c', '𝔠'), ('d', '𝔡')];
const FIELD: &str = "secret field";
/// Counter amounts start here.
const AMOUNT: i64 = 1_000_000;

/// Turns the generated values into ones that a search can find. Those of one round are equal where the originals are.
#[derive(Default)]
struct Secrets {
    round: usize,
    strings: BTreeSet<String>,
    amounts: BTreeSet<i64>,
}

impl Secrets {
    fn text(text: &str) -> String {
        text.chars().map(|plain| LETTERS.iter().find(|it| it.0 == plain).map_or(plain, |it| it.1)).collect()
    }

    fn pointer(pointer: &Pointer) -> Pointer {
        pointer
            .steps()
            .iter()
            .fold(Pointer::root(), |at, step| at.child(if step == "b" { FIELD } else { step }))
    }

    fn amount(&mut self, amount: i64) -> i64 {
        let amount = AMOUNT + 10 * self.round as i64 + amount;
        self.amounts.insert(amount);
        amount
    }

    fn value(&mut self, value: &Json) -> Json {
        match value {
            Json::Integer(number) => {
                let text = format!("secret {number} of round {}.", self.round);
                self.strings.insert(text.clone());
                Json::String(text)
            }
            Json::Counter(start @ 1..) => Json::Counter(self.amount(*start)),
            Json::Text(text) => Json::Text(Self::text(text)),
            Json::List(items) => Json::List(items.iter().map(|item| self.value(item)).collect()),
            Json::Map(fields) => {
                Json::Map(fields.iter().map(|(name, it)| (name.clone(), self.value(it))).collect())
            }
            other => other.clone(),
        }
    }

    fn edit(&mut self, edit: &Edit) -> Edit {
        match edit {
            Edit::Set { pointer, value } => {
                Edit::Set { pointer: Self::pointer(pointer), value: self.value(value) }
            }
            Edit::Insert { pointer, value } => {
                Edit::Insert { pointer: Self::pointer(pointer), value: self.value(value) }
            }
            Edit::Increment { pointer, by } => {
                Edit::Increment { pointer: Self::pointer(pointer), by: self.amount(*by) }
            }
            Edit::Unset { pointer } => Edit::Unset { pointer: Self::pointer(pointer) },
            Edit::Splice { pointer, at, delete, insert } => Edit::Splice {
                pointer: pointer.clone(),
                at: *at,
                delete: *delete,
                insert: Self::text(insert),
            },
            other => other.clone(),
        }
    }

    fn steps(&mut self, steps: &[Step]) -> Vec<Step> {
        let step = |(number, step): (usize, &Step)| {
            self.round = number / 8;
            match step {
                Step::Edit(writers, edit) => Step::Edit(*writers, self.edit(edit)),
                Step::Prioritised(node, edit, priority) => {
                    Step::Prioritised(*node, self.edit(edit), *priority)
                }
                other => other.clone(),
            }
        };
        steps.iter().enumerate().map(step).collect()
    }

    /// Asserts that a base has no secret that `shown` lacks, and no digest of one. `other` was scrubbed with another key.
    fn assert_gone(&self, [base, other]: [&Snapshot; 2], shown: &str, first_digests: &BTreeSet<u64>) {
        let bytes = codec::encode(base);
        let digests = BTreeSet::from_iter(base.ops().map(|op| op.content));
        let letters = LETTERS.iter().map(|it| it.1.to_string());
        for secret in self.strings.iter().cloned().chain(letters).chain([FIELD.to_owned()]) {
            if !shown.contains(&secret) {
                assert!(!bytes.windows(secret.len()).any(|part| part == secret.as_bytes()), "{secret}");
                assert!(
                    !digests.contains(&digest::of_action(Action::Put(Scalar::Text(&secret)))),
                    "digest of {secret}"
                );
            }
        }
        if !shown.contains("$counter") {
            assert_eq!(self.amounts.iter().find(|amount| digests.contains(&amount.cast_unsigned())), None);
        }
        // The digest of an object covers its first contents, which can be guessed unless the key hides it.
        let unkeyed = &digests & &other.ops().map(|op| op.content).collect();
        assert_eq!(&unkeyed & first_digests, BTreeSet::new());
    }

    /// The digests of the objects that were created with a string that `shown` lacks.
    fn digests_of_objects(&self, whole: &Document, shown: &str) -> BTreeSet<u64> {
        let index = &whole.index;
        let dead = self.strings.iter().filter(|secret| !shown.contains(*secret));
        let dead =
            BTreeSet::from_iter(dead.map(|secret| digest::of_action(Action::Put(Scalar::Text(secret)))));
        let mut found = BTreeSet::new();
        for op in (0..index.next_op()).map(|op| index.op(op)).filter(|op| dead.contains(&op.content)) {
            let maker = index.object(op.object).maker;
            if maker != crate::document::index::NONE && index.op(maker).change == op.change {
                found.insert(index.op(maker).content);
            }
        }
        found
    }
}

fn snapshot_of(log: &[LocalChange]) -> Snapshot {
    let mut compactor = Compactor::new();
    log.iter()
        .for_each(|change| compactor.add(change.chunk.clone(), change.bytes.clone()).expect("it is valid"));
    compactor.snapshot_of_all(std::iter::empty()).expect("a snapshot")
}

/// One node, with and without the erased history.
#[derive(Clone)]
struct Node {
    whole: Document,
    scrubbed: Document,
    /// The changes since the erasure.
    log: Vec<LocalChange>,
}

impl Node {
    fn edit(&mut self, commit: Commit<'_>, edit: &Edit) {
        let mut expected = self.whole.clone();
        let is_valid = expected.edit(commit, edit).is_ok();
        let edited = self.scrubbed.edit(commit, edit);
        assert_eq!(
            (edited.is_ok(), self.scrubbed.read(None, None)),
            (is_valid, expected.read(None, None)),
            "{edit:?}"
        );
        for change in edited.into_iter().flat_map(|edited| edited.changes) {
            assert_eq!(self.whole.apply(&[&change.bytes]), []);
            self.log.push(change);
        }
    }

    fn receive(&mut self, log: &[LocalChange]) {
        for change in log {
            if !self.whole.contains(&change.chunk.hash) {
                assert_eq!(
                    (self.whole.apply(&[&change.bytes]), self.scrubbed.apply(&[&change.bytes])),
                    (vec![], vec![])
                );
                self.log.push(change.clone());
            }
        }
    }
}

/// A list's merge rules compare a new element with removed ones. Once those are erased, an equal one counts as new, so
/// later edits give erased values only to fields.
fn later_edit(edit: &Edit, secrets: &mut Secrets) -> Edit {
    match edit {
        Edit::Set { pointer, value: Json::Integer(_) } if !pointer.to_string().contains(['0', '1', '-']) => {
            secrets.edit(edit)
        }
        _ => Secrets { round: 99, ..Secrets::default() }.edit(edit),
    }
}

fn run_later(first: Node, steps: &[Step], secrets: &mut Secrets) {
    let mut nodes = vec![first; 3];
    for step in steps.iter().chain([&Step::SyncAll]) {
        let mut receive = |to: usize, from: usize| {
            let log = nodes[from].log.clone();
            nodes[to].receive(&log);
        };
        match step {
            Step::Receive { to, from } => receive(*to, *from),
            Step::SyncAll => {
                [(0, 1), (0, 2), (1, 0), (2, 0)].into_iter().for_each(|(to, from)| receive(to, from))
            }
            Step::Edit(writers, edit) => (0..3)
                .filter(|node| writers >> node & 1 == 1)
                .for_each(|node| nodes[node].edit(commit(200 + node), &later_edit(edit, secrets))),
            Step::Prioritised(node, edit, priority) => {
                let message = format!("~pending a w{priority}");
                nodes[*node].edit(
                    Commit { message: Some(&message), ..commit(200 + node) },
                    &later_edit(edit, secrets),
                );
            }
            Step::Restart(_) | Step::Trim { .. } | Step::Forge(..) => {}
        }
        for Node { whole, scrubbed, .. } in &nodes {
            assert_eq!(scrubbed.read(None, None), whole.read(None, None), "after {step:?}");
            assert_eq!(scrubbed.conflicts(), whole.conflicts(), "after {step:?}");
        }
    }
}

fn histories() -> impl Strategy<Value = (Vec<Step>, Vec<Step>)> {
    let twice = |places| (steps(places), steps(places));
    prop_oneof![
        twice(ANYWHERE),
        twice("/n"),
        twice("/m(/a|/b|/a/a)?"),
        twice("/l/(0|1|-|0/a)"),
        twice("/(t|l|l/0)"),
        (deletions(), deletions()),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 4_096, ..ProptestConfig::with_cases(ProptestConfig::default().cases / 12) })]

    #[test]
    fn a_scrubbed_base_holds_nothing_dead_and_merges_like_the_whole_history(
        creators in proptest::sample::select(&[1, 1, 1, 3][..]),
        (earlier, later) in histories(),
    ) {
        let mut secrets = Secrets::default();
        // The second node has every change but the last write, so it can have several heads.
        let Pair { mut whole, mut log, .. } = run(creators, &secrets.steps(&earlier)).swap_remove(1);
        prop_assume!(whole.exists());
        let value = whole.read(None, None).expect("a value");
        if let Some(afresh) = snapshot_of(&log).plan_settling().expect("a plan") {
            let mut how = Rewrite { actor: commit(199).actor, ..Rewrite::TRIAL };
            log.extend(whole.settle(&afresh, &mut how).expect("it fits"));
        }
        assert_eq!((whole.read(None, None), whole.conflicts()), (Ok(value.clone()), Ok(Vec::new())));

        let settled = snapshot_of(&log);
        let [base, other] = [1, 2].map(|key| settled.scrub(&settled, &[], ScrubKey([key; 2])).expect("it is settled"));
        let shown = value.to_text();
        secrets.assert_gone([&base, &other], &shown, &secrets.digests_of_objects(&whole, &shown));

        let decoded = codec::decode(&codec::encode(&base), "snapshot").expect("it decodes");
        let scrubbed = Document::restore(&decoded).expect("it restores");
        assert_eq!(scrubbed.heads(), whole.heads());
        secrets.round = 0;
        run_later(Node { whole, scrubbed, log: Vec::new() }, &later[..later.len().min(24)], &mut secrets);
    }
}

#[test]
fn a_value_that_is_written_afresh_keeps_its_time_and_priority() {
    let mut document = Document::new();
    document.edit(commit(0), &set("", "{}")).expect("it fits");
    let (mut rival, write) = (document.clone(), |message| Commit { message: Some(message), ..commit(0) });
    document.edit(write("~pending c5"), &set("/l", "[1]")).expect("it fits");
    let mut how = Rewrite { actor: commit(0).actor, time_seconds: 99, ..Rewrite::TRIAL };
    let settled = document.settle(&[at("/l")], &mut how).expect("it fits");
    assert_eq!(settled.len(), 1);

    let edited =
        rival.edit(Commit { message: Some("~pending c6"), ..commit(1) }, &set("/l", "7")).expect("it fits");
    assert_eq!(document.apply(&[&edited.changes[0].bytes]), []);
    assert_eq!(document.read(None, None), Ok(json(r#"{"l":7}"#)));
}
