//! Checks that `docs/reference/api.md` lists every route and every problem code.

use std::collections::BTreeSet;

use starling_api::{Code, route};

fn prose() -> String {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/api.md");
    std::fs::read_to_string(path).expect("docs/reference/api.md")
}

#[test]
fn every_route_is_documented() {
    let prose = prose();
    for route in route::ALL {
        assert!(prose.contains(&format!("`{route}`")), "{route} is missing in docs/reference/api.md");
    }
}

#[test]
fn every_code_is_documented_with_its_status_and_exit_code() {
    let prose = prose();
    let (_, table) = prose.split_once("| Status | CLI exit code | Codes |").expect("the table of errors");
    let mut documented = BTreeSet::new();
    for line in table.lines().skip(1).take_while(|line| line.starts_with('|')) {
        if let [status, exit, codes] = line.trim_start_matches("| ").split(" | ").collect::<Vec<_>>()[..] {
            documented
                .extend(codes.split('`').skip(1).step_by(2).map(|code| format!("{code} {status} {exit}")));
        }
    }
    let known =
        Code::ALL.iter().map(|code| format!("{code} {} {}", code.status(), code.exit_code().number()));
    assert_eq!(documented, BTreeSet::from_iter(known));
}
