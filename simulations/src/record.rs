//! The run record: the result of one run, from which every report is generated.
//!
//! The format is stable (`docs/schemas/runs.json`). Fields may be added, but renaming or redefining one requires a new
//! [`RECORD_VERSION`]. Times are microseconds of virtual time since the start, unless a field states otherwise. An
//! omitted optional field has no value. Nodes are identified by their index in [`RunRecord::nodes`], and faults by
//! their index in [`RunRecord::faults`].
//!
//! A *span* is the interval of one occurrence of a fault, and a *band* an interval in which a partition was active.

pub(crate) mod coverage;
mod curves;
pub(crate) mod data;
mod missed;
#[cfg(test)]
mod schema_tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use coverage::Coverage;
use data::{Data, SUMMARY_ITEMS_MAX};

use crate::scenario::Span;
use crate::scenario::formatting::time;
pub use curves::{Bytes, Divergence, Lag, Propagation, Quantile, Resources, SAMPLES_MAX};
pub use missed::{MISSED_MAX, Missed, Received, Waited};

/// The version of the record format.
pub const RECORD_VERSION: u32 = 1;

/// The [`FaultRecord::counted`] of an action.
const ACTION_UNIT: &str = "actions";

/// One run of one scenario with one seed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RunRecord {
    /// [`RECORD_VERSION`].
    pub version: u32,
    /// The scenario's name.
    pub scenario: String,
    /// The scenario's summary.
    pub summary: String,
    /// The complete scenario as TOML, which a replay reads.
    pub scenario_toml: String,
    /// SHA-256 of `scenario_toml`, in hex.
    pub scenario_digest: String,
    /// The seed.
    pub seed: u64,
    /// The version of the binary that ran it.
    pub binary: String,
    /// The injected defect, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planted: Option<String>,
    /// Hash over every event in order, in hex. Empty for a run on real processes.
    pub trace_hash: String,
    /// The command that runs this again.
    pub replay: String,
    /// The verdict.
    pub verdict: Verdict,
    /// The reasons for an undecided verdict; empty otherwise.
    #[serde(default)]
    pub undecided: Vec<String>,
    /// The violations, in time order.
    #[serde(default)]
    pub violations: Vec<Violation>,
    /// The scenario's expectations and their measured values.
    #[serde(default)]
    pub expectations: Vec<Expectation>,
    /// The number of checks of each property.
    #[serde(default)]
    pub properties: Vec<PropertyCount>,
    /// The fleet.
    pub nodes: Vec<NodeRecord>,
    /// Every fault, scripted or random, and its effect. The operator's actions follow, with `counted` set to `actions`.
    #[serde(default)]
    pub faults: Vec<FaultRecord>,
    /// The intervals during which partitions were active.
    #[serde(default)]
    pub bands: Vec<PartitionSpan>,
    /// Counts of attempted writes, by outcome.
    pub writes: Writes,
    /// Durations and the event count.
    pub timings: Timings,
    /// The number of writes that each node lacked, over time.
    pub lag: Lag,
    /// The fleet's divergence, over time.
    #[serde(default)]
    pub divergence: Vec<Divergence>,
    /// Time from a write to its arrival at another node.
    pub propagation: Propagation,
    /// Bytes sent by all nodes since the start, over time.
    #[serde(default)]
    pub bytes: Vec<Bytes>,
    /// Memory and queues, over time.
    #[serde(default)]
    pub resources: Vec<Resources>,
    /// Late and lost writes, by node: those still missing at the end and the longest delays, up to [`MISSED_MAX`]
    /// entries.
    #[serde(default)]
    pub missed: Vec<Missed>,
    /// The total number of late and lost writes, which may exceed the length of [`RunRecord::missed`].
    #[serde(default)]
    pub missed_total: u64,
    /// Totals of late and lost writes per node and fault. Complete even if [`RunRecord::missed`] is truncated.
    #[serde(default)]
    pub waits: Vec<Waited>,
    /// What happened to the documents. Absent for a drill, and in runs that were saved before 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) data: Option<Data>,
    /// The faults and writes that the run exercised. Absent in runs that were saved before 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) coverage: Option<Coverage>,
    /// For a drill, how often each action and outcome took effect.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) effects: BTreeMap<String, u64>,
}

/// The verdict of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// Everything that was checked held.
    Held,
    /// The run is inconclusive: a fault never fired, or a check never ran.
    #[default]
    Undecided,
    /// An invariant or expectation failed.
    Violated,
}

/// A failed invariant or expectation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Violation {
    /// The invariant's number; absent for a failed expectation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub property: Option<u32>,
    /// Its name, such as `no-acknowledged-write-lost`.
    pub name: String,
    /// The time of detection.
    pub at_us: u64,
    /// The affected node, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u32>,
    /// The affected document, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub document: Option<String>,
    /// A one-sentence description.
    pub words: String,
    /// The likely cause, if one was found: a fault whose removal makes the violation disappear.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<u32>,
    /// Further faults without each of which it disappears too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_faults: Vec<u32>,
    /// The responsible nodes, if known: first the node that failed, then hostile nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub culprits: Vec<u32>,
}

