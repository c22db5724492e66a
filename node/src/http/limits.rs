//! Bounds of the HTTP API: what one client, or all together, may hold of this process.

use std::time::Duration;

/// Longest body of a request that is read whole: one change of the protocol's size, written as JSON,
/// and its envelope. Above it: 413.
pub(crate) const BODY_BYTES_MAX: usize = starling_crdt::limits::CHANGE_BYTES_MAX + 64 * 1024;

/// Longest line of a batch. A longer one gets its own error, and the batch goes on behind it.
pub(crate) const LINE_BYTES_MAX: usize = BODY_BYTES_MAX;

/// Connections that one listener serves at once; TCP and the Unix socket each have as many, so that neither
/// takes the other's. Above it: 503 with Retry-After, and only health and figures are answered.
pub(crate) const CONNECTIONS_MAX: usize = 1_024;

/// Connections above that which are open to be refused. Above it: whoever comes waits until one of them ends.
pub(crate) const CROWDED_MAX: usize = 64;

/// How long one of those may take in all, the request included. Too short and a slow client is not told why;
/// too long and silent ones keep others waiting.
pub(crate) const CROWDED_TIME_MAX: Duration = Duration::from_secs(2);

/// Requests being answered at once. Above it: 503 with Retry-After. Watches and running batches
/// do not count here once they are accepted; they have their own bounds.
pub(crate) const REQUESTS_MAX: usize = 512;

/// Time for the head of a request to arrive, counted from the end of the request before it: so it is
/// also how long an idle connection stays open.
pub(crate) const HEADER_TIME_MAX: Duration = Duration::from_secs(60);

/// Time for a body that is read whole to arrive. After it: 408.
pub(crate) const BODY_TIME_MAX: Duration = Duration::from_secs(30);

/// What is still read of a body that was refused for its length, so that its sender gets to read why.
/// Whoever sends more may see a broken connection instead.
pub(crate) const DRAIN_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Time for that.
pub(crate) const DRAIN_TIME_MAX: Duration = Duration::from_secs(2);

/// Silence in the body of a batch after which it ends.
pub(crate) const LINE_TIME_MAX: Duration = Duration::from_secs(60);

/// Time that requests in progress are given when the node stops.
pub(crate) const STOP_TIME_MAX: Duration = Duration::from_secs(3);

/// Pause after an accept that failed for want of file descriptors or memory.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A comment goes to a silent watcher so often.
pub(crate) const COMMENT_PERIOD: Duration = Duration::from_secs(15);

/// Longest list of heads that goes into a header: some 120 of them, which as many wrote at once without hearing of each
/// other. Above it the header is left out; clients refuse answers with longer ones.
pub(crate) const HEADS_HEADER_BYTES_MAX: usize = 8 * 1024;

/// Time for a TLS handshake. After it the connection is closed.
pub(crate) const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);

/// How long a remote client may leave sent bytes unread or unacknowledged. Its watch or batch holds a slot until then.
pub(super) const STALL_TIME_MAX: Duration = Duration::from_secs(120);
