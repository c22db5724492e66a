//! Tests of several real nodes, on loopback and in network namespaces.

pub mod asking;
mod egress;
mod faulty_links;
mod hosts;
mod loopback;
mod namespaces;
