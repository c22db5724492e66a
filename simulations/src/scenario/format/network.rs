//! The scenario format's `[network]` and `[topology]` keys: link properties, and the addresses that nodes start with.

use super::SHARE;
use crate::scenario::shape::{Shape, Variant, may, must};

/// A latency distribution.
pub(super) const LATENCY: Shape = Shape::Tagged {
    tag: "distribution",
    common: &[],
    variants: &[
        Variant {
            name: "constant",
            words: "Always the same.",
            fields: &[must("mean", Shape::Span, "The latency.")],
        },
        Variant {
            name: "uniform",
            words: "Anything between two bounds.",
            fields: &[must("min", Shape::Span, "The minimum."), must("max", Shape::Span, "The maximum.")],
        },
        Variant {
            name: "exponential",
            words: "A floor and an exponential tail.",
            fields: &[
                must("min", Shape::Span, "The minimum."),
                must("mean", Shape::Span, "The overall mean."),
            ],
        },
        Variant {
            name: "normal",
            words: "A normal distribution, cut at zero.",
            fields: &[
                must("mean", Shape::Span, "The mean."),
                must("deviation", Shape::Span, "The standard deviation."),
            ],
        },
    ],
};

const BURST: Shape = Shape::Table(&[
    must("share", SHARE, "Fraction of frames lost over a long time."),
    must("length", Shape::Number(1.0, 10_000.0), "Mean length of a burst, in frames."),
]);

const LINK: Shape = Shape::Table(&[
    must("from", Shape::Selector, "One end."),
    must("to", Shape::Selector, "The other end."),
    may("one_way", Shape::Flag, "Only in this direction. Default false."),
    may("latency", LATENCY, "One-way latency."),
    may("loss", SHARE, "Fraction of frames lost independently."),
    may("burst", BURST, "Loss in bursts."),
    may("duplicate", SHARE, "Fraction of frames that arrive twice."),
    may("reorder", SHARE, "Fraction of frames that overtake others."),
    may("bandwidth", Shape::Bandwidth, "Bandwidth per direction."),
]);

/// Link properties.
pub(super) const NETWORK: Shape = Shape::Table(&[
    may(
        "preset",
        Shape::Choice(&["lan", "wan-8", "mobile", "satellite"]),
        "Default link properties. Default lan.",
    ),
    may("latency", LATENCY, "One-way latency, on every link."),
    may("loss", SHARE, "Fraction of frames lost independently."),
    may("burst", BURST, "Loss in bursts."),
    may("duplicate", SHARE, "Fraction of frames that arrive twice."),
    may("reorder", SHARE, "Fraction of frames that overtake others."),
    may("bandwidth", Shape::Bandwidth, "Bandwidth per link and direction."),
    may("link", Shape::List(&LINK), "Overrides between selected nodes."),
]);

/// The addresses that each node knows at the start.
pub(super) const TOPOLOGY: Shape = Shape::Tagged {
    tag: "kind",
    common: &[],
    variants: &[
        Variant { name: "full", words: "Each node knows the others.", fields: &[] },
        Variant { name: "ring", words: "Each node knows the next.", fields: &[] },
        Variant {
            name: "tree",
            words: "Each node knows its parent.",
            fields: &[may("fanout", Shape::Whole(1, 1_000), "Children of one node. Default 2.")],
        },
        Variant {
            name: "k-regular",
            words: "Each node knows a fixed number of others.",
            fields: &[may("degree", Shape::Whole(2, 64), "How many. Default 4.")],
        },
        Variant {
            name: "file",
            words: "Pairs of node names in a file.",
            fields: &[
                must(
                    "path",
                    Shape::Text,
                    "The file, relative to the scenario: one pair of node names a line.",
                ),
                may(
                    "pairs",
                    Shape::List(&Shape::List(&Shape::Text)),
                    "The pairs inline, used instead of the file.",
                ),
            ],
        },
    ],
};
