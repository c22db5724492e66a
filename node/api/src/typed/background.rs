//! The thread on which connections, followers and writes in flight run.
//!
//! They outlive the call that started them, and the caller's runtime may then be idle or gone.

use std::sync::LazyLock;

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread().worker_threads(1).thread_name("starling-client").enable_all().build()
});

/// Uses the caller's runtime if the process could not start another.
pub(crate) fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    match &*RUNTIME {
        Ok(runtime) => runtime.spawn(task),
        Err(_) => tokio::spawn(task),
    }
}
