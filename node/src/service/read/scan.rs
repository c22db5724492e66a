//! One page of a listing: documents and expiring entries in name order, with bounded work.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use serde::Serialize;
use serde_json::Value;
use starling_api::{
    Code, Heads,
    document::DocumentItem,
    internal::json::Raw,
    listing::{Item, Listing, ListingQuery},
};
use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::base::time::Moment;
use starling_crdt::protocol::entry::Entry;
use starling_crdt::store::tables::DocumentRecord;
use starling_crdt::view::Reader;

use super::{Access, CurrentValues, Rendered, ValueCache, position, render};
use crate::driver::entry_cache::LiveEntries;
use crate::inspect::{self, Inspector};
use crate::service::limits::PAGE_ITEMS_MAX;
use crate::service::{ServiceError, refused, report};
use starling_api::filter::Filter;

/// Documents, and entries, that one page tests against a filter.
const SCANNED_MAX: usize = 4_096;
/// Size and time limits of a page. It ends with the item that exceeds either.
const PAGE_BYTES: usize = 4 * 1024 * 1024;
const PAGE_TIME: Duration = Duration::from_secs(1);

/// The data sources of a listing.
pub(in crate::service) struct Scan<'a> {
    pub(in crate::service) reader: &'a Reader,
    pub(in crate::service) space: SpaceId,
    pub(in crate::service) entries: Option<(&'a LiveEntries, Moment)>,
    pub(in crate::service) cache: &'a ValueCache,
}

/// A [`Listing`] in which the values of documents are still JSON text. Parsed, they take up to twenty times the memory.
#[derive(Serialize)]
pub(crate) struct TextPage {
    items: Vec<TextItem>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    position: starling_api::Position,
}

#[derive(Serialize)]
struct TextItem {
    #[serde(flatten)]
    item: Item,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Raw>,
}

impl TextPage {
    pub(in crate::service) fn parsed(self) -> Result<Listing, ServiceError> {
        let mut listing = Listing::default();
        listing.next = self.next;
        listing.position = Some(self.position);
        for TextItem { mut item, value } in self.items {
            if let Some(text) = value {
                item.value = Some(parse_value(text.get())?);
            }
            listing.items.push(item);
        }
        Ok(listing)
    }
}

enum Row {
    Document(DocumentName, DocumentRecord),
    /// An expiring entry with its name and remaining lifetime.
    Entry(String, Arc<Entry>, Duration),
}

