//! Exports the network's event counters as a metric. The network does the counting, and each scrape reads the totals.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;

use super::{Registry, table};

/// The metric's name. It has one label value per event.
const NETWORK_EVENTS: &str = "network_events";

/// Registers a collector that calls `read` at each scrape to get the count of each network event.
pub(crate) fn register_network_events(
    registry: &mut Registry,
    read: impl Fn() -> Vec<(&'static str, u64)> + Send + Sync + 'static,
) {
    let events = Box::new(NetworkEvents(Box::new(read)));
    registry.sub_registry_with_prefix("starling").register_collector(events);
}

struct NetworkEvents(Box<dyn Fn() -> Vec<(&'static str, u64)> + Send + Sync>);

impl fmt::Debug for NetworkEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NetworkEvents").finish_non_exhaustive()
    }
}

impl Collector for NetworkEvents {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let meaning = table::help(NETWORK_EVENTS);
        let mut family = encoder.encode_descriptor(NETWORK_EVENTS, meaning, None, MetricType::Counter)?;
        for (event, count) in (self.0)() {
            ConstCounter::new(count).encode(family.encode_family(&[("event", event)])?)?;
        }
        Ok(())
    }
}
