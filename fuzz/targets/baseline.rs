//! `cargo fuzz run baseline`
#![no_main]

starling_fuzz::target!("baseline");
