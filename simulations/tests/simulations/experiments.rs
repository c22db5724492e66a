//! Assertions about nodes, times and counts, expectations of durability, and runs in which a usual claim is false.

use serde_json::json;

use crate::command::Place;
use crate::data::{FLEET, run};

const SWITCH: &str = "data = [{ json = '{\"kill\": {\"on\": false}}' }]
    write = [{ on = 'a', at = '6s', op = { op = 'set', doc = 'kill', pointer = '/on', value = true } }]\n";
const REGISTRY: &str = "write = [{ at = '1s', every = '1s', ttl = '3s', op = { op = 'put', doc = 'svc/{node}', value = {} } }]\n";
/// One of these three writes comes before the partition.
const ORDERS: &str = "[[write]]\non = 'b'\nat = '4s'\nevery = '2s'\nuntil = '9s'
    op = { op = 'increment', doc = 'orders', pointer = '/n', by = 1 }\n";

fn with_fault(fault: &str) -> String {
    FLEET.replace("fault = [", &format!("fault = [{{ {fault} }}, "))
}

fn asserting(keys: &str) -> String {
    format!("assert = [{{ name = 'x', {keys} }}]\n")
}

/// The texts of one run, its explanation, its report, many seeds, a sweep and its chart.
fn summaries(name: &str, scenario: &str) -> [String; 6] {
    let place = Place::new(name);
    place.write("own.toml", scenario);
    [
        place.expect(0, &["run", "own.toml", "--report", "--out", "out"]).out,
        place.expect(0, &["explain", "out/own-1.json"]).out,
        place.read("out/own-1.html"),
        place.expect(0, &["run", "own.toml", "--seeds", "6", "--strict"]).out,
        place.expect(0, &["run", "own.toml", "--set", "network.latency=1ms,2ms"]).err,
        place.read("starling-runs/own-sweep.html"),
    ]
}

#[test]
fn an_assertion_checks_its_nodes_in_its_window_and_leaves_the_trace_alone() {
    let place = Place::new("windows");
    let trace = run(&place, 0, &[FLEET, SWITCH].concat())["trace_hash"].take();
    for (keys, failure_us) in [
        ("on = 'a', from = '7s', holds = '@.on == true'", None),
        ("on = 'b', from = '7s', until = '8s', holds = '@.on == true'", Some(7_000_000)),
        ("on = 'b', until = '15s', holds = '@.on == false'", None),
        ("from = '45s', holds = '@.on == true', count_min = 1", None),
        ("prefix = 'none/', count_max = 0", None),
        ("prefix = 'none/', count_min = 1", Some(0)),
        ("when = 'end', count_max = 0", Some(50_000_000)),
    ] {
        let run = run(&place, failure_us.map_or(0, |_| 8), &[FLEET, SWITCH, &asserting(keys)].concat());
        assert_eq!(
            (run["violations"][0]["at_us"].as_u64(), &run["trace_hash"]),
            (failure_us, &trace),
            "{keys}"
        );
    }
}

#[test]
fn a_node_that_is_down_or_paused_is_checked_only_on_its_return() {
    let place = Place::new("returns");
    for kind in ["pause", "restart"] {
        let fleet = with_fault(&format!("kind = '{kind}', on = 'b', at = '6s', for = '4s'"));
        let with = |keys| {
            [&fleet, SWITCH, &asserting(&format!("{keys}, from = '7s', holds = '@.on == true'"))].concat()
        };
        assert!(
            run(&place, 1, &with("on = 'b', until = '9s'"))["undecided"]
                .to_string()
                .contains("no running node")
        );
        assert_eq!(
            run(&place, 0, &with("until = '9s'"))["data"]["assertions"][0]["unchecked_nodes"],
            json!([1])
        );
        assert_eq!(run(&place, 8, &with("until = '11s'"))["violations"][0]["at_us"], 10_000_000);
    }
}

#[test]
fn a_crashed_node_is_down_from_the_end_of_its_process() {
    let place = Place::new("outage");
    let fleet = with_fault("kind = 'crash', on = 'b', at = '6s', for = '8s'");
    let fault = run(&place, 0, &(fleet + SWITCH))["faults"][0].take();
    assert_eq!(fault["spans"][0]["from_us"], 6_000_000);
    assert!((6_000_001..14_000_000).contains(&fault["outages"][0]["from_us"].as_u64().unwrap()), "{fault}");
}

#[test]
fn entries_are_counted_as_they_expire_and_vanish_with_a_process() {
    let place = Place::new("counts");
    let restart = with_fault("kind = 'wipe', on = 'b', at = '5100ms', for = '1s'");
    for (fleet, keys, code) in [
        (FLEET, "entries = true, from = '3s', until = '6900ms', count_min = 2", 0),
        (&restart, "entries = true, from = '3s', until = '6900ms', count_min = 2", 8),
        (FLEET, "entries = true, from = '3s', until = '15s', count_min = 2", 8),
        (FLEET, "entries = true, from = '10s', until = '15s', count_min = 1, count_max = 1", 0),
        (FLEET, "count_max = 0", 1),
    ] {
        run(&place, code, &[fleet, REGISTRY, &asserting(keys)].concat());
    }
}

