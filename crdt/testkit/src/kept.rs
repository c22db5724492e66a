//! Replays stored fuzz inputs in ordinary tests: libFuzzer's corpus (`fuzz/corpus`) and past failures (`fuzz/found`).

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

/// A fuzz target. It accepts arbitrary bytes and panics if an invariant is violated.
pub type Body = fn(&[u8]);

/// A file's name and contents.
pub type Input = (String, Vec<u8>);

/// The directory of the fuzz targets.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz")
}

/// Reads the files of a directory, sorted by name.
///
/// # Errors
/// If the directory is unreadable or empty, since then nothing would be replayed.
pub fn files(directory: &Path) -> Result<Vec<Input>, String> {
    let entries = fs::read_dir(directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    let mut inputs = Vec::new();
    for entry in entries {
        let path = entry.expect("an entry").path();
        let name = path.file_name().expect("a name").to_string_lossy().into_owned();
        inputs.push((name, fs::read(&path).expect("a file")));
    }
    inputs.sort();
    if inputs.is_empty() { Err(format!("{} is empty", directory.display())) } else { Ok(inputs) }
}

/// Returns the stored failures of a target. Most targets have none.
pub fn found(target: &str) -> Vec<Input> {
    files(&root().join("found").join(target)).unwrap_or_default()
}

/// Reads the corpus of a target.
///
/// # Panics
/// If there is none.
pub fn corpus(target: &str) -> Vec<Input> {
    files(&root().join("corpus").join(target)).unwrap_or_else(|why| panic!("no corpus: {why}"))
}

/// Runs a target on one input. On failure, returns the panic message and the input in hex.
pub fn tried(run: Body, input: &[u8]) -> Result<(), String> {
    catch_unwind(AssertUnwindSafe(|| run(input))).map_err(|panic| {
        let panic_message = panic.downcast_ref::<String>().cloned();
        let panic_message =
            panic_message.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        let hex: String = input.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{}\n{hex}", panic_message.unwrap_or_default())
    })
}

/// Runs a target on all its stored inputs, and returns them.
///
/// # Panics
/// If an input fails, or there are none.
pub fn replayed(target: &str, run: Body) -> Vec<Vec<u8>> {
    let inputs = corpus(target).into_iter().chain(found(target));
    let replay = |(name, input): Input| {
        tried(run, &input).unwrap_or_else(|why| panic!("{target}, {name}: {why}"));
        input
    };
    inputs.map(replay).collect()
}

/// Returns the stored failures that `fuzz/found/README.md` does not mention.
pub fn unexplained(target: &str) -> Vec<String> {
    let explained = fs::read_to_string(root().join("found/README.md")).expect("it explains what was found");
    let names = found(target).into_iter().map(|(name, _)| format!("{target}/{name}"));
    names.filter(|name| !explained.contains(name.as_str())).collect()
}
