//! `starling man`.

use std::fs;

use crate::support::run;

#[test]
fn manual_pages_are_written_for_every_command() {
    let directory = tempfile::tempdir().expect("a directory");
    let pages = directory.path().join("man1");
    let ran = run(["man", &pages.display().to_string()]).expect(0);
    for page in ["starling.1", "starling-up.1", "starling-space-leave.1", "starling-config-check.1"] {
        assert!(ran.stdout.contains(page), "{page}: {}", ran.stdout);
        let text = fs::read_to_string(pages.join(page)).expect("a page");
        assert!(text.contains(".SH NAME") && text.contains(".SH SYNOPSIS"), "{page}: {text}");
    }
    run(["man", "/proc/nowhere"]).expect(1);
}
