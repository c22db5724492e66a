//! A document that is trimmed whenever it can be must behave as its whole history does.

use proptest::prelude::*;

use super::*;
use crate::codec;
use crate::document::{BlameRange, Commit, Deletion, Edit, Json, PlainDocument, Pointer};

const START: &str =
    r#"{"a":1,"m":{"a":1},"n":{"$counter":1},"l":[{"id":1},2,{"$counter":0}],"t":{"$text":"a b"}}"#;

fn commit(actor: usize) -> Commit<'static> {
    Commit { actor: Actor([actor as u8 + 1; 16]), time_seconds: 0, message: None }
}

fn json(text: &str) -> Json {
    Json::parse(text).expect("JSON")
}

fn restored(snapshot: &Snapshot) -> Document {
    Document::restore(&codec::decode(&codec::encode(snapshot), "snapshot").expect("it decodes"))
        .expect("it restores")
}

#[derive(Default, Clone)]
struct Pair {
    whole: Document,
    trimmed: Document,
    log: Vec<Vec<u8>>,
}

impl Pair {
    fn edit(&mut self, actor: usize, edit: &Edit) {
        let edited = self.whole.edit_with(commit(actor), edit, Deletion::Mark);
        assert_eq!(self.trimmed.edit_with(commit(actor), edit, Deletion::Mark), edited, "{edit:?}");
        self.log.extend(edited.into_iter().flat_map(|edited| edited.changes).map(|change| change.bytes));
        if self.trimmed.needs_history() {
            assert_eq!(self.trimmed.read(None, None), self.whole.read(None, None));
            self.trimmed = self.whole.clone();
        }
        self.compare();
    }

    fn receive(&mut self, log: &[Vec<u8>]) {
        let new: Vec<&[u8]> =
            log.iter().filter(|change| !self.log.contains(change)).map(Vec::as_slice).collect();
        assert_eq!(self.whole.apply(&new), []);
        let cut = self.trimmed.index.base().map(|base| self.trimmed.index.node(base.cut).hash);
        let is_accepted = self.trimmed.apply(&new).is_empty();
        assert_eq!(is_accepted, cut.is_none_or(|cut| self.whole.age().is_cut(&cut)));
        if !is_accepted || self.trimmed.needs_history() {
            self.trimmed = self.whole.clone();
        }
        self.log.extend(new.into_iter().map(<[u8]>::to_vec));
        self.compare();
    }

    fn trim(&mut self) {
        let plain = PlainDocument::take(&mut self.trimmed.clone()).and_then(|plain| plain.snapshot());
        if let Some(snapshot) = plain.or_else(|| self.trimmed.snapshot()) {
            self.trimmed = restored(&snapshot);
            self.compare();
        }
    }

    fn compare(&self) {
        let all = BlameRange { skip: 0, limit: usize::MAX, weight: usize::MAX };
        let [whole, trimmed] = [&self.whole, &self.trimmed].map(|document| {
            let heads = document.heads();
            let versions: Vec<_> = heads.iter().map(|head| document.read(None, Some(&[*head]))).collect();
            let value = document.read(None, None).expect("readable");
            (
                value,
                versions,
                document.conflicts(),
                document.blame(&Pointer::root(), None, all),
                heads,
                document.changes(),
            )
        });
        assert_eq!(trimmed, whole);
    }
}

fn edit() -> impl Strategy<Value = Edit> {
    let at = |pattern: &'static str| pattern.prop_map(|text| text.parse::<Pointer>().expect("a pointer"));
    let values = &[
        "1",
        "2",
        "0.5",
        "{}",
        r#"{"id":2}"#,
        r#"{"$counter":0}"#,
        r#"{"$counter":5}"#,
        "[1]",
        r#"{"$text":"a c"}"#,
    ][..];
    let value = || proptest::sample::select(values).prop_map(json);
    let anywhere = "/(a|b|m|n|m/a|m/n|l/0|l/1|l/0/a|t)";
    prop_oneof![
        8 => (at(anywhere), value()).prop_map(|(pointer, value)| Edit::Set { pointer, value }),
        8 => (at("/(n|b|m/n|l/2)"), 1_i64..4).prop_map(|(pointer, by)| Edit::Increment { pointer, by }),
        4 => (at("/l/[01-]"), value()).prop_map(|(pointer, value)| Edit::Insert { pointer, value }),
        4 => at(anywhere).prop_map(|pointer| Edit::Unset { pointer }),
        3 => (at("/t"), 0_usize..3, 0_usize..2, "[xy]{0,2}").prop_map(|(pointer, at, delete, insert)| Edit::Splice { pointer, at, delete, insert }),
        3 => at("(/[almn])?").prop_map(|pointer| Edit::Resolve { pointer, value: None }),
        1 => Just(Edit::Put { value: json(START), base: None }),
        1 => Just(Edit::Remove),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 8))]

    #[test]
    fn values_conflicts_blame_and_local_changes_equal_those_of_the_whole_history(
        rounds in proptest::collection::vec(proptest::collection::vec((1_usize..8, edit(), 0_usize..12), 1..4), 1..8)
    ) {
        let mut pairs = vec![Pair::default(); 3];
        pairs[0].edit(0, &Edit::Put { value: json(START), base: None });
        for (round, edits) in rounds.iter().enumerate() {
            // A change on top of everything is a cut.
            pairs[0].edit(0, &Edit::Set { pointer: Pointer::root().child("round"), value: Json::Integer(round as i64) });
            let log = pairs[0].log.clone();
            for pair in &mut pairs {
                pair.receive(&log);
                pair.trim();
            }
            for (writers, edit, trimmer) in edits {
                (0..3).filter(|actor| writers >> actor & 1 == 1).for_each(|actor| pairs[actor].edit(actor, edit));
                pairs.get_mut(*trimmer).into_iter().for_each(Pair::trim);
            }
            for other in 1..3 {
                let log = pairs[other].log.clone();
                pairs[0].receive(&log);
            }
        }
    }
}

#[test]
fn a_status_a_counter_created_twice_and_a_shared_queue_do_not_grow() {
    let at = |text: &str| text.parse::<Pointer>().expect("a pointer");
    let (mut one, mut other, mut sizes) = (Pair::default(), Pair::default(), Vec::new());
    one.edit(0, &Edit::Put { value: json(START), base: None });
    for round in 0..12 {
        other.receive(&one.log);
        one.edit(0, &Edit::Insert { pointer: at("/l/-"), value: json(r#"{"job":1}"#) });
        other.edit(1, &Edit::Unset { pointer: at("/l/0") });
        one.edit(0, &Edit::Increment { pointer: at("/hits"), by: 1 });
        other.edit(1, &Edit::Increment { pointer: at("/hits"), by: 2 });
        one.receive(&other.log);
        one.edit(0, &Edit::Set { pointer: at("/seen"), value: Json::Integer(round) });
        one.trim();
        assert_eq!(one.trimmed.age().trimmed(), one.whole.age().changes());
        sizes.push((one.trimmed.index.next_op(), one.trimmed.index.changes()));
    }
    assert_eq!(sizes[5], sizes[11]);
    assert_eq!(one.trimmed.read(Some(&at("/hits")), None), Ok(Json::Counter(36)));
}
