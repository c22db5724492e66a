//! Process resources: the async runtime for the network and API, and the open file limit.

use std::io;
use std::thread::available_parallelism;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::{Builder, Runtime};

/// Stack size in bytes for threads that may build a document.
///
/// Automerge recurses once per 33 consecutive changes without a cached clock, and a hostile history can consist
/// entirely of those. At an estimated (not measured) 300 to 500 bytes per frame, the default 2 MiB overflows at about
/// 200,000 changes. 32 times that exceeds the document size limit. Unused stack takes address space but no memory.
pub(crate) const BUILDING_STACK_BYTES: usize = 64 * 1024 * 1024;

/// Number of task polls after which a busy worker checks for I/O events and wake-ups from the replica thread. A check is
/// a system call, and tokio's default of 61 would let a task with long polls delay a small request.
const EVENT_INTERVAL: u32 = 16;

/// Builds the node's async runtime, with one worker per core except for the replica's core.
///
/// With one more worker, each request would wake a second, idle worker that competes with the busy threads. Reads that
/// may be slow run on separate threads and do not block a worker.
///
/// # Errors
/// If the threads cannot be spawned.
pub fn runtime() -> io::Result<Runtime> {
    let cores = available_parallelism().map_or(1, usize::from);
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(cores.saturating_sub(1).max(1)).thread_stack_size(BUILDING_STACK_BYTES);
    builder.event_interval(EVENT_INTERVAL).global_queue_interval(EVENT_INTERVAL);
    builder.enable_all().build()
}

/// Raises the open file limit to the hard limit. Clients and peers would exhaust the usual soft limit of 1,024 long
/// before reaching the node's own limits.
pub(crate) fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    // Some systems allow less than the reported hard limit. The limit then stays unchanged.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}
