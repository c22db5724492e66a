//! A run reports what it exercised, and does not pass without having tested what its scenario declares.

use serde_json::json;

use crate::command::Place;
use crate::data::{FLEET, run};

const STOCK: &str = "data = [{ json = '{\"tea\": {\"n\": {\"$counter\": 1}, \"on\": false}}' }]\n";
const SELL: &str =
    "[[write]]\non = 'b'\nat = '8s'\nop = { op = 'increment', doc = 'tea', pointer = '/n', by = -1 }\n";
const OFF: &str =
    "[[write]]\non = 'b'\nat = '8s'\nop = { op = 'set', doc = 'tea', pointer = '/on', value = false }\n";
const PUT: &str = "[[write]]\non = 'b'\nat = '8s'\nop = { op = 'put', doc = 'd', value = { n = 1 } }\n";
const ON: &str =
    "[[write]]\non = 'a'\nat = '7s'\nop = { op = 'set', doc = 'tea', pointer = '/on', value = true }\n";

/// The fleet with its stock, and another fault in place of the partition.
fn with_fault(keys: &str) -> String {
    FLEET.replace(r#"kind = "partition", shape = "halves", sides = ["a", "b"]"#, keys) + STOCK
}

#[test]
fn a_table_that_tests_nothing_is_undecided_or_warned_of_unless_it_is_optional() {
    let place = Place::new("untested");
    let crash = with_fault("kind = 'crash', on = 'b'");
    for (parts, outcome, code) in [
        ([&crash, "", ON, SELL, ""], "missed", 1),
        ([FLEET, STOCK, "", SELL, "if = '@.count > 0'\n"], "unmatched", 1),
        ([FLEET, STOCK, ON, SELL, "if = '@.count > 0'\n"], "unmatched", 0),
        (
            [
                FLEET,
                "",
                "",
                "[[write]]\non = 'a'\nttl = '0s'\n",
                "op = { op = 'put', doc = 'x', value = {} }\n",
            ],
            "unchanged",
            1,
        ),
        (
            [
                "network.latency = { distribution = 'constant', mean = '400ms' }\nprofile = 'wan'\n",
                FLEET,
                STOCK,
                SELL,
                "every = '100ms'\nconfirm = 1\n",
            ],
            "missed",
            0,
        ),
        ([FLEET, "data = [{ json = '{\"d\": {\"n\": 1}}' }]\n", "", PUT, ""], "unchanged", 1),
        ([FLEET, STOCK, "", SELL, "every = '1m'\nuntil = '1h'\n"], "made", 0),
    ] {
        let tables = run(&place, code, &parts.concat())["coverage"]["writes"].take();
        assert!(tables.as_array().and_then(|all| all.last()?[outcome].as_u64()) > Some(0), "{tables}");
        place.expect(1, &["run", "own.toml", "--strict"]);
        place.write("own.toml", &(parts.concat() + "optional = true"));
        place.expect(0, &["run", "own.toml", "--strict"]);
    }
}

#[test]
fn a_fault_that_is_cut_short_is_named_by_every_command() {
    let place = Place::new("clipped");
    let fault = run(&place, 0, &(FLEET.replace("10s", "1h") + STOCK))["coverage"]["faults"][0].take();
    assert_eq!(fault["declared_to_us"], 3_605_000_000_u64);
    assert_eq!(fault["actual"], json!([{ "from_us": 5_000_000, "to_us": 20_000_000 }]));
    for (command, code) in [
        ("lint own.toml", 0),
        ("lint own.toml --strict", 8),
        ("run own.toml --seeds 6", 0),
        ("run own.toml --set fault.0.for=5s,1h --strict", 1),
        ("run own.toml --strict --report", 1),
        ("replay starling-runs/own-1.json", 1),
    ] {
        let ran = place.expect(code, &Vec::from_iter(command.split(' ')));
        assert!((ran.out + &ran.err).contains("cut short at 20s"), "{command}");
    }
    assert!(place.read("starling-runs/own-1.html").contains("[[fault]] 1, partition: "));
}

#[test]
fn a_paused_node_makes_its_writes_in_order() {
    let scenario = with_fault("kind = 'pause', on = 'b'") + SELL + "every = '1s'\nif = '@.n > 0'";
    let table = json!({ "planned": 12, "made": 1, "unchanged": 0, "unmatched": 11, "refused": 0, "missed": 0, "delay_max_us": 7_000_000 });
    assert_eq!(run(&Place::new("paused"), 0, &scenario)["coverage"]["writes"][0], table);
}

#[test]
fn a_write_can_repeat_its_value_and_wait_for_confirmation() {
    let place = Place::new("write-options");
    for (timeout, confirmed) in [("1s", 0), ("20s", 1)] {
        let keys = format!("always = true\nconfirm = 1\nconfirm_timeout = '{timeout}'");
        let run = run(&place, 0, &[FLEET, STOCK, ON, OFF, &keys].concat());
        assert_eq!(run["data"]["conflicts_total"], 1);
        assert_eq!(run["coverage"]["writes"][1]["confirmed"], confirmed);
    }
}

#[test]
fn an_assertion_checks_entries_on_request_until_they_expire() {
    let place = Place::new("entries");
    for (ttl, keys, code, counts) in [
        ("10s", "", 0, [0, 2]),
        ("10s", "entries = true", 8, [2, 0]),
        ("10s", "entries = true\nwhen = 'end'", 0, [0, 0]),
        ("10m", "entries = true\nwhen = 'end'", 8, [2, 0]),
    ] {
        let put = "op = { op = 'put', doc = '{node}', value = { n = -1 } }";
        let scenario = format!(
            "{FLEET}{STOCK}[[write]]\n{put}\nttl = '{ttl}'\n[[assert]]\nname = 'n'\nholds = '@.n > 0'\n{keys}"
        );
        let checked = run(&place, code, &scenario)["data"]["assertions"][0].take();
        assert_eq!(["entries", "entries_skipped"].map(|key| checked[key].as_u64()), counts.map(Some));
        assert_eq!(checked["documents"], 1);
    }
}

#[test]
fn a_loss_between_two_sides_spares_the_links_within_them() {
    let place = Place::new("loss-sides");
    let fleet = with_fault("kind = 'loss', rate = 1.0, sides = ['a', 'b']")
        .replace(r#""b", count = 1"#, r#""b", count = 2"#);
    let confirm = "confirm = 1\nconfirm_timeout = '2s'\n";
    let tables = run(&place, 0, &[&fleet, ON, confirm, SELL, confirm].concat())["coverage"]["writes"].take();
    assert_eq!([0, 1].map(|table| tables[table]["confirmed"].as_u64()), [Some(0), Some(2)]);
}

#[test]
fn a_transport_delays_the_recovery_from_a_cut_but_not_from_a_pause() {
    let place = Place::new("transport");
    let cut = [FLEET, STOCK].concat();
    for (key, fleet, milliseconds) in [
        ("", &cut, 0..10),
        ("transport = 'tcp'\n", &cut, 3_000..6_000),
        ("transport = 'quic'\n", &cut, 10..2_000),
        ("transport = 'tcp'\n", &with_fault("kind = 'pause', on = 'b'"), 0..10),
    ] {
        let timings = run(&place, 0, &["profile = 'wan'\n", key, fleet, ON].concat())["timings"].take();
        assert!(
            timings["convergence_us"].as_u64().is_some_and(|us| milliseconds.contains(&(us / 1_000))),
            "{key}{timings}"
        );
        assert_eq!(
            place.expect(0, &["run", "own.toml"]).out.contains("no retransmission delay"),
            key.is_empty()
        );
    }
}
