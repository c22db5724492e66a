//! The inputs of `top`: API responses, document changes, key presses and clock ticks.
//!
//! Events fully determine the display. They serialise to JSON, so that a session can be recorded and replayed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use starling_api::document::WatchEvent;
use starling_api::member::MemberList;
use starling_api::past::HistoryPage;
use starling_api::peer::PeerList;
use starling_api::status::Status;

/// One input to the dashboard's state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub(super) enum Event {
    /// A clock tick, in milliseconds since the start.
    Tick { now_ms: u64 },
    /// The node's status.
    Status { status: Box<Status> },
    /// The members of the space.
    Members { list: MemberList },
    /// The peers of the node.
    Peers { list: PeerList },
    /// The node's counters.
    Metrics { figures: Metrics },
    /// A document changed.
    Change { change: WatchEvent },
    /// The requested history.
    History { doc: String, page: HistoryPage },
    /// The history request failed.
    NoHistory { doc: String, why: String },
    /// The node is not responding.
    Lost { why: String },
    /// The node is responding again.
    Back,
    /// A key was pressed.
    Key { key: Key },
}

/// An action bound to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Key {
    Quit,
    NextPane,
    PreviousPane,
    Up,
    Down,
    PageUp,
    PageDown,
    First,
    Last,
    Open,
    Close,
}

/// A node's cumulative counters. Only differences between samples are meaningful.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Metrics {
    /// Writes acknowledged by this node.
    pub(super) writes: u64,
    /// Deltas admitted from other nodes.
    pub(super) admitted: u64,
    /// Bytes over all connections, in and out.
    pub(super) received_bytes: u64,
    pub(super) sent_bytes: u64,
    /// Protocol violations and rejected deltas, by their description.
    #[serde(default)]
    pub(super) offences: BTreeMap<String, u64>,
}

impl Metrics {
    /// Parses the text of `/metrics`. Missing counters are zero.
    pub(super) fn read(text: &str) -> Self {
        let mut figures = Self::default();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let Some((name, value)) = line.rsplit_once(' ') else { continue };
            // Counters are integers, but may be formatted as floats.
            let Ok(value) = value.parse::<f64>() else { continue };
            let value = value.max(0.0) as u64;
            let (name, labels) = name.split_once('{').unwrap_or((name, ""));
            match name {
                "starling_writes_total" => figures.writes += value,
                "starling_deltas_admitted_total" => figures.admitted += value,
                "libp2p_bandwidth_bytes_total" if labels.contains("Inbound") => {
                    figures.received_bytes += value
                }
                "libp2p_bandwidth_bytes_total" => figures.sent_bytes += value,
                "starling_offences_total" => figures.offend("", labels, value),
                "starling_deltas_refused_total" => figures.offend("rejected data: ", labels, value),
                _ => {}
            }
        }
        figures
    }

    fn offend(&mut self, prefix: &str, labels: &str, count: u64) {
        let code = labels.split('"').nth(1).unwrap_or_default();
        *self.offences.entry(format!("{prefix}{}", in_words(code))).or_default() += count;
    }
}

/// Describes the code of a protocol violation or a rejection.
fn in_words(code: &str) -> String {
    match code {
        "garbage" => "malformed message".to_owned(),
        "equivocation" => "forked history".to_owned(),
        "flood" => "too many messages".to_owned(),
        "beacon_flood" => "too many heartbeats".to_owned(),
        "poison-no-room" => "document is full".to_owned(),
        code => code.replace(['_', '-'], " "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_read_by_name_and_label() {
        let text = "# TYPE starling_writes counter\n\
            starling_writes_total 12\n\
            starling_deltas_admitted_total 30\n\
            starling_offences_total{kind=\"garbage\"} 2\n\
            starling_deltas_refused_total{code=\"bad-signature\"} 1\n\
            libp2p_bandwidth_bytes_total{protocols=\"/ip4/tcp\",direction=\"Inbound\"} 100\n\
            libp2p_bandwidth_bytes_total{protocols=\"/ip4/udp\",direction=\"Inbound\"} 1\n\
            libp2p_bandwidth_bytes_total{protocols=\"/ip4/tcp\",direction=\"Outbound\"} 7\n\
            starling_peers_connected 3\n# EOF\n";
        let offences = [("malformed message".to_owned(), 2), ("rejected data: bad signature".to_owned(), 1)];
        let expected = Metrics {
            writes: 12,
            admitted: 30,
            received_bytes: 101,
            sent_bytes: 7,
            offences: offences.into(),
        };
        assert_eq!(Metrics::read(text), expected);
    }
}
