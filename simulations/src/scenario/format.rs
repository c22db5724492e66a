//! The definition of the scenario file format: every key, with its type, range and meaning.
//!
//! Validation and the JSON Schema are both derived from it.
//!
//! `must` declares a required key and `may` an optional one. `verbatim` declares an optional key that is
//! [saved as it was written](super::verbatim). `Whole` is an integer in an inclusive range, `Span` a duration, and
//! `Selector` a choice of nodes.

pub(super) mod actions;
mod application;
mod commands;
mod faults;
mod network;
mod spaces;

use super::drill::{ACTIONS_MAX, ROUNDS_MAX};
use super::shape::{Field, Shape, may, must, verbatim};
use super::{NODES_MAX, SCENARIO_VERSION};
use actions::ACTION;
use application::{ASSERT, DATA, WRITE};
use commands::COMMAND;
use faults::FAULT;
pub(crate) use faults::FAULT_KINDS;
use network::{NETWORK, TOPOLOGY};
use spaces::SPACE;

/// A fraction.
const SHARE: Shape = Shape::Number(0.0, 1.0);

/// A member's role.
const ROLE: Shape = Shape::Choice(&["reader", "writer", "admin"]);

/// A count of nodes.
pub(super) const NODES: Shape = Shape::Whole(1, NODES_MAX as i64);

/// Regions of the `wan-8` matrix.
const REGION_NAMES: &[&str] =
    &["europe", "na-east", "na-west", "east-asia", "west-asia", "australia", "south-america", "south-africa"];

/// The honest behaviour, followed by the hostile ones.
const BEHAVIOURS: &[&str] =
    &["honest", "garbage", "forge", "alter", "replay", "withhold", "orphan-flood", "poison"];

/// The whole file.
pub(crate) const SCENARIO: Shape = Shape::Table(&[
    must(
        "version",
        Shape::Whole(SCENARIO_VERSION as i64, SCENARIO_VERSION as i64),
        "The version of the format: 1.",
    ),
    may("extends", Shape::Text, "A scenario to inherit from: a relative path or a built-in name."),
    must("name", Shape::Text, "A short name."),
    must("summary", Shape::Text, "What happens, in a sentence."),
    must("learn", Shape::Text, "What running it teaches, in a sentence."),
    must("duration", Shape::Span, "How long the workload runs; at its end every fault is healed."),
    may("drain", Shape::Span, "How long the healed fleet may take to converge. Default 120s."),
    may("seed", Shape::Whole(0, i64::MAX), "The seed to use when none is given. Default 1."),
    verbatim(
        "profile",
        Shape::Choice(&["lan", "wan"]),
        "The nodes' --profile. Default: lan with the lan preset, otherwise wan.",
    ),
    verbatim(
        "transport",
        Shape::Choice(&["tcp", "quic"]),
        "Simulate this transport's retransmission delay after a partition. Default: no delay.",
    ),
    verbatim(
        "bootstrap",
        Shape::Flag,
        "Run a drill: found the fleet with `space init` and allow actions. Needs `sim processes`. Default false.",
    ),
    verbatim(
        "secret",
        Shape::Flag,
        "Hosts start as a new fleet, and rejoin with a bootstrap secret after a wipe. Revocations and erasures wait for a current copy. Default false.",
    ),
    verbatim(
        "ephemeral",
        Shape::Span,
        "Writers of the whole space, except the first and the keepers, are gone after this absence. Default: never.",
    ),
    verbatim(
        "sites",
        Shape::Flag,
        "In a drill, each host behind NAT also has its own space with the hubs. Default false.",
    ),
    verbatim(
        "two_keepers",
        Shape::Flag,
        "Each of a drill's rounds separates two keepers for longer than the grace period. Default false.",
    ),
    verbatim(
        "busy",
        Shape::Flag,
        "A drill runs beside 50 writes a second that never pause, and checks everyday commands after each procedure. Default false.",
    ),
    verbatim(
        "rounds",
        Shape::Whole(0, ROUNDS_MAX as i64),
        "Number of random rounds of commands in a drill, after its duration. Default 0.",
    ),
    verbatim(
        "keys",
        Shape::Whole(0, u32::MAX as i64),
        "Chooses the nodes' keys, which break ties. Default 0.",
    ),
    must("group", Shape::List(&GROUP), "The fleet: groups of identical nodes."),
    may("network", NETWORK, "Link properties."),
    may("topology", TOPOLOGY, "Which addresses each node knows at the start."),
    may("workload", WORKLOAD, "What is written."),
    verbatim("data", Shape::List(&DATA), "Your own initial documents."),
    verbatim("write", Shape::List(&WRITE), "Your own writes."),
    verbatim("assert", Shape::List(&ASSERT), "What must hold of your documents."),
    verbatim("space", Shape::List(&SPACE), "Further spaces, each with its own members and workload."),
    may("fault", Shape::List(&FAULT), "What goes wrong, and when."),
    verbatim("revoke", Shape::List(&REVOKE), "Revocations of members."),
    verbatim("equivocate", Shape::List(&EQUIVOCATE), "Forks: an author signs rival changes."),
    verbatim("retention", RETENTION, "A retention policy, which the founder sets."),
    verbatim("erase", Shape::List(&ERASE), "Erasures of a document's history."),
    verbatim("readmit", Shape::List(&READMIT), "Readmissions of all hidden changes."),
    verbatim("command", Shape::List(&COMMAND), "Other commands of an admin, such as a change of keepers."),
    verbatim("action", Shape::List(&ACTION), "What the operator does in a drill, and when."),
    may("random", RANDOM, "Random faults, chosen from the seed."),
    must("expect", EXPECT, "Limits to check in addition to the invariants."),
]);