/// An expectation and its measured value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Expectation {
    /// Its key in the file, such as `converges_within`.
    pub name: String,
    /// The limit, as written in the file.
    pub bound: String,
    /// The measured value in the same unit; absent if it could not be measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub measured: Option<String>,
    /// True if the expectation held.
    pub held: bool,
}

/// Check counts for one property.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PropertyCount {
    /// The invariant's number.
    pub number: u32,
    /// Its name.
    pub name: String,
    /// The number of checks.
    pub checks: u64,
    /// The number of failed checks.
    pub violations: u64,
}

/// One node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Its name, `group-0`.
    pub name: String,
    /// Its group.
    pub group: String,
    /// Its role.
    pub role: String,
    /// Its behaviour; `honest` if it follows the protocol.
    pub behaviour: String,
    /// The number of times its process started.
    pub starts: u64,
    /// The time at which its disk became full; absent if it never did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_full_us: Option<u64>,
    /// Protocol violations that it attributed to other nodes.
    pub offences_seen: u64,
    /// Protocol violations that other nodes attributed to it.
    pub offences_done: u64,
}

/// One fault and its effect.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FaultRecord {
    /// Its kind, such as `partition`.
    pub kind: String,
    /// A description, such as `halves: east | west`.
    pub words: String,
    /// True for a random fault, false for one listed in the file.
    #[serde(default)]
    pub drawn: bool,
    /// The number of times it began.
    pub occurrences: u64,
    /// The number of effects, such as frames dropped, processes killed or bits flipped.
    pub fired: u64,
    /// The unit of `fired`, such as `frames dropped`.
    pub counted: String,
    /// The intervals during which it was active, with the affected nodes.
    #[serde(default)]
    pub spans: Vec<FaultSpan>,
    /// For a fault that ends processes, the intervals within those in which a node was down.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outages: Vec<FaultSpan>,
}

/// One occurrence of a fault.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultSpan {
    /// The start time.
    pub from_us: u64,
    /// The end time.
    pub to_us: u64,
    /// The affected nodes.
    pub nodes: Vec<u32>,
}

/// An interval during which a partition was active.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionSpan {
    /// The fault that caused it.
    pub fault: u32,
    /// The start time.
    pub from_us: u64,
    /// The end time.
    pub to_us: u64,
    /// The sides. A node on no side reaches all nodes, and a node on several sides bridges them.
    pub sides: Vec<Vec<u32>>,
    /// A description.
    pub words: String,
    /// The nodes that a staged heal took off their sides before the end, in time order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<Release>,
}

/// The moment at which a staged heal reconnected a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// The node.
    pub node: u32,
    /// The time.
    pub at_us: u64,
}

impl PartitionSpan {
    /// Returns true if it isolates each of its nodes: it has only one side, or the shape `isolate`.
    pub(crate) fn isolates(&self) -> bool {
        self.sides.len() == 1 || self.words.starts_with("isolate")
    }

    /// Its sides at a time, without the nodes that are reconnected by then.
    pub(crate) fn sides_at(&self, at_us: u64) -> Vec<Vec<u32>> {
        let is_cut = |node: &u32| !self.releases.iter().any(|it| it.node == *node && it.at_us <= at_us);
        self.sides.iter().map(|side| side.iter().copied().filter(is_cut).collect()).collect()
    }

    /// The time from which it blocked no link.
    pub(crate) fn open_us(&self) -> u64 {
        let is_open = |at: &u64| {
            self.sides_at(*at).iter().filter(|side| !side.is_empty()).count() <= usize::from(!self.isolates())
        };
        self.releases.iter().map(|release| release.at_us).find(is_open).unwrap_or(self.to_us)
    }
}

/// Counts of attempted writes, by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writes {
    /// All attempted writes.
    pub asked: u64,
    /// Acknowledged as durable.
    pub acknowledged: u64,
    /// Refused with a reason, such as a full disk.
    pub refused: u64,
    /// Unanswered because the process died.
    pub unanswered: u64,
    /// Acknowledged, then lost because a disk was destroyed or rolled back before another honest node had them.
    /// A transaction counts once for each document that it changed.
    #[serde(default)]
    pub lost_with_disks: u64,
}

/// The durations and event count of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Timings {
    /// Total virtual time.
    pub virtual_us: u64,
    /// The time at which the last fault was healed.
    pub healed_us: u64,
    /// Time from the last heal until all honest nodes converged; absent if they never did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub convergence_us: Option<u64>,
    /// Events handled.
    pub events: u64,
    /// Elapsed real time. It is the only value that differs between runs with the same seed.
    pub real_us: u64,
}

