//! Makes the allocator of `starling up` and `starlingd` respect a low memory limit.
//!
//! mimalloc keeps freed pages for a second. That is faster, but can triple the peak while large texts are built. Safe
//! code can change it only through a variable, which mimalloc reads before `main`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::{env, fs};

use super::memory_budget::MemoryBudget;
use super::{Explained, KEYS, Key, Origin};

const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";
/// From this limit on, the freed pages fit beside full caches.
const AMPLE_LIMIT_BYTES: u64 = 384 << 20;

/// Under a low limit, executes this program again so that it frees memory at once. The process keeps its ID.
///
/// Call it before anything else is read or started. It returns if that is not needed or not possible. Only the calling
/// thread's parent-death signal is kept.
pub fn configure_allocator(settings: &Explained) {
    let limit = MemoryBudget::new(settings.config.memory_limit, settings.config.documents_memory).limit;
    // A pipe would be empty the second time.
    let is_from_pipe =
        |key: &Key| matches!(settings.origin(key.name), Origin::File { path, .. } if !path.is_file());
    if limit >= AMPLE_LIMIT_BYTES || env::var_os(PURGE_DELAY).is_some() || KEYS.iter().any(is_from_pipe) {
        return;
    }
    // The kernel's copy also has the dynamic loader and its options, if that started the program.
    let arguments = match fs::read("/proc/self/cmdline").as_deref() {
        Ok([line @ .., 0]) => {
            Vec::from_iter(line.split(|byte| *byte == 0).map(|word| OsStr::from_bytes(word).to_owned()))
        }
        _ => Vec::from_iter(env::args_os()),
    };
    if let (Ok(program), [name, arguments @ ..]) = (env::current_exe(), &arguments[..]) {
        // The process is named after the path, which may be a link.
        let search = env::var_os("PATH").unwrap_or_default();
        let mut paths = env::split_paths(&search).chain([".".into()]).map(|directory| directory.join(name));
        let path =
            paths.find(|path| path.canonicalize().is_ok_and(|found| found == program)).unwrap_or(program);
        // The node also works without it, and warns `low-memory` beyond the limit.
        drop(Command::new(path).arg0(name).args(arguments).env(PURGE_DELAY, "0").exec());
    }
}
