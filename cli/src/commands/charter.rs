//! `starling charter`: lists the statements of a space's charter.

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::charter::{CharterEntry, CharterQuery};

use crate::remote::connect::Session;
use crate::terminal::args::Global;
use crate::terminal::failure::Outcome;
use crate::terminal::format::when;
use crate::terminal::output::{Colour, Output};

/// Show the membership log: who invited, admitted and revoked whom.
///
/// The order is causal, oldest first, and times are by each signer's clock. An entry is `struck` if a revocation or
/// close that did not know of it cancelled it.
///
/// Piped columns: statement, time, signer, kind, state, description.
#[derive(Debug, Clone, Args)]
pub(crate) struct CharterArgs {
    /// Order the entries by their arrival on this node, and show that time instead of the signer's. It is empty for
    /// those that came with the node's first sync.
    #[arg(long)]
    by_arrival: bool,
}

pub(crate) async fn run(global: &Global, args: CharterArgs, out: &mut Output) -> Outcome {
    let session = Session::open(global)?;
    let space = session.space().await?;
    let mut query = CharterQuery::default();
    let mut log = session.client.charter(&space, &query).await?;
    while log.next.is_some() {
        query.after = log.next;
        let page = session.client.charter(&space, &query).await?;
        log.items.extend(page.items);
        log.next = page.next;
    }
    if args.by_arrival {
        log.items.sort_by(|one, other| one.first_seen.cmp(&other.first_seen));
    }
    if out.is_json() {
        out.json(&log)?;
        return Ok(Exit::Done);
    }
    if out.is_terminal() {
        log.items.iter().try_for_each(|entry| print(entry, &args, out))?;
        return Ok(Exit::Done);
    }
    let row = |entry: CharterEntry| {
        let state = if entry.stands { "stands" } else { "struck" }.to_owned();
        vec![
            out.id(&entry.statement),
            time(&entry, &args).to_owned(),
            entry.issuer_name,
            entry.kind,
            state,
            entry.summary,
        ]
    };
    let rows: Vec<_> = log.items.into_iter().map(row).collect();
    out.rows(&[], rows)?;
    Ok(Exit::Done)
}

fn time<'a>(entry: &'a CharterEntry, args: &CharterArgs) -> &'a str {
    if args.by_arrival { &entry.first_seen } else { &entry.claimed_time }.as_deref().unwrap_or_default()
}

fn print(entry: &CharterEntry, args: &CharterArgs, out: &mut Output) -> std::io::Result<()> {
    out.whole_line(&[
        (Some(Colour::Yellow), &out.id(&entry.statement)),
        (Some(Colour::Dim), &format!("  {}  {}", entry.issuer_name, when(time(entry, args), out))),
        (Some(Colour::Red), if entry.stands { "" } else { "  struck" }),
    ])?;
    out.indented("    ", (None, &out.ids_in(&entry.summary)))
}
