//! The scenario format's `[[fault]]` keys: the kinds of fault and their parameters.

use super::network::LATENCY;
use super::{BEHAVIOURS, NODES};
use crate::scenario::shape::{Field, Shape, Variant, may, must, verbatim};

/// A non-zero fraction. With zero, the fault would never fire.
const NONZERO_SHARE: Shape = Shape::Number(0.000_001, 1.0);

/// Every behaviour except `honest`.
const HOSTILITIES: &[&str] = match BEHAVIOURS {
    [_, hostile @ ..] => hostile,
    [] => &[],
};

const FLAP: Shape = Shape::Table(&[
    must("cut", Shape::Span, "How long the link is down each time."),
    must("whole", Shape::Span, "How long the link is up each time."),
]);

const SHAPES: &[&str] = &["halves", "ways", "isolate", "bridge", "one-way", "non-transitive", "swizzle-clog"];

const RATE: Field = must("rate", NONZERO_SHARE, "Fraction of frames, above 0 to 1.");
const SIDES: Field = verbatim(
    "sides",
    Shape::List(&Shape::Selector),
    "Affect only the links between these two sides, in place of `on`.",
);

/// One fault.
pub(super) const FAULT: Shape = Shape::Tagged {
    tag: "kind",
    common: &[
        must("at", Shape::Span, "When it begins."),
        may("for", Shape::Span, "How long it lasts."),
        may("every", Shape::Span, "Interval between repetitions."),
        may(
            "until",
            Shape::Until,
            "When it stops, or stops repeating; \"healed\" is the end of the duration.",
        ),
        may("on", Shape::Selector, "The affected nodes. Default all."),
        verbatim("optional", Shape::Flag, "The run may pass if this fault has no effect, or is cut short."),
    ],
    variants: &KINDS,
};

/// Names of every kind of fault.
pub(crate) const FAULT_KINDS: &[&str] = &names(&KINDS);

const fn names<const N: usize>(variants: &[Variant; N]) -> [&'static str; N] {
    let mut names = [""; N];
    let mut place = 0;
    while place < N {
        names[place] = variants[place].name;
        place += 1;
    }
    names
}

const KINDS: [Variant; 25] = [
    Variant {
        name: "partition",
        words: "Links between some of the nodes carry nothing.",
        fields: &[
            must(
                "shape",
                Shape::Choice(SHAPES),
                "The links that are cut, such as \"halves\", which is the default with two sides.",
            ),
            may("sides", Shape::List(&Shape::Selector), "The sides; by default they are random."),
            may("count", NODES, "How many sides (ways) or nodes alone (isolate)."),
            may("flap", FLAP, "The links go down and up repeatedly."),
            may("heal_over", Shape::Span, "Links come back one after the other over this time."),
        ],
    },
    Variant { name: "loss", words: "Links lose frames independently.", fields: &[RATE, SIDES] },
    Variant {
        name: "burst",
        words: "Links lose frames in bursts.",
        fields: &[
            RATE,
            SIDES,
            must("length", Shape::Number(1.0, 10_000.0), "Mean length of a burst, in frames."),
        ],
    },
    Variant { name: "duplicate", words: "Links deliver frames twice.", fields: &[RATE] },
    Variant { name: "reorder", words: "Frames overtake others.", fields: &[RATE] },
    Variant {
        name: "slow",
        words: "Sets link latency.",
        fields: &[must("latency", LATENCY, "One-way latency.")],
    },
    Variant {
        name: "narrow",
        words: "Limits link bandwidth.",
        fields: &[must("bandwidth", Shape::Bandwidth, "The limit.")],
    },
    Variant { name: "corrupt", words: "Links damage frames, which breaks the connection.", fields: &[RATE] },
    Variant { name: "pause", words: "The process freezes, then resumes.", fields: &[] },
    Variant {
        name: "crash",
        words: "The process dies, unsynced writes are lost; it starts again afterwards.",
        fields: &[],
    },
    Variant {
        name: "kill-in-io",
        words: "The process dies inside a disk operation.",
        fields: &[must("step", Shape::Whole(1, 1_000_000), "Which one, the first is 1.")],
    },
    Variant { name: "restart", words: "The process stops cleanly, then restarts.", fields: &[] },
    Variant {
        name: "wipe",
        words: "Its data directory is emptied; it starts again with its old key.",
        fields: &[],
    },
    Variant {
        name: "restore",
        words: "Its data directory is restored from a backup.",
        fields: &[must("age", Shape::Span, "How long ago the backup was made.")],
    },
    Variant {
        name: "clone",
        words: "A second process starts from a copy of the data directory.",
        fields: &[],
    },
    Variant {
        name: "churn",
        words: "Processes crash and restart repeatedly.",
        fields: &[
            must("up", Shape::Span, "Mean time a process runs."),
            must("down", Shape::Span, "Mean time it is down."),
        ],
    },
    Variant {
        name: "clock-offset",
        words: "Wall clocks are ahead while it lasts.",
        fields: &[must("by", Shape::Offset, "How far.")],
    },
    Variant {
        name: "clock-drift",
        words: "Clocks run too fast while it lasts.",
        fields: &[must("ppm", Shape::Number(-100_000.0, 100_000.0), "By how many parts per million.")],
    },
    Variant {
        name: "clock-step",
        words: "Wall clocks jump permanently.",
        fields: &[must("by", Shape::Offset, "How far.")],
    },
    Variant {
        name: "lose-unsynced",
        words: "Power fails: unsynced writes are lost, all or some.",
        fields: &[],
    },
    Variant { name: "torn-write", words: "Power fails while a write is half done.", fields: &[] },
    Variant { name: "io-error", words: "Disk operations fail while it lasts.", fields: &[RATE] },
    Variant { name: "disk-full", words: "The disk has no free space.", fields: &[] },
    Variant {
        name: "bit-rot",
        words: "Stored bits flip, once.",
        fields: &[must("bits", Shape::Whole(1, 100_000), "How many.")],
    },
    Variant {
        name: "hostile",
        words: "The nodes violate the protocol.",
        fields: &[must("does", Shape::Choice(HOSTILITIES), "What they do.")],
    },
];
