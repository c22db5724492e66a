//! Items that only connect Starling's own crates. The compatibility guarantees do not cover them.

pub use crate::config::allocator::configure_allocator;
