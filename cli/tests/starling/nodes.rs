//! Several real nodes: on loopback, and as hosts of their own in network namespaces.

mod asking;
mod hosts;
mod loopback;
mod namespaces;
