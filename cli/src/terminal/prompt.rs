//! Asks for a confirmation on the terminal.

use std::io::{self, BufRead as _, IsTerminal as _, Write as _};

use crate::terminal::failure::Failure;

/// Asks a yes-or-no question on the terminal. Returns `None` if there is no terminal.
pub(crate) fn ask(question: &str) -> io::Result<Option<bool>> {
    let stdin = io::stdin();
    let mut answer = String::new();
    if !stdin.is_terminal() {
        return Ok(None);
    }
    write!(io::stderr(), "{}? [y/N] ", crate::terminal::escape::one_line(question))?;
    stdin.lock().read_line(&mut answer)?;
    Ok(Some(matches!(answer.trim(), "y" | "Y" | "yes")))
}

/// Fails if the user declines on the terminal. A script is not asked, because the command can be undone.
pub(crate) fn confirm(question: &str) -> Result<(), Failure> {
    match ask(question)? {
        Some(false) => Err(Failure::usage("nothing was written").next("preview with --dry-run")),
        _ => Ok(()),
    }
}
