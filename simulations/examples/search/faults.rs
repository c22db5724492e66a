//! Draws the faults of a scenario. Times are in milliseconds.

use std::ops::RangeInclusive;

use toml::{Table, toml};

use crate::dice::Dice;
use crate::draw::{Fleet, Timeline, names, span};

const MILD: [&str; 9] =
    ["halves", "isolate", "isolate", "one-way", "pause", "restart", "crash", "slow", "loss"];
const DISK_ERRORS: [&str; 3] = ["disk-full", "io-error", "torn-write"];
const DISK_LOSSES: [&str; 3] = ["restore", "restore", "wipe"];

/// The kinds of fault that one seed switches on.
pub struct Kinds(Vec<&'static str>);

impl Kinds {
    pub fn draw(dice: &mut Dice) -> Self {
        let mut kinds = dice.sample(&MILD, 1..=3);
        if dice.percent(20) {
            kinds.push(dice.pick(&DISK_ERRORS));
        }
        if dice.percent(25) {
            kinds.push(dice.pick(&DISK_LOSSES));
        }
        Self(kinds)
    }

    pub fn needs_real_store(&self) -> bool {
        self.0.iter().any(|kind| DISK_ERRORS.contains(kind))
    }

    pub fn loses_disks(&self) -> bool {
        self.0.iter().any(|kind| DISK_LOSSES.contains(kind))
    }
}

pub struct Fault {
    pub table: Table,
    /// The node that it strikes, or one of those that it cuts off.
    pub node: &'static str,
    pub time: RangeInclusive<i64>,
    /// True if the node cannot run commands during that time.
    pub stops: bool,
}

/// Draws one fault. Its end may become an anchor of the timeline.
pub fn draw(dice: &mut Dice, kinds: &Kinds, fleet: &Fleet, timeline: &mut Timeline) -> Fault {
    let kind = dice.pick(&kinds.0);
    let mut node = dice.pick(&fleet.nodes);
    let is_brief = ["restore", "wipe", "restart", "crash", "torn-write"].contains(&kind) && dice.percent(70);
    let lengths = if is_brief { 50..=2_000 } else { dice.pick(&[50..=1_000, 1_000..=6_000, 6_000..=35_000]) };
    let mut length = dice.within(lengths);
    let mut at = timeline.near(dice);
    let mut table = toml! { optional = true };
    if kind == "restore" {
        // The backup is near an anchor, and the restore follows at any time.
        let saved = at;
        at = dice.within(saved + 100..=timeline.duration - 1_000);
        table.insert("age".into(), span(at - saved));
    } else if dice.percent(35) {
        // The heal is near an anchor instead.
        length = length.min(at - 100);
        at -= length;
    }
    length = length.min(timeline.duration - at);
    if dice.percent(50) {
        timeline.anchors.push(at + length);
    }
    table.extend([("at".into(), span(at)), ("for".into(), span(length))]);
    let is_partition = ["halves", "isolate", "one-way"].contains(&kind);
    table.insert("kind".into(), if is_partition { "partition" } else { kind }.into());
    if is_partition {
        let side = if kind == "isolate" {
            vec![node]
        } else {
            dice.sample(&fleet.nodes, 1..=fleet.nodes.len() as i64 - 1)
        };
        node = side[0];
        let others = Vec::from_iter(fleet.nodes.iter().copied().filter(|node| !side.contains(node)));
        table.insert("shape".into(), if kind == "one-way" { kind } else { "halves" }.into());
        table.insert("sides".into(), vec![names(&side), names(&others)].into());
    } else {
        table.insert("on".into(), node.into());
    }
    table.extend(match kind {
        "slow" => Some(("latency".into(), span(dice.pick(&[300, 1_000, 2_000])))),
        "loss" => Some(("rate".into(), dice.pick(&[0.2, 0.5]).into())),
        "io-error" => Some(("rate".into(), dice.pick(&[0.1, 0.5, 1.0]).into())),
        _ => None,
    });
    let is_network = is_partition || ["slow", "loss"].contains(&kind);
    Fault { table, node, time: at..=at + length, stops: !is_network }
}

/// Cuts a node off for so long that keepers may prune without it.
pub fn absence(node: &'static str, time: RangeInclusive<i64>) -> Fault {
    let table = toml! {
        optional = true
        kind = "partition"
        shape = "isolate"
        sides = [node]
        at = (span(*time.start()))
        for = (span(time.end() - time.start()))
    };
    Fault { table, node, time, stops: false }
}
