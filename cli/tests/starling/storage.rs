//! The store through crashes, restores, pruning and a full disk.

mod copied_directories;
mod crash;
mod full_disk;
mod host_files;
mod left_spaces;
mod overdue;
mod repairing;
mod restoring;
pub mod retention;
