//! `starling compare`: shows which changes differ between this node and others.

mod recheck;

use std::io;
use std::time::Duration;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::client::ClientError;
use starling_api::command::{Suggestion, suggest};
use starling_api::compare::{
    Compare, Compared, ComparedList, DifferenceKind, DifferingRun, Outcome as Found, Told,
};
use starling_api::document::ListQuery;
use starling_api::member::{Holder, Member, MemberState};

use crate::fleet::health;
use crate::fleet::health::answers_to;
use crate::fleet::overdue::Overdue;
use crate::remote::connect::Session;
use crate::remote::first_sync::or_stale;
use crate::terminal::args::{Global, duration};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::{age, counted};
use crate::terminal::output::{Colour, Output, note};
use crate::writing::write;

/// Most members that a node compares with in one request.
const NODES_AT_ONCE_MAX: usize = 32;

/// Show which changes differ between this node and others.
///
/// Works with any live member, through a relay if necessary. Differences are checked again for about two seconds, so
/// writes in flight do not count. Exits with 8 if documents or membership still differ, and with 7 if no difference was
/// found but a node was unreachable.
#[derive(Debug, Args)]
pub(crate) struct CompareArgs {
    /// Members to compare with, by name, key or key prefix (default: all that are alive). If the first argument is
    /// not a member, it names the document to compare.
    #[arg(value_name = "[DOC] NODE")]
    words: Vec<String>,
    /// Document to compare. Use this if a member has the same name.
    #[arg(long, value_name = "DOC")]
    doc: Option<String>,
    /// Timeout for each node.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    timeout: Duration,
}

pub(crate) async fn run(global: &Global, args: CompareArgs, out: &mut Output) -> Outcome {
    let session = Session::open(global)?;
    let space = session.space().await?;
    let timeout_ms = Some(u64::try_from(args.timeout.as_millis()).unwrap_or(u64::MAX));
    let (doc, mut nodes) = match args.doc {
        Some(doc) => (Some(doc), args.words),
        None => doc_and_nodes(&session, &space, args.words).await?,
    };
    if nodes.is_empty() {
        nodes = live_members(&session, &space).await?;
    }
    let mut compared = ComparedList { items: Vec::new() };
    for nodes in nodes.chunks(NODES_AT_ONCE_MAX) {
        let request = Compare { nodes: nodes.to_vec(), doc: doc.clone(), timeout_ms };
        compared.items.extend(recheck::compare(&session.client, &space, request).await?);
    }
    let is_compared = |member: &Member| {
        member.state == MemberState::Own || nodes.iter().any(|word| answers_to(member, word))
    };
    let overdue = Overdue::load(&session, &space).await.warn(is_compared);
    if out.is_json() {
        out.json(&overdue.beside(&compared))?;
    } else if out.is_terminal() && compared.items.len() > 1 {
        print_summary(&compared.items, out)?;
    } else {
        compared.items.iter().try_for_each(|item| print(item, out))?;
    }
    Ok(exit(&compared.items))
}

/// The keys of the members that are alive. Those that are left out are named on stderr.
async fn live_members(session: &Session, space: &str) -> Result<Vec<String>, Failure> {
    let mut members = session.client.expected_members(space).await?.items;
    // A written-off member is one that an admin has declared lost, so it is not reported as absent.
    members.retain(|member| member.state != MemberState::Own && !health::is_written_off(member));
    let (alive, absent): (Vec<_>, Vec<_>) =
        members.into_iter().partition(|it| it.state == MemberState::Alive);
    if alive.is_empty() {
        return Err(Failure::new(Exit::Unreachable, "unreachable", "no other member is alive")
            .next("`starling members` shows their states"));
    }
    if !absent.is_empty() {
        let absent = Vec::from_iter(absent.into_iter().map(|Member { key, name, .. }| Holder { key, name }));
        note(&format!("not known to be alive, so not compared: {}", write::few_names(&absent)));
    }
    Ok(alive.into_iter().map(|member| member.key).collect())
}

