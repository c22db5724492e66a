//! Items that only connect Starling's own crates. The compatibility guarantees do not cover them.

pub use crate::view::preview::{Preview, preview_readmission};
