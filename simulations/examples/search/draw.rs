//! Draws a whole scenario from a seed. Times are in milliseconds.
//!
//! A seed switches on only a few features, so that each gets a large share of its events. Most events are within a few
//! round trips of an *anchor*: an erasure, a prune, a revocation or a heal.

use toml::{Table, Value, toml};

use crate::dice::Dice;
use crate::faults::{self, Fault, Kinds};

const NODES: [&str; 5] = ["a", "b", "c", "d", "e"];
const COMMANDS: [&str; 7] =
    ["set-keepers", "set-keepers", "accept-prune", "write-off", "discard", "dismiss", "reissue"];
/// Time for the healed fleet to finish its erasures and prunes.
const DRAIN: i64 = 90_000;

pub fn span(milliseconds: i64) -> Value {
    format!("{milliseconds}ms").into()
}

pub fn names(nodes: &[&str]) -> Value {
    nodes.to_vec().into()
}

/// Each node is a group of its own. The first is the founder.
pub struct Fleet {
    pub nodes: Vec<&'static str>,
    admins: Vec<&'static str>,
    revoked: Option<&'static str>,
}

pub struct Timeline {
    pub duration: i64,
    round_trip: i64,
    pub anchors: Vec<i64>,
}

impl Timeline {
    /// A time for an event, mostly near an anchor.
    pub fn near(&self, dice: &mut Dice) -> i64 {
        if self.anchors.is_empty() || dice.percent(25) {
            return dice.within(1_000..=self.duration - 1_500);
        }
        let distance = dice.pick(&[-1..=2, -3..=8]);
        let offset = dice.within(distance.start() * self.round_trip..=distance.end() * self.round_trip);
        (dice.pick(&self.anchors) + offset).clamp(1_000, self.duration - 1_500)
    }

    fn new_anchor(&mut self, dice: &mut Dice) -> i64 {
        let at = self.near(dice);
        self.anchors.push(at);
        at
    }
}

