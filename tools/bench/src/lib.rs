//! Support code for the benchmarks. Nothing here is built without the `drivers` feature.

#![cfg(feature = "drivers")]

pub mod history;
pub mod support;
