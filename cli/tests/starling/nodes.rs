//! Tests of several real nodes, on loopback and in network namespaces.

mod asking;
mod hosts;
mod loopback;
mod namespaces;
