//! A scenario's own documents in a run that prunes, expires and erases.

use starling_simulations::record::{RunRecord, Verdict};
use starling_simulations::runner::Stage;
use starling_simulations::scenario::load_text;

const SCENARIO: &str = include_str!("../../planted/own-data.toml");

fn run(text: &str) -> RunRecord {
    let loaded = load_text("test", text, None).unwrap_or_else(|found| panic!("{found:#?}"));
    Stage::load(&loaded).expect("a fleet").run_once(1).expect("a run")
}

fn assertion(keys: &str) -> String {
    format!("\n[[assert]]\nname = {keys:?}\n{}\n", keys.replace("; ", "\n"))
}

#[test]
fn counts_stay_exact_and_idle_documents_expire() {
    let assertions = [
        "sum = '/sold'; sum_min = 63; sum_max = 63; when = 'end'",
        "prefix = 'seen/'; count_min = 1; until = '10s'",
        "prefix = 'seen/'; count_max = 0; when = 'end'",
        "prefix = 'login'; count_min = 1; holds = \"@.password == 'second password'\"; from = '6s'",
    ];
    let record = run(&(SCENARIO.to_owned() + &assertions.map(assertion).concat()));
    assert_eq!(record.verdict, Verdict::Held, "{:?} {:?}", record.violations, record.undecided);
}

#[test]
fn an_assertion_sees_a_document_expire() {
    let text = SCENARIO.to_owned() + &assertion("prefix = 'seen/'; count_min = 1");
    assert_eq!(run(&text).verdict, Verdict::Violated);
}

#[test]
fn only_the_scenarios_own_documents_can_be_named() {
    for (from, to, words) in [
        (r#"doc = "login" }]"#, r#"doc = "logon" }]"#, "has this document"),
        (r#"doc = "login" }]"#, r#"doc = "login", document = 0 }]"#, "either"),
        (r#"prefix = "seen/""#, r#"prefix = "doc/""#, "with this prefix"),
        (r#"expire = "10s", "#, "", "this needs"),
    ] {
        let found = load_text("test", &SCENARIO.replace(from, to), None).expect_err("a complaint");
        assert!(format!("{found:?}").contains(words), "{found:?}");
    }
}
