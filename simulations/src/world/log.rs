//! The event trace in JSON Lines: one line for each event that the trace hash covers, with the running hash.
//!
//! The last line's hash is the run's trace hash, and the first line that differs between two traces shows where the
//! runs diverged. Lines are streamed as events happen. Events beyond [`LINES_MAX`] are only counted.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard};

use serde_json::{Map, Value, json};

use super::queue::Time;
use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::locks::lock;
use starling_crdt::protocol::connect::DialTarget;
use starling_crdt::replica::{Output, Verdict};

/// Maximum lines in one trace, about 200 MB. A longer trace ends with the number of omitted events.
pub const LINES_MAX: u64 = 1_000_000;

/// The writer of one run's trace. Clones share the output.
#[derive(Clone)]
pub struct EventLog {
    sink: Arc<Mutex<Sink>>,
}

struct Sink {
    out: Box<dyn Write + Send>,
    nodes: Vec<String>,
    keys: BTreeMap<AuthorKey, String>,
    lines: u64,
    lines_max: u64,
    left_out: u64,
    error: Option<io::Error>,
}

/// The line counts of a finished trace.
#[derive(Debug)]
pub struct Written {
    /// Events written.
    pub lines: u64,
    /// Events omitted because of the line limit.
    pub left_out: u64,
}

/// The fields of a trace line other than its time, node and hash.
pub(super) struct Line<'a> {
    event: String,
    about: Map<String, Value>,
    peer: Option<&'a AuthorKey>,
    place: Place,
}

/// The meaning of an event's `node` index.
enum Place {
    /// A node.
    Node,
    /// A fault's index in the run record.
    Fault,
    /// Unused: the event affects the whole fleet.
    Fleet,
}

impl EventLog {
    /// A log that writes to `out`.
    pub fn new(out: Box<dyn Write + Send>) -> Self {
        Self::bounded(out, LINES_MAX)
    }

    fn bounded(out: Box<dyn Write + Send>, lines_max: u64) -> Self {
        let sink = Sink {
            out,
            nodes: Vec::new(),
            keys: BTreeMap::new(),
            lines: 0,
            lines_max,
            left_out: 0,
            error: None,
        };
        Self { sink: Arc::new(Mutex::new(sink)) }
    }

    fn sink(&self) -> MutexGuard<'_, Sink> {
        // A panic during a write leaves at worst a partial line.
        lock(&self.sink)
    }

    /// Registers the name and key of the next node.
    pub(super) fn introduce(&self, key: AuthorKey, name: &str) {
        let mut sink = self.sink();
        sink.nodes.push(name.to_owned());
        sink.keys.entry(key).or_insert_with(|| name.to_owned());
    }

    pub(super) fn write(&self, at: Time, node: usize, line: Line<'_>, hash: &str) {
        self.sink().write(at, node, line, hash);
    }

    /// Flushes the output.
    ///
    /// # Errors
    /// The first I/O error that occurred while writing.
    pub fn finish(self) -> io::Result<Written> {
        let mut sink = self.sink();
        if let Some(error) = sink.error.take() {
            return Err(error);
        }
        sink.out.flush()?;
        Ok(Written { lines: sink.lines, left_out: sink.left_out })
    }
}

impl Sink {
    fn write(&mut self, at: Time, node: usize, line: Line<'_>, hash: &str) {
        if self.lines >= self.lines_max || self.error.is_some() {
            self.left_out += 1;
            return;
        }
        self.lines += 1;
        let mut members = line.about;
        if let Some(peer) = line.peer {
            let name = self.keys.get(peer).cloned().unwrap_or_else(|| peer.to_string());
            members.insert("peer".into(), name.into());
        }
        match line.place {
            Place::Node => {
                let name = self.nodes.get(node).cloned().unwrap_or_else(|| node.to_string());
                members.insert("node".into(), name.into());
            }
            Place::Fault => {
                members.insert("fault".into(), node.into());
            }
            Place::Fleet => {}
        }
        members.insert("at_us".into(), at.into());
        members.insert("event".into(), line.event.into());
        members.insert("hash".into(), hash.into());
        if let Err(error) = writeln!(self.out, "{}", Value::Object(members)) {
            self.error = Some(error);
        }
    }
}

impl<'a> Line<'a> {
    /// Builds the line for a process, fault or partition event named by `words`.
    pub(super) fn noted(words: &[u8]) -> Self {
        let event = String::from_utf8_lossy(words).replace(' ', "-");
        let place = match event.as_str() {
            "fault-begins" | "fault-ends" => Place::Fault,
            "cut" | "mend" => Place::Fleet,
            _ => Place::Node,
        };
        Self { event, about: Map::new(), peer: None, place }
    }

