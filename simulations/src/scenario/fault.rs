//! The faults that a scenario declares (`[[fault]]`), and their schedules.
//!
//! A fault begins `at` a time and lasts `for` a duration. It may repeat at the interval `every`, up to the time `until`
//! or the end of the scenario's duration. Each repetition is an *occurrence*, and [`Fault::occurrences`] computes their
//! times deterministically. The simulator makes any random choice of nodes.

use serde::{Deserialize, Serialize};

use super::fleet::Hostility;
use super::network::Latency;
use super::quantity::{Bandwidth, Offset, Span};
use super::selector::Selector;

/// One fault of a scenario.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Fault {
    /// The start time.
    pub at: Span,
    /// The duration. Instantaneous faults have none.
    #[serde(rename = "for", default, skip_serializing_if = "Option::is_none")]
    pub lasts: Option<Span>,
    /// The interval between starts. Without it, the fault occurs once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<Span>,
    /// The time at which it ends, or stops repeating.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Until>,
    /// The affected nodes.
    #[serde(default)]
    pub on: Selector,
    /// True if the run may pass although the fault has no effect, or is cut short.
    #[serde(default, skip_serializing)]
    pub(crate) optional: bool,
    /// The kind of fault and its parameters.
    #[serde(flatten)]
    pub kind: FaultKind,
}

/// The end of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// At the end of the scenario's duration, when everything is healed.
    Healed,
    /// At a time.
    At(Span),
}

/// The kind of a fault and its parameters.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum FaultKind {
    /// Links between some of the nodes carry nothing.
    Partition(Partition),
    /// Links of the selected nodes lose frames independently.
    Loss {
        /// Fraction lost, from 0 to 1.
        rate: f64,
        /// Limits it to the links between these two sides.
        #[serde(default, skip_serializing)]
        sides: Option<Vec<Selector>>,
    },
    /// Links of the selected nodes lose frames in bursts.
    Burst {
        /// Long-run fraction lost, from 0 to 1.
        rate: f64,
        /// Mean length of a burst, in frames.
        length: f64,
        /// Limits it to the links between these two sides.
        #[serde(default, skip_serializing)]
        sides: Option<Vec<Selector>>,
    },
    /// Links of the selected nodes deliver frames twice.
    Duplicate {
        /// Fraction duplicated, from 0 to 1.
        rate: f64,
    },
    /// Links of the selected nodes reorder frames.
    Reorder {
        /// Fraction reordered, from 0 to 1.
        rate: f64,
    },
    /// Links of the selected nodes have this latency instead of their own.
    Slow {
        /// The one-way latency.
        latency: Latency,
    },
    /// Links of the selected nodes have limited bandwidth.
    Narrow {
        /// The limit.
        bandwidth: Bandwidth,
    },
    /// Links of the selected nodes damage frames; a damaged frame breaks its connection.
    Corrupt {
        /// Fraction damaged, from 0 to 1.
        rate: f64,
    },
    /// The process freezes with its connections open, then resumes.
    Pause,
    /// The process dies and loses unsynced data, then restarts.
    Crash,
    /// The process dies during a disk operation, then restarts.
    KillInIo {
        /// The number of that operation, counted from 1 at the start of the fault.
        step: u64,
    },
    /// The process stops cleanly, then restarts.
    Restart,
    /// The process dies, its data directory is emptied, and it starts again with its old key.
    Wipe,
    /// The process dies and its data directory is restored from a backup.
    Restore {
        /// The age of the backup.
        age: Span,
    },
    /// A second process starts from a copy of the data directory, with the same key.
    Clone,
    /// Processes repeatedly die and restart at random times.
    Churn {
        /// Mean time a process runs.
        up: Span,
        /// Mean time it is down.
        down: Span,
    },
    /// Wall clocks are shifted while the fault lasts.
    ClockOffset {
        /// The offset; positive is ahead.
        by: Offset,
    },
    /// Clocks run fast while the fault lasts, and keep the accumulated offset afterwards.
    ClockDrift {
        /// The drift, in parts per million.
        ppm: f64,
    },
    /// Wall clocks jump permanently.
    ClockStep {
        /// The offset; positive is ahead.
        by: Offset,
    },
    /// The machine loses power: writes that were not synced are lost, all or some.
    LoseUnsynced,
    /// The machine loses power while a write is half done.
    TornWrite,
    /// Disk operations fail while it lasts.
    IoError {
        /// Fraction that fails, from 0 to 1.
        rate: f64,
    },
    /// The disk has no free space while the fault lasts.
    DiskFull,
    /// Stored bits flip, once.
    BitRot {
        /// The number of bits.
        bits: u32,
    },
    /// The nodes violate the protocol while the fault lasts.
    Hostile {
        /// The hostile behaviour.
        does: Hostility,
    },
}