fn exit(items: &[Compared]) -> Exit {
    let any = |holds: fn(&Found) -> bool| items.iter().any(|item| holds(&item.outcome));
    let differs = |found: &Found| match found {
        Found::Differs(_) => true,
        Found::Equal(comparison) => !comparison.charters_equal,
        Found::Unasked { .. } => false,
    };
    if any(differs) {
        Exit::CheckFailed
    } else if any(|found| matches!(found, Found::Unasked { .. })) {
        Exit::Unreachable
    } else {
        Exit::Done
    }
}

/// Splits the arguments into an optional leading document name and the nodes.
async fn doc_and_nodes(
    session: &Session,
    space: &str,
    mut words: Vec<String>,
) -> Result<(Option<String>, Vec<String>), Failure> {
    let Some(first) = words.first() else { return Ok((None, words)) };
    let members = session.client.members(space).await?.items;
    if !members.iter().any(|member| answers_to(member, first)) {
        // A single word that is no document either is reported as an unknown member.
        let is_doc = words.len() > 1 || is_document(session, space, first).await?;
        return Ok((is_doc.then(|| words.remove(0)), words));
    }
    if words.len() > 1 && is_document(session, space, first).await? {
        return Err(Failure::new(
            Exit::Usage,
            "ambiguous-name",
            format!("{:?} names both a document and a member", words[0]),
        )
        .next(format!(
            "use `{}`, or name the member by its key",
            words[1..].iter().fold(suggest("compare"), Suggestion::operand).option("--doc", &words[0])
        )));
    }
    Ok((None, words))
}

async fn is_document(session: &Session, space: &str, name: &str) -> Result<bool, ClientError> {
    let query = ListQuery { prefix: Some(name.to_owned()), limit: Some(1), ..ListQuery::default() };
    // Names are sorted, so an exact match comes before longer names with this prefix.
    let page = or_stale(&session.client, async |client| client.documents(space, &query).await).await?;
    Ok(page.items.first().is_some_and(|first| first.name == name))
}

/// Prints the verdict, and then only the members that are not equal.
fn print_summary(items: &[Compared], out: &mut Output) -> io::Result<()> {
    let others = Vec::from_iter(items.iter().filter(|item| exit(std::slice::from_ref(item)) != Exit::Done));
    let equal = items.len() - others.len();
    let all = items.len();
    let colour = if others.is_empty() { Colour::Green } else { Colour::Yellow };
    out.pieces(&[(Some(colour), &format!("equal to {equal} of {all} members"))])?;
    others.into_iter().try_for_each(|item| print(item, out))
}

fn print(item: &Compared, out: &mut Output) -> io::Result<()> {
    match &item.outcome {
        Found::Unasked { code: _, why } => line(out, &item.name, "not compared", Some(Colour::Red), why),
        Found::Equal(comparison) => {
            let taken = taken(comparison);
            line(out, &item.name, "equal", Some(Colour::Green), out.wording("", &taken))?;
            charter(comparison, item, out)
        }
        Found::Differs(comparison) => {
            let what = if comparison.complete { "" } else { "more than " };
            let differs = match out.is_terminal() {
                true => format!("in {what}{} of changes", counted(comparison.differing, "range")),
                false => format!(
                    "{what}{} of changes differ; {}",
                    counted(comparison.differing, "run"),
                    taken(comparison)
                ),
            };
            line(out, &item.name, "differs", Some(Colour::Yellow), &differs)?;
            charter(comparison, item, out)?;
            for difference in &comparison.differences {
                print_difference(difference, item, out)?;
            }
            if out.is_terminal() {
                sync_notes(comparison)
                    .into_iter()
                    .try_for_each(|line| out.prose((None, "  "), (Some(Colour::Dim), line)))?;
            }
            Ok(())
        }
    }
}

/// Returns notes on how sync will handle the differences.
fn sync_notes(comparison: &Told) -> Vec<&'static str> {
    let forked = |found: &&DifferingRun| found.kind == DifferenceKind::Forked;
    let forks = comparison.differences.iter().filter(forked).count();
    let mut lines = Vec::new();
    if comparison.differing > forks as u64 {
        lines.push("these changes were still missing at a recheck; replication continues");
    }
    if forks > 0 {
        lines.push("sync cuts both branches of a fork: see `starling forks`");
    }
    lines
}

