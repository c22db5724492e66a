//! Fleets of leaves.

use starling_simulations::record::Verdict;
use starling_simulations::runner::Stage;
use starling_simulations::scenario::load_text;

#[test]
fn leaves_survive_outages_with_less_traffic_than_ordinary_nodes_behind_nat() {
    let control_bytes = |key: &str| {
        let text = include_str!("../../scenarios/hub-and-shops.toml")
            .replace("nat = true", &format!("{key} = true"))
            .replace("count = 30", "count = 12")
            .replace("rate = 0.5", "rate = 0.05")
            .replace("\"15s\"", "\"60s\"");
        let loaded = load_text("test", &text, None).expect("it loads");
        let record = Stage::load(&loaded).expect("a fleet").run(1).expect("a run");
        assert_eq!(record.verdict, Verdict::Held, "{:?} {:?}", record.violations, record.undecided);
        record.bytes.last().expect("a sample").control
    };
    let [leaves, ordinary] = ["leaf", "nat"].map(control_bytes);
    assert!(leaves * 3 < ordinary * 2, "{leaves} and {ordinary} bytes");
}