/// Names of the fault kinds that need a simulated disk. A `memory` disk cannot fail.
pub const DISK_KINDS: [&str; 6] =
    ["kill-in-io", "lose-unsynced", "torn-write", "io-error", "disk-full", "bit-rot"];

/// The parameters of a partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Partition {
    /// The pattern of links that are cut.
    pub shape: Shape,
    /// The sides; where absent they are drawn from the nodes the fault is `on`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sides: Vec<Selector>,
    /// The number of sides (`ways`) or of isolated nodes (`isolate`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// Makes the links go down and up repeatedly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flap: Option<Flap>,
    /// Links come back one after the other over this time, not all at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heal_over: Option<Span>,
}

/// The pattern of links that a partition cuts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Shape {
    /// Two sides cannot reach each other.
    Halves,
    /// `count` sides cannot reach each other.
    Ways,
    /// `count` nodes cannot reach any other node.
    Isolate,
    /// Two sides, and one node that reaches both.
    Bridge,
    /// Frames pass only from the first side to the second.
    OneWay,
    /// The sides form a ring, and each reaches only its neighbours.
    NonTransitive,
    /// Nodes are cut off one by one and return in another order.
    SwizzleClog,
}

/// The cycle of a flapping partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Flap {
    /// Time that the links are down in each cycle.
    pub cut: Span,
    /// Time that the links are up in each cycle.
    pub whole: Span,
}

/// One occurrence of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Occurrence {
    /// The start time.
    pub from: Span,
    /// The end time. It equals `from` for an instantaneous fault.
    pub to: Span,
}

/// Maximum occurrences of one fault, which bounds the length of a run. Lint rejects more.
pub const OCCURRENCES_MAX: usize = 10_000;

/// Maximum flap cycles in one occurrence of a fault, for the same reason. Lint rejects more.
pub const FLAPS_MAX: usize = 10_000;

impl Fault {
    /// The time at which the fault ends, or stops repeating, in a scenario of this `duration`.
    pub(super) fn stops(&self, duration: Span) -> Span {
        match self.until {
            Some(Until::At(time)) => time.min(duration),
            Some(Until::Healed) | None => duration,
        }
    }

    /// The fault's occurrences in a scenario of this `duration`, up to [`OCCURRENCES_MAX`].
    pub fn occurrences(&self, duration: Span) -> Vec<Occurrence> {
        let until = self.stops(duration);
        // `until` ends a single fault. For a repeating fault it only prevents new occurrences.
        let end = if self.every.is_some() { duration } else { until };
        let whole = self.lasts.is_none() && self.every.is_none() && self.kind.lasts();
        let mut found = Vec::new();
        let mut from = self.at;
        while from < until && found.len() < OCCURRENCES_MAX {
            let to = match self.lasts {
                Some(lasts) => Span(from.0.saturating_add(lasts.0)).min(end),
                None if whole => until,
                None => from,
            };
            found.push(Occurrence { from, to });
            match self.every {
                Some(every) if every.0 > 0 => from = Span(from.0.saturating_add(every.0)),
                _ => break,
            }
        }
        found
    }
}

