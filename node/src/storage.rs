//! The data directory's files: the identity, the store's lock, `sync.json`, and the output of repairs and erasures.
//!
//! The store itself is in the crate `starling-store`.

pub mod damaged_rows;
pub(crate) mod data_dir;
pub mod identity;
pub mod scrub;
pub(crate) mod store_lock;
pub(crate) mod store_summary;
pub mod sync_record;
