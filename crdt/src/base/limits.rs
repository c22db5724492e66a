//! Every limit of the protocol and of the core, in one place.
//!
//! Constants marked **P** decide what is admitted into history, so every node must use the same value: they are never
//! configurable. The others bound one node's own memory, queues and work.
//!
//! A reader here is a `view::Reader`, not the role.

/// **P** Longest document name, in bytes.
pub const DOCUMENT_NAME_BYTES_MAX: usize = 512;
/// **P** Longest automerge change chunk, in bytes.
pub const CHANGE_BYTES_MAX: usize = 1024 * 1024;
/// **P** Most operations in one change.
pub const CHANGE_OPS_MAX: u64 = 100_000;
/// **P** Most dependencies of one change. A node with more heads merges them before it writes.
pub const CHANGE_DEPENDENCIES_MAX: usize = 256;
/// **P** Longest message of one change, in bytes.
pub const CHANGE_MESSAGE_BYTES_MAX: usize = 1024;
/// **P** Largest distance of a change's timestamp from 1970, either way, in seconds. Every JSON reader represents this
/// range exactly. Automerge stores differences between timestamps, which can overflow for arbitrary 64-bit values.
pub const CHANGE_TIME_SECONDS_MAX: i64 = (1 << 53) - 1;
/// **P** Most actors, other than its author's, that one change may refer to.
pub const CHANGE_ACTORS_MAX: usize = 4_096;
/// **P** Most columns in a change chunk; automerge itself writes fewer than twenty.
pub const CHANGE_COLUMNS_MAX: usize = 64;
/// **P** Most predecessors of all operations of one change: two per operation, so that every operation can resolve a
/// two-way conflict.
pub const CHANGE_PREDECESSORS_MAX: u64 = 2 * CHANGE_OPS_MAX;
/// **P** Most bytes of names used by one change's operations, counting every use. Automerge copies the name for each
/// operation while applying them, and run-length encoding stores 100,000 uses in barely more bytes than one.
pub const CHANGE_NAME_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// **P** Most changes under one signature.
pub const DELTA_CHANGES_MAX: usize = 64;
/// **P** Most bytes of changes under one signature, unless the delta is a single change.
pub const DELTA_BYTES_MAX: usize = 64 * 1024;
/// **P** Deepest nesting of a document; the root is depth 0.
pub const DOCUMENT_DEPTH_MAX: usize = 64;
/// Deepest nesting a JSON text may have: the deepest document and one special form in it.
pub const JSON_DEPTH_MAX: usize = DOCUMENT_DEPTH_MAX + 2;
/// Largest edit distance (insertions and deletions) computed between two versions of a list or text. Beyond it,
/// everything between their common prefix and suffix is replaced. The diff's memory grows with the square of this.
pub const SEQUENCE_DIFF_EDITS_MAX: usize = 1_000;
/// A document whose only change is smaller is read about as fast as a stored value, and is validated on arrival.
pub(crate) const TINY_BYTES: u64 = 512;
/// Most operations in one JSON Patch, each of which is a lookup in the document. A longer patch is rejected.
pub const PATCH_STEPS_MAX: usize = 10_000;
/// Most bytes of values that `move`, `copy` and `test` may read in one JSON Patch. Beyond it the patch is rejected as
/// too large: a short patch could otherwise read a large document thousands of times.
pub const PATCH_READ_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most heads that one request may give as the version its client read. Far more than a document has in practice.
pub const HEADS_NAMED_MAX: usize = 1_024;
/// Causal clocks cached while validating a document. Others are computed by walking the graph.
pub const VALIDATOR_CLOCKS_MAX: usize = 256;
/// Additional causal clocks cached after long walks: enough for walks of 100,000 changes. Beyond it the oldest are
/// evicted and recomputed when needed.
pub const VALIDATOR_FAR_CLOCKS_MAX: usize = 1_024;
/// **P** Largest magnitude of a counter's initial value. With the next limit, it takes four million increments to leave
/// the range of an `i64`, where Automerge's sum would wrap.
pub const COUNTER_START_MAX: i64 = 1 << 62;
/// **P** Largest magnitude of one increment.
pub const COUNTER_STEP_MAX: i64 = 1 << 40;
/// **P** Operation counters stay below this.
pub const OP_COUNTER_MAX: u64 = 1 << 31;
/// **P** Highest sequence number of an actor in a document.
pub const SEQUENCE_MAX: u64 = (1 << 32) - 1;
/// **P** Most statement tips an incarnation or a statement may cite.
pub const TIPS_MAX: usize = 256;
/// **P** Longest name of a node or a space, in bytes.
pub const LABEL_BYTES_MAX: usize = 64;
/// **P** Longest name prefix of a grant, in bytes.
pub const PREFIX_BYTES_MAX: usize = DOCUMENT_NAME_BYTES_MAX;
/// **P** Most founders of one space.
pub const FOUNDERS_MAX: usize = 64;

