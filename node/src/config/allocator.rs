//! Makes the allocator of `starling up` and `starlingd` respect a low memory limit.
//!
//! mimalloc keeps freed pages for a second. That is faster, but can triple the peak while large texts are built. Safe
//! code can change it only through a variable, which mimalloc reads before `main`.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use super::memory_budget::MemoryBudget;
use super::{Explained, Origin, keys};

const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";
/// From this limit on, the freed pages fit beside full caches.
const AMPLE_LIMIT_BYTES: u64 = 384 << 20;

/// Under a low limit, executes this program again so that it frees memory at once. The process keeps its ID.
///
/// Call it before anything else is read or started. It returns if that is not needed or not possible.
pub fn configure_allocator(settings: &Explained) {
    let limit = MemoryBudget::new(settings.extras().memory_limit, settings.config.documents_memory).limit;
    // A pipe would be empty the second time.
    let is_from_pipe = |key| matches!(settings.origin(key), Origin::File { path, .. } if !path.is_file());
    if limit >= AMPLE_LIMIT_BYTES || env::var_os(PURGE_DELAY).is_some() || keys().any(is_from_pipe) {
        return;
    }
    let mut arguments = env::args_os();
    if let (Ok(program), Some(name)) = (env::current_exe(), arguments.next()) {
        // The node also works without it, and warns `low-memory` beyond the limit.
        drop(Command::new(program).arg0(name).args(arguments).env(PURGE_DELAY, "0").exec());
    }
}
