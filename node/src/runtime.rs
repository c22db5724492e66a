//! What a node takes of the system: the threads that serve the network and the API, and open files.

use std::io;
use std::thread::available_parallelism;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::{Builder, Runtime};

/// Stack of each thread that may build a document, in bytes. Automerge goes one call deeper for every 33 changes in a row of
/// which it has kept no clock, and a hostile history can consist of such. By an estimate of 300 to 500 bytes a call, not measured,
/// the usual 2 MiB end with about 200,000 of them, and 32 times that hold more than a document has room for. Until a stack is
/// used it takes addresses, and no memory.
pub(crate) const BUILDING_STACK_BYTES: usize = 64 * 1024 * 1024;

/// After how many turns of tasks a worker looks for what came from outside: from the system, and from the replica's thread.
/// Of a large batch a turn takes up to 0.5 ms, and with tokio's usual 61 a small request beside it lay unread for 10 to
/// 20 ms.
const TURNS_BETWEEN_LOOKS: u32 = 2;

/// The runtime of a node: a worker for each core but one, which is the replica's. With a worker more, each
/// request wakes a second one that finds nothing to do, and it runs in the way of whoever has something.
/// Reads that may take long run on threads of their own and hold no worker.
///
/// # Errors
/// When the system gives no threads.
pub fn runtime() -> io::Result<Runtime> {
    let cores = available_parallelism().map_or(1, usize::from);
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(cores.saturating_sub(1).max(1)).thread_stack_size(BUILDING_STACK_BYTES);
    builder.event_interval(TURNS_BETWEEN_LOOKS).global_queue_interval(TURNS_BETWEEN_LOOKS);
    builder.enable_all().build()
}

/// Lets this process open as many files as its hard limit allows. Where the soft one is the usual 1,024, clients
/// and peers would use it up long before they reach the node's own bounds.
pub(crate) fn open_files_as_allowed() {
    let limit = getrlimit(Resource::Nofile);
    // Some systems allow less than they say; then the limit stays as it is.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

/// Tells systemd that the node has started (`Type=notify`). Does nothing unless `NOTIFY_SOCKET` is set.
pub fn notify_started() {
    if let Err(error) = sd_notify::notify(false, &[sd_notify::NotifyState::Ready]) {
        tracing::warn!(event = "notify_failed", %error, "cannot notify the service manager");
    }
}