    /// Builds the line for an effect of a step.
    pub(super) fn of(effect: &'a Output) -> Self {
        let (event, about, peer) = match effect {
            Output::Reply { ticket, reply } => {
                let event = if reply.is_ok() { "reply" } else { "refusal" };
                let refused = reply.as_ref().err().map(ToString::to_string);
                (event, json!({ "ticket": ticket.0, "why": refused }), None)
            }
            Output::Subscribe(topic) => ("subscribe", json!({ "topic": topic.to_string() }), None),
            Output::Unsubscribe(topic) => ("unsubscribe", json!({ "topic": topic.to_string() }), None),
            Output::Publish { payload, .. } => ("publish", json!({ "bytes": payload.len() }), None),
            Output::Verdict { token, verdict } => {
                let event = match verdict {
                    Verdict::Accept => "accept",
                    Verdict::Ignore => "ignore",
                    Verdict::Reject => "reject",
                };
                (event, json!({ "message": token.0 }), None)
            }
            Output::SendRequest { peer, id, body } => {
                ("ask", json!({ "question": id, "bytes": body.len() }), Some(peer))
            }
            Output::SendResponse { peer, id, body } => {
                ("answer", json!({ "question": id, "bytes": body.len() }), Some(peer))
            }
            Output::Changed(change) => {
                let heads: Vec<String> = change.heads.iter().map(ToString::to_string).collect();
                ("changed", json!({ "document": change.document.as_str(), "heads": heads }), None)
            }
            Output::Build { document, .. } => ("build", json!({ "document": document.as_str() }), None),
            Output::Dial { target, peer, addresses } => {
                let first = addresses.first().map(|address| address.as_str().to_owned());
                let known = match target {
                    DialTarget::Peer(key) => Some(key),
                    DialTarget::Seed(_) => peer.as_ref(),
                };
                ("dial", json!({ "address": first }), known)
            }
            Output::Disconnect { peer, reason } => ("disconnect", json!({ "why": reason }), Some(peer)),
            Output::Block(peer) => ("block", json!({}), Some(peer)),
            Output::Unblock(peer) => ("unblock", json!({}), Some(peer)),
            Output::Offence { peer, code, .. } => ("offence", json!({ "code": code }), Some(peer)),
            Output::MemberChanged { change, .. } => {
                ("member-changed", json!({ "state": change.to.name() }), Some(&change.author))
            }
            _ => ("note", json!({}), None),
        };
        let about = match about {
            Value::Object(members) => members.into_iter().filter(|(_, value)| !value.is_null()).collect(),
            _ => Map::new(),
        };
        Self { event: event.to_owned(), about, peer, place: Place::Node }
    }
}

#[cfg(test)]
mod tests {
    use super::super::trace::Trace;
    use super::*;

    /// A writer whose text can be read afterwards.
    #[derive(Clone, Default)]
    struct Shared(Arc<Mutex<Vec<u8>>>);

    impl Write for Shared {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            lock(&self.0).write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Shared {
        fn lines(&self) -> Vec<Value> {
            let bytes = lock(&self.0).clone();
            let text = String::from_utf8(bytes).expect("a trace is text");
            text.lines().map(|line| serde_json::from_str(line).expect("a line is JSON")).collect()
        }
    }

    fn traced(lines_max: u64) -> (Vec<Value>, Written, String) {
        let out = Shared::default();
        let log = EventLog::bounded(Box::new(out.clone()), lines_max);
        log.introduce(AuthorKey([1; 32]), "east-0");
        let mut trace = Trace::default();
        trace.log_to(log.clone());
        trace.note(5, 1, 0, b"start");
        trace.note(7, 1, 3, b"fault begins");
        trace.effects(9, 0, &[Output::Block(AuthorKey([1; 32]))]);
        (out.lines(), log.finish().expect("memory takes all"), trace.hash())
    }

    #[test]
    fn the_last_line_has_the_trace_hash_and_logging_does_not_change_it() {
        let (lines, written, hash) = traced(LINES_MAX);
        assert_eq!(lines[2]["hash"], json!(hash));
        assert_ne!(lines[1]["hash"], lines[2]["hash"]);
        assert_eq!((written.lines, written.left_out), (3, 0));
        let mut unread = Trace::default();
        unread.note(5, 1, 0, b"start");
        unread.note(7, 1, 3, b"fault begins");
        unread.effects(9, 0, &[Output::Block(AuthorKey([1; 32]))]);
        assert_eq!(unread.hash(), hash);
    }

    #[test]
    fn lines_name_what_happened_where_and_with_whom() {
        let (lines, ..) = traced(LINES_MAX);
        assert_eq!((&lines[0]["event"], &lines[0]["node"]), (&json!("start"), &json!("east-0")));
        assert_eq!((&lines[1]["event"], &lines[1]["fault"]), (&json!("fault-begins"), &json!(3)));
        assert!(lines[1].get("node").is_none());
        assert_eq!((&lines[2]["event"], &lines[2]["peer"]), (&json!("block"), &json!("east-0")));
    }

    #[test]
    fn a_truncated_trace_counts_omitted_events() {
        let (lines, written, _) = traced(2);
        assert_eq!((lines.len(), written.lines, written.left_out), (2, 2, 1));
    }
}
