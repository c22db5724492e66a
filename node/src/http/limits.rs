//! Resource limits of the HTTP API, per client and in total.

use std::time::Duration;

/// Maximum size of a buffered request body: one change of the protocol's maximum size, as JSON, plus its envelope. A
/// larger body gets 413.
pub(crate) const BODY_BYTES_MAX: usize = starling_crdt::base::limits::CHANGE_BYTES_MAX + 64 * 1024;

/// Maximum length of a batch line. A longer line gets its own error, and the batch continues.
pub(crate) const LINE_BYTES_MAX: usize = BODY_BYTES_MAX;

/// Maximum concurrent connections per listener, so that TCP cannot starve the Unix socket or the reverse. Further
/// connections get 503 with Retry-After, except for health checks and metrics.
pub(crate) const CONNECTIONS_MAX: usize = 1_024;

/// Maximum number of excess connections that are accepted in order to be rejected. Further clients wait until one of
/// these ends.
pub(crate) const EXCESS_CONNECTIONS_MAX: usize = 64;

/// Total lifetime of an excess connection, including its request. If too short, a slow client gets no error response;
/// if too long, idle clients keep others waiting.
pub(crate) const EXCESS_CONNECTION_TIME_MAX: Duration = Duration::from_secs(2);

/// Maximum concurrent requests. Further requests get 503 with Retry-After. Accepted watches and batches do not count;
/// they have their own limits.
pub(crate) const REQUESTS_MAX: usize = 512;

/// Timeout for a request's headers, counted from the end of the previous request. It is therefore also the idle timeout
/// of a connection.
pub(crate) const HEADER_TIME_MAX: Duration = Duration::from_secs(60);

/// Timeout for receiving a buffered body. After it the request gets 408.
pub(crate) const BODY_TIME_MAX: Duration = Duration::from_secs(30);

/// Maximum bytes drained from an oversized body, so that the client can read the error. A client that sends more may
/// see a broken connection instead.
pub(crate) const DRAIN_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Timeout for draining an oversized body.
pub(crate) const DRAIN_TIME_MAX: Duration = Duration::from_secs(2);

/// Idle timeout of a batch's body.
pub(crate) const LINE_TIME_MAX: Duration = Duration::from_secs(60);

/// Grace period for requests in progress at shutdown.
pub(crate) const STOP_TIME_MAX: Duration = Duration::from_secs(3);

/// Grace period for a request whose token has expired or been revoked, after which its connection is closed. If too
/// short, clients miss the error response.
pub(super) const LAPSE_TIME_MAX: Duration = Duration::from_secs(2);

/// Pause after an accept fails for lack of file descriptors or memory.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Interval between keep-alive comments on an idle watch.
pub(crate) const COMMENT_PERIOD: Duration = Duration::from_secs(15);

/// Maximum size of the heads header: about 120 heads, which takes as many concurrent writers. A longer header is
/// omitted, because clients reject responses with such headers.
pub(crate) const HEADS_HEADER_BYTES_MAX: usize = 8 * 1024;

/// Timeout for a TLS handshake. After it the connection is closed.
pub(crate) const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);

/// Maximum time for which a remote client may leave sent bytes unread or unacknowledged. Its watch or batch holds a
/// slot until then.
pub(super) const STALL_TIME_MAX: Duration = Duration::from_secs(120);