fn line(out: &mut Output, name: &str, word: &str, colour: Option<Colour>, more: &str) -> io::Result<()> {
    if !out.is_terminal() {
        return out.rows(&[], [vec![name.to_owned(), word.to_owned(), more.to_owned()]]);
    }
    let name = format!("{name}: ");
    let mark = if more.is_empty() || more.starts_with("in ") { " " } else { ": " };
    out.prose((None, &name), (colour, format!("{word}{mark}{more}").trim_end()))
}

fn charter(comparison: &Told, item: &Compared, out: &mut Output) -> io::Result<()> {
    if comparison.charters_equal {
        return Ok(());
    }
    line(
        out,
        &item.name,
        out.wording("membership differs", "charter differs"),
        Some(Colour::Yellow),
        "the two nodes may disagree on who can write",
    )
}

/// Describes the commits that were compared, and the bytes and time used.
fn taken(comparison: &Told) -> String {
    let span = |span: &starling_api::compare::Span| {
        if span.from == span.to {
            short(&span.to.0)
        } else {
            format!("{} to {}", short(&span.from.0), short(&span.to.0))
        }
    };
    let exact = if comparison.settled { "" } else { ", while changes came in" };
    format!(
        "here at commit {}, there at {}{exact}; {} bytes, {}",
        span(&comparison.ours),
        span(&comparison.theirs),
        comparison.bytes,
        age(comparison.took_ms)
    )
}

/// Extracts the commit number from a position.
fn short(position: &str) -> String {
    position.rsplit('-').next().unwrap_or(position).to_owned()
}

fn print_difference(found: &DifferingRun, item: &Compared, out: &mut Output) -> io::Result<()> {
    let doc = found.doc.clone().unwrap_or_else(|| "(a document not named)".to_owned());
    let author = match (&found.author_name, &found.author) {
        (Some(name), _) => name.clone(),
        (None, Some(key)) => out.id(key),
        (None, None) => "an author not known here".to_owned(),
    };
    let actor = found.actor.as_deref().unwrap_or("?");
    if !out.is_terminal() {
        let kind = match found.kind {
            DifferenceKind::LackedHere => "lacked-here",
            DifferenceKind::LackedThere => "lacked-there",
            DifferenceKind::Forked => "forked",
        };
        let (ours, theirs) = (found.ours.to_string(), found.theirs.to_string());
        let cells = [item.name.as_str(), kind, &doc, &author, actor, &ours, &theirs].map(str::to_owned);
        return out.rows(&[], [cells.to_vec()]);
    }
    let what = match found.kind {
        DifferenceKind::LackedHere => {
            format!("this node lacks {}", changes(found.ours, found.theirs))
        }
        DifferenceKind::LackedThere => format!("{} lacks {}", item.name, changes(found.theirs, found.ours)),
        DifferenceKind::Forked => format!("two changes have number {}: its author forked", found.ours),
    };
    out.pieces(&[
        (None, "  "),
        (Some(Colour::Yellow), &doc),
        (None, &format!("  {what}")),
        (Some(Colour::Dim), &format!("  by {author}")),
    ])
}

/// Formats the sequence numbers from `from` (exclusive) to `to` (inclusive).
fn changes(from: u64, to: u64) -> String {
    let first = from + 1;
    if first == to { format!("change {to}") } else { format!("changes {first} to {to}") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use starling_api::ExitCode as Exit;

    use super::{changes, exit, short};

    #[test]
    fn a_charter_that_differs_is_a_difference_though_all_documents_are_equal() {
        let equal = |charters_equal: bool| {
            let span = json!({ "from": "s-1", "to": "s-1" });
            let compared = json!({
                "name": "ship", "key": "k", "outcome": "equal", "ours": span, "theirs": span, "settled": true,
                "charters_equal": charters_equal, "differing": 0, "complete": true, "differences": [],
                "bytes": 1, "round_trips": 1, "took_ms": 1
            });
            exit(&[serde_json::from_value(compared).unwrap()])
        };
        assert_eq!((equal(true), equal(false)), (Exit::Done, Exit::CheckFailed));
    }

    #[test]
    fn a_range_is_described_by_its_first_and_last_change() {
        assert_eq!(changes(3, 4), "change 4");
        assert_eq!(changes(0, 4), "changes 1 to 4");
    }

    #[test]
    fn the_commit_is_the_end_of_a_position() {
        assert_eq!(short("00ff-17"), "17");
    }
}