const GROUP: Shape = Shape::Table(&[
    must("name", Shape::Text, "Its name; nodes are called name-0, name-1, …."),
    must("count", NODES, "How many nodes."),
    may("role", ROLE, "Their role in the shared space. Default writer."),
    verbatim(
        "prefix",
        Shape::Text,
        "Limits their writes there to names with this prefix. {node} is the node's name.",
    ),
    may("region", Shape::Choice(REGION_NAMES), "Their wan-8 region. Default: spread over all regions."),
    verbatim(
        "nat",
        Shape::Flag,
        "Each node is behind its own NAT: it dials, but cannot be dialled. Default false.",
    ),
    verbatim(
        "leaf",
        Shape::Flag,
        "The nodes have --profile leaf: they connect to hubs only. It implies nat. Default false.",
    ),
    verbatim(
        "joins",
        Shape::Span,
        "When the nodes start with empty disks and join. Default: they are members from the start.",
    ),
    may("clock", CLOCK, "Clock offset and drift."),
    may("disk", DISK, "Their storage."),
    may("behaviour", Shape::Choice(BEHAVIOURS), "Honest, or a hostile behaviour. Default honest."),
]);

const REVOKE: Shape = Shape::Table(&[
    must("at", Shape::Span, "When."),
    must("by", Shape::Selector, "The admin: one node."),
    must("member", Shape::Selector, "The node to revoke. It keeps writing for as long as it can."),
]);

const EQUIVOCATE: Shape = Shape::Table(&[
    must("at", Shape::Span, "When."),
    must("by", Shape::Selector, "The author: one node."),
    must("sides", Shape::List(&Shape::Selector), "Who receives each branch."),
    may("document", Shape::Whole(0, 1_000_000), "The document's number. Default 0."),
]);

const RETENTION: Shape = Shape::Table(&[
    may("at", Shape::Span, "When it is set. Default 0s."),
    must("period", Shape::Span, "How long history is kept."),
    must("grace", Shape::Span, "How long pruning waits for an absent member."),
    must("keepers", Shape::List(&Shape::Selector), "The nodes that prune, in order."),
    may(
        "short_lived",
        Shape::Whole(0, 10_000),
        "Extra documents that writers create, edit, delete and create again. Default 0.",
    ),
    may(
        "expire",
        Shape::Span,
        "The keepers delete a short-lived document, or one under expire_prefix, that has not changed for this long.",
    ),
    may("expire_prefix", Shape::Text, "The prefix of the scenario's own documents that expire."),
    may("power_cuts", SHARE, "Fraction of a prune's commits after which the node loses power. Default 0."),
    may(
        "old_keepers",
        Shape::Flag,
        "Each keeper prunes without asking the others, as before release 0.6.0. Default false.",
    ),
]);

const ERASE: Shape = Shape::Table(&[
    must("at", Shape::Span, "When."),
    must("by", Shape::Selector, "The admin: one node."),
    may("doc", Shape::Text, "The name of one of the scenario's own documents."),
    may("document", Shape::Whole(0, 1_000_000), "Or the number of a workload's document. Default 0."),
]);

const READMIT: Shape = Shape::Table(&[
    must("at", Shape::Span, "When. It may be during the drain."),
    may("on", Shape::Selector, "The nodes that readmit. Default all."),
]);

const CLOCK: Shape = Shape::Table(&[
    may("offset", Shape::Offset, "How far the wall clock is ahead at the start."),
    may("drift_ppm", Shape::Number(-100_000.0, 100_000.0), "Clock drift, in parts per million."),
]);

const DISK: Shape = Shape::Table(&[
    may(
        "kind",
        Shape::Choice(&["memory", "redb"]),
        "The real store on a simulated disk, or memory for large fleets. Default redb.",
    ),
    may("sync", Shape::Span, "Duration of one fsync. Default 1ms."),
    may("capacity", Shape::Size, "Disk size. A full disk refuses writes. Default: unlimited."),
]);

const WEIGHT: Shape = Shape::Whole(0, 1_000_000);

