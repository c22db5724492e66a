//! Limits and timeouts of the service, for local callers and the node as a whole. `backend::allowance` has those of
//! tokens.

use std::time::Duration;

/// Maximum concurrent document reads; further ones wait. Each uses a thread and, during a build, memory beyond the
/// document cache's budget. If too small, slow builds delay readers of other documents; if too large, builds can
/// exhaust the host's memory.
pub(crate) const DOCUMENTS_READ_MAX: usize = 8;

/// Maximum concurrent row reads (listings, heads and statistics); further ones wait. This is half of the runtime's 512
/// blocking threads, so that some remain if the disk hangs.
pub(crate) const ROWS_READ_MAX: usize = 256;

/// Maximum concurrent watches. Further ones get 503.
pub(crate) const WATCHERS_MAX: usize = 256;

/// Maximum concurrent batches. Further ones get 503.
pub(crate) const BATCHES_MAX: usize = 64;

/// Default and maximum number of documents in a page of a listing.
pub(crate) const PAGE_ITEMS_MAX: usize = 1_000;

/// Maximum time for which a request can wait for other nodes.
pub(crate) const WAIT_TIME_MAX: Duration = starling_api::member::WAIT_TIME_MAX;

/// Maximum number of nodes in one comparison request.
pub(crate) const COMPARED_NODES_MAX: usize = 32;

/// Default timeout of a comparison with one node.
pub(crate) const COMPARE_TIME_DEFAULT: Duration = Duration::from_secs(10);

/// Maximum timeout of a comparison with one node.
pub(crate) const COMPARE_TIME_MAX: Duration = Duration::from_secs(60);

/// Interval between warning checks. If too short, a flapping warning floods the log.
pub(crate) const MONITOR_PERIOD: Duration = Duration::from_secs(15);

/// Timeout for the replica's status during a metrics scrape. After it the previous values are served, so that
/// monitoring still works when the disk hangs.
pub(crate) const STATUS_SHORT_TIME_MAX: Duration = Duration::from_secs(2);

/// Timeout for the replica's status in requests and in the warning monitor. After it a request gets 503. If too short,
/// a loaded node appears dead; if longer than the client's timeout, the client never sees the reason.
pub(crate) const STATUS_TIME_MAX: Duration = Duration::from_secs(20);

/// Maximum concurrent verifications and backups. Further ones get 503. Each occupies a thread, and its snapshot keeps
/// overwritten data on disk.
pub(crate) const INSPECTIONS_MAX: usize = 2;

/// Maximum number of backup chunks, of up to about 1 MB each, buffered for a slow client.
pub(crate) const BACKUP_PIECES_MAX: usize = 4;

/// Timeout for the client to accept a backup chunk, after which the backup is aborted. Until then its snapshot keeps
/// overwritten data on disk. If too short, backups fail on slow links.
pub(crate) const BACKUP_PIECE_TIME_MAX: Duration = Duration::from_secs(60);

/// Timeout for another node's confirmation before leaving a space. If too short, a slow link needs `--force`; if too
/// long, an isolated node waits needlessly.
pub(crate) const LEAVE_TIME_MAX: Duration = Duration::from_secs(5);

/// Maximum wait for capacity in the request queue, after which a batch line or a token's request gets 503.
pub(crate) const SUBMIT_TIME_MAX: Duration = Duration::from_secs(30);

/// Retry interval during [`SUBMIT_TIME_MAX`].
pub(crate) const SUBMIT_PAUSE: Duration = Duration::from_millis(2);

/// Maximum spaces for which one task has requests queued. They share steps and commits, and leave room for writes.
pub(crate) const SPACES_AT_ONCE_MAX: usize = 128;

/// A periodic check of many spaces pauses this many times as long as it took.
pub(crate) const CHECK_PAUSE_FACTOR: u32 = 9;

/// The longest such pause. A check also takes long if it waits for a slow commit.
pub(crate) const CHECK_PAUSE_MAX: Duration = Duration::from_secs(3);
