//! Scenarios that prune or erase. The smoke test runs the built-in ones.

use starling_simulations::record::{RunRecord, Verdict};
use starling_simulations::runner::Stage;
use starling_simulations::scenario::load_text;

const ERASURE: &str = include_str!("../../regressions/erased-document.toml");

fn run(text: &str) -> RunRecord {
    let loaded = load_text("test", text, None).expect("it loads");
    Stage::load(&loaded).expect("a fleet").run(1).expect("a run")
}

#[test]
fn a_run_that_erases_checks_the_retention_properties_instead_of_those_that_need_all_history() {
    let record = run(ERASURE);
    assert_eq!(record.verdict, Verdict::Held, "{:?} {:?}", record.violations, record.undecided);
    let is_checked = |number| record.properties.iter().any(|one| one.number == number && one.checks > 0);
    assert!((29..=34).chain([5]).all(is_checked) && ![3, 4, 8].into_iter().any(is_checked));
}

#[test]
fn a_run_that_prunes_nothing_is_undecided() {
    let unerased = ERASURE.replace("[[erase]]\nat = \"10s\"\nby = \"node-0\"\n", "");
    let record = run(&format!("{unerased}[retention]\nperiod = '1h'\ngrace = '1h'\nkeepers = ['node-0']"));
    assert_eq!(
        (record.verdict, record.undecided),
        (Verdict::Undecided, vec!["nothing was pruned: the drain is too short".into()])
    );
}

#[test]
fn an_impossible_policy_is_refused() {
    for (policy, complaint) in [
        ("period = '1s'\nkeepers = ['node']", "between 5 seconds"),
        ("period = '9s'\nkeepers = ['node', 'node-0']", "different keepers"),
        ("period = '9s'\nkeepers = ['hub']", "selects no nodes"),
    ] {
        let found = load_text("test", &format!("{ERASURE}[retention]\ngrace = '9s'\n{policy}"), None).err();
        assert!(format!("{found:?}").contains(complaint), "{found:?}");
    }
}

#[test]
fn a_document_is_erased_while_it_holds_a_change_that_cannot_be_applied() {
    let text = include_str!("../../scenarios/expire-absent-keepers.toml");
    let loaded = load_text("test", text, None).expect("it loads");
    let record = Stage::load(&loaded).expect("a fleet").run(89).expect("a run");
    assert_eq!(record.verdict, Verdict::Held, "{:?} {:?}", record.violations, record.undecided);
}