impl FaultKind {
    /// Its name in files and reports.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Partition(_) => "partition",
            Self::Loss { .. } => "loss",
            Self::Burst { .. } => "burst",
            Self::Duplicate { .. } => "duplicate",
            Self::Reorder { .. } => "reorder",
            Self::Slow { .. } => "slow",
            Self::Narrow { .. } => "narrow",
            Self::Corrupt { .. } => "corrupt",
            Self::Pause => "pause",
            Self::Crash => "crash",
            Self::KillInIo { .. } => "kill-in-io",
            Self::Restart => "restart",
            Self::Wipe => "wipe",
            Self::Restore { .. } => "restore",
            Self::Clone => "clone",
            Self::Churn { .. } => "churn",
            Self::ClockOffset { .. } => "clock-offset",
            Self::ClockDrift { .. } => "clock-drift",
            Self::ClockStep { .. } => "clock-step",
            Self::LoseUnsynced => "lose-unsynced",
            Self::TornWrite => "torn-write",
            Self::IoError { .. } => "io-error",
            Self::DiskFull => "disk-full",
            Self::BitRot { .. } => "bit-rot",
            Self::Hostile { .. } => "hostile",
        }
    }

    /// The sides between which frames are lost, if this is a loss that names them.
    pub(crate) fn loss_sides(&self) -> Option<&[Selector]> {
        match self {
            Self::Loss { sides, .. } | Self::Burst { sides, .. } => sides.as_deref(),
            _ => None,
        }
    }

    /// Returns true if the fault needs a disk that can fail.
    pub fn needs_disk(&self) -> bool {
        DISK_KINDS.contains(&self.name())
    }

    /// Returns true unless the fault is instantaneous. A process's death lasts until its restart.
    pub fn lasts(&self) -> bool {
        !matches!(self, Self::Clone | Self::ClockStep { .. } | Self::BitRot { .. })
    }
}

impl Serialize for Until {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Healed => serializer.serialize_str("healed"),
            Self::At(time) => time.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Until {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        if text == "healed" {
            return Ok(Self::Healed);
        }
        text.parse().map(Self::At).map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(text: &str) -> Fault {
        toml::from_str(text).expect(text)
    }

    fn times(fault: &Fault) -> Vec<(u64, u64)> {
        let seconds = |span: Span| span.0 / 1_000_000;
        let all = fault.occurrences(Span::seconds(100));
        all.into_iter().map(|occurrence| (seconds(occurrence.from), seconds(occurrence.to))).collect()
    }

    #[test]
    fn occurrences_follow_the_schedule() {
        let rows: [(&str, &[(u64, u64)]); 7] = [
            ("kind = \"pause\"\nat = \"10s\"\nfor = \"5s\"", &[(10, 15)]),
            ("kind = \"pause\"\nat = \"10s\"\nuntil = \"healed\"", &[(10, 100)]),
            ("kind = \"pause\"\nat = \"10s\"\nfor = \"50s\"\nuntil = \"30s\"", &[(10, 30)]),
            (
                "kind = \"pause\"\nat = \"10s\"\nfor = \"5s\"\nevery = \"30s\"\nuntil = \"60s\"",
                &[(10, 15), (40, 45)],
            ),
            ("kind = \"clock-step\"\nby = \"1h\"\nat = \"10s\"", &[(10, 10)]),
            ("kind = \"pause\"\nat = \"95s\"\nfor = \"20s\"", &[(95, 100)]),
            ("kind = \"pause\"\nat = \"200s\"\nfor = \"5s\"", &[]),
        ];
        for (text, expected) in rows {
            assert_eq!(times(&fault(text)), expected, "{text}");
        }
    }

    #[test]
    fn a_fault_survives_writing_and_reading() {
        let text = "kind = \"partition\"\nshape = \"halves\"\nsides = [\"east\", \"west\"]\nat = \"1m\"\nfor = \"30s\"\n";
        let first = fault(text);
        let second = fault(&toml::to_string(&first).expect("a fault is TOML"));
        assert_eq!(first, second);
        assert_eq!(first.kind.name(), "partition");
    }
}
