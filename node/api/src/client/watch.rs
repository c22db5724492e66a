//! The client side of a watch: reads Server-Sent Events, and resumes at the last position after a broken connection.
//!
//! A *position* is a resume cursor that is valid on one node. The `synced` event says that the watch has caught up.
//! Expiring entries have no history, so the node resends the live ones after a reconnect.

mod entries;

use std::{collections::VecDeque, time::Duration};

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::time::{Instant, timeout};

use super::{Client, error::ClientError};
use crate::{
    Position,
    document::{POSITION_HEADER, WatchEvent},
    feed::{
        CORRECTING_HEADER, Change, FeedQuery, HOLDING_EVENT, NODE_HEADER, PRESENT_EVENT, STATE_EVENT,
        SYNCED_EVENT, Update, WAITING_EVENT,
    },
    route,
};
use entries::SeenEntries;

/// Idle timeout of a watch. The node sends a comment every 15 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);

/// Default time for which a watch tries to reconnect before it returns an error.
const RESUME_TIME_MAX: Duration = Duration::from_secs(30);

/// Initial and maximum backoff between reconnection attempts.
const RESUME_PAUSE_MIN: Duration = Duration::from_millis(50);
const RESUME_PAUSE_MAX: Duration = Duration::from_secs(2);

/// A connection that ends sooner counts as a failed attempt.
const STABLE_TIME_MIN: Duration = Duration::from_secs(1);

/// Maximum event size. Nodes send much smaller events.
const EVENT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A running watch of one space, or of those that match a pattern.
///
/// After a broken connection it reconnects at the last position seen, retrying for 30 s by default. No event is missed
/// or duplicated, unless the node no longer knows that position. The node then returns a problem.
pub struct Watch<'client> {
    client: &'client Client,
    space: String,
    query: FeedQuery,
    position: Option<Position>,
    node: Option<String>,
    is_correcting: bool,
    open: Option<Open>,
    reconnect_timeout: Duration,
    /// The pause after the next connection that ends at once. It grows while they do.
    unstable_pause: Duration,
    entries: SeenEntries,
    /// The position of a `synced` event that has arrived but is not delivered yet. The expiry of entries that the node
    /// did not resend is reported first.
    synced: Option<Position>,
}

/// One connection of a watch. Dropping it ends the watch on the node.
struct Open {
    body: Incoming,
    parser: EventParser,
    opened_at: Instant,
}

impl<'client> Watch<'client> {
    pub(super) async fn start(
        client: &'client Client,
        space: &str,
        query: FeedQuery,
    ) -> Result<Self, ClientError> {
        let mut watch = Self {
            client,
            space: space.to_owned(),
            query,
            position: None,
            node: None,
            is_correcting: false,
            open: None,
            reconnect_timeout: RESUME_TIME_MAX,
            unstable_pause: Duration::ZERO,
            entries: SeenEntries::default(),
            synced: None,
        };
        watch.open = Some(watch.connect().await?);
        Ok(watch)
    }

    /// The position after the last delivered event, or the position at which the watch began.
    #[must_use]
    pub const fn position(&self) -> Option<&Position> {
        self.position.as_ref()
    }

    /// The key of the node that answered last.
    #[must_use]
    pub fn node(&self) -> Option<&str> {
        self.node.as_deref()
    }

    /// Returns true if the node that answered last sent [`CORRECTING_HEADER`].
    pub(crate) const fn is_correcting(&self) -> bool {
        self.is_correcting
    }

    /// Sets the reconnection timeout of [`Watch::next`]. With zero it tries once, which suits a caller that reports the
    /// outage and calls [`Watch::reconnect`] on its own schedule.
    pub const fn set_reconnect_timeout(&mut self, reconnect_timeout: Duration) {
        self.reconnect_timeout = reconnect_timeout;
    }

    /// Makes one attempt to reconnect at the last position, if the connection is broken.
    ///
    /// # Errors
    /// If the node is unreachable or rejects the request.
    pub async fn reconnect(&mut self) -> Result<(), ClientError> {
        if self.open.is_none() {
            self.open = Some(self.connect().await?);
        }
        Ok(())
    }

    /// Continues after another position. The watch keeps what it knows of expiring entries.
    pub fn seek(&mut self, position: Position) {
        self.position = Some(position);
        self.open = None;
        self.synced = None;
    }

