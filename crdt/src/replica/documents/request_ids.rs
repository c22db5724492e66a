//! Request IDs make writes idempotent: a repeated write changes nothing and gets the first reply.
//!
//! An ID is committed with its write and expires after [`REQUEST_MEMORY`].

mod clock;
mod digest;
mod reply;

use std::ops::Bound;
use std::time::Duration;

use self::clock::Clocks;
use crate::base::limits::{REQUEST_ID_BYTES_MAX, REQUEST_MEMORY};
use crate::base::planted::is_planted;
use crate::base::time::{Moment, WallTime};
use crate::document::Annotation;
use crate::replica::interface::output::{LogEvent, WriteOutcome};
use crate::replica::interface::part::Part;
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::step::Step;
use crate::store::tables::{RequestRecord, SpaceIndex, record};
use crate::store::{KeyRange, StoreError, StoreRead, Table};

/// Minimum interval between scans for expired request IDs.
const EXPIRY_SCAN_INTERVAL: Duration = Duration::from_secs(60);
/// Pause between the pages of a scan.
const EXPIRY_PAGE_PAUSE: Duration = Duration::from_secs(1);
/// Rows scanned per page.
const EXPIRY_PAGE_ROWS: usize = 512;

/// The request ID of one write.
pub(crate) struct RequestId<'a> {
    text: &'a str,
    key: Vec<u8>,
    /// Distinguishes this write from another with the same ID.
    digest: [u8; 32],
}

impl<'a> RequestId<'a> {
    /// Returns `None` if the request has no ID. `others` are the later writes of a transaction.
    pub(crate) fn of(
        first: &'a Part,
        others: &[Part],
        annotation: &Annotation,
        space: SpaceIndex,
    ) -> Result<Option<Self>, Refusal> {
        let Some(text) = first.outline.request_id.as_deref() else { return Ok(None) };
        if text.is_empty() || text.len() > REQUEST_ID_BYTES_MAX {
            return Err(Refusal::TooMany { what: "bytes in the request id, or none" });
        }
        let key = [space.all().as_slice(), text.as_bytes()].concat();
        let write = &first.unpack()?;
        let mut digest = if annotation.wins() {
            digest::wins(write)
        } else if annotation.always {
            digest::always(write)
        } else {
            digest::digest(write)
        };
        for part in others {
            digest = digest::extended(digest, &*part.unpack()?);
        }
        Ok(Some(Self { text, key, digest }))
    }
}

/// Looks up, stores and expires request IDs.
pub(crate) struct RequestIds {
    /// Time of the next page of the expiry scan. `None` while no ID is stored.
    expire_at: Option<Moment>,
    /// Last key of the running scan.
    cursor: Vec<u8>,
    /// Earliest expiry that the running scan has seen.
    first_expiry: Option<WallTime>,
    clocks: Clocks,
}

impl RequestIds {
    /// The first scan is due at once, since the store may hold IDs.
    pub(crate) fn new(now: Moment) -> Self {
        Self { expire_at: Some(now), cursor: Vec::new(), first_expiry: None, clocks: Clocks::default() }
    }

    /// Returns the reply to an earlier write with this ID.
    pub(crate) fn lookup(
        &mut self,
        step: &Step<'_>,
        id: &RequestId<'_>,
    ) -> Result<Option<WriteOutcome>, Refusal> {
        let Some(value) = step.transaction.value(Table::Requests, &id.key)? else {
            return Ok(None);
        };
        let known: RequestRecord = record(&value, "request record")?;
        if known.expires < self.clocks.time(step.now) || is_planted("forget-requests") {
            return Ok(None);
        }
        if known.digest != id.digest {
            return Err(Refusal::RequestIdReused(id.text.to_owned()));
        }
        Ok(Some(reply::decode(&known.reply)?))
    }

    pub(crate) fn remember(&mut self, step: &mut Step<'_>, id: RequestId<'_>, outcome: &WriteOutcome) {
        let expires = WallTime(step.now.wall.0.saturating_add(REQUEST_MEMORY.as_millis() as i64));
        let row = RequestRecord { digest: id.digest, expires, reply: reply::encode(outcome) };
        step.transaction.put(Table::Requests, id.key, &row);
        // The running scan may already be past this row.
        self.first_expiry.get_or_insert(expires);
        self.expire_at.get_or_insert(step.now.monotonic + REQUEST_MEMORY);
    }

    /// Restarts the scan, because the rows that the failed commit removed may still be there.
    pub(crate) fn commit_failed(&mut self, now: Moment) {
        self.cursor.clear();
        self.expire_at = Some(now + EXPIRY_SCAN_INTERVAL);
    }

    pub(crate) fn wakeup(&self) -> Option<Moment> {
        self.expire_at
    }

    pub(crate) fn tick(&mut self, step: &mut Step<'_>) -> Result<(), StoreError> {
        let now = step.now.monotonic;
        if self.expire_at.is_none_or(|at| at > now) {
            return Ok(());
        }
        self.expire_at = Some(now + EXPIRY_SCAN_INTERVAL);
        self.expire_page(step)
    }

    /// Removes the expired IDs in one page. After the last page, schedules the next scan for the earliest remaining
    /// expiry, if any.
    fn expire_page(&mut self, step: &mut Step<'_>) -> Result<(), StoreError> {
        let now = step.now;
        let time = self.clocks.time(step.now);
        let after = std::mem::take(&mut self.cursor);
        let range = KeyRange { start: Bound::Excluded(after.as_slice()), end: Bound::Unbounded };
        let rows = step.transaction.rows(Table::Requests, range, EXPIRY_PAGE_ROWS)?;
        let more = rows.len() == EXPIRY_PAGE_ROWS;
        if more {
            self.cursor = rows.last().map(|(key, _)| key.clone()).unwrap_or_default();
        }
        for (key, value) in rows {
            match record::<RequestRecord>(&value, "request record") {
                Ok(known) if known.expires >= time => {
                    let first = self.first_expiry.get_or_insert(known.expires);
                    *first = known.expires.min(*first);
                }
                Ok(_) => step.transaction.remove(Table::Requests, key),
                // A corrupt row is useless, and every scan would report it again.
                Err(error) => {
                    step.transaction.remove(Table::Requests, key);
                    step.note(LogEvent::StoreFault { error });
                }
            }
        }
        self.expire_at = if more {
            Some(now.monotonic + EXPIRY_PAGE_PAUSE)
        } else {
            self.first_expiry.take().map(|first| {
                let left = u64::try_from(first.0.saturating_sub(time.0)).unwrap_or(0);
                now.monotonic + EXPIRY_SCAN_INTERVAL.max(Duration::from_millis(left.saturating_add(1)))
            })
        };
        Ok(())
    }
}
