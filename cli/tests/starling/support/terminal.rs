//! Runs a command on a pseudo-terminal, using `script`.

use std::path::Path;
use std::process::Command;

use super::{Ran, run_with_input};

/// Runs `starling` in `directory` on a terminal `columns` wide, against the node in `data`. Carriage returns are
/// removed from the output.
#[track_caller]
pub fn on_terminal(words: &[&str], columns: u16, directory: &Path, data: &Path) -> Ran {
    typing("", words, columns, directory, data)
}

/// Like [`on_terminal`], with keyboard input.
#[track_caller]
pub fn typing(input: &str, words: &[&str], columns: u16, directory: &Path, data: &Path) -> Ran {
    let quoted: Vec<String> = words.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''"))).collect();
    let program = env!("CARGO_BIN_EXE_starling");
    let line = format!("stty cols {columns} rows 50; exec '{program}' {}", quoted.join(" "));
    let mut command = Command::new("script");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"STARLING_"))
    {
        command.env_remove(name);
    }
    command
        .args(["-qefc", &line, "/dev/null"])
        .current_dir(directory)
        .env("STARLING_DATA_DIR", data)
        .env("TERM", "xterm")
        .env("NO_COLOR", "1");
    let mut ran = run_with_input(command, input);
    ran.stdout = ran.stdout.replace('\r', "");
    ran
}
