//! The files of a data directory: the identity, the lock on the store, `sync.json`, and the output of repairs and erasures.
//!
//! The store itself is in the crate `starling-store`.

pub mod damaged_rows;
pub(crate) mod data_dir;
pub mod identity;
pub mod scrub;
pub(crate) mod store_lock;
pub(crate) mod store_summary;
pub mod sync_record;
