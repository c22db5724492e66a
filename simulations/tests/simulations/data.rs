//! Scenarios with the user's own data, writes and assertions, and sweeps over their settings.

use serde_json::{Value, json};

use crate::command::Place;

/// Two shops that are apart from 5 s to 15 s.
pub const FLEET: &str = r#"version = 1
name = "own"
duration = "20s"
drain = "30s"
group = [{ name = "a", count = 1 }, { name = "b", count = 1 }]
fault = [{ kind = "partition", shape = "halves", sides = ["a", "b"], at = "5s", for = "10s" }]
"#;

/// Each sells the last item.
const OVERSELLS: &str = r#"data = [{ file = "stock.json" }]
write = [{ at = "8s", op = { op = "increment", doc = "tea", pointer = "/n", by = -1 }, if = "@.n > 0" }]
assert = [{ name = "never negative", holds = "@.n >= 0" }]
"#;

pub fn run(place: &Place, code: i32, scenario: &str) -> Value {
    place.write("own.toml", scenario);
    let printed = place.expect(code, &["run", "own.toml", "--output", "json"]).out;
    serde_json::from_str::<Value>(&printed).expect("JSON")["runs"][0].take()
}

#[test]
fn the_examples_reach_their_verdicts_in_strict_mode_and_write_reports() {
    let place = Place::new("examples");
    let examples = [
        ("flag-in-two-datacentres", 0),
        ("stock-oversells", 8),
        ("kill-switch", 0),
        ("stock-per-site", 0),
        ("registry-during-a-split", 0),
    ];
    for (name, code) in examples {
        place.expect(code, &["run", name, "--report", "--strict"]);
    }
    let page = place.read("starling-runs/registry-during-a-split-1.html");
    assert!(page.contains("services/west-1 on each node") && page.contains("Lesson: With one writer"));
}

