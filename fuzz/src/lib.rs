//! libFuzzer entry points. The targets are defined in `crdt/testkit/src/fuzzed` and
//! `simulations/tests/simulations/fuzzed`. The ordinary tests also run them on `fuzz/corpus`.

#[path = "../../simulations/tests/simulations/fuzzed/mod.rs"]
mod scenarios;

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook};
use std::sync::Once;

pub use libfuzzer_sys;
use mimalloc::MiMalloc;
use starling_testkit::fuzzed;

/// The same allocator as in the node.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

static HOOK: Once = Once::new();

thread_local! {
    static LAST_PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Runs the named target on one input, and aborts the process if it fails.
///
/// A panic that the program catches is not a failure. This replaces libFuzzer's panic hook, which would abort on every
/// panic.
///
/// # Panics
/// If there is no such target.
pub fn run(name: &str, bytes: &[u8]) {
    HOOK.call_once(|| {
        set_hook(Box::new(|panic| {
            LAST_PANIC.with(|panic_message| *panic_message.borrow_mut() = panic.to_string())
        }))
    });
    let mut targets = fuzzed::TARGETS.into_iter().chain(scenarios::TARGETS);
    let (_, body) = targets.find(|(target, _)| *target == name).expect("a target");
    if catch_unwind(AssertUnwindSafe(|| body(bytes))).is_err() {
        LAST_PANIC.with(|panic_message| eprintln!("{name}: {}", panic_message.borrow()));
        std::process::abort();
    }
}

/// Declares the libFuzzer entry point for the named target.
#[macro_export]
macro_rules! target {
    ($name:literal) => {
        $crate::libfuzzer_sys::fuzz_target!(|bytes: &[u8]| { $crate::run($name, bytes) });
    };
}