    /// Waits for the next event.
    ///
    /// # Errors
    /// If the node rejects the request or reconnection times out. The next call tries again.
    pub async fn next(&mut self) -> Result<WatchEvent, ClientError> {
        loop {
            if let Update::Change(change) = self.next_update().await? {
                return Ok(change.event);
            }
        }
    }

    /// Waits for the next change or `synced` marker. After a reconnect, it reports the expiring entries that have
    /// changed or gone meanwhile. The position of every change is safe to resume from.
    ///
    /// # Errors
    /// As [`Watch::next`].
    pub async fn next_update(&mut self) -> Result<Update, ClientError> {
        loop {
            if let Some(expired) = self.synced.as_ref().and_then(|at| self.entries.pop_expired(at)) {
                return Ok(Update::Change(expired));
            }
            if let Some(position) = self.synced.take() {
                return Ok(Update::Synced(position));
            }
            let Some(open) = &mut self.open else {
                self.open = Some(self.resume().await?);
                continue;
            };
            if let Some(event) = open.parser.next() {
                let update = match event.name.as_str() {
                    WAITING_EVENT => Some(serde_json::from_str(&event.data).map(Update::Waiting)),
                    STATE_EVENT => Some(serde_json::from_str(&event.data).map(Update::State)),
                    HOLDING_EVENT => Some(Ok(Update::Holding)),
                    _ => None,
                };
                if let Some(change) = self.take(event)? {
                    return Ok(Update::Change(change));
                }
                if let Some(update) = update {
                    return update.map_err(|error| self.not_understood(&error.to_string()));
                }
                continue;
            }
            match timeout(IDLE_TIMEOUT, open.body.frame()).await {
                Ok(Some(Ok(frame))) => {
                    let taken = frame.data_ref().map_or(Ok(()), |bytes| open.parser.push(bytes));
                    if let Err(what) = taken {
                        self.open = None;
                        return Err(self.not_understood(what));
                    }
                }
                Ok(Some(Err(_)) | None) | Err(_) => {
                    let was_stable = open.opened_at.elapsed() >= STABLE_TIME_MIN;
                    let pause = if was_stable { Duration::ZERO } else { self.unstable_pause };
                    self.unstable_pause = (pause * 2).clamp(RESUME_PAUSE_MIN, RESUME_PAUSE_MAX);
                    self.open = None;
                    tokio::time::sleep(pause).await;
                }
            }
        }
    }

    /// Processes an event, and returns its change if that is to be delivered.
    fn take(&mut self, Event { id, name, data }: Event) -> Result<Option<Change>, ClientError> {
        // Of the events of one commit, only the last has an ID.
        self.position = id.map(Position).or(self.position.take());
        if name == SYNCED_EVENT {
            self.synced.clone_from(&self.position);
        }
        if data.is_empty() || !(name.is_empty() || name == PRESENT_EVENT) {
            return Ok(None);
        }
        let mut change: Change =
            serde_json::from_str(&data).map_err(|error| self.not_understood(&error.to_string()))?;
        // `note` returns false for an entry that was resent unchanged. A `present` event lists an entry that was live
        // when the watch began, so it is recorded but not delivered.
        let is_news = self.entries.note(&change) && name.is_empty();
        change.value.take_if(|_| !(self.query.values || self.query.initial));
        Ok(is_news.then_some(change))
    }

    async fn resume(&mut self) -> Result<Open, ClientError> {
        let began = Instant::now();
        let mut pause = RESUME_PAUSE_MIN;
        loop {
            match self.connect().await {
                Err(error) if error.is_transient() && began.elapsed() + pause < self.reconnect_timeout => {
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(RESUME_PAUSE_MAX);
                }
                outcome => return outcome,
            }
        }
    }

