//! Replication between real nodes, and access to a remote one.

mod certificates;
mod confirmations;
mod dns_names;
mod egress;
mod faulty_links;
mod leaves;
mod loopback;
mod namespaces;
pub mod remote_api;
