//! Query and event types of a *feed*: a watch that can also send the current state, values and expiring entries.
//!
//! *Markers* are the named events `position`, which opens the stream, and `synced`, which says that it has caught up.

use std::{ops::Deref, time::Duration};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    Position,
    document::{WatchEvent, WatchQuery},
};

/// Response header of a watch with the key of the node. It tells a failover from a restore.
pub const NODE_HEADER: &str = "starling-node";

/// Response header of a watch, sent after an upgrade until the node has reported the values that it may have corrected.
pub const CORRECTING_HEADER: &str = "starling-correcting";

/// Name of the event that opens a stream with markers.
pub const POSITION_EVENT: &str = "position";

/// Name of the event that follows the current state, or the changes that a resumed watch had missed.
pub const SYNCED_EVENT: &str = "synced";

/// Name of the events that list the live entries at the start of a watch with `present`.
pub const PRESENT_EVENT: &str = "present";

/// Name of the event that says why `synced` is held back, in a watch with `waiting`.
pub const WAITING_EVENT: &str = "waiting";

/// Name of the event that says that the changes so far form a state of the node, in a watch with `hold`.
pub const STATE_EVENT: &str = "state";

/// Name of the event that says that the next state waits for the rest of a transaction, in a watch with `hold`.
pub const HOLDING_EVENT: &str = "holding";

/// Time for which followers wait for the rest of a transaction, by default.
pub const HOLD_DEFAULT: Duration = Duration::from_secs(10);

/// The longest such time.
pub const HOLD_MAX: Duration = Duration::from_secs(600);

/// Query of `GET /v1/spaces/{space}/watch`. It extends [`WatchQuery`].
///
/// `{space}` may be a pattern such as `shop-*`. The watch then follows every matching space, also those added later.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FeedQuery {
    /// Only names that start with this.
    pub prefix: Option<String>,
    /// Start after this position instead of now. `Last-Event-ID` overrides it.
    pub since: Option<String>,
    /// Start with the current state, unless a position is given. Implies `values` and `markers`.
    #[serde(default)]
    pub initial: bool,
    /// Include values of up to 4 MiB.
    #[serde(default)]
    pub values: bool,
    /// Include expiring entries. Implies `markers`.
    #[serde(default)]
    pub entries: bool,
    /// Send the named events `position` and `synced`.
    #[serde(default)]
    pub markers: bool,
    /// Only values that match this RFC 9535 filter. One that stops matching is `deleted` and `unmatched`.
    #[serde(rename = "where")]
    pub filter: Option<String>,
    /// In a watch of entries from now, first list the live ones as events named `present`.
    #[serde(default)]
    pub present: bool,
    /// The position of a state that the client holds and will replace. If it is another store's, a host that only assumes
    /// that it is the fleet's first sends no `synced` until it has synced with a member.
    pub replaces: Option<String>,
    /// If `synced` is held back, send an event named `waiting` after the local state, and whenever the reasons change.
    #[serde(default)]
    pub waiting: bool,
    /// Send an event named `state` whenever the changes so far form a state of the node, and wait up to this long for the
    /// rest of another node's transaction, such as `10s`. Implies `markers`.
    pub hold: Option<String>,
}

impl FeedQuery {
    /// Sets [`Self::hold`].
    pub fn set_hold(&mut self, time: Duration) {
        self.hold = Some(format!("{}ms", time.as_millis()));
    }
}

/// The changes that a watch has delivered form a state of its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct State {
    /// The position to resume from.
    pub position: Position,
    /// True if it may have only a part of another node's transaction.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub partial: bool,
}

impl State {
    /// Creates one from its fields.
    #[must_use]
    pub const fn new(position: Position, partial: bool) -> Self {
        Self { position, partial }
    }
}

/// The reasons why a watch has not caught up, although it has sent all that the node holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Waiting {
    /// The names of the spaces that have not finished their first sync.
    pub spaces: Vec<String>,
    /// True if expiring entries may still return after a restart.
    pub entries: bool,
}

impl From<WatchQuery> for FeedQuery {
    fn from(WatchQuery { prefix, since }: WatchQuery) -> Self {
        Self { prefix, since, ..Self::default() }
    }
}

/// A document or an expiring entry has changed. An entry that has expired is `deleted`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "WatchEvent"))]
#[non_exhaustive]
pub struct Change {
    /// Its name, version and author.
    #[serde(flatten)]
    pub event: WatchEvent,
    /// Its value, if requested and not above 4 MiB. That of an entry is always sent.
    #[serde(
        skip_serializing_if = "Option::is_none",
        default,
        deserialize_with = "crate::internal::json::optional"
    )]
    pub value: Option<Value>,
    /// The TTL of an expiring entry, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub ttl_ms: Option<u64>,
    /// The name of its space, in a watch of a pattern.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub space_name: Option<String>,
    /// True if it still exists, and is `deleted` only because it no longer matches the watch's filter.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub unmatched: bool,
}

impl From<WatchEvent> for Change {
    fn from(event: WatchEvent) -> Self {
        Self { event, value: None, ttl_ms: None, space_name: None, unmatched: false }
    }
}

impl Deref for Change {
    type Target = WatchEvent;

    fn deref(&self) -> &WatchEvent {
        &self.event
    }
}

/// An item delivered by a watch.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Update {
    /// One change.
    Change(Change),
    /// The watch has caught up. It comes once for each connection.
    Synced(Position),
    /// An entry that was live when the watch began. The client keeps these to itself.
    Present(Change),
    /// The marker is held back. Only a watch with [`FeedQuery::waiting`] gets this.
    Waiting(Waiting),
    /// Only a watch with [`FeedQuery::hold`] gets this.
    State(State),
    /// The next state waits for the rest of a transaction.
    Holding,
}
