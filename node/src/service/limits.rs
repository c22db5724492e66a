//! Limits and timeouts of the service, shared by all callers.

use std::time::Duration;

/// Documents that requests read at once. Above it they wait for their turn. Each takes a thread and, while its document is
/// built, memory beside what is set for documents. Too few, and documents that take long to build keep readers of others
/// waiting; too many, and building them takes the memory of the host.
pub(crate) const DOCUMENTS_READ_MAX: usize = 8;

/// Other reads at once: of lists, heads and figures. Above it they wait for their turn. Half of the runtime's 512 threads
/// for what blocks, so that some are left where a disk hangs.
pub(crate) const ROWS_READ_MAX: usize = 256;

/// Watches open at once, and as many again for callers with a token. Above it: 503.
pub(crate) const WATCHERS_MAX: usize = 256;

/// Batches running at once. Above it: 503.
pub(crate) const BATCHES_MAX: usize = 64;

/// Documents in one page of a listing, unless fewer are asked for.
pub(crate) const PAGE_ITEMS_MAX: usize = 1_000;

/// Longest that one request may wait for other nodes.
pub(crate) const WAIT_TIME_MAX: Duration = starling_api::member::WAIT_TIME_MAX;

/// How long a write waits for other nodes to confirm it, where the client does not say.
pub(crate) const CONFIRM_TIME_DEFAULT: Duration = Duration::from_secs(5);

/// Nodes that one request compares with.
pub(crate) const COMPARED_NODES_MAX: usize = 32;

/// How long a comparison with one node takes at most where the client does not say.
pub(crate) const COMPARE_TIME_DEFAULT: Duration = Duration::from_secs(10);

/// How long it may take at all.
pub(crate) const COMPARE_TIME_MAX: Duration = Duration::from_secs(60);

/// Between two looks at what the log should warn of. Too short and a warning that comes and goes fills it.
pub(crate) const WATCHMAN_PERIOD: Duration = Duration::from_secs(15);

/// How long the figures wait for a node that says how it is. Past it what was seen last stays: whoever watches a node
/// whose disk hangs must hear of it.
pub(crate) const LOOK_TIME_MAX: Duration = Duration::from_secs(2);

/// How long whoever asks for a node's status waits for it, and the watchman, too. After it: 503. Too short and a node
/// under load counts as dead; longer than a client waits and nobody hears why.
pub(crate) const STATUS_TIME_MAX: Duration = Duration::from_secs(20);

/// Verifications and backups running at once. Each keeps a thread busy, and the room of what is
/// overwritten meanwhile. Above it: 503.
pub(crate) const INSPECTIONS_MAX: usize = 2;

/// Pieces of a backup that wait for a slow reader, of up to about a megabyte each.
pub(crate) const BACKUP_PIECES_MAX: usize = 4;

/// How long a backup waits for its reader to take a piece. Past it: it is broken off. Meanwhile the store keeps room
/// for everything that is overwritten. Too short and a slow link gets no backup.
pub(crate) const BACKUP_PIECE_TIME_MAX: Duration = Duration::from_secs(60);

/// How long another node is asked to confirm before a space is left. Too short and a slow link needs
/// `--force`; too long and whoever is alone waits for nothing.
pub(crate) const LEAVE_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a line of a batch waits for room in the node's inbox, and how often it looks. Past it:
/// that line is answered with 503.
pub(crate) const SUBMIT_TIME_MAX: Duration = Duration::from_secs(30);

/// See [`SUBMIT_TIME_MAX`].
pub(crate) const SUBMIT_PAUSE: Duration = Duration::from_millis(2);
