//! The network that a scenario declares: link properties and the initial topology.
//!
//! A preset gives every pair of nodes a latency, bandwidth and loss rate. Other keys in `[network]` override single
//! values, and `[[network.link]]` overrides them between selected nodes.

use serde::{Deserialize, Serialize};

use super::quantity::{Bandwidth, Span};
use super::selector::Selector;

/// The network section.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NetworkPlan {
    /// The source of default link properties.
    #[serde(default)]
    pub preset: Preset,
    /// Overrides for every link.
    #[serde(default, flatten)]
    pub all: LinkOverrides,
    /// Overrides between selected nodes. Later entries win.
    #[serde(default, rename = "link", skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<LinkPlan>,
}

/// Overrides for links between two selections of nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LinkPlan {
    /// One end.
    pub from: Selector,
    /// The other end.
    pub to: Selector,
    /// Only from `from` to `to`, not back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub one_way: bool,
    /// The overridden properties.
    #[serde(flatten)]
    pub shape: LinkOverrides,
}

/// Link properties that a scenario sets. Absent ones come from the preset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LinkOverrides {
    /// One-way latency.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latency: Option<Latency>,
    /// Fraction of frames lost independently, from 0 to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<f64>,
    /// Burst loss, in addition to the independent loss.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst: Option<Burst>,
    /// Fraction of frames that arrive twice, from 0 to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duplicate: Option<f64>,
    /// Fraction of frames that overtake others, from 0 to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reorder: Option<f64>,
    /// Bandwidth per direction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<Bandwidth>,
}

/// A distribution of one-way latencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "distribution", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Latency {
    /// Always the same.
    Constant {
        /// The latency.
        mean: Span,
    },
    /// Anything between two bounds, equally likely.
    Uniform {
        /// The minimum.
        min: Span,
        /// The maximum.
        max: Span,
    },
    /// A floor and an exponential tail above it, cut at ten times the mean.
    Exponential {
        /// The minimum.
        min: Span,
        /// The overall mean.
        mean: Span,
    },
    /// A normal distribution, cut at zero.
    Normal {
        /// The mean.
        mean: Span,
        /// The standard deviation.
        deviation: Span,
    },
}

/// Burst loss, following Gilbert's two-state model.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Burst {
    /// Long-run fraction of frames lost, from 0 to 1.
    pub share: f64,
    /// Mean length of a burst, in frames.
    pub length: f64,
}

/// The resolved properties of one link, as the world uses them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LinkShape {
    /// One-way latency.
    pub latency: Latency,
    /// Fraction of frames lost independently.
    pub loss: f64,
    /// Loss in bursts.
    pub burst: Option<Burst>,
    /// Fraction of frames that arrive twice.
    pub duplicate: f64,
    /// Fraction of frames that overtake others.
    pub reorder: f64,
    /// Bandwidth; `None` is unlimited.
    pub bandwidth: Option<Bandwidth>,
}

/// Default properties for all links.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Preset {
    /// One switch: 0.2 ms, 1 Gbit/s, no loss.
    #[default]
    Lan,
    /// Eight regions round the world with their measured latencies, 50 Mbit/s, 0.1 % loss.
    #[serde(rename = "wan-8")]
    Wan8,
    /// Phones and field laptops: 60 ms with a long tail, 10 Mbit/s, 1 % loss in bursts.
    Mobile,
    /// A ship: 300 ms one way over a geostationary satellite, 1 Mbit/s, 2 % loss in bursts.
    Satellite,
}

/// The nodes' `--profile`, which sets how soon they close a silent connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Profile {
    Lan,
    Wan,
}

/// The transport whose retransmissions are simulated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Transport {
    Tcp,
    Quic,
}

/// A region of the `wan-8` matrix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Region {
    /// Europe.
    Europe,
    /// North America, east.
    NaEast,
    /// North America, west.
    NaWest,
    /// East Asia.
    EastAsia,
    /// West Asia.
    WestAsia,
    /// Australia.
    Australia,
    /// South America.
    SouthAmerica,
    /// South Africa.
    SouthAfrica,
}

/// Every region, in the order used for round-robin assignment.
pub const REGIONS: [Region; 8] = [
    Region::Europe,
    Region::NaEast,
    Region::NaWest,
    Region::EastAsia,
    Region::WestAsia,
    Region::Australia,
    Region::SouthAmerica,
    Region::SouthAfrica,
];

