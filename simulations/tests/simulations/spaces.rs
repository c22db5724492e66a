//! Tests of write prefixes and further spaces.

use starling_simulations::record::{RunRecord, Verdict};
use starling_simulations::report::explain::explain;
use starling_simulations::runner::Stage;
use starling_simulations::scenario::load_text;

/// Only sales are written, each in the space of one shop and the two hubs.
const CHAIN: &str = "
version = 1
name = 'chain'
summary = 'Three shops with a space each.'
learn = 'Sales reach only the hubs.'
duration = '60s'
drain = '60s'
group = [{ name = 'hub', count = 2, role = 'admin' }, { name = 'shop', count = 3, role = 'reader', nat = true }]
workload = { documents = 2, rate = 0.0 }
expect = { no_lost_writes = true }

[[space]]
name = '{node}'
per = 'shop'
members = [{ nodes = 'hub', role = 'admin' }, { nodes = 'shop', prefix = 'sales/' }]
workload = { documents = 2, writers = 'shop', mix = { map = 1, list = 1, counter = 1 }, retries = 0.2 }
";

fn run(text: &str) -> RunRecord {
    let loaded = load_text("chain.toml", text, None).unwrap_or_else(|found| panic!("{found:#?}"));
    Stage::load(&loaded).and_then(|stage| stage.run(1)).expect("it runs")
}

#[track_caller]
fn holds(text: &str, checked: &[&str]) -> RunRecord {
    let record = run(text);
    assert_eq!(record.verdict, Verdict::Held, "{}", explain(&record));
    for name in checked {
        assert!(record.properties.iter().any(|one| one.name == *name && one.checks > 0), "{name}");
    }
    record
}

#[test]
fn thirty_sites_stay_separate_through_a_partition_a_lost_hub_and_a_revocation() {
    let record = holds("extends = 'sites'", &["spaces-stay-separate", "revocation-holds"]);
    let kinds: Vec<_> = record.faults.iter().map(|fault| fault.kind.as_str()).collect();
    assert_eq!(kinds, ["partition", "crash", "revoke"]);
}

#[test]
fn a_sale_is_delivered_to_and_confirmed_by_the_two_hubs_only() {
    let text = CHAIN.replace("rate = 0.0", "rate = 0.0, confirm = 'all'").replace(", retries = 0.2", "");
    let record = holds(&text, &["confirmations-succeed", "accurate-membership", "quiescence"]);
    assert!(record.writes.acknowledged > 30);
    assert_eq!(
        (record.propagation.arrivals, record.propagation.missing),
        (2 * record.writes.acknowledged, 0)
    );
}

#[test]
fn sales_that_never_leave_a_shop_are_missing_at_the_hubs_only() {
    let record = run(&format!("{CHAIN}[[network.link]]\nfrom = 'shop-1'\nto = 'all'\nloss = 1.0"));
    assert_eq!(record.verdict, Verdict::Violated);
    assert!(record.violations.iter().any(|found| found.name == "liveness"), "{}", explain(&record));
    let lost: Vec<_> = record.missed.iter().filter(|missed| missed.until_us.is_none()).collect();
    assert!(lost.iter().all(|missed| missed.node < 2 && missed.document.starts_with("sales/shop-1/")));
    assert_eq!(record.expectations[0].measured, Some((lost.len() / 2).to_string()));
    assert!(!lost.is_empty() && record.divergence.last().is_some_and(|last| last.states == 2));
}

#[test]
fn a_node_gets_its_spaces_back_after_it_loses_or_copies_its_disk() {
    for fault in [
        "kind = 'wipe'\non = 'hub-1'\nfor = '5s'",
        "kind = 'wipe'\non = 'shop-2'\nfor = '5s'",
        "kind = 'restore'\non = 'shop-2'\nage = '10s'\nfor = '5s'",
        "kind = 'clone'\non = 'shop-2'",
    ] {
        holds(&format!("{CHAIN}[[fault]]\nat = '20s'\n{fault}"), &["spaces-stay-separate"]);
    }
}

#[test]
fn a_revoked_shop_is_checked_in_the_shared_space_and_in_its_own() {
    let text = CHAIN.replace("writers = 'shop'", "writers = 'shop-0'").replace("rate = 0.0", "until = '9s'");
    let record = holds(&format!("{text}[[revoke]]\nat = '20s'\nby = 'hub-0'\nmember = 'shop-0'"), &[]);
    let checks = record.properties.iter().find(|one| one.name == "revocation-holds").map(|one| one.checks);
    assert_eq!(checks, Some(4 + 2), "four honest nodes in the shared space, and two in the shop's");
}

#[test]
fn writers_with_a_prefix_each_write_their_own_documents() {
    let text = "extends = 'hub-and-shops'\n[[group]]\nname = 'shop'\ncount = 6\nprefix = '{node}/'";
    let record = holds(text, &["authenticity"]);
    let by_shops: Vec<_> = record.missed.iter().filter(|late| late.author > 0).collect();
    assert!(!by_shops.is_empty(), "the partition delays some writes");
    for late in by_shops {
        assert!(
            late.document.starts_with(&format!("{}/", record.nodes[late.author as usize].name)),
            "{late:?}"
        );
    }
}

#[test]
fn a_run_without_an_acknowledged_sale_is_undecided() {
    let record = run(&format!("{CHAIN}[[fault]]\nkind = 'crash'\non = 'shop'\nat = '0s'\nuntil = 'healed'")
        .replace(", retries = 0.2", ""));
    assert_eq!(record.undecided, ["no write was acknowledged"]);
}
