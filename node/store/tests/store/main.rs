//! Integration tests of the store.

mod background_checkpoint;
mod contract;
mod crash;
mod failing_disk;
mod gate;
mod interrupted;
mod life;
mod mutated;
mod open;
mod read;
mod rewrite;
mod rot;
mod unreadable;