const WORKLOAD: Shape = Shape::Table(&[
    may("rate", Shape::Number(0.0, 100_000.0), "Writes per second in the whole fleet. Default 1."),
    may("documents", Shape::Whole(1, 1_000_000), "Number of documents. Default 100."),
    may("skew", Shape::Number(0.0, 3.0), "Zipf exponent for choosing a document; 0 is uniform."),
    may("conflicts", SHARE, "Fraction of writes that race another node's write to the same place."),
    may("value", Shape::Size, "Size of a written value. Default 100B."),
    may("writers", Shape::Selector, "Who writes. Default all."),
    may("from", Shape::Span, "When writing begins. Default 0s."),
    may("until", Shape::Span, "When it ends. Default: the end of the duration."),
    may("mix", Shape::Table(MIX), "How often each kind of edit is chosen. Default only map."),
    verbatim(
        "races",
        Shape::Whole(0, 10_000),
        "Extra documents that three nodes create, then replace, edit or delete concurrently. Default 0.",
    ),
    verbatim(
        "entries",
        Shape::Whole(0, 2_000),
        "Expiring entries that nodes refresh, abandon and put again. Default 0.",
    ),
    verbatim(
        "confirm",
        Shape::CountOrAll,
        "Wait for this many other nodes to confirm each write, like --confirm.",
    ),
    verbatim("confirm_timeout", Shape::Span, "How long to wait for confirmation. Default 5s."),
    verbatim("confirm_share", SHARE, "Fraction of writes that ask for confirmation. Default 1."),
    verbatim(
        "confirm_space",
        Shape::Flag,
        "Confirmations wait for the whole space, as `starling wait` does. Default false.",
    ),
    may("retries", SHARE, "Fraction of writes sent a second time with the same request id."),
]);

const MIX: &[Field] = &[
    may("map", WEIGHT, "Setting a map field. Default 1."),
    may("list", WEIGHT, "Appending to a list."),
    may("text", WEIGHT, "Replacing a text."),
    may("counter", WEIGHT, "Adding to a counter."),
    verbatim("transfer", WEIGHT, "A transaction between two counters. One in four is refused."),
];

const RANDOM: Shape = Shape::Table(&[
    must("faults", Shape::Whole(1, 1_000), "Maximum number of random faults per run."),
    verbatim(
        "actions",
        Shape::Whole(0, ACTIONS_MAX as i64),
        "Number of random actions in a drill. Default 0.",
    ),
    verbatim("forgets", Shape::Flag, "Add a retain and an erase action to a drill. Default false."),
    may("longest", Shape::Span, "Maximum duration of a random fault. Default 30s."),
    may(
        "kinds",
        Shape::List(&Shape::Choice(FAULT_KINDS)),
        "Kinds to choose from. Default: those that cannot destroy acknowledged writes.",
    ),
    may("percent", Shape::Number(0.1, 100.0), "Largest share of the fleet one fault may touch. Default 40."),
]);

const EXPECT: Shape = Shape::Table(&[
    may("converges_within", Shape::Span, "Maximum time from the last heal until all honest nodes agree."),
    may(
        "no_lost_writes",
        Shape::Flag,
        "Every acknowledged write reaches every honest node, unless its only copy was on a lost disk.",
    ),
    verbatim(
        "lost_with_disks_max",
        Shape::Whole(0, 1_000_000),
        "Maximum acknowledged writes that only lost disks held.",
    ),
    verbatim("conflicts_max", Shape::Whole(0, 1_000_000), "Maximum open conflicts at the end."),
    may("writes_accepted_min", SHARE, "Minimum fraction of writes that healthy nodes acknowledge."),
    may("propagation_p99_max", Shape::Span, "Maximum 99th percentile of delivery latency."),
    may("bytes_max", Shape::Size, "Maximum bytes sent by the whole fleet."),
    may("redundancy_max", Shape::Number(0.0, 1_000.0), "Maximum redundant bytes per useful byte."),
    may(
        "idle_bytes_per_second_max",
        Shape::Number(0.0, 1e9),
        "Maximum idle traffic per node, in bytes per second.",
    ),
    may("queue_max", Shape::Whole(0, 1_000_000), "Maximum queued inputs at any node."),
    may("orphan_bytes_max", Shape::Size, "Maximum bytes waiting for dependencies at any node."),
    may(
        "offences_min",
        Shape::Whole(1, 1_000_000),
        "Minimum protocol violations attributed to hostile nodes.",
    ),
    may(
        "false_offences_max",
        Shape::Whole(0, 1_000_000),
        "Maximum protocol violations attributed to honest nodes.",
    ),
    may(
        "reports_per_outage_max",
        Shape::Whole(0, 1_000),
        "Maximum away and back reports per observer and outage.",
    ),
    may(
        "false_aways_max",
        Shape::Whole(0, 1_000_000),
        "Maximum times that a node is marked away after being reachable for 10 s.",
    ),
    may("away_within", Shape::Span, "Maximum time until a dead node is marked away everywhere."),
]);