/// Longest gossip payload, in bytes, encryption included. Larger deltas are announced and fetched.
pub const GOSSIP_BYTES_MAX: usize = 48 * 1024;
/// Longest sync message, in bytes: one chunk of deltas, or one page of a list.
pub const SYNC_CHUNK_BYTES: usize = 1024 * 1024;
/// Longest sync frame, in bytes: a chunk, its largest single delta and its framing.
pub const SYNC_FRAME_BYTES_MAX: usize = 2 * SYNC_CHUNK_BYTES + 64 * 1024;
/// Size of the orphan buffer, in bytes (estimated). Beyond it the oldest are dropped, and anti-entropy fetches them
/// again.
pub const ORPHAN_BYTES_MAX: usize = 16 * 1024 * 1024;
/// One peer's share of the orphan buffer, in bytes (estimated).
pub const ORPHAN_BYTES_PER_PEER_MAX: usize = ORPHAN_BYTES_MAX / 8;
/// Inputs queued for the replica. Beyond it local requests are rejected with "try again" and remote ones are ignored.
pub const INBOX_INPUTS_MAX: usize = 4_096;
/// Bytes queued for the replica.
pub const INBOX_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Inputs handled in one step. Bounds the time between two commits.
pub const STEP_INPUTS_MAX: usize = 1_024;
/// Bytes of inputs handled in one step, excluding the last input.
pub const STEP_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Target number of connections of a node.
pub const DEGREE_TARGET: usize = 12;
/// Total connections. The inbound limit is lower, so an attacker that exhausts it cannot block the node's own dials.
pub const CONNECTIONS_MAX: usize = 1_024;
/// Inbound connections. A hub may have two with each leaf.
pub const CONNECTIONS_INBOUND_MAX: usize = 768;
/// Connections with one peer.
pub const CONNECTIONS_PER_PEER_MAX: usize = 2;
/// Memory for built documents, in bytes (estimated from their changes). Beyond it the least recently used are evicted
/// and rebuilt on demand.
pub const DOCUMENTS_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Bytes (estimated) of built documents exempt from idle eviction, in each of the replica's and the readers' caches. If
/// too small, every access to a rarely used document rebuilds it.
pub const DOCUMENTS_SPARED_BYTES: usize = 4 * 1024 * 1024;
/// Operations applied to a document in one call, excluding those of the last change. Automerge uses about 400 bytes for
/// each until the call returns, and a change of 100 bytes can hold 100,000.
pub const APPLY_OPS_MAX: u64 = 100_000;
/// Bytes of changes, and of the names in them, that count as one more operation towards that limit.
pub const APPLY_BYTES_PER_OP: u64 = 400;
/// Operations in one document, where an empty change counts as one. Each takes about 5 µs to build and 16 bytes once
/// built. Beyond it local writes are rejected and remote changes are quarantined on this node. A deletion may exceed it
/// slightly.
pub const DOCUMENT_OPS_MAX: u64 = 4_000_000;
/// Bytes of changes read at once while building a document, excluding the last change. Bounds the extra memory of a
/// build however large the history is. A larger history is read twice.
pub const BUILD_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Bytes of one document's changes: enough to rewrite a value of 100,000 bytes hourly for over a year. A built document
/// holds them all in memory. Beyond it local writes are rejected and remote changes are quarantined on this node.
pub const DOCUMENT_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// Changes in one document whose hash begins with a zero byte. That is 1 in 256 honest changes, so 2,000,000 fit, but
/// an author can force it with about 256 attempts per change. For each, Automerge keeps a list of those in its past
/// (`cache_fragment` in its `change_graph.rs`): 134 MB for a chain at this limit, growing quadratically. Beyond it
/// local writes are rejected, and remote changes with such a hash are quarantined on this node.
pub const DOCUMENT_ZERO_HASHES_MAX: u64 = 8_192;
/// Estimated bytes of Automerge's change graph for one document, which grows with changes times actors. 500,000 changes
/// by 1,000 actors fit, or a quarter of that with many concurrent writers. Beyond it local writes are rejected and
/// remote changes are quarantined on this node.
pub const DOCUMENT_GRAPH_BYTES_MAX: u64 = 512 * 1024 * 1024;
/// Most operations, at about 5 µs each, of a document that the replica thread builds for background validation. A
/// document over this or any of the next three limits is built by a reader, so that the replica does not stall.
pub const CHECK_OPS_MAX: u64 = 100_000;
/// Most bytes of changes for a background build on the replica thread. They are hashed several times.
pub const CHECK_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Most estimated bytes of Automerge's change graph for a background build on the replica thread: 16,000 changes by
/// 1,000 actors.
pub const CHECK_GRAPH_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Most clock entries that Automerge may compare in a background build on the replica thread. Each takes a nanosecond
/// or a few.
pub const CHECK_GRAPH_WORK_MAX: u64 = 100_000_000;
/// Objects in one document above which `status` advises to split it.
pub const DOCUMENT_OBJECTS_ADVISED: usize = 5_000;
/// Documents over that size that are tracked for reporting. Beyond it the one with the fewest objects is dropped.
pub const LARGE_DOCUMENTS_MAX: usize = 256;
/// Names of evicted documents that are tracked to detect rebuilds. Beyond it the oldest is dropped: a single scan over
/// more documents than this does not indicate a memory shortage.
pub const DROPPED_REMEMBERED_MAX: usize = 4_096;

