//! `starling man`: writes the manual pages.

use std::path::PathBuf;

use clap::Args;
use starling_api::ExitCode as Exit;

use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::Output;

/// Write the manual pages to a directory.
#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// Output directory, created if missing. Existing pages are overwritten.
    dir: PathBuf,
}

pub(crate) fn run(args: &ManArgs, mut command: clap::Command, out: &mut Output) -> Outcome {
    let refused = |error: &std::io::Error| {
        Failure::failed(format!("cannot write manual pages to {}", args.dir.display())).caused_by(error)
    };
    std::fs::create_dir_all(&args.dir).map_err(|error| refused(&error))?;
    command.build();
    let pages = pages(&command)?;
    for (file, page) in &pages {
        std::fs::write(args.dir.join(file), page).map_err(|error| refused(&error))?;
        if out.is_json() {
            out.json_line(&serde_json::json!({ "file": args.dir.join(file) }))?;
        } else {
            out.line(&args.dir.join(file).display().to_string())?;
        }
    }
    Ok(Exit::Done)
}

/// Renders the pages of a command and its subcommands, with their file names.
fn pages(command: &clap::Command) -> Result<Vec<(String, Vec<u8>)>, Failure> {
    let mut pages = Vec::new();
    let page = clap_mangen::Man::new(command.clone());
    let mut text = Vec::new();
    page.render(&mut text)
        .map_err(|error| Failure::failed("cannot render a manual page").caused_by(&error))?;
    pages.push((page.get_filename(), text));
    for below in command.get_subcommands().filter(|below| !below.is_hide_set() && below.get_name() != "help")
    {
        pages.extend(self::pages(below)?);
    }
    Ok(pages)
}
