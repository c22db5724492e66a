//! Seeded random histories of a realistic document. `MERGE_SEEDS=5000` runs more of them.

use std::ops::Range;

use starling_crdt::document::{Edit, Json, Pointer};
use starling_testkit::draws::Draws;

use super::oracle::{Oracle, parts};
use super::{Node, heal, json, pointer};

const SHOP: &str = r#"{
    "open": true,
    "limits": {"cpu": 1, "quota": {"$counter": 10}, "disk": {"soft": 2, "hard": 3}},
    "hosts": ["a", "b", "c", "d"],
    "users": [{"name": "ann", "level": 1, "tags": ["p", "q"]}, {"name": "bo", "level": 1}, {"name": "cy", "level": 2}],
    "motd": {"$text": "hours 9\nphone 555\nmanager ann\n"}
}"#;

pub(super) fn seeds(default: u64) -> u64 {
    std::env::var("MERGE_SEEDS").map_or(default, |text| text.parse().expect("a number"))
}

/// Runs a check for each seed, and names those that fail.
pub(super) fn for_seeds(count: u64, check: fn(&mut Draws)) {
    let count = seeds(count);
    let fails = |seed: &u64| std::panic::catch_unwind(|| check(&mut Draws(*seed))).is_err();
    assert_eq!((0..count).filter(fails).take(4).collect::<Vec<_>>(), [0; 0], "these seeds fail");
}

/// One change to a value, addressed by names so that it means the same in every version.
struct Mutation {
    path: Vec<String>,
    kind: Kind,
    /// A number that the document does not hold yet.
    fresh: i64,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Change,
    AddBehind,
    Remove,
    MoveToFront,
}

impl Mutation {
    fn draw(draws: &mut Draws, document: &Json, kinds: &[Kind]) -> Self {
        let kind = kinds[draws.below(kinds.len())];
        let mut path = Vec::new();
        let mut value = document.clone();
        loop {
            let mut inner = parts(&value);
            inner.retain(|(name, _)| name != "name");
            let stops = !path.is_empty()
                && kind != Kind::Change
                && draws.below(if path.len() == 1 { 8 } else { 2 }) == 0;
            if inner.is_empty() || stops {
                return Self { path, kind, fresh: 100 + draws.below(1 << 24) as i64 };
            }
            let (name, part) = inner.swap_remove(draws.below(inner.len()));
            path.push(name);
            value = part;
        }
    }

