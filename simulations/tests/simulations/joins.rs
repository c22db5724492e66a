//! Nodes that join during a run.

use starling_simulations::record::{RunRecord, Verdict};
use starling_simulations::runner::Stage;
use starling_simulations::scenario::load_text;

/// A new node joins at 10 s, while the founder is cut off until 40 s.
fn scenario(topology: &str, new: &str, more: &str) -> String {
    format!(
        r#"version = 1
        name = "late"
        duration = "1m"
        topology = {topology}
        group = [{{ name = "hub", count = 2, role = "admin" }}, {{ name = "new", count = 1, joins = "10s"{new} }}]
        data = [{{ json = '{{"tariff": {{"v": 1}}}}' }}]
        fault = [{{ kind = "partition", shape = "isolate", sides = ["hub-0"], at = "5s", for = "35s" }}]
        assert = [{{ name = "has it", on = "new", prefix = "tariff", holds = "@.v == 1", count_min = 1, from = "20s" }}]
        {more}"#
    )
}

fn run(text: &str) -> RunRecord {
    let loaded = load_text("test", text, None).unwrap_or_else(|found| panic!("{found:#?}"));
    Stage::load(&loaded).expect("a fleet").run(1).expect("a run")
}

#[test]
fn any_member_that_a_new_node_knows_admits_it() {
    for rights in ["", ", role = 'admin'", ", role = 'reader'", ", prefix = 'new/'", ", leaf = true"] {
        for more in ["", "secret = true"] {
            let record = run(&scenario("{ kind = 'full' }", rights, more));
            assert_eq!(record.verdict, Verdict::Held, "{rights} {more}: {:?}", record.violations);
        }
    }
}

#[test]
fn a_new_node_that_knows_only_the_founder_waits_for_it() {
    let text = scenario("{ kind = 'tree', fanout = 2 }", "", "");
    assert_eq!(run(&text).verdict, Verdict::Violated);
    assert_eq!(run(&text.replace(r#"from = "20s""#, r#"when = "end""#)).verdict, Verdict::Held);
}

#[test]
fn a_new_node_may_refuse_writes_until_it_has_synced() {
    let more = "workload = { documents = 1, rate = 20.0, from = '9s', until = '11s', mix = { list = 1 } }
        erase = [{ at = '1s', by = 'hub-0' }]
        network = { latency = '100ms' }";
    let record = run(&scenario("{ kind = 'full' }", "", more));
    assert_eq!((record.verdict, record.writes.refused > 0), (Verdict::Held, true), "{:?}", record.violations);
}

#[test]
fn a_join_needs_a_founder_and_time() {
    let text = scenario("{ kind = 'full' }", "", "");
    for (from, to, words) in [
        (r#"joins = "10s""#, r#"joins = "1m""#, "before the end"),
        (r#"role = "admin""#, r#"role = "reader""#, "that does not join later"),
    ] {
        let found = load_text("test", &text.replace(from, to), None).expect_err("a complaint");
        assert!(format!("{found:?}").contains(words), "{found:?}");
    }
}
