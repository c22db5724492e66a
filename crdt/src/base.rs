//! The types that every other part uses: IDs, time, limits, encodings and keys.

pub mod address;
pub mod backoff;
pub(crate) mod bounded;
pub(crate) mod bucket;
pub mod codec;
pub mod feature;
pub mod id;
pub mod identity;
pub(crate) mod jitter;
pub mod limits;
pub mod locks;
#[doc(hidden)]
pub mod planted;
pub mod seal;
pub mod time;
