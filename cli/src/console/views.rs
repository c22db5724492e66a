//! The console's lists of changes and conflicts, with the descriptions and commands that the CLI prints for them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::{Value, json};
use starling_api::command::{Suggestion, in_space, suggest};
use starling_api::past::{ChangeItem, ConflictsQuery, DocumentConflict, HistoryQuery};
use starling_api::{Client, ClientError};

use crate::history::marks::{self, Marks};
use crate::remote::reader::Reader;
use crate::terminal::excerpt::excerpts;
use crate::terminal::next_steps;
use crate::terminal::suggest::NodeOptions;

const PAGE_CHANGES: usize = 50;
const PAGE_CONFLICTS: usize = 25;
/// In a space's list, so that a busy document does not fill it.
const CHANGES_PER_DOCUMENT: u32 = 5;
/// Time after which a page ends although it is not full.
const PAGE_TIME: Duration = Duration::from_secs(1);
/// Digits of a hash or a space's ID in a command.
const ID_DIGITS: usize = 12;

#[derive(Deserialize)]
pub(super) struct Query {
    space: String,
    doc: Option<String>,
    prefix: Option<String>,
    after: Option<String>,
    /// The conflicts after `after` that earlier pages have shown.
    #[serde(default)]
    skip: usize,
    /// The units that earlier pages have shown, separated by commas.
    #[serde(default)]
    shown: String,
}

pub(super) struct View<'a> {
    pub(super) client: &'a Client,
    pub(super) options: &'a NodeOptions,
    pub(super) query: Query,
}

impl View<'_> {
    fn command(&self, command: &Suggestion) -> String {
        self.options.add_to(&in_space(&command.to_string(), &format!("{:.ID_DIGITS$}", self.query.space)))
    }

    /// One document's changes.
    pub(super) async fn history(&self) -> Result<Value, ClientError> {
        let query = HistoryQuery {
            after: self.query.after.clone(),
            limit: Some(PAGE_CHANGES as u32),
            ..HistoryQuery::default()
        };
        let page = self.client.history(&self.query.space, self.query.doc.as_deref(), &query).await?;
        let items = self.describe(&page.items).await;
        Ok(
            json!({ "items": items, "next": page.next.map(|after| json!({ "after": after })), "pruned": page.pruned }),
        )
    }

    /// The latest changes of a space, newest first. A unit has one item, on the first page that meets it.
    pub(super) async fn changes(&self) -> Result<Value, ClientError> {
        let shown = BTreeSet::from_iter(self.query.shown.split(','));
        let mut query = HistoryQuery {
            // The node narrows a prefix to that of the token.
            prefix: Some(String::new()),
            after: self.query.after.clone(),
            per_document: Some(CHANGES_PER_DOCUMENT),
            ..HistoryQuery::default()
        };
        let (mut singles, mut units) = (Vec::new(), BTreeMap::<String, Vec<ChangeItem>>::new());
        let began = Instant::now();
        while singles.len() + units.len() < PAGE_CHANGES && began.elapsed() < PAGE_TIME {
            query.limit = Some(PAGE_CHANGES as u32 + CHANGES_PER_DOCUMENT);
            let page = self.client.history(&self.query.space, None, &query).await?;
            for item in page.items {
                match &item.unit {
                    Some(unit) if shown.contains(unit.as_str()) => {}
                    Some(unit) => units.entry(unit.clone()).or_default().push(item),
                    None => singles.push(item),
                }
            }
            query.after = page.next;
            if query.after.is_none() {
                break;
            }
        }
        let mut items = self.describe(&singles).await;
        for (unit, changes) in &units {
            let mut item = json!(changes[0].writer);
            item["unit"] = json!(unit);
            (item["message"], item["token"]) = (json!(changes[0].message), json!(changes[0].token));
            item["docs"] = json!(BTreeSet::from_iter(changes.iter().map(|change| &change.doc)));
            item["undo"] = self.command(&suggest("undo").operand(unit)).into();
            items.push(item);
        }
        items.sort_by(|a, b| b["claimed_time"].as_str().cmp(&a["claimed_time"].as_str()));
        // Of the earlier units, the list keeps those that fit a URL.
        let earlier = self.query.shown.split(',').filter(|unit| !unit.is_empty()).take(4 * PAGE_CHANGES);
        let shown = Vec::from_iter(units.keys().map(String::as_str).chain(earlier)).join(",");
        Ok(
            json!({ "items": items, "next": query.after.map(|after| json!({ "after": after, "shown": shown })) }),
        )
    }

    async fn describe(&self, changes: &[ChangeItem]) -> Vec<Value> {
        let reader =
            Reader::Running { client: Box::new(self.client.clone()), space: self.query.space.clone() };
        // A document may have been pruned meanwhile.
        let (marks, none) = (marks::marks(&reader, changes).await.unwrap_or_default(), Marks::default());
        let describe = |change: &ChangeItem| {
            let (marks, hash) = (marks.get(change.doc.as_str()).unwrap_or(&none), &change.writer.change);
            let undo = suggest("undo").option("--doc", &change.doc).operand(format!("{hash:.ID_DIGITS$}"));
            let mut item = json!(change);
            item["did"] = json!(marks::edits(change, changes));
            item["concurrent"] = marks.concurrent.contains(hash).into();
            item["lost"] = marks.losses(change).collect();
            item["undo"] = self.command(&undo).into();
            item
        };
        changes.iter().map(describe).collect()
    }

    /// One page of conflicts. The node's pages end between documents, but these may end inside one.
    pub(super) async fn conflicts(&self) -> Result<Value, ClientError> {
        let Query { space, prefix, after, skip, .. } = &self.query;
        let end = skip.saturating_add(PAGE_CONFLICTS);
        let mut query = ConflictsQuery { prefix: prefix.clone(), after: after.clone(), limit: None };
        let mut all = Vec::new();
        loop {
            query.limit = u32::try_from(end - all.len()).ok();
            let page = self.client.space_conflicts(space, &query).await?;
            all.extend(page.items);
            query.after = page.next;
            if all.len() >= end || query.after.is_none() {
                break;
            }
        }
        let next = match all.get(end) {
            Some(following) => {
                let first = all.iter().position(|item| item.doc == following.doc).unwrap_or_default();
                let before = first.checked_sub(1).map(|last| &all[last].doc).or(after.as_ref());
                Some(json!({ "after": before, "skip": end - first }))
            }
            None => query.after.map(|after| json!({ "after": after })),
        };
        let mut offered = Vec::new();
        let items = all.iter().take(end).enumerate().filter_map(|(index, item)| {
            let is_offered = next_steps::is_independent(offered.iter().copied(), item);
            offered.extend(is_offered.then_some(item));
            (index >= *skip).then(|| self.conflict(item, is_offered))
        });
        Ok(json!({ "items": Vec::from_iter(items), "next": next }))
    }

    fn conflict(&self, item: &DocumentConflict, is_offered: bool) -> Value {
        let DocumentConflict { doc, conflict } = item;
        let excerpts = excerpts(conflict);
        let mut described = json!(item);
        for (rank, choice) in conflict.values.iter().enumerate() {
            let side = &mut described["values"][rank];
            let lines = excerpts.iter().flat_map(|excerpts| &excerpts[rank]);
            side["lines"] =
                lines.map(|(colour, text)| json!({ "text": text, "differs": colour.is_some() })).collect();
            if is_offered {
                let (command, remark) =
                    next_steps::keeping(doc, &conflict.pointer, choice.value.as_ref(), choice.shown);
                side["command"] = self.command(&command).into();
                side["needs_file"] = (!remark.is_empty()).into();
            }
        }
        described
    }
}
