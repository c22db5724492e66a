//! Network event counters. The transport counts bytes separately.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::monitoring::metrics::{Registry, register_network_events};

/// A counter that the network task writes and any thread reads.
#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub(crate) fn increment(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn read(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

macro_rules! counts {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Totals since the network started.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
        pub struct NetworkCounts {
            $($(#[$doc])* pub $name: u64,)*
        }

        /// The live counters behind [`NetworkCounts`].
        #[derive(Debug, Default)]
        pub(crate) struct Counters {
            $(pub(crate) $name: Count,)*
        }

        impl Counters {
            /// Returns a snapshot of all counters.
            pub(crate) fn read(&self) -> NetworkCounts {
                NetworkCounts { $($name: self.$name.read(),)* }
            }

            /// Returns each counter's name and value.
            fn named(&self) -> impl Iterator<Item = (&'static str, u64)> {
                [$((stringify!($name), self.$name.read()),)*].into_iter()
            }
        }
    };
}

counts! {
    /// Payloads published to at least one neighbour.
    published,
    /// Payloads published while no member was connected.
    published_to_nobody,
    /// Payloads that had been published or received before.
    published_again,
    /// Gossip messages delivered to the driver.
    gossip_delivered,
    /// Gossip messages ignored because the driver's queue, or the sender's share of it, was full.
    gossip_no_room,
    /// Requests delivered to the driver.
    requests_delivered,
    /// Requests dropped because the driver's queue, or the requester's share of it, was full.
    requests_no_room,
    /// Frames over the size limit.
    frames_oversized,
    /// Connections refused: blocked, over a limit, or without a usable key.
    connections_refused,
    /// Failures to accept a connection, for example for lack of file descriptors.
    accept_failures,
    /// Directory lookups for other members of a space.
    directory_searches,
    /// Peers with addresses returned by the directory, counted once per response.
    directory_found,
    /// Times that gossip to a peer was dropped because it reads too slowly.
    slow_peers,
    /// Non-essential events dropped because the driver's queue was full.
    events_dropped,
}

/// Shared by the task and every handle.
pub(crate) type SharedCounters = Arc<Counters>;

/// Creates the counters and registers them with the node's metrics.
pub(crate) fn register_counters(registry: &mut Registry) -> SharedCounters {
    let counters = SharedCounters::default();
    let collected = counters.clone();
    register_network_events(registry, move || collected.named().collect());
    counters
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::metrics::Metrics;

    #[test]
    fn all_counters_are_exported_as_one_metric() {
        let metrics = Metrics::new();
        let counters = metrics.register(register_counters);
        counters.connections_refused.increment();
        let text = metrics.render();
        assert!(text.contains("starling_network_events_total{event=\"connections_refused\"} 1\n"), "{text}");
        assert!(text.contains("starling_network_events_total{event=\"gossip_no_room\"} 0\n"), "{text}");
        assert!(text.contains("# TYPE starling_network_events counter\n"), "{text}");
    }
}
