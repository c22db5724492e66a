//! Checks that `docs/reference/api.md` lists every route and every problem code.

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
    for code in Code::ALL {
        let row =
            format!("| `{code}` | {} | {} | {} |", code.status(), code.exit_code().number(), code.title());
        assert!(prose.contains(&row), "docs/reference/api.md lacks the row\n{row}");
    }
    let documented =
        prose.lines().filter(|line| line.starts_with("| `") && line.matches('|').count() == 5).count();
    assert_eq!(documented, Code::ALL.len(), "docs/reference/api.md tells of a code that is gone");
}