#[test]
fn confirmations_and_lost_writes_can_be_expected() {
    let place = Place::new("durability");
    let fleet = FLEET.replace("\"b\", count = 1", "\"b\", count = 2");
    for (from, confirmed, code, measured) in
        [("a", true, 8, "1 of 3"), ("a", false, 8, "1 of 3"), ("b", true, 0, "3 of 3")]
    {
        let keys = format!("confirm_from = '{from}'\nconfirmed = {confirmed}\nconfirm_timeout = '1s'");
        let run = run(&place, code, &format!("{fleet}{}{keys}", ORDERS.replace("'b'", "'b-0'")));
        assert_eq!(run["expectations"][1]["measured"], measured);
    }
    let fleet = with_fault("kind = 'wipe', on = 'b', at = '10s', for = '1s'");
    run(&place, 0, &[&fleet, ORDERS, "[expect]\nlost_with_disks_max = 2"].concat());
    run(&place, 8, &[&fleet, ORDERS, "[expect]\nlost_with_disks_max = 1"].concat());
}

#[test]
fn every_summary_counts_lost_writes() {
    let all = summaries("lost", &(with_fault("kind = 'wipe', on = 'b', at = '10s', for = '1s'") + ORDERS));
    for text in &all {
        assert!(
            text.contains("2 of 3 acknowledged writes lost") || text.contains("lost up to 2 ack"),
            "{text}"
        );
        assert!(!text.contains("every write reached"), "{text}");
    }
    assert!(
        all[0].contains("0, not counting 2 of 3 acknowledged writes lost with a disk")
            && all[1].contains("b-0 wrote orders at 8 s")
    );
}

#[test]
fn every_summary_reports_missing_entries_and_claims_no_convergence_for_them() {
    for text in summaries("entries", &[FLEET, REGISTRY].concat()) {
        assert!(text.contains(" lacked svc/") && text.contains("while it was live"), "{text}");
        for claim in ["every write reached", "already converged", "none lost", "held, converged"] {
            assert!(!text.contains(claim), "{claim}: {text}");
        }
    }
}

#[test]
fn every_summary_says_that_an_assertion_passed_over_an_absent_document() {
    let write = "write = [{ on = 'a', at = '6s', op = { op = 'put', doc = 'new', value = { n = 1 } } }]\n";
    for text in
        summaries("absent", &[FLEET, write, &asserting("from = '7s', until = '9s', holds = '@.n'")].concat())
    {
        assert!(text.contains("b-0 lacked new for 2 s from 7 s"), "{text}");
    }
}

#[test]
fn a_node_that_is_down_reads_no_old_values() {
    let place = Place::new("downtime");
    place.write("own.toml", &(with_fault("kind = 'restart', on = 'b', at = '5500ms', for = '12s'") + SWITCH));
    assert!(
        place.expect(0, &["run", "own.toml"]).out.contains("counting downtime, writes were missing on b")
    );
}

#[test]
fn seeds_count_outcomes_and_only_an_arbitrary_winner_is_called_luck() {
    let place = Place::new("luck");
    for (at, wins, is_arbitrary) in [("8s", false, true), ("7s", false, false), ("8s", true, false)] {
        let outcomes =
            if is_arbitrary { "2 distinct outcomes" } else { "every run ended with the same documents" };
        let op = "op = { op = 'set', doc = 'd', pointer = '/by', value = '{node}' }";
        let writes = format!(
            "write = [{{ on = 'a', at = '{at}', {op} }}, {{ on = 'b', at = '8s', wins = {wins}, {op} }}]"
        );
        place.write("own.toml", &[FLEET, &writes].concat());
        assert_eq!(
            place.expect(0, &["run", "own.toml"]).out.contains("another seed may pick another"),
            is_arbitrary
        );
        let printed = place.expect(0, &["run", "own.toml", "--seeds", "8"]).out;
        assert!(printed.contains(outcomes), "{printed}");
        assert_eq!(printed.matches("such as seed").count(), if is_arbitrary { 2 } else { 0 });
    }
}

#[test]
fn short_forms_load_as_the_long_ones() {
    let digest = |fleet: &str, latency: &str| {
        let text = format!("{fleet}{SWITCH}network.link = [{{ from = 'a', to = 'b', latency = {latency} }}]");
        starling_simulations::scenario::load_text("own", &text, None).expect("it loads").digest
    };
    let short = digest(&FLEET.replace("shape = \"halves\", ", ""), "'40ms'");
    assert_eq!(short, digest(FLEET, "{ distribution = 'constant', mean = '40ms' }"));
}

#[test]
fn a_revoked_node_makes_its_writes_and_they_are_taken_back() {
    let scenario = "version = 1\nname = 'own'\nduration = '40s'
        group = [{ name = 'east', count = 2, role = 'admin' }, { name = 'west', count = 2 }]
        fault = [{ kind = 'partition', sides = ['east', 'west'], at = '10s', for = '20s' }]
        data = [{ json = '{\"d\": {\"n\": 1}}' }]
        revoke = [{ at = '15s', by = 'east-0', member = 'west-1' }]
        write = [{ on = 'west-1', at = '20s', op = { op = 'set', doc = 'd', pointer = '/n', value = 2 } }]\n";
    for (keys, exit) in [("on = 'east'", 0), ("on = 'west-0'", 8), ("when = 'end'", 0)] {
        run(
            &Place::new("revoked"),
            exit,
            &[scenario, &asserting(&format!("{keys}, holds = '@.n == 1'"))].concat(),
        );
    }
}