#[test]
fn a_failed_assertion_names_its_writes_and_is_replayed_and_shrunk_without_the_data_file() {
    let place = Place::new("assertion");
    place.write("stock.json", r#"{"tea": {"n": {"$counter": 1}}, "<b>": {"n": 0}}"#);
    let run = run(&place, 8, &[FLEET, OVERSELLS].concat());
    let failure = &run["data"]["assertions"][0]["failure"];
    assert_eq!((&failure["value"], &failure["writes_total"]), (&json!(r#"{"n":-1}"#), &json!(2)));
    assert!(failure["at_us"].as_u64() >= Some(15_000_000), "{failure}");

    place.write("stock.json", "gone");
    place.expect(8, &["replay", "starling-runs/own-1.json"]);
    place.expect(0, &["report", "starling-runs/own-1.json"]);
    assert!(place.read("starling-runs/own-1.html").contains("<td>&lt;b&gt;</td>"));
    place.expect(0, &["shrink", "starling-runs/own-1.json", "--runs-max", "40"]);
    let small = place.read("starling-runs/own-1.min.toml");
    assert!(small.contains("@.n > 0") && small.contains("$counter"), "{small}");
    place.expect(8, &["run", "starling-runs/own-1.min.toml"]);
}

#[test]
fn counters_and_deletions_are_followed_through_restarts_and_lost_disks() {
    let place = Place::new("restarts");
    place.write("all.ndjson", "{\"op\":\"put\",\"doc\":\"tea\",\"value\":{\"n\":{\"$counter\":9}}}\n{\"op\":\"put\",\"doc\":\"idle\",\"value\":{}}\n");
    let scenario = r#"version = 1
        name = "own"
        duration = "40s"
        group = [{ name = "n", count = 3 }]
        fault = [{ kind = "crash", on = "n-1", at = "6s", for = "3s" }, { kind = "wipe", on = "n-2", at = "12s", for = "2s" }]
        data = [{ file = "all.ndjson" }]
        write = [{ on = "n-0", at = "2s", op = { op = "delete", doc = "tea" } },
                 { on = "n-0", at = "4s", every = "2s", until = "24s", op = '{"op":"increment","doc":"tea","pointer":"/n","by":1}' }]
        assert = [{ name = "ten", prefix = "tea", holds = "@.n == 10", when = "end" }]"#;
    let run = run(&place, 0, scenario);
    assert_eq!(
        run["data"]["documents"],
        json!([{ "name": "idle", "value": "{}" }, { "name": "tea", "value": r#"{"n":10}"# }])
    );
    assert_eq!(
        (&run["writes"]["acknowledged"], &run["data"]["assertions"][0]["checks"]),
        (&json!(11), &json!(3))
    );
}

#[test]
fn conflicts_can_be_limited_and_a_check_of_nothing_proves_nothing() {
    let place = Place::new("conflicts");
    let write =
        "write = [{ at = '8s', op = { op = 'set', doc = 'd', pointer = '/by', value = '{node}' } }]\n";
    let limited = run(&place, 8, &[FLEET, write, "expect.conflicts_max = 0"].concat());
    let values = limited["data"]["conflicts"][0]["values"].as_array().expect("a list");
    assert!(
        values.len() == 2
            && values.iter().all(|one| one["value"].as_str() == Some(&one["author"].to_string())),
        "{values:?}"
    );
    assert_eq!(limited["violations"][0]["name"], "conflicts_max");
    run(&place, 1, &[FLEET, write, "assert = [{ name = 'x', prefix = 'typo/', holds = '@.n' }]"].concat());
    let refused = "data = [{ json = '{\"d\":{\"s\":\"a\"}}' }]\nwrite = [{ op = { op = 'increment', doc = 'd', pointer = '/s', by = 1 } }]";
    assert!(run(&place, 1, &[FLEET, refused].concat())["data"]["first_refusal"].is_string());
}

#[test]
fn mistakes_are_refused_with_their_line() {
    let place = Place::new("mistakes");
    for (line, words) in [
        ("data = [{ file = 'absent.json' }]", "absent.json: the file cannot be read"),
        ("data = [{}]", "either \"file\" or \"json\""),
        ("data = [{ json = '[1]' }]", "expected an object of names"),
        ("data = [{ json = '{\"a\": 1}' }]", "\"a\" is not an object"),
        ("data = [{ json = '{\"doc/0000\": {}}' }]", "a document of the workload"),
        ("write = [{ op = { op = 'incr', doc = 'd' } }]", "incr"),
        ("write = [{ on = 'c', op = { op = 'delete', doc = 'd' } }]", "selects no nodes"),
        ("write = [{ at = '1h', op = { op = 'delete', doc = 'd' } }]", "before the end of the duration"),
        ("write = [{ every = '1us', op = { op = 'delete', doc = 'd' } }]", "more than 100000 writes"),
        ("write = [{ if = 'n > 0', op = { op = 'delete', doc = 'd' } }]", "invalid filter at position"),
        ("write = [{ always = true, op = { op = 'delete', doc = 'd' } }]", "needs op = \"set\""),
        ("write = [{ ttl = '9s', op = { op = 'delete', doc = 'd' } }]", "needs op = \"put\""),
        ("write = [{ confirm = 2, op = { op = 'delete', doc = 'd' } }]", "at most 1 other"),
        ("write = [{ confirmed = true, op = { op = 'delete', doc = 'd' } }]", "needs \"confirm\""),
        ("write = [{ confirm_from = 'a', op = { op = 'delete', doc = 'd' } }]", "its own write"),
        ("assert = [{ name = 'x' }]", "asserts nothing"),
        ("assert = [{ name = 'x', count_min = 2, count_max = 1 }]", "must be at least"),
        ("assert = [{ name = 'x', count_min = 1, on = { random = 1 } }]", "cannot be drawn at random"),
        ("assert = [{ name = 'x', count_min = 1, from = '2s', until = '2s' }]", "must be later"),
        ("assert = [{ name = 'x', count_min = 1, from = '1h' }]", "before the end of the drain"),
        ("assert = [{ name = 'x', count_min = 1, from = '1s', when = 'end' }]", "has no window"),
        ("assert = [{ name = 'x', holds = '@.n >' }]", "invalid filter at position"),
    ] {
        place.write("own.toml", &[FLEET, line].concat());
        let printed = place.expect(8, &["lint", "own.toml"]).out;
        assert!(printed.starts_with("own.toml:7:") && printed.contains(words), "{line}: {printed}");
    }
}

#[test]
fn a_drill_refuses_a_limit_on_conflicts() {
    let place = Place::new("drill-conflicts");
    place.write("own.toml", "extends = 'fleet-drill'\nexpect.conflicts_max = 0");
    assert!(place.expect(8, &["lint", "own.toml"]).out.contains("a drill resolves its conflicts"));
}

#[test]
fn a_sweep_runs_every_combination_and_each_can_be_repeated() {
    let place = Place::new("sweep");
    place.write("stock.json", r#"{"tea": {"n": {"$counter": 1}}}"#);
    place.write("own.toml", &[FLEET, OVERSELLS].concat());
    let sweep =
        ["run", "own.toml", "--set", "write.0.on=a,all", "--set", "network.loss=0,0.1", "--seeds", "2"];
    let ran = place.expect(8, &[&sweep[..], &["--csv", "table.csv", "--output", "json"]].concat());
    let rows = serde_json::from_str::<Value>(&ran.out).expect("JSON")["combinations"].take();
    let failed = Vec::from_iter((0..4).map(|row| rows[row]["failed_assertions"].as_u64()));
    assert_eq!(failed, [0, 0, 2, 2].map(Some));
    assert_eq!(rows[1]["set"], json!({ "write.0.on": "a", "network.loss": "0.1" }));
    assert!(place.read("table.csv").lines().nth(4).is_some_and(|row| row.starts_with("all,0.1,2,0,")));
    assert!(place.read("starling-runs/own-sweep.html").contains("2 of 2"));
    let saved = ran.err.lines().last().and_then(|line| line.rsplit(' ').next()).expect("a saved run");
    let again = place.expect(0, &["explain", saved]).out;
    assert!(again.contains("run own.toml --set write.0.on=all --set network.loss=0.1 --seed "), "{again}");
    place.expect(8, &["replay", saved]);
}

#[test]
fn packet_loss_is_named_if_the_seed_holds_without_it() {
    let place = Place::new("loss");
    let keys = "workload = { rate = 2.0, documents = 2 }\nsummary = 's'\nlearn = 'l'\nexpect.converges_within = '6s'\n";
    run(&place, 0, &[FLEET, keys].concat());
    let lossy = run(&place, 8, &[FLEET, keys, "network.loss = 0.5"].concat());
    assert!(lossy["violations"][0]["fault"].is_null(), "{}", lossy["violations"]);
    let explained = place.expect(0, &["explain", "starling-runs/own-1.json"]).out;
    assert!(explained.contains("Likely cause: the packet loss"), "{explained}");
}

/// Each node counts at 5, 7, 9, 11 and 13 s, and `b` is down for two of those.
const COUNTS: &str = r#"version = 1
name = "own"
duration = "20s"
drain = "20s"
group = [{ name = "a", count = 1 }, { name = "b", count = 1 }]
fault = [{ kind = "crash", on = "b", at = "6s", for = "4s" }]
data = [{ json = '{"a": {}, "c": {"n": {"$counter": 0}, "plain": 0}}' }]
assert = [{ name = "ten", prefix = "c", holds = "@.n == 10", when = "end" }]
[[write]]
at = "5s"
every = "2s"
until = "14s"
op = { op = "increment", doc = "c", pointer = "/n", by = 1 }
"#;

#[test]
fn a_crashed_node_writes_nothing_and_a_shrunk_total_still_needs_the_crash() {
    let place = Place::new("crash");
    let run = run(&place, 8, COUNTS);
    assert_eq!(run["data"]["documents"][0], json!({ "name": "c", "value": r#"{"n":8,"plain":0}"# }));
    place.expect(0, &["shrink", "starling-runs/own-1.json", "--out", "small.toml", "--runs-max", "12"]);
    let small = place.read("small.toml");
    assert!(small.contains("crash") && small.contains("increment"), "{small}");
}

#[test]
fn a_write_table_that_has_no_effect_is_named() {
    let place = Place::new("no-effect");
    let counts = COUNTS.replace("== 10", "== 8");
    let with =
        |rest| format!("{counts}[[write]]\nat = '2s'\nop = {{ op = 'increment', doc = 'c', by = 1, {rest}");
    let refused = run(&place, 1, &with("pointer = '/plain' }"));
    assert!(
        refused["undecided"][0].as_str().is_some_and(|why| why.contains("[[write]] 2 was refused")),
        "{refused}"
    );
    assert_eq!(
        run(&place, 0, &with("pointer = '/n' }\nif = '@.m > 0'"))["data"]["never_matched"],
        json!([2])
    );
}

#[test]
fn the_later_write_wins_in_every_seed_and_the_earlier_one_is_listed() {
    let place = Place::new("later");
    let run = run(&place, 0, include_str!("../../regressions/later-write-wins.toml"));
    assert_eq!(run["data"]["conflicts_total"], 8);
    let printed = place.expect(0, &["run", "own.toml", "--seeds", "100"]).out;
    assert!(printed.contains("every run ended with the same documents"), "{printed}");
}