impl Scan<'_> {
    pub(in crate::service) fn page(
        &self,
        inspector: &mut Inspector<'_>,
        query: &ListingQuery,
    ) -> Result<TextPage, ServiceError> {
        let filter = query.filter.as_deref().map(Filter::parse).transpose()?;
        let limit = query.limit.map_or(PAGE_ITEMS_MAX, |limit| limit as usize).clamp(1, PAGE_ITEMS_MAX);
        let at = query.at.as_deref().map(inspect::time_or_now).transpose().map_err(ServiceError)?.flatten();
        if at.is_some() && query.entries {
            return Err(refused(
                Code::BadRequest,
                "at cannot be combined with entries, which have no history",
            ));
        }
        let position = report::position(position(self.reader)?);
        let (rows, next) = self.rows(query, if filter.is_some() { SCANNED_MAX } else { limit })?;
        let mut page = TextPage { items: Vec::with_capacity(rows.len().min(limit)), next, position };
        let access = if filter.is_some() { Access::Filter } else { Access::Scan };
        let values = CurrentValues::new(self.reader, self.cache, self.space, access)?;
        let began = Instant::now();
        let mut bytes = 0;
        let mut rows = rows.into_iter();
        while let Some(mut row) = rows.next() {
            let text = match &mut row {
                Row::Document(name, record) if at.is_some() => {
                    let (value, heads) = inspector.value_at(name, at).map_err(ServiceError)?;
                    record.deleted = value.is_none();
                    record.heads = heads;
                    value.map(|value| value.to_text().into())
                }
                _ if !query.values && filter.is_none() => None,
                Row::Document(name, record) => current_text(&values, inspector, name, record)?,
                Row::Entry(_, entry, _) => Some(entry.value.as_str().into()),
            };
            let selected = match (&filter, &text) {
                (Some(filter), Some(text)) => filter.matches(row.name(), &parse_value(text)?)?,
                (Some(_), None) => false,
                (None, _) => query.deleted || !row.is_deleted(),
            };
            if selected {
                let text = text.filter(|_| query.values);
                bytes += text.as_deref().map_or(0, str::len);
                page.items.push(row.with_value(text.as_deref())?);
            }
            if !rows.as_slice().is_empty()
                && (page.items.len() == limit || bytes > PAGE_BYTES || began.elapsed() > PAGE_TIME)
            {
                page.next = Some(row.name().to_owned());
                break;
            }
        }
        Ok(page)
    }

    /// Merges up to `rows_max` documents and `rows_max` entries by name. If either list was cut short, the rows end at the
    /// earlier cut, and that name is returned as the cursor.
    fn rows(
        &self,
        query: &ListingQuery,
        rows_max: usize,
    ) -> Result<(Vec<Row>, Option<String>), ServiceError> {
        let prefix = query.prefix.as_deref().unwrap_or_default();
        super::check_prefix(self.reader, self.space, prefix)?;
        let after = query.after.as_deref();
        let stored =
            self.reader.list(self.space, prefix, after, rows_max, query.deleted || query.at.is_some())?;
        let mut rows: Vec<_> =
            stored.documents.into_iter().map(|(name, record)| Row::Document(name, record)).collect();
        let Some((entries, now)) = self.entries else { return Ok((rows, stored.next)) };
        let entries = entries.list(self.space, prefix, after, rows_max);
        let next =
            entries.get(rows_max - 1).map(|(name, _)| name.clone()).into_iter().chain(stored.next).min();
        rows.extend(entries.into_iter().map(|(name, entry)| {
            let remaining = entry.deadline.since(now);
            Row::Entry(name, entry, remaining)
        }));
        // A document hides an entry of its name, unless it is deleted. This relies on a stable sort.
        rows.sort_by(|a, b| (a.name(), a.is_deleted()).cmp(&(b.name(), b.is_deleted())));
        rows.dedup_by(|a, b| a.name() == b.name());
        rows.retain(|row| next.as_deref().is_none_or(|next| row.name() <= next));
        Ok((rows, next))
    }
}

/// A document's JSON. The record is updated if the document has changed since it was listed.
fn current_text(
    values: &CurrentValues<'_>,
    inspector: &mut Inspector<'_>,
    name: &DocumentName,
    record: &mut DocumentRecord,
) -> Result<Option<Arc<str>>, ServiceError> {
    if record.deleted {
        return Ok(None);
    }
    match values.get(name, record, || render(inspector, name)) {
        Ok(Rendered { text, heads }) => {
            record.heads = heads;
            Ok(Some(text))
        }
        Err(problem) if problem.code == Code::UnknownDocument => {
            record.deleted = true;
            Ok(None)
        }
        Err(problem) => Err(ServiceError(problem)),
    }
}

impl Row {
    fn name(&self) -> &str {
        match self {
            Self::Document(name, _) => name.as_str(),
            Self::Entry(name, ..) => name,
        }
    }

    fn is_deleted(&self) -> bool {
        matches!(self, Self::Document(_, record) if record.deleted)
    }

    fn with_value(&self, text: Option<&str>) -> Result<TextItem, ServiceError> {
        let mut listed = TextItem { item: self.item(), value: None };
        match (self, text) {
            (Self::Document(..), Some(text)) => listed.value = Some(Raw::new(text).map_err(invalid_value)?),
            (Self::Entry(..), Some(text)) => listed.item.value = Some(parse_value(text)?),
            (_, None) => {}
        }
        Ok(listed)
    }

    fn item(&self) -> Item {
        match self {
            Self::Document(name, record) => report::document_item(name, record).into(),
            Self::Entry(name, entry, remaining) => {
                let mut item = Item::from(DocumentItem {
                    name: name.clone(),
                    heads: Heads::default(),
                    changes: 0,
                    deleted: false,
                    modified: report::time(entry.modified),
                    author: Some(entry.author.to_string()),
                });
                item.ttl_ms = Some(report::millis(entry.ttl));
                item.expires_in_ms = Some(report::millis(*remaining));
                item
            }
        }
    }
}

pub(in crate::service) fn parse_value(text: &str) -> Result<Value, ServiceError> {
    starling_api::internal::json::parse(text).map_err(invalid_value)
}

pub(super) fn invalid_value(error: impl std::fmt::Display) -> ServiceError {
    refused(Code::Internal, format!("a value is not valid JSON: {error}"))
}