    async fn connect(&mut self) -> Result<Open, ClientError> {
        let query = &self.query;
        let last = self.position.as_ref().map(|position| position.0.as_str());
        let is_from_now = last.is_none() && query.since.is_none() && !query.initial;
        let parameters = [
            ("prefix", query.prefix.as_deref()),
            ("since", query.since.as_deref()),
            ("initial", query.initial.then_some("true")),
            ("values", query.values.then_some("true")),
            ("markers", query.markers.then_some("true")),
            ("entries", query.entries.then_some("true")),
            ("where", query.filter.as_deref()),
            ("present", (query.entries && is_from_now).then_some("true")),
            ("replaces", query.replaces.as_deref()),
            ("waiting", query.waiting.then_some("true")),
            ("hold", query.hold.as_deref()),
        ];
        let path = route::with_query(&route::watch(&self.space), &parameters);
        let response = self.client.open_watch(&path, last).await?;
        self.entries.reconnected();
        self.node = response.headers().get(NODE_HEADER).and_then(|key| Some(key.to_str().ok()?.to_owned()));
        self.is_correcting = response.headers().contains_key(CORRECTING_HEADER);
        if self.position.is_none() {
            let began = response.headers().get(POSITION_HEADER).and_then(|value| value.to_str().ok());
            self.position = began.map(|text| Position(text.to_owned()));
        }
        Ok(Open { body: response.into_body(), parser: EventParser::default(), opened_at: Instant::now() })
    }

    fn not_understood(&self, what: &str) -> ClientError {
        ClientError::NotUnderstood {
            address: self.client.address().clone(),
            status: 200,
            what: format!("an event that cannot be read: {what}"),
        }
    }
}

/// One raw Server-Sent Event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Event {
    id: Option<String>,
    name: String,
    data: String,
}

/// An incremental parser for `text/event-stream` (WHATWG HTML, section 9.2). It skips comments and retry times.
#[derive(Debug, Default)]
struct EventParser {
    /// Bytes of the line that has not ended yet.
    line: Vec<u8>,
    /// True if the last byte was a carriage return. A line feed directly after it is skipped.
    after_return: bool,
    event: Event,
    has_data: bool,
    ready: VecDeque<Event>,
}

impl EventParser {
    fn push(&mut self, bytes: &[u8]) -> Result<(), &'static str> {
        for &byte in bytes {
            let after_return = std::mem::take(&mut self.after_return);
            match byte {
                b'\n' if after_return => {}
                b'\n' | b'\r' => {
                    self.after_return = byte == b'\r';
                    let line = std::mem::take(&mut self.line);
                    self.end_line(&String::from_utf8_lossy(&line));
                }
                byte => self.line.push(byte),
            }
            if self.line.len() + self.event.data.len() > EVENT_BYTES_MAX {
                return Err("it exceeds the maximum event size");
            }
        }
        Ok(())
    }

    fn next(&mut self) -> Option<Event> {
        self.ready.pop_front()
    }

    fn end_line(&mut self, line: &str) {
        if line.is_empty() {
            let event = std::mem::take(&mut self.event);
            if std::mem::take(&mut self.has_data) || event.id.is_some() {
                self.ready.push_back(event);
            }
            return;
        }
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "data" => {
                if std::mem::replace(&mut self.has_data, true) {
                    self.event.data.push('\n');
                }
                self.event.data.push_str(value);
            }
            "event" => value.clone_into(&mut self.event.name),
            "id" if !value.contains('\0') => self.event.id = Some(value.to_owned()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events(pieces: &[&[u8]]) -> Vec<Event> {
        let mut parser = EventParser::default();
        for piece in pieces {
            parser.push(piece).expect("short enough");
        }
        std::iter::from_fn(|| parser.next()).collect()
    }

    #[test]
    fn events_are_the_same_however_the_bytes_are_divided() {
        let text = b": hello\n\nid: s-7\ndata: {\"a\":\ndata: 1}\n\nretry: 5\r\ndata:x\r\n\r\nid: s-8\r\rdata: unfinished";
        let whole = events(&[text]);
        assert_eq!(
            whole,
            [
                Event { id: Some("s-7".into()), data: "{\"a\":\n1}".into(), ..Event::default() },
                Event { id: None, data: "x".into(), ..Event::default() },
                Event { id: Some("s-8".into()), ..Event::default() },
            ]
        );
        for cut in 0..text.len() {
            assert_eq!(events(&[&text[..cut], &text[cut..]]), whole, "cut at {cut}");
        }
    }

    #[test]
    fn an_endless_line_is_refused() {
        let mut parser = EventParser::default();
        let piece = vec![b'x'; EVENT_BYTES_MAX];
        assert_eq!(parser.push(&piece), Ok(()));
        assert!(parser.push(b"x").is_err());
    }
}