/// **P** Most addresses in a heartbeat or a ticket, and most kept for one peer.
pub const ADDRESSES_MAX: usize = 16;
/// **P** Longest address, in bytes: a relayed multiaddr with two peer ids takes about 180.
pub const ADDRESS_BYTES_MAX: usize = 256;
/// **P** Longest encoded statement, in bytes: [`TIPS_MAX`] tips of 34 bytes each and a body well
/// below 1 KiB.
pub const STATEMENT_BYTES_MAX: usize = 10 * 1024;
/// Effective statements in one space, beyond which a node issues no more. Only admins and witnesses can issue them.
pub const STATEMENTS_MAX: usize = 65_536;
/// A lower limit for joins, so that a ticket holder who invents members cannot stop admins from issuing statements.
pub const STATEMENTS_JOINS_MAX: usize = STATEMENTS_MAX * 3 / 4;
/// Statements waiting for statements that they cite. Beyond it the oldest are dropped, and anti-entropy resends them in
/// causal order.
pub const STATEMENTS_WAITING_MAX: usize = 1_024;
/// Most statement tips sent in one sync message, or read from a peer's. A charter with more has that many concurrent
/// statements, and the statements they cite are then resent.
pub const STATEMENT_TIPS_SENT_MAX: usize = 4_096;
/// Statements without effect that are kept for display. Beyond it the oldest are dropped.
pub const STATEMENTS_VOID_MAX: usize = 256;
/// Struck statements past which non-members can deliver no more statements of removed keys.
pub const STATEMENTS_STRUCK_MAX: usize = 1_024;
/// Statements of removals that each admin may add to a full charter.
pub const STATEMENTS_RESERVE: usize = 4_096;
/// Revocations, closes and successions in one space. Each one makes every node evaluate the charter again.
pub const REMOVALS_MAX: usize = 2_048;
/// Struck removals by one removed key past which only members can deliver more.
pub(crate) const STRUCK_REMOVALS_OF_KEY_MAX: usize = 16;
/// Rival successions of one key past which only members can deliver more. Two already retire it without a successor.
pub const SUCCESSIONS_OF_KEY_MAX: usize = 4;
/// **P** Keys in one title's chain. After that many rotations a member needs a new grant.
pub const TITLE_KEYS_MAX: usize = 256;
/// **P** Titles with the same right that support one record: the most senior, then the oldest.
pub const SUPPORT_TITLES_MAX: usize = 16;
/// **P** Entries in one part of a removal's frontier: at up to 44 bytes each they fit [`STATEMENT_BYTES_MAX`].
pub const FRONTIER_PART_ENTRIES_MAX: usize = 224;
/// Longest text of a ticket, in bytes, white space included: 64 founders and 16 addresses fit.
pub const TICKET_TEXT_BYTES_MAX: usize = 16 * 1024;
/// Longest encoded heartbeat, in bytes: the maximum of addresses and all other fields, doubled for fields of newer
/// versions.
pub const HEARTBEAT_BYTES_MAX: usize = 12 * 1024;
/// Lost neighbours reported in one heartbeat. Further ones are detected by timeout.
pub const HEARTBEAT_LOST_MAX: usize = 16;
/// Seed addresses given by an operator. Further ones are rejected.
pub const SEEDS_MAX: usize = 256;
/// Peers stored with their addresses. Beyond it the least recently seen peer that no space needs is dropped.
pub const PEERS_KNOWN_MAX: usize = 4_096;
/// Blocked peers. Further blocks are rejected, because evicting one would unblock that peer.
pub const PEERS_BLOCKED_MAX: usize = 4_096;
/// Concurrent dials. Keeps a node that wakes up from flooding its network.
pub const DIALS_MAX: usize = 8;
/// Connection count above which the policy closes unneeded ones, down to this number. It is twice the target, so that
/// inbound connections do not displace the node's own.
pub const DEGREE_HIGH: usize = 2 * DEGREE_TARGET;
/// Peers and authors whose usage is tracked. Beyond it the one with the lowest penalty score is dropped, least recently
/// active first.
pub const PEERS_MEASURED_MAX: usize = 4_096;

