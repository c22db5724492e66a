//! `cargo fuzz run signature`
#![no_main]

starling_fuzz::target!("signature");
