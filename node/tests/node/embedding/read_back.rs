//! Ordinary Rust types read back as they were written, and merge as the guide says.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};

use proptest::collection::{btree_map, btree_set, hash_map, hash_set, vec, vec_deque};
use proptest::option;
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use starling_node::testing::Fleet;
use starling_node::{Counter, Text};

use super::Outcome;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Record {
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<u8>,
    #[serde(default, skip_serializing_if = "String::is_empty", alias = "label")]
    title: String,
    tags: BTreeSet<u8>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum External {
    Unit,
    Pair(u8, Record),
    Internal(Internal),
    Adjacent(Adjacent),
    Untagged(Untagged),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Internal {
    Fixed { amount: u8 },
    Owned(Record),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", content = "value")]
enum Adjacent {
    Unit,
    Many(Vec<Record>),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(u8),
    Owned(Record),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Everything {
    #[serde(flatten)]
    mode: Internal,
    list: Vec<Record>,
    set: HashSet<Record>,
    map: HashMap<u8, Option<Record>>,
    queue: VecDeque<u8>,
    variants: BTreeMap<String, External>,
    numbers: (f32, f64, i64, u64),
    count: Counter,
    text: Text,
}

fn record() -> BoxedStrategy<Record> {
    (option::of(0..4_u8), "[ab]?", btree_set(0..4_u8, 0..4))
        .prop_map(|(id, title, tags)| Record { id, title, tags })
        .boxed()
}

fn everything() -> impl Strategy<Value = Everything> {
    let internal = || {
        prop_oneof![
            (0..3_u8).prop_map(|amount| Internal::Fixed { amount }),
            record().prop_map(Internal::Owned)
        ]
    };
    let adjacent = prop_oneof![Just(Adjacent::Unit), vec(record(), 0..3).prop_map(Adjacent::Many)];
    let untagged = prop_oneof![(0..3_u8).prop_map(Untagged::Number), record().prop_map(Untagged::Owned)];
    let external = prop_oneof![
        Just(External::Unit),
        (0..3_u8, record()).prop_map(|(n, record)| External::Pair(n, record)),
        internal().prop_map(External::Internal),
        adjacent.prop_map(External::Adjacent),
        untagged.prop_map(External::Untagged),
    ];
    let records =
        (vec(record(), 0..6), hash_set(record(), 0..5), hash_map(0..4_u8, option::of(record()), 0..4));
    let scalars = (any::<(f32, f64, i64, u64)>(), -9..9_i64, "[aé\n]{0,6}");
    (internal(), records, vec_deque(0..4_u8, 0..6), btree_map("[a/~]?", external, 0..4), scalars).prop_map(
        |(mode, (list, set, map), queue, variants, (numbers, count, text))| Everything {
            mode,
            list,
            set,
            map,
            queue,
            variants,
            numbers,
            count: Counter::new(count),
            text: text.into(),
        },
    )
}

fn sample<S: Strategy>(strategy: &S, runner: &mut TestRunner) -> S::Value {
    strategy.new_tree(runner).expect("a value").current()
}

/// Gives each record with an ID a field that names the ID, as a newer program would. Checks the fields that it finds.
fn mark_owners(value: &mut Value) {
    if value.get("Tags").is_some() {
        let id = value["Id"].clone();
        assert!(value["owner"].is_null() || value["owner"] == id, "{value}");
        value["owner"] = id;
    }
    match value {
        Value::Object(fields) => fields.values_mut().for_each(mark_owners),
        Value::Array(elements) => elements.iter_mut().for_each(mark_owners),
        _ => {}
    }
}

#[tokio::test]
async fn every_write_reads_back_and_no_unknown_field_changes_its_owner() -> Outcome {
    let fleet = Fleet::start(1).await?;
    let shop = fleet.space(0);
    let (strategy, mut runner) = (everything(), TestRunner::deterministic());
    for round in 0..100 {
        let name = &format!("{}", round / 10);
        let value = sample(&strategy, &mut runner);
        match round % 10 {
            0 => drop(shop.put(name, &value).await?),
            5 => drop(shop.transaction().put(name, &value).commit().await?),
            _ => drop(shop.update(name, |old: &mut Everything| old.clone_from(&value)).await?),
        }
        assert_eq!(shop.get(name).await?, Some(value), "round {round}");
        let newer_program = |stored: &mut Value| {
            mark_owners(stored);
            stored["set"].as_array_mut().expect("a list").reverse();
        };
        shop.update(name, newer_program).await?;
    }
    Ok(())
}

#[tokio::test]
async fn concurrent_edits_of_a_set_all_hold() -> Outcome {
    #[derive(Serialize, Deserialize)]
    struct Door {
        badges: HashSet<u8>,
    }
    let fleet = Fleet::start(2).await?;
    let mut runner = TestRunner::deterministic();
    let mut doors = BTreeMap::new();
    for door in 0..60 {
        let mut badges = sample(&vec(0..12_u8, 0..9), &mut runner);
        // Members that stay leave room for new ones.
        badges.extend([20, 21]);
        if door % 2 == 0 {
            badges.sort_unstable();
        }
        fleet.space(0).put(&door.to_string(), &json!({"badges": badges})).await?;
        doors.insert(
            door.to_string(),
            (badges, [(); 2].map(|()| sample(&hash_set(0..12_u8, 1..8), &mut runner))),
        );
    }
    fleet.converged().await?;
    fleet.partition(&[&[0]]).await?;
    for (name, (_, toggled)) in &doors {
        for (side, toggled) in toggled.iter().enumerate() {
            fleet.space(side).update(name, |door: &mut Door| door.badges = &door.badges ^ toggled).await?;
        }
    }
    fleet.heal().await?;
    fleet.converged().await?;
    let merged = fleet.space(0).list::<Door>("").await?;
    for (name, (badges, [left, right])) in doors {
        let expected = &HashSet::from_iter(badges.clone()) ^ &(&left | &right);
        assert_eq!(merged[&name].badges, expected, "{badges:?} with {left:?} and {right:?} toggled");
    }
    Ok(())
}

/// The node keeps a concurrent edit in a record whose ID stays, and the client drops unknown fields if it changes.
#[tokio::test]
async fn the_node_and_the_client_know_the_same_id_fields() -> Outcome {
    const FIELDS: [(&str, bool); 9] = [
        ("id", true),
        ("ID", true),
        ("Id", true),
        ("_id", true),
        ("UUID", true),
        ("uid", true),
        ("user_id", false),
        ("guid", false),
        ("email", false),
    ];
    #[derive(Serialize, Deserialize)]
    struct Older {
        #[serde(rename = "admin", default, skip_serializing)]
        _unknown: bool,
        #[serde(flatten)]
        known: BTreeMap<String, Value>,
    }
    let fleet = Fleet::start(2).await?;
    let users = |field: &str, name, admin| json!({"users": [{field: "ann", "name": name, "admin": admin}]});
    for (field, _) in FIELDS {
        fleet.space(0).put(field, &users(field, "a", false)).await?;
    }
    fleet.converged().await?;
    fleet.partition(&[&[0]]).await?;
    for (field, _) in FIELDS {
        fleet.space(0).put(field, &users(field, "b", false)).await?;
        fleet.space(1).put(field, &users(field, "a", true)).await?;
    }
    fleet.heal().await?;
    fleet.converged().await?;
    let shop = fleet.space(0);
    for (field, is_id) in FIELDS {
        assert_eq!(shop.get(field).await? == Some(users(field, "b", true)), is_id, "{field} in the node");
        shop.put("one", &users(field, "a", true)).await?;
        let replace = |lists: &mut BTreeMap<String, Vec<Older>>| {
            lists.get_mut("users").expect("users")[0].known.insert(field.to_owned(), "bob".into());
        };
        shop.update("one", replace).await?;
        let stored: Value = shop.get("one").await?.ok_or("no document")?;
        assert_eq!(stored["users"][0]["admin"].is_null(), is_id, "{field} in the client");
    }
    Ok(())
}