    fn apply(&self, value: &Json, depth: usize) -> Json {
        let mut inner = parts(value);
        let fresh = self.fresh;
        let Some(at) = inner.iter().position(|(name, _)| Some(name) == self.path.get(depth)) else {
            return value.clone();
        };
        let (name, old) = inner[at].clone();
        match (self.kind, value, &old) {
            _ if depth + 1 < self.path.len() => inner[at].1 = self.apply(&old, depth + 1),
            (Kind::Remove, ..) => drop(inner.remove(at)),
            (Kind::MoveToFront, ..) => inner[..=at].rotate_right(1),
            (Kind::Change, Json::Text(_), _) => inner[at].1 = Json::String(format!("{name} {fresh}")),
            (Kind::Change, _, Json::Counter(_)) => inner[at].1 = Json::Counter(fresh),
            (Kind::Change, Json::Map(_), _) if old.depth() == 0 => inner[at].1 = Json::Integer(fresh),
            (_, _, Json::Map(_)) => inner
                .insert(at + 1, (format!("k{fresh}"), json(&format!(r#"{{"name":"n{fresh}","level":0}}"#)))),
            _ => inner.insert(at + 1, (format!("k{fresh}"), Json::String(format!("s{fresh} new")))),
        }
        match value {
            Json::List(_) => Json::List(inner.into_iter().map(|(_, part)| part).collect()),
            Json::Text(_) => {
                Json::Text(inner.iter().map(|(_, line)| line.to_text().replace('"', "") + "\n").collect())
            }
            _ => Json::Map(inner.into_iter().collect()),
        }
    }

    /// Returns true if one writer making both mutations would undo part of its own work, which a three-way merge cannot
    /// see.
    fn overlaps(&self, other: &Self) -> bool {
        self.path.starts_with(&other.path) || other.path.starts_with(&self.path)
    }
}

/// Two or three nodes that share the document, or that each created it.
fn start(draws: &mut Draws) -> Vec<Node> {
    let mut nodes: Vec<Node> = (1..=2 + draws.below(2) as u8).map(Node::new).collect();
    if draws.below(3) > 0 {
        nodes[0].put(&json(SHOP));
        heal(&mut nodes);
    }
    nodes.iter_mut().for_each(|node| node.put(&json(SHOP)));
    nodes
}

/// Makes a mutation by `put`, `set` or merge patch.
fn write(node: &mut Node, mutation: &Mutation, draws: &mut Draws) {
    let wanted = mutation.apply(&node.value(), 0);
    let old = parts(&node.value());
    match (parts(&wanted).into_iter().find(|part| !old.contains(part)), draws.below(3)) {
        (Some((name, value)), 0) => node.edit(&Edit::Set { pointer: Pointer::root().child(name), value }),
        (Some(part), 1) if mutation.kind != Kind::Remove => {
            node.edit(&Edit::Merge { pointer: Pointer::root(), patch: Json::Map([part].into()) })
        }
        _ => node.put(&wanted),
    }
    assert_eq!(node.value(), wanted);
}

fn lines<'a>(values: impl IntoIterator<Item = &'a Json>) -> String {
    values.into_iter().map(|value| value.to_text() + "\n").collect()
}

#[test]
fn declarative_writes_merge_as_the_oracle_says() {
    for_seeds(25, |draws| {
        let mut nodes = start(draws);
        for _ in 0..3 {
            let base = nodes[0].value();
            // Writers choose from one pool, so that they often make the same change.
            let pool: Vec<_> = (0..6)
                .map(|_| Mutation::draw(draws, &base, &[Kind::Change, Kind::AddBehind, Kind::Remove]))
                .collect();
            for node in &mut nodes {
                let mut made: Vec<&Mutation> = Vec::new();
                for _ in 0..=draws.below(4) {
                    let mutation = &pool[draws.below(pool.len())];
                    if !made.iter().any(|other| mutation.overlaps(other)) {
                        write(node, mutation, draws);
                        made.push(mutation);
                    }
                }
            }
            let sides: Vec<Json> = nodes.iter().map(Node::value).collect();
            heal(&mut nodes);
            let merged = nodes[0].value();
            if let Err(why) = Oracle::judge(&base, &sides, &merged, &nodes[0].conflicts()) {
                panic!(
                    "{why}; base, sides and merge:\n{}",
                    lines([&base].into_iter().chain(&sides).chain([&merged]))
                );
            }
            nodes[0].check_conflicts();
            for node in &mut nodes[..2] {
                for conflict in node.conflicts().into_iter().rev() {
                    node.edit(&Edit::Resolve { pointer: conflict.pointer, value: None });
                }
            }
            heal(&mut nodes);
            assert_eq!(
                (nodes[0].value(), nodes[0].conflicts()),
                (merged, vec![]),
                "the same resolve counts once"
            );
        }
    });
}

const ALL_KINDS: [Kind; 6] =
    [Kind::Change, Kind::Change, Kind::AddBehind, Kind::AddBehind, Kind::Remove, Kind::MoveToFront];

fn revise(draws: &mut Draws, value: &Json, counts: Range<usize>) -> Json {
    let count = counts.start + draws.below(counts.len());
    (0..count).fold(value.clone(), |value, _| Mutation::draw(draws, &value, &ALL_KINDS).apply(&value, 0))
}

/// Puts four versions on nodes that are apart. Returns the versions and a node after healing.
fn roll_out(draws: &mut Draws, skips: fn(&mut Draws) -> bool) -> (Vec<Json>, Node) {
    let mut nodes = start(draws);
    let mut versions = vec![json(SHOP)];
    for step in 0..4 {
        versions.push(revise(draws, &versions[step], 1..4));
        nodes
            .iter_mut()
            .filter(|_| step == 3 || !skips(draws))
            .for_each(|node| node.put(&versions[step + 1]));
    }
    heal(&mut nodes);
    (versions, nodes.remove(0))
}

#[test]
fn the_same_versions_on_every_node_give_the_last_one() {
    for_seeds(25, |draws| {
        let (versions, node) = roll_out(draws, |_| false);
        assert_eq!(
            (node.value().to_text(), node.conflicts()),
            (versions[4].to_text(), vec![]),
            "\n{}",
            lines(&versions)
        );
    });
}

#[test]
fn nodes_that_skipped_versions_end_with_the_last_one_or_list_it() {
    for_seeds(25, |draws| {
        let (versions, node) = roll_out(draws, |draws| draws.below(2) == 0);
        assert!(
            node.value() == versions[4] || !node.conflicts().is_empty(),
            "\n{}{}",
            lines(&versions),
            node.value().to_text()
        );
        node.check_conflicts();
    });
}

#[test]
fn explicit_operations_each_count_among_puts_and_partial_syncs() {
    for_seeds(10, |draws| {
        let mut nodes = [1, 2, 3].map(Node::new);
        let start =
            json(&format!(r#"{{"shop":{SHOP},"log":[],"tally":{{"$text":""}},"sold":{{"$counter":0}}}}"#));
        nodes.iter_mut().for_each(|node| node.put(&start));
        let mut version = json(SHOP);
        let mut count = 0;
        let mut past = Vec::new();
        for _ in 0..24 {
            let log = nodes[draws.below(3)].log.clone();
            let node = &mut nodes[draws.below(3)];
            match draws.below(6) {
                0 | 1 => node.receive(&log),
                2 => {
                    ["inc /sold 1", "inc /new 1", "insert /log/- 0", "splice /tally 0 0 x"]
                        .iter()
                        .for_each(|text| node.run(text));
                    count += 1;
                }
                choice => {
                    version = revise(draws, &version, if choice == 3 { 1..5 } else { 0..0 });
                    node.run(&format!("set /shop {}", version.to_text()));
                    assert_eq!(node.document.read(Some(&pointer("/shop")), None).as_ref(), Ok(&version));
                }
            }
            past.push((node.document.heads(), node.value()));
        }
        heal(&mut nodes);
        nodes[0].check_conflicts();
        let read = |at| nodes[0].document.read(Some(&pointer(at)), None).unwrap_or(Json::Counter(0));
        assert_eq!([read("/sold"), read("/new")], [(); 2].map(|()| Json::Counter(count as i64)));
        assert_eq!(
            [read("/log"), read("/tally")],
            [Json::List(vec![Json::Integer(0); count]), Json::Text("x".repeat(count))]
        );
        for (heads, value) in past {
            assert_eq!(nodes[0].document.read(None, Some(&heads)), Ok(value));
        }
    });
}

#[test]
fn of_rival_rewrites_with_copies_exactly_one_shows_and_all_are_listed() {
    for_seeds(60, |draws| {
        let text = |lines: &[String]| Json::Map([("t".to_owned(), Json::Text(lines.concat()))].into());
        let mut nodes = Vec::from_iter((1..=3 + draws.below(3) as u8).map(Node::new));
        let base = Vec::from_iter((0..6).map(|line| format!("line{line} old\n")));
        nodes[0].put(&text(&base));
        heal(&mut nodes);
        let mut written = Vec::new();
        for (rank, node) in nodes.iter_mut().enumerate() {
            let mut lines = base.clone();
            lines[5] = format!("line5 {}\n", ["red", "green", "blue"][draws.below(3)]);
            // Another edit keeps two versions with the same word from being equal.
            lines[rank] = format!("line{rank} {}\n", "x".repeat(1 + draws.below(9)));
            node.put(&text(&lines));
            written.push(lines.remove(5));
        }
        heal(&mut nodes);
        let Ok(Json::Text(shown)) = nodes[0].document.read(Some(&pointer("/t")), None) else {
            panic!("no text")
        };
        assert!(written.iter().any(|line| shown.ends_with(line)), "{shown:?} from {written:?}");
        let listed = format!("{shown:?} {:?}", nodes[0].conflicts());
        assert!(written.iter().all(|line| listed.contains(line.trim())), "{listed} from {written:?}");
        nodes[0].check_conflicts();
    });
}

#[test]
fn no_rewrite_is_lost_silently_among_partial_syncs() {
    fn lines(node: &Node) -> Vec<String> {
        let Ok(Json::Text(text)) = node.document.read(Some(&pointer("/t")), None) else { panic!("no text") };
        text.lines().map(|line| format!("{line}\n")).collect()
    }
    fn listed(node: &Node) -> String {
        node.conflicts()
            .into_iter()
            .flat_map(|conflict| conflict.values)
            .flat_map(|value| value.value)
            .map(|value| value.to_text())
            .collect()
    }
    for_seeds(100, |draws| {
        let text = |lines: &[String]| Json::Map([("t".to_owned(), Json::Text(lines.concat()))].into());
        let mut nodes = Vec::from_iter((1..=2 + draws.below(3) as u8).map(Node::new));
        nodes[0].put(&text(&Vec::from_iter((0..5).map(|line| format!("line{line} old\n")))));
        heal(&mut nodes);
        // Each node edits a line of its own, and all rewrite the first. A word is owed until a writer rejects it.
        let mut owed = Vec::<String>::new();
        let mut steps = Vec::new();
        let mut has_spliced = false;
        let mut is_gap_accepted = false;
        for step in 0..16 {
            let from = draws.below(nodes.len());
            let rank = draws.below(nodes.len());
            let log = nodes[from].log.clone();
            let node = &mut nodes[rank];
            let mut shown = lines(node);
            let choice = if step < 3 { 0 } else { draws.below(12) };
            match choice {
                0 => {
                    owed.retain(|word| !shown[0].contains(word));
                    // Two steps in a row may write the same word.
                    let word = format!("w{}x", step / 2 + step % 2 * draws.below(2) * 20);
                    shown[0] = format!("line0 {word}\n");
                    owed.push(word);
                    node.put(&text(&shown));
                }
                1 => {
                    let listed = listed(node);
                    owed.retain(|word| shown[0].contains(word) || !listed.contains(word));
                    is_gap_accepted |= shown[0] == "line0 \n";
                    node.run("resolve /t");
                }
                2 => {
                    has_spliced = true;
                    node.run(&format!("splice /t {} 0 +", shown[..=rank].concat().len()));
                }
                3..7 => {
                    shown[1 + rank] = format!("line{} e{step}\n", 1 + rank);
                    node.put(&text(&shown));
                }
                _ => node.receive(&log),
            }
            steps.push(format!("{rank}: {choice} from {from} {:?}", lines(node).concat()));
        }
        heal(&mut nodes);
        let shown = lines(&nodes[0]).remove(0);
        let listed = listed(&nodes[0]);
        let context = format!("{shown:?} {listed} after {steps:#?}");
        let words = shown.matches('w').count();
        // A splice deletes a loser explicitly, which does not clash with a concurrent rewrite of it.
        assert!(words <= 1 || has_spliced, "{context}");
        assert!(words > 0 || !listed.is_empty() || is_gap_accepted, "{context}");
        assert!(
            owed.iter().all(|word| shown.contains(word) || listed.contains(word)),
            "{owed:?} in {context}"
        );
        nodes[0].check_conflicts();
    });
}
