//! Opens and limits connections: dials, listeners, connection limits, and the detection of faulty peers.

pub(super) mod dials;
pub(super) mod duplicate_keys;
pub(super) mod identify_limit;
pub(super) mod interfaces;
pub(super) mod limiter;
pub(super) mod listen;
pub(super) mod mdns;
pub(super) mod persistent_faults;
pub(super) mod seed_hosts;
pub(super) mod transport_fallback;
