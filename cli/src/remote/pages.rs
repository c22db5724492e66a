//! Paginated document listings.
//!
//! At most one page is held in memory. A listing is not a snapshot: documents written while it runs may be missing.

use starling_api::client::ClientError;
use starling_api::document::{DocumentItem, ListQuery};
use starling_api::listing::{Item, ListingQuery};
use starling_api::{Client, Position};

/// Documents requested per page.
pub(crate) const PAGE_ITEMS: u32 = 1_000;

/// A cursor over a listing.
pub(crate) struct Pages<'a> {
    client: &'a Client,
    space: &'a str,
    query: ListingQuery,
    left: Option<u64>,
    ended: bool,
    position: Option<Position>,
}

impl<'a> Pages<'a> {
    /// Lists up to `limit` documents under `prefix`, including deleted ones if `deleted` is set.
    pub(crate) fn new(
        client: &'a Client,
        space: &'a str,
        prefix: Option<&str>,
        deleted: bool,
        limit: Option<u64>,
    ) -> Self {
        let query = ListQuery { prefix: prefix.map(str::to_owned), after: None, limit: None, deleted };
        Self::of(client, space, query.into(), limit)
    }

    /// The first `limit` items that a query selects.
    pub(crate) fn of(client: &'a Client, space: &'a str, query: ListingQuery, limit: Option<u64>) -> Self {
        Self { client, space, query, left: limit, ended: limit == Some(0), position: None }
    }

    /// Returns the next page, or `None` after the last.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<DocumentItem>>, ClientError> {
        Ok(self.next_items().await?.map(|items| items.into_iter().map(|item| item.document).collect()))
    }

    /// The position of the first page. A watch from there misses no change.
    pub(crate) fn position(&self) -> Option<&Position> {
        self.position.as_ref()
    }

    /// The next page with values and TTLs.
    pub(crate) async fn next_items(&mut self) -> Result<Option<Vec<Item>>, ClientError> {
        if self.ended {
            return Ok(None);
        }
        let wanted =
            self.left.map_or(PAGE_ITEMS, |left| u32::try_from(left).unwrap_or(PAGE_ITEMS).min(PAGE_ITEMS));
        self.query.limit = Some(wanted);
        let mut page = self.client.list(self.space, &self.query).await?;
        page.items.truncate(wanted as usize);
        if let Some(left) = &mut self.left {
            *left = left.saturating_sub(page.items.len() as u64);
        }
        self.ended = page.next.is_none() || self.left == Some(0);
        self.query.after = page.next;
        self.position = self.position.take().or(page.position);
        Ok(Some(page.items))
    }
}
