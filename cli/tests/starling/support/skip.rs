//! Reports and counts tests that this machine cannot run.

use std::io::Write as _;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Tests of this binary skipped so far.
static SKIPPED: AtomicUsize = AtomicUsize::new(0);

/// Logs and counts a test that is skipped because `for_want_of` is unavailable.
///
/// # Panics
/// If the comma-separated list in `STARLING_TEST_REQUIRE` names it.
pub fn skip(for_want_of: &str, reason: &str) {
    let required = std::env::var("STARLING_TEST_REQUIRE").unwrap_or_default();
    assert!(!required.split(',').any(|what| what.trim() == for_want_of), "{for_want_of}: {reason}");
    let skipped = SKIPPED.fetch_add(1, Ordering::Relaxed) + 1;
    // Write directly to bypass the test harness's output capture. The last such line has the total.
    writeln!(std::io::stderr(), "skipped {skipped} in this binary for want of {for_want_of}: {reason}")
        .expect("stderr takes a line");
}