impl RunRecord {
    /// The exit code for the run's verdict: 0 held, 8 violated, 1 undecided.
    pub fn exit_code(&self) -> u8 {
        self.verdict.exit_code()
    }

    pub(crate) fn warnings(&self) -> &[String] {
        self.coverage.as_ref().map_or(&[], |coverage| &coverage.warnings)
    }

    /// Applies `--strict`: a run with a warning does not hold.
    pub(crate) fn make_strict(&mut self) {
        let Some(coverage) = &mut self.coverage else { return };
        coverage.strict = true;
        self.undecided.extend_from_slice(&coverage.warnings);
        if !coverage.warnings.is_empty() {
            self.verdict = self.verdict.max(Verdict::Undecided);
        }
    }

    pub(crate) fn is_strict(&self) -> bool {
        self.coverage.as_ref().is_some_and(|coverage| coverage.strict)
    }

    /// Drops what only the report of this one run would show, so that thousands of runs fit in memory.
    pub(crate) fn forget_details(&mut self) {
        self.bytes = self.bytes.pop().into_iter().collect();
        self.lag = Lag::default();
        self.divergence = Vec::new();
        self.resources = Vec::new();
        self.missed = Vec::new();
        self.waits = Vec::new();
        if let Some(data) = &mut self.data {
            data.timeline = None;
            data.documents.truncate(SUMMARY_ITEMS_MAX);
            data.conflicts.truncate(SUMMARY_ITEMS_MAX);
            data.lost.truncate(SUMMARY_ITEMS_MAX);
            data.fates.iter_mut().for_each(|fates| fates.listed.truncate(SUMMARY_ITEMS_MAX));
        }
    }

    /// Returns true if the run used real processes, in real time.
    pub(crate) fn is_real(&self) -> bool {
        self.trace_hash.is_empty() && self.timings.real_us > 0
    }

    /// Returns true if some of its writes are expiring entries, which delivery and convergence times leave out.
    pub(crate) fn has_entries(&self) -> bool {
        crate::scenario::verbatim::keys_in(&self.scenario_toml).iter().any(|key| key == "write.ttl")
    }

    /// The intervals during which a node was revoked, each with the index of its action.
    pub(crate) fn revocations(&self, node: usize) -> impl Iterator<Item = (usize, &FaultSpan)> {
        let revocations = self.faults.iter().enumerate().filter(|(_, fault)| fault.kind == "revoke");
        let spans = revocations.filter_map(|(index, fault)| Some((index, fault.spans.first()?)));
        spans.filter(move |(_, span)| span.nodes == [node as u32] && span.from_us < span.to_us)
    }

    /// Returns true if a node was revoked at this time, and so was not meant to receive writes.
    pub(crate) fn is_revoked(&self, node: usize, at_us: u64) -> bool {
        self.revocations(node).any(|(_, span)| (span.from_us..=span.to_us).contains(&at_us))
    }

    /// The name of a node, or a placeholder if the index is out of range.
    pub fn node_name(&self, node: u32) -> &str {
        self.nodes.get(node as usize).map_or("unknown node", |node| node.name.as_str())
    }
}

impl FaultRecord {
    /// An action of the operator.
    pub(crate) fn action(kind: &str, words: String, span: FaultSpan) -> Self {
        let kind = kind.to_owned();
        let counted = ACTION_UNIT.to_owned();
        Self {
            kind,
            words,
            drawn: false,
            occurrences: 1,
            fired: 1,
            counted,
            spans: vec![span],
            outages: Vec::new(),
        }
    }

    /// Returns true if it takes a node's data away.
    pub(crate) fn replaces_disk(&self) -> bool {
        ["wipe", "restore", "bit-rot"].contains(&self.kind.as_str())
    }

    /// Returns true if this is an action of the operator, not a fault.
    pub(crate) fn is_action(&self) -> bool {
        self.counted == ACTION_UNIT
    }
}

impl PropertyCount {
    /// Returns true if the run exercised this property.
    pub(crate) fn was_checked(&self) -> bool {
        self.checks > 0 || self.violations > 0
    }
}

impl Verdict {
    /// The exit code: 0 held, 8 violated, 1 undecided.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Held => 0,
            Self::Undecided => 1,
            Self::Violated => 8,
        }
    }

    /// The verdict's name, in lower case.
    pub fn word(self) -> &'static str {
        match self {
            Self::Held => "held",
            Self::Undecided => "undecided",
            Self::Violated => "violated",
        }
    }
}

impl Expectation {
    /// The measured value for display, with a duration rounded.
    pub(crate) fn measurement(&self) -> String {
        let measured = self.measured.as_deref().unwrap_or("nothing");
        measured.parse::<Span>().map_or_else(|_| measured.to_owned(), |span| time(span.0))
    }
}