/// Longest id of a local request, in bytes.
pub const REQUEST_ID_BYTES_MAX: usize = 128;
/// Retention period of the reply to a request with an ID.
pub const REQUEST_MEMORY: std::time::Duration = std::time::Duration::from_secs(24 * 60 * 60);
/// Memory for history indexes, in bytes (estimated). A larger document budget raises it. Beyond it the least recently
/// used are evicted and reloaded on demand.
pub const HISTORIES_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bytes (estimated) of history indexes exempt from idle eviction. Reloading one reads and verifies the document's
/// whole history, which every occasional change would otherwise pay for.
pub const HISTORIES_SPARED_BYTES: usize = 8 * 1024 * 1024;
/// Concurrent sync sessions. Further peers wait their turn.
pub const SYNC_SESSIONS_MAX: usize = 4;
/// Items tracked per peer whose data from that peer was rejected. Beyond it the oldest are dropped and fetched again.
pub const REFUSED_ITEMS_MAX: usize = 4_096;
/// Bytes of fork proofs that one space may store even when its changes exhaust the quota: seven of the largest, or tens
/// of thousands of typical ones. Beyond it, proofs that do not fit the quota are rejected and counted.
pub const PROOF_BYTES_OVER_QUOTA_MAX: u64 = 16 * 1024 * 1024;
/// Ranges of one actor's changes requested in one fetch.
pub const FETCH_WANTS_MAX: usize = 1_024;
/// Local requests waiting for other nodes. Further ones are rejected.
pub const WAITERS_MAX: usize = 256;
/// Concurrent comparisons with other nodes. Further ones are rejected.
pub const COMPARISONS_MAX: usize = 64;
/// Requests in flight to one peer, which the shell must allow.
pub const REQUESTS_IN_FLIGHT_PER_PEER_MAX: usize = 16;
/// Requests in flight to all peers, which the shell must allow.
pub const REQUESTS_IN_FLIGHT_MAX: usize = 1_024;
/// Differing items that one comparison reports, and item names resolved in one request. Beyond it the comparison ends
/// and reports that there are more.
pub const COMPARED_ITEMS_MAX: usize = 1_024;
/// Spaces that one node holds. Beyond it creating and joining are rejected.
pub const SPACES_MAX: usize = 2_048;
/// The limits for one peer are sized for this many spaces, and grow if it shares more.
pub(crate) const SPACES_PER_PEER_BASE: usize = 96;
