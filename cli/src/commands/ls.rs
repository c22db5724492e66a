//! `starling ls`: lists documents and expiring entries.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::json;
use starling_api::charter::CharterQuery;
use starling_api::listing::{Item, ListingQuery};
use starling_api::{Client, ExitCode as Exit, Position};

use crate::remote::pages::Pages;
use crate::remote::reader::Reader;
use crate::terminal::args::Global;
use crate::terminal::failure::Outcome;
use crate::terminal::output::Output;

/// List documents and expiring entries by name.
#[derive(Debug, Clone, Args)]
pub(crate) struct LsArgs {
    /// Only names that start with this.
    prefix: Option<String>,
    /// Also show each document's change count, time, author and heads. Piped output has them in this order,
    /// after the name and state.
    #[arg(long, short = 'l', conflicts_with = "count")]
    long: bool,
    /// Include deleted documents.
    #[arg(long)]
    deleted: bool,
    /// Maximum number of documents in each space.
    #[arg(short = 'n', long, value_name = "N")]
    pub(crate) limit: Option<u64>,
    /// Print only the number of documents.
    #[arg(long)]
    count: bool,
    /// Also show each value, as JSON in the last column. JSON output gains the position for `watch --since`.
    #[arg(long, conflicts_with = "count")]
    values: bool,
    /// Only values that match this RFC 9535 filter, such as '@.port == 80'.
    #[arg(long = "where", value_name = "FILTER")]
    filter: Option<String>,
}

impl LsArgs {
    fn query(&self) -> ListingQuery {
        let mut query = ListingQuery::default();
        query.prefix = self.prefix.clone();
        query.filter = self.filter.clone();
        query.deleted = self.deleted;
        query.values = self.values;
        query.entries = true;
        query
    }
}

pub(crate) async fn run(global: &Global, args: LsArgs, out: &mut Output) -> Outcome {
    let mut printer = Printer::new(&args);
    let position = match Reader::open(global).await? {
        Reader::Running { client, space } => {
            if args.long && out.is_terminal() && !out.is_json() {
                printer.authors = authors(&client, &space).await;
            }
            let mut pages = Pages::of(&client, &space, args.query(), args.limit);
            while let Some(items) = pages.next_items().await? {
                printer.page(items, out)?;
            }
            pages.position().cloned()
        }
        Reader::Stopped(store) => {
            printer.authors = store.names();
            store.list(args.query(), args.limit, |items| Ok(printer.page(items, out)?))?;
            Some(store.position())
        }
    };
    printer.end(position.as_ref(), out)?;
    Ok(Exit::Done)
}

/// The names of former and present members, by key. A token may not be allowed to read them.
async fn authors(client: &Client, space: &str) -> BTreeMap<String, String> {
    let log = client.charter(space, &CharterQuery::default()).await;
    let members = client.members(space).await;
    let former = log.into_iter().flat_map(|page| page.items).filter_map(|entry| entry.member);
    let present = members.into_iter().flat_map(|list| list.items).map(|member| (member.key, member.name));
    former.map(|member| (member.key, member.name)).chain(present).collect()
}

/// Prints a listing page by page.
struct Printer {
    long: bool,
    count: bool,
    values: bool,
    seen: u64,
    rows: Vec<Vec<String>>,
    authors: BTreeMap<String, String>,
}

impl Printer {
    fn new(args: &LsArgs) -> Self {
        Self {
            long: args.long,
            count: args.count,
            values: args.values,
            seen: 0,
            rows: Vec::new(),
            authors: BTreeMap::new(),
        }
    }

    /// Prints one page. On a terminal the table is buffered until the end, because column widths depend on every row.
    fn page(&mut self, items: Vec<Item>, out: &mut Output) -> std::io::Result<()> {
        for item in items {
            self.seen += 1;
            match (self.count, out.is_json(), self.long || self.values) {
                (true, ..) => {}
                (_, true, _) => {
                    out.raw(if self.seen == 1 { "{\"items\":[" } else { "," })?;
                    out.raw(&serde_json::to_string(&item)?)?;
                }
                (_, _, true) if out.is_terminal() => self.rows.push(self.row(item, out)),
                (_, _, true) => {
                    let row = self.row(item, out);
                    out.rows(&[], [row])?;
                }
                _ => out.line(&item.document.name)?,
            }
        }
        Ok(())
    }

    fn end(self, position: Option<&Position>, out: &mut Output) -> std::io::Result<()> {
        match (self.count, out.is_json()) {
            (true, true) => out.json(&json!({ "count": self.seen })),
            (true, false) => out.line(&self.seen.to_string()),
            (_, true) => {
                out.raw(if self.seen == 0 { "{\"items\":[]" } else { "]" })?;
                if let Some(position) = position.filter(|_| self.values) {
                    out.raw(&format!(",\"position\":{}", json!(position)))?;
                }
                out.raw("}\n")
            }
            _ if self.rows.is_empty() => Ok(()),
            _ => {
                let mut header = vec!["name"];
                if self.long {
                    header.extend(["state", "changes", "modified", "author", "heads"]);
                }
                header.extend(self.values.then_some("value"));
                out.rows_sparing(
                    &header,
                    self.rows,
                    if self.long && !self.values { &["heads", "changes"] } else { &[] },
                )
            }
        }
    }

    fn row(&self, item: Item, out: &Output) -> Vec<String> {
        let document = item.document;
        let mut row = vec![document.name];
        if self.long {
            let state = match item.expires_in_ms {
                Some(ms) => out
                    .wording(&format!("expires in {}", crate::terminal::format::about(ms)), "expiring")
                    .to_owned(),
                None if document.deleted => "deleted".to_owned(),
                None => "present".to_owned(),
            };
            let author = document.author.unwrap_or_default();
            row.extend([
                state,
                document.changes.to_string(),
                crate::terminal::format::when(&document.modified.unwrap_or_default(), out),
                self.authors.get(&author).cloned().unwrap_or_else(|| out.id(&author)),
                out.heads(&document.heads),
            ]);
        }
        row.extend(self.values.then(|| item.value.map(|value| value.to_string()).unwrap_or_default()));
        row
    }
}