/// The member to revoke, and when.
type Revocation = (&'static str, i64);

/// A scenario in the making.
struct Draft {
    dice: Dice,
    file: Table,
    fleet: Fleet,
    timeline: Timeline,
    kinds: Kinds,
    faults: Vec<Fault>,
    /// The number of documents, with the short-lived ones.
    documents: i64,
}

/// The scenario file of a seed.
pub fn scenario(seed: u64) -> String {
    let mut draft = Draft::new(seed);
    draft.workload();
    let has_retention = draft.dice.percent(85);
    if has_retention {
        draft.retention();
    }
    draft.groups();
    let erasures = draft.dice.pick(if has_retention { &[0, 1, 1, 2, 2, 3][..] } else { &[1, 2, 3] });
    let erasures = Vec::from_iter((0..erasures).map(|_| draft.timeline.new_anchor(&mut draft.dice)));
    let mut revocation =
        draft.fleet.revoked.map(|member| (member, draft.timeline.new_anchor(&mut draft.dice)));
    for _ in 0..draft.dice.within(1..=4) {
        draft.faults.push(faults::draw(&mut draft.dice, &draft.kinds, &draft.fleet, &mut draft.timeline));
    }
    if let Some(&at) = erasures.first().filter(|_| draft.dice.percent(25)) {
        draft.cut_off_near(at);
    }
    if draft.dice.percent(40) {
        draft.act_on_return(&mut revocation);
    }
    erasures.into_iter().for_each(|at| draft.erase(at, &draft.fleet.admins.clone(), revocation));
    revocation.into_iter().for_each(|revocation| draft.revoke(revocation));
    if draft.dice.percent(45) {
        draft.commands();
    }
    if draft.dice.percent(50) {
        draft.readmit();
    }
    if draft.dice.percent(20) {
        draft.join_late();
    }
    if draft.dice.percent(30) {
        draft.own_data();
    }
    draft.skew_clocks(seed);
    let faults = Vec::from_iter(draft.faults.into_iter().map(|fault| fault.table));
    draft.file.insert("fault".into(), faults.into());
    draft.file.to_string()
}

impl Draft {
    fn new(seed: u64) -> Self {
        let mut dice = Dice::new(seed);
        let nodes = NODES[..dice.pick(&[2, 3, 3, 3, 4, 4, 5])].to_vec();
        let mut admins = vec![nodes[0]];
        admins.extend(nodes[1..].iter().filter(|_| dice.percent(50)));
        let revoked = (nodes.len() > 2 && dice.percent(25)).then(|| dice.pick(&nodes[1..]));
        let round_trip = dice.pick(&[4, 40, 160, 160, 600]);
        let duration = dice.pick(&[20_000, 30_000, 45_000]);
        let kinds = Kinds::draw(&mut dice);
        let file = toml! {
            version = 1
            name = (format!("search-{seed}"))
            summary = "Drawn by the random search."
            learn = "Every invariant holds."
            seed = (seed as i64)
            keys = (dice.within(0..=999))
            duration = (span(duration))
            drain = (span(DRAIN))
            secret = (dice.percent(if kinds.loses_disks() { 80 } else { 30 }))
            expect = { no_lost_writes = true, false_offences_max = 0 }

            [network.latency]
            distribution = "uniform"
            min = (span((round_trip / 20).max(1)))
            max = (span(round_trip / 2))
        };
        let fleet = Fleet { nodes, admins, revoked };
        let timeline = Timeline { duration, round_trip, anchors: Vec::new() };
        Self { dice, file, fleet, timeline, kinds, faults: Vec::new(), documents: 0 }
    }

    fn push(&mut self, list: &str, table: Table) {
        let list = self.file.entry(list).or_insert(Value::Array(Vec::new()));
        list.as_array_mut().expect("a list of tables").push(table.into());
    }

    fn workload(&mut self) {
        let dice = &mut self.dice;
        self.documents = dice.pick(&[1, 2, 2, 3]);
        let rate = dice.pick(&[0.3, 0.7, 0.7, 1.5, 2.5]);
        // Many concurrent edits of one text take long to merge.
        let edits = &["map", "list", "counter", "text"][..if rate < 1.0 { 4 } else { 3 }];
        let mix = Table::from_iter(
            dice.sample(edits, 1..=4).into_iter().map(|edit| (edit.into(), dice.within(1..=3).into())),
        );
        let duration = self.timeline.duration;
        let until = if dice.percent(50) { duration } else { dice.within(duration * 2 / 5..=duration) };
        let workload = toml! {
            rate = rate
            documents = (self.documents)
            value = "16B"
            conflicts = (dice.pick(&[0.0, 0.2, 0.5]))
            until = (span(until))
            mix = mix
        };
        self.file.insert("workload".into(), workload.into());
    }

    fn retention(&mut self) {
        let dice = &mut self.dice;
        let period = dice.pick(&[5_000, 5_000, 6_000, 8_000]);
        let short_lived = dice.pick(&[0, 0, 1, 2]);
        self.documents += short_lived;
        let keepers = dice.pick(&[1, 1, 2, 3]);
        let mut keepers = dice.sample(&self.fleet.nodes, keepers..=keepers);
        if keepers.iter().all(|keeper| Some(*keeper) == self.fleet.revoked) && dice.percent(80) {
            keepers.push(self.fleet.nodes[0]);
        }
        let mut retention = toml! {
            period = (span(period))
            grace = (span(dice.pick(&[5_000, 5_000, 8_000, 15_000, 30_000])))
            keepers = (names(&keepers))
            short_lived = short_lived
        };
        if short_lived > 0 && dice.percent(30) {
            retention.insert("expire".into(), span(dice.pick(&[5_000, 8_000])));
        }
        if self.kinds.needs_real_store() && dice.percent(25) {
            retention.insert("power_cuts".into(), 0.2.into());
        }
        self.file.insert("retention".into(), retention.into());
        // While every member is in touch, a keeper prunes once in each period.
        let prunes = Vec::from_iter((1..=self.timeline.duration / period).map(|count| count * period));
        self.timeline.anchors.extend(dice.sample(&prunes, 0..=2));
    }

    fn groups(&mut self) {
        for (rank, node) in self.fleet.nodes.clone().into_iter().enumerate() {
            let mut group = toml! {
                name = node
                count = 1
                role = (if self.fleet.admins.contains(&node) { "admin" } else { "writer" })
                disk = { kind = (if self.kinds.needs_real_store() { "redb" } else { "memory" }) }
            };
            if rank >= 2 && self.dice.percent(30) {
                group.insert(self.dice.pick(&["nat", "nat", "leaf"]).into(), true.into());
            }
            self.push("group", group);
        }
    }

    /// Sets some clocks wrong, by about a round trip, a partition or the whole run. It has its own dice, so that the
    /// other choices of a seed do not depend on it.
    fn skew_clocks(&mut self, seed: u64) {
        let mut dice = Dice::new(!seed);
        let skew_max = dice.pick(&[0, self.timeline.round_trip, 10_000, 120_000]);
        for rank in 0..self.fleet.nodes.len() {
            let offset = dice.within(-skew_max..=skew_max);
            if offset != 0 {
                let group = self.file["group"][rank].as_table_mut().expect("a table");
                group.insert("clock".into(), Table::from_iter([("offset".to_owned(), span(offset))]).into());
            }
        }
    }

    /// Lets a writer join during the run.
    fn join_late(&mut self) {
        let rank = self.dice.within(1..=self.fleet.nodes.len() as i64 - 1) as usize;
        let node = self.fleet.nodes[rank];
        let at = self.timeline.new_anchor(&mut self.dice).clamp(1, self.timeline.duration - 1);
        // A retention cannot name a keeper that is no member yet.
        let keepers = self.file.get("retention").and_then(|retention| retention["keepers"].as_array());
        let is_keeper = keepers.is_some_and(|keepers| keepers.contains(&node.into()));
        if !is_keeper && !self.fleet.admins.contains(&node) && Some(node) != self.fleet.revoked {
            let group = self.file["group"][rank].as_table_mut().expect("a table");
            group.insert("joins".into(), span(at));
        }
    }

    /// Adds two accounts with transactions and notes, and records that may expire. An erasure may name one of them.
    fn own_data(&mut self) {
        let account = |name: &str| {
            format!(r#""own/{name}": {{"n": {{"$counter": 10}}, "note": "first note of {name}"}}"#)
        };
        self.push("data", toml! { json = (format!("{{{}, {}}}", account("x"), account("y"))) });
        let mut sum_max = 20;
        for number in 0..self.dice.within(2..=8) {
            let op = match self.dice.within(0..=3) {
                0 => toml! { op = "set" doc = "own/x" pointer = "/note" value = (format!("later note {number}")) }.into(),
                1 => toml! { op = "put" doc = "seen/last" value = { number = number } }.into(),
                _ => {
                    sum_max += 3;
                    let line = |doc: &str, by: i64| toml! { op = "increment" doc = doc pointer = "/n" by = by };
                    Value::from(vec![line("own/x", 1), line("own/y", 2)])
                }
            };
            let (at, on) = (span(self.timeline.near(&mut self.dice)), self.dice.pick(&self.fleet.nodes));
            self.push("write", toml! { at = at on = on op = op optional = true });
        }
        self.push("data", toml! { json = r#"{"seen/last": {}}"# });
        self.push(
            "assert",
            toml! { name = "nothing counts twice" prefix = "own/" sum = "/n" sum_max = sum_max },
        );
        if let Some(retention) = self.file.get_mut("retention").and_then(Value::as_table_mut)
            && self.dice.percent(50)
        {
            retention.entry("expire").or_insert(span(5_000));
            retention.insert("expire_prefix".into(), "seen/".into());
        }
        let erasures = self.file.get_mut("erase").and_then(Value::as_array_mut).into_iter().flatten();
        for erase in erasures.filter_map(Value::as_table_mut) {
            if self.dice.percent(50) {
                erase.remove("document");
                erase.insert("doc".into(), self.dice.pick(&["own/x", "own/x", "own/y", "seen/last"]).into());
            }
        }
    }

    /// One of `nodes` that runs from just before `at` until `length` later.
    fn running(&mut self, nodes: &[&'static str], at: i64, length: i64) -> Option<&'static str> {
        let is_stopped =
            |fault: &&Fault| fault.stops && *fault.time.start() <= at + length && *fault.time.end() >= at - 5;
        let stopped = Vec::from_iter(self.faults.iter().filter(is_stopped).map(|fault| fault.node));
        let running = Vec::from_iter(nodes.iter().copied().filter(|node| !stopped.contains(node)));
        (!running.is_empty()).then(|| self.dice.pick(&running))
    }

    fn trusted_admins(&self) -> Vec<&'static str> {
        self.fleet.admins.iter().copied().filter(|admin| Some(*admin) != self.fleet.revoked).collect()
    }

    /// Cuts a node off from just after an erasure until nearly the end.
    fn cut_off_near(&mut self, erasure: i64) {
        let at = erasure + self.dice.within(0..=2 * self.timeline.round_trip);
        let node = self.dice.pick(&self.fleet.nodes);
        let end = self.dice.within(self.timeline.duration - 3_000..=self.timeline.duration);
        self.faults.extend((at < end).then(|| faults::absence(node, at..=end)));
    }

    /// Lets an admin erase or revoke just after its return, while it catches up with an erasure that it has missed.
    fn act_on_return(&mut self, revocation: &mut Option<Revocation>) {
        let node = self.dice.pick(&self.trusted_admins());
        let end = self.dice.within(self.timeline.duration * 2 / 3..=self.timeline.duration - 1_500);
        self.faults.push(faults::absence(node, self.dice.within(500..=end / 2)..=end));
        let others = Vec::from_iter(self.fleet.admins.iter().copied().filter(|admin| *admin != node));
        let missed = end - self.dice.within(0..=3_000);
        // It needs up to a few seconds to connect again.
        let at = end
            + self.dice.within(0..=6 * self.timeline.round_trip)
            + self.dice.pick(&[0, 1]) * self.dice.within(0..=2_000);
        let at = at.min(self.timeline.duration - 1);
        match revocation {
            Some((member, time)) if others.contains(member) && node == self.fleet.nodes[0] => {
                *time = at;
                self.erase(missed, &[*member], None);
            }
            _ => {
                self.erase(missed, &others, *revocation);
                self.erase(at, &[node], None);
            }
        }
    }

    fn erase(&mut self, at: i64, admins: &[&'static str], revocation: Option<Revocation>) {
        let mut admins = admins.to_vec();
        admins.retain(|admin| revocation.is_none_or(|(member, since)| member != *admin || at < since));
        if let Some(by) = self.running(&admins, at, 0) {
            let document = self.dice.within(0..=self.documents - 1);
            self.push("erase", toml! { at = (span(at)) by = by document = document });
        }
    }

    fn revoke(&mut self, (member, at): Revocation) {
        // Only the founder is senior to every other admin.
        let admins = if self.fleet.admins.contains(&member) {
            vec![self.fleet.nodes[0]]
        } else {
            self.trusted_admins()
        };
        if let Some(by) = self.running(&admins, at, 0) {
            self.push("revoke", toml! { at = (span(at)) by = by member = member });
        }
    }

    fn commands(&mut self) {
        let has_retention = self.file.contains_key("retention");
        let forgets = has_retention || self.file.contains_key("erase");
        let kinds = Vec::from_iter(COMMANDS.into_iter().filter(|kind| match *kind {
            "set-keepers" | "accept-prune" => has_retention,
            "discard" | "dismiss" => forgets,
            "reissue" => self.file["secret"] == Value::Boolean(true),
            _ => true,
        }));
        let kinds = self.dice.sample(&kinds, 1..=2);
        for _ in 0..self.dice.within(1..=3) {
            let kind = self.dice.pick(&kinds);
            self.command(kind);
        }
    }

    fn command(&mut self, kind: &str) {
        // An operator decides about hidden changes when they are listed, which is mostly after the heal.
        let is_late = ["accept-prune", "discard", "dismiss"].contains(&kind) && self.dice.percent(50);
        let late = self.timeline.duration + self.dice.within(0..=10_000);
        let at = if is_late { late } else { self.timeline.near(&mut self.dice) };
        let members =
            Vec::from_iter(self.fleet.nodes.iter().copied().filter(|node| Some(*node) != self.fleet.revoked));
        let nodes = if kind == "discard" { members.clone() } else { self.trusted_admins() };
        let Some(by) = self.running(&nodes, at, if kind == "set-keepers" { 20_000 } else { 100 }) else {
            return;
        };
        let mut command = toml! { kind = kind at = (span(at)) by = by };
        if kind == "set-keepers" {
            command.insert("keepers".into(), names(&self.dice.sample(&members, 1..=2)));
        } else if kind == "write-off" {
            let others = Vec::from_iter(self.fleet.nodes.iter().copied().filter(|node| *node != by));
            command.insert("member".into(), self.dice.pick(&others).into());
        }
        self.push("command", command);
    }

    /// One host after another, as the manual asks.
    fn readmit(&mut self) {
        if self.file.contains_key("retention") || self.file.contains_key("erase") {
            for (turn, node) in (0..).zip(self.dice.sample(&self.fleet.nodes, 5..=5)) {
                let at = span(self.timeline.duration + 30_000 + 4_000 * turn);
                self.push("readmit", toml! { at = at on = node });
            }
        }
    }
}