/// One-way latencies between regions in milliseconds, in the order of [`REGIONS`].
///
/// Source: libp2p/test-plans, `gossipsub-interop/network_graph.py` at 00f6cbd, which is used to compare gossipsub
/// implementations. The asymmetry between South America and South Africa (195 ms out, 190 ms back) is in the source.
pub const WAN_8_MILLIS: [[u64; 8]; 8] = [
    [2, 70, 110, 125, 60, 165, 140, 95],
    [70, 2, 60, 140, 110, 150, 100, 130],
    [110, 60, 2, 100, 150, 110, 100, 160],
    [125, 140, 100, 4, 110, 110, 175, 175],
    [60, 110, 150, 110, 5, 180, 145, 110],
    [165, 150, 110, 110, 180, 2, 190, 220],
    [140, 100, 100, 175, 145, 190, 7, 195],
    [95, 130, 160, 175, 110, 220, 190, 7],
];

/// The addresses that each node knows at the start. The connection policy takes over from there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Topology {
    /// Each node knows the others.
    #[default]
    Full,
    /// Each node knows the next, and the last knows the first.
    Ring,
    /// Each node knows its parent.
    Tree {
        /// Children of one node.
        #[serde(default = "default_fanout")]
        fanout: u32,
    },
    /// Each node knows a fixed number of others, chosen from the seed so that the graph is connected.
    KRegular {
        /// The number of nodes that each one knows.
        #[serde(default = "default_degree")]
        degree: u32,
    },
    /// A file beside the scenario: one pair of node names a line, `#` begins a comment.
    File {
        /// The file, relative to the scenario.
        path: String,
        /// Its pairs, filled in when the scenario is read.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pairs: Vec<(String, String)>,
    },
}

fn default_fanout() -> u32 {
    2
}

fn default_degree() -> u32 {
    4
}

/// The standard deviation of wide-area latency is the mean divided by this.
const WAN_DEVIATION_DIVISOR: u64 = 20;

impl Preset {
    /// The link from a node in one region to a node in another, before overrides.
    pub fn link(self, from: Region, to: Region) -> LinkShape {
        let plain = LinkShape {
            latency: Latency::Constant { mean: Span(0) },
            loss: 0.0,
            burst: None,
            duplicate: 0.0,
            reorder: 0.0,
            bandwidth: None,
        };
        match self {
            Self::Lan => LinkShape {
                latency: Latency::Uniform { min: Span(100), max: Span(300) },
                bandwidth: Some(Bandwidth(1_000_000_000)),
                ..plain
            },
            Self::Wan8 => {
                let mean = Span::millis(WAN_8_MILLIS[from as usize][to as usize]);
                let deviation = Span(mean.0 / WAN_DEVIATION_DIVISOR);
                LinkShape {
                    latency: Latency::Normal { mean, deviation },
                    loss: 0.001,
                    bandwidth: Some(Bandwidth(50_000_000)),
                    ..plain
                }
            }
            Self::Mobile => LinkShape {
                latency: Latency::Exponential { min: Span::millis(20), mean: Span::millis(60) },
                burst: Some(Burst { share: 0.01, length: 4.0 }),
                bandwidth: Some(Bandwidth(10_000_000)),
                ..plain
            },
            Self::Satellite => LinkShape {
                latency: Latency::Normal { mean: Span::millis(300), deviation: Span::millis(10) },
                burst: Some(Burst { share: 0.02, length: 8.0 }),
                bandwidth: Some(Bandwidth(1_000_000)),
                ..plain
            },
        }
    }
}

impl LinkOverrides {
    /// Applies these overrides to `shape`.
    pub fn over(self, shape: LinkShape) -> LinkShape {
        LinkShape {
            latency: self.latency.unwrap_or(shape.latency),
            loss: self.loss.unwrap_or(shape.loss),
            burst: self.burst.or(shape.burst),
            duplicate: self.duplicate.unwrap_or(shape.duplicate),
            reorder: self.reorder.unwrap_or(shape.reorder),
            bandwidth: self.bandwidth.or(shape.bandwidth),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_matrix_is_symmetric_but_for_the_one_pair_its_source_gives_twice() {
        let mut uneven = Vec::new();
        for (a, row) in WAN_8_MILLIS.iter().enumerate() {
            for (b, latency) in row.iter().enumerate().skip(a + 1) {
                if *latency != WAN_8_MILLIS[b][a] {
                    uneven.push((REGIONS[a], REGIONS[b]));
                }
            }
        }
        assert_eq!(uneven, [(Region::SouthAmerica, Region::SouthAfrica)]);
    }
}
