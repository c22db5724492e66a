//! Semantic checks of a whole scenario, such as unknown names, faults that can never fire and missing expectations.

mod application;
mod spaces;
mod workload;

use std::collections::BTreeSet;

use starling_crdt::charter::Label;

use super::events::{CommandKind, Retention};
use super::fault::{DISK_KINDS, FLAPS_MAX, FaultKind, OCCURRENCES_MAX, Partition, Shape};
use super::fleet::{DiskKind, Role};
use super::network::{Latency, Topology};
use super::rng::{Purpose, RandomSource};
use super::shape::suggestion;
use super::tree::{Diagnostic, Node};
use super::{Expect, Fault, NODES_MAX, Scenario, Selector, Span, Until};
use starling_crdt::base::id::AuthorKey;

/// Returns every error in a scenario whose keys, types and ranges are valid.
pub(crate) fn lint(scenario: &Scenario, tree: &Node) -> Vec<Diagnostic> {
    let count: u64 = scenario.groups.iter().map(|group| u64::from(group.count)).sum();
    if count > u64::from(NODES_MAX) {
        // Stop here: the other checks visit each node, and a 1 MB file can declare millions.
        let words = format!("{count} nodes exceed the limit of {NODES_MAX}");
        return vec![tree.at(&["group"]).place.complain(words)];
    }
    let names = scenario.nodes().into_iter().map(|node| node.name);
    let groups = scenario.groups.iter().map(|group| group.name.clone());
    let known = groups.chain(names).collect();
    let mut lint = Lint { scenario, tree, known, writes: 0.0, found: Vec::new() };
    lint.fleet();
    lint.network();
    lint.shared_workload();
    lint.spaces();
    for (index, fault) in scenario.faults.iter().enumerate() {
        lint.fault(index, fault);
    }
    lint.authority();
    lint.retention();
    lint.commands();
    lint.application();
    lint.random();
    lint.expect();
    lint.found.extend(super::drill::lint(scenario, tree));
    lint.found
}

struct Lint<'a> {
    scenario: &'a Scenario,
    tree: &'a Node,
    known: BTreeSet<String>,
    /// Expected number of writes in the workloads checked so far.
    writes: f64,
    found: Vec<Diagnostic>,
}

impl Lint<'_> {
    fn complain(&mut self, path: &[&str], words: impl Into<String>) {
        let complaint = self.tree.at(path).place.complain(words);
        self.found.push(complaint);
    }

    fn authority(&mut self) {
        let Scenario { revoke, equivocate, .. } = self.scenario;
        for (index, event) in revoke.iter().enumerate() {
            self.event(
                ["revoke", &index.to_string()],
                event.at,
                &[("by", &event.by), ("member", &event.member)],
            );
        }
        for (index, event) in equivocate.iter().enumerate() {
            let path = ["equivocate", &index.to_string()];
            self.event(path, event.at, &[("by", &event.by)]);
            event.sides.iter().for_each(|side| self.selector(side, &path));
            if event.sides.len() < 2 || event.document >= self.scenario.workload.documents {
                self.complain(&path, "a fork needs two or more sides and one of the workload's documents");
            }
            if !revoke.is_empty() {
                self.complain(&path, "one scenario cannot have both \"revoke\" and \"equivocate\"");
            }
        }
    }

    fn retention(&mut self) {
        let scenario = self.scenario;
        let Scenario { retention, erase, readmit, .. } = self.scenario;
        let mut documents = scenario.workload.documents;
        if let Some(retention) = retention {
            documents += retention.short_lived;
            self.keepers(retention, &retention.keepers, &["retention"]);
            if retention.expire.is_some() && retention.short_lived == 0 && retention.expire_prefix.is_none() {
                self.complain(
                    &["retention", "expire"],
                    "this needs \"expire_prefix\" or \"short_lived\" documents",
                );
            }
        }
        for (index, event) in erase.iter().enumerate() {
            let path = ["erase", &index.to_string()];
            self.event(path, event.at, &[("by", &event.by)]);
            if event.doc.is_some() && event.document.is_some() {
                self.complain(&path, "give either \"doc\" or \"document\"");
            } else if event.doc.is_none() && event.document.unwrap_or(0) >= documents {
                self.complain(&path, format!("the documents are numbered from 0 to {}", documents - 1));
            }
        }
        for (index, event) in readmit.iter().enumerate() {
            let path = ["readmit", &index.to_string()];
            self.selector(&event.on, &path);
            if !self.scenario.forgets() || event.at >= scenario.end() {
                self.complain(
                    &path,
                    "this needs \"retention\" or \"erase\", and must happen before the run ends",
                );
            }
        }
        if self.scenario.workload.mix.transfer > 0
            && (self.scenario.forgets()
                || self.scenario.has_prefixes()
                || !self.scenario.revoke.is_empty()
                || !self.scenario.equivocate.is_empty())
        {
            self.complain(
                &["workload", "mix", "transfer"],
                "transfers cannot be combined with retention, erase, revoke, equivocate or a prefix",
            );
        }
        if self.scenario.forgets()
            && (!self.scenario.equivocate.is_empty() || self.scenario.workload.races > 0)
        {
            let path = if retention.is_some() { "retention" } else { "erase" };
            self.complain(
                &[path],
                "a scenario that prunes or erases cannot have \"equivocate\" or \"races\"",
            );
        }
    }

    /// Checks the policy with the keepers that the table at `path` names.
    fn keepers(&mut self, retention: &Retention, keepers: &[Selector], path: &[&str]) {
        let key = [path, &["keepers"]].concat();
        keepers.iter().for_each(|keepers| self.selector(keepers, &key));
        let keepers = Vec::from_iter(keepers.iter().flat_map(|keepers| keepers.candidates(self.scenario)));
        let nodes = self.scenario.nodes();
        if keepers.iter().any(|keeper| nodes[*keeper].group.role == Role::Reader) {
            self.complain(&key, "a reader cannot be a keeper");
        }
        if let Err(error) = retention.policy(
            keepers
                .into_iter()
                .map(|keeper| AuthorKey(RandomSource::new(0).bytes(Purpose::Identity, keeper as u64, 0)))
                .collect(),
        ) {
            self.complain(path, error.to_string());
        }
    }

    fn commands(&mut self) {
        let scenario = self.scenario;
        for (index, command) in scenario.commands.iter().enumerate() {
            let path = ["command", &index.to_string()];
            self.one_node(path, "by", &command.by);
            if command.at >= self.scenario.end() {
                self.complain(&[path[0], path[1], "at"], "this must happen before the run ends");
            }
            match (&command.kind, &scenario.retention) {
                (CommandKind::SetKeepers { keepers }, Some(retention)) => {
                    self.keepers(retention, keepers, &path)
                }
                (CommandKind::SetKeepers { .. } | CommandKind::AcceptPrune, None) => {
                    self.complain(&path, "this needs \"retention\"");
                }
                (CommandKind::Discard | CommandKind::Dismiss, _) if !scenario.forgets() => {
                    self.complain(&path, "this needs \"retention\" or \"erase\"");
                }
                (CommandKind::Reissue, _) if !scenario.secret => {
                    self.complain(&path, "this needs \"secret\"")
                }
                (CommandKind::WriteOff { member }, _) => self.one_node(path, "member", member),
                _ => {}
            }
        }
    }

    fn event(&mut self, [kind, index]: [&str; 2], at: Span, nodes: &[(&str, &Selector)]) {
        if at.0 >= self.scenario.duration.0 {
            self.complain(&[kind, index, "at"], "this must happen before the end of the duration");
        }
        nodes.iter().for_each(|(key, node)| self.one_node([kind, index], key, node));
    }

    fn one_node(&mut self, [kind, index]: [&str; 2], key: &str, node: &Selector) {
        if node.candidates(self.scenario).len() != 1 {
            self.complain(&[kind, index, key], "name exactly one node, such as \"shop-0\"");
        }
    }

    fn fleet(&mut self) {
        let mut seen = BTreeSet::new();
        let twin = if self.has_twins() { "-twin" } else { "" };
        for (index, group) in self.scenario.groups.iter().enumerate() {
            let joins = group.joins;
            let index = index.to_string();
            let path = ["group", &index, "name"];
            let longest = format!("{}-{}{twin}", group.name, group.count.saturating_sub(1));
            if !seen.insert(group.name.as_str()) {
                self.complain(&path, format!("there are two groups called {:?}", group.name));
            }
            if joins.is_some_and(|at| at.0 >= self.scenario.duration.0) {
                self.complain(&["group", &index, "joins"], "nodes must join before the end of the duration");
            }
            if group.disk.capacity.is_some() && group.disk.kind == DiskKind::Memory {
                let words = "a memory disk has no capacity: use kind = \"redb\"";
                self.complain(&["group", &index, "disk", "capacity"], words);
            }
            if group.name == "all" || group.name.chars().any(|c| c.is_whitespace() || c == '|') {
                self.complain(
                    &path,
                    format!("{:?} is an invalid name: avoid \"all\", spaces and \"|\"", group.name),
                );
            } else if let Err(error) = Label::new(longest) {
                self.complain(&path, format!("this group gives invalid node names: {error}"));
            }
        }
        if self.scenario.duration.0 == 0 {
            self.complain(&["duration"], "the duration must be greater than zero");
        }
    }

    /// Returns true if a node may be cloned. A clone's name is the original's plus a suffix.
    fn has_twins(&self) -> bool {
        let is_asked = self.scenario.faults.iter().any(|fault| matches!(fault.kind, FaultKind::Clone));
        let random = self.scenario.random.as_ref();
        is_asked || random.is_some_and(|random| random.kinds.iter().any(|kind| kind == "clone"))
    }

    fn network(&mut self) {
        let behind_nat = self.scenario.behind_nat();
        if behind_nat.len() > 1 && !behind_nat.contains(&false) {
            self.complain(
                &["group", "0", "nat"],
                "every group is behind NAT, so no node can connect: add a hub without \"nat\"",
            );
        }
        if let Some(latency) = self.scenario.network.all.latency {
            self.latency(latency, &["network", "latency"]);
        }
        for (index, link) in self.scenario.network.links.iter().enumerate() {
            let index = index.to_string();
            self.selector(&link.from, &["network", "link", &index, "from"]);
            self.selector(&link.to, &["network", "link", &index, "to"]);
            if let Some(latency) = link.shape.latency {
                self.latency(latency, &["network", "link", &index, "latency"]);
            }
        }
        if let Topology::File { pairs, .. } = &self.scenario.topology {
            let nodes: BTreeSet<String> = self.scenario.nodes().into_iter().map(|node| node.name).collect();
            for name in pairs.iter().flat_map(|(a, b)| [a, b]) {
                if !nodes.contains(name) {
                    let words = format!("the file names {name:?}, which is not a node");
                    self.complain(&["topology", "path"], words);
                }
            }
        }
    }

    fn latency(&mut self, latency: Latency, path: &[&str]) {
        let wrong = match latency {
            Latency::Uniform { min, max } => min > max,
            Latency::Exponential { min, mean } => min > mean,
            Latency::Constant { .. } | Latency::Normal { .. } => false,
        };
        if wrong {
            self.complain(path, "\"min\" must not exceed \"max\" or \"mean\"");
        }
    }

    /// Checks that a selector names only known groups and nodes.
    fn selector(&mut self, selector: &Selector, path: &[&str]) {
        for name in &selector.of {
            if !self.known.contains(name) {
                let suggestion = suggestion(name, self.known.iter().map(String::as_str));
                let words =
                    format!("{name:?} selects no nodes: it is neither a group nor a node{suggestion}");
                self.complain(path, words);
            }
        }
    }

    fn fault(&mut self, index: usize, fault: &Fault) {
        let sides = fault.kind.loss_sides();
        let index = index.to_string();
        let path = |key| ["fault", index.as_str(), key];
        self.selector(&fault.on, &path("on"));
        self.times(fault, &index);
        match &fault.kind {
            FaultKind::Partition(partition) => self.partition(fault, partition, &index),
            _ if sides.is_some() => self.loss_sides(fault, sides.unwrap_or_default(), &path("sides")),
            FaultKind::Slow { latency } => self.latency(*latency, &path("latency")),
            FaultKind::Restore { age } if *age > fault.at => {
                self.complain(
                    &path("age"),
                    "this fault can never fire: the backup would be older than the run",
                );
            }
            FaultKind::ClockOffset { by } | FaultKind::ClockStep { by } if by.0 == 0 => {
                self.complain(&path("by"), "this fault can never fire: \"by\" is zero");
            }
            kind if kind.needs_disk() => self.needs_redb(fault, &index),
            kind if needs_links(kind) && self.scenario.nodes().len() < 2 => {
                self.complain(&path("kind"), "this fault can never fire: one node has no links");
            }
            _ => {}
        }
    }

    fn loss_sides(&mut self, fault: &Fault, sides: &[Selector], path: &[&str]) {
        sides.iter().for_each(|side| self.selector(side, path));
        if sides.len() != 2
            || overlap(&Vec::from_iter(sides.iter().map(|side| side.candidates(self.scenario))))
        {
            self.complain(path, "give two sides that share no node");
        } else if fault.on != Selector::all() {
            self.complain(path, "set either \"sides\" or \"on\"");
        }
    }

    fn times(&mut self, fault: &Fault, index: &str) {
        let path = |key| ["fault", index, key];
        let duration = self.scenario.duration;
        if fault.at >= duration {
            let words = format!("this fault can never fire: the duration ends at {duration}");
            self.complain(&path("at"), words);
        }
        if let Some(Until::At(until)) = fault.until
            && until <= fault.at
        {
            self.complain(&path("until"), "this fault can never fire: it stops before it begins");
        }
        if fault.lasts == Some(Span(0)) {
            self.complain(&path("for"), "this fault can never fire: \"for\" is zero");
        }
        if let Some(every) = fault.every {
            if every.0 == 0 || fault.lasts.is_some_and(|lasts| lasts >= every) {
                self.complain(&path("every"), "\"every\" must be longer than \"for\"");
            } else {
                let left = fault.stops(duration).0.saturating_sub(fault.at.0);
                self.check_repetitions(left.div_ceil(every.0), OCCURRENCES_MAX, &path("every"));
            }
            if fault.lasts.is_none() && fault.kind.lasts() {
                self.complain(&path("every"), "a repeating fault needs \"for\"");
            }
        } else if fault.lasts.is_none() && fault.until.is_none() && fault.kind.lasts() {
            self.complain(&path("at"), "this fault needs an end: set \"for\", or until = \"healed\"");
        }
        if fault.lasts.is_some() && !fault.kind.lasts() {
            let words = format!("{} is instantaneous: remove \"for\"", fault.kind.name());
            self.complain(&path("for"), words);
        }
    }

    /// Checks that a number of repetitions is within its limit.
    fn check_repetitions(&mut self, times: u64, most: usize, path: &[&str]) {
        if times > most as u64 {
            let words = format!("it would repeat {times} times (limit {most}): use a longer interval");
            self.complain(path, words);
        }
    }

    fn partition(&mut self, fault: &Fault, partition: &Partition, index: &str) {
        let path = |key| ["fault", index, key];
        if let Some(flap) = partition.flap {
            let turn = flap.cut.0.saturating_add(flap.whole.0).max(1);
            let longest =
                fault.occurrences(self.scenario.duration).first().map_or(0, |one| one.to.0 - one.from.0);
            self.check_repetitions(longest.div_ceil(turn), FLAPS_MAX, &path("flap"));
        }
        self.unused(fault, partition, index);
        let nodes = fault.on.candidates(self.scenario).len();
        for side in &partition.sides {
            self.selector(side, &path("sides"));
        }
        let sides: Vec<_> = partition.sides.iter().map(|side| side.candidates(self.scenario)).collect();
        let two = matches!(partition.shape, Shape::Halves | Shape::OneWay | Shape::Bridge);
        if two && !sides.is_empty() && sides.len() != 2 {
            self.complain(&path("sides"), "this shape has two sides");
        }
        if partition.shape != Shape::Bridge && overlap(&sides) {
            self.complain(&path("sides"), "a node is on two sides");
        }
        let least = match (partition.shape, partition.count) {
            (Shape::Ways, None) if sides.len() < 2 => {
                return self.complain(&path("shape"), "this shape needs \"count\" or \"sides\"");
            }
            (Shape::Isolate, None) if sides.is_empty() => {
                return self.complain(&path("shape"), "this shape needs \"count\" or \"sides\"");
            }
            (Shape::Ways, Some(count)) => count as usize,
            (Shape::Isolate, Some(count)) => count as usize + usize::from(fault.on.is_all()),
            (Shape::Bridge | Shape::SwizzleClog, _) => 3,
            (Shape::NonTransitive, _) => 4,
            _ => 2,
        };
        let reachable = if sides.is_empty() { nodes } else { self.scenario.nodes().len() };
        if reachable < least {
            let words = format!("this fault can never fire: it needs {least} nodes, but has {reachable}");
            self.complain(&path("shape"), words);
        }
    }

    /// Reports partition keys that have no effect, since the author probably expected one.
    fn unused(&mut self, fault: &Fault, partition: &Partition, index: &str) {
        let has_sides = !partition.sides.is_empty();
        let has_two = matches!(partition.shape, Shape::Halves | Shape::OneWay | Shape::Bridge);
        let is_swizzle = partition.shape == Shape::SwizzleClog;
        let count = partition.count.is_some();
        let flaps = partition.flap.is_some();
        let rows = [
            ("count", count && has_sides, "\"sides\" already selects the nodes"),
            ("count", count && !has_sides && has_two, "this shape has two sides"),
            ("on", !fault.on.is_all() && has_sides, "\"sides\" already selects the nodes"),
            ("flap", flaps && is_swizzle, "its nodes come back one by one"),
            ("heal_over", partition.heal_over.is_some() && is_swizzle, "its nodes come back one by one"),
            ("heal_over", partition.heal_over.is_some() && flaps, "a flapping link heals all at once"),
        ];
        for (key, _, why) in rows.into_iter().filter(|(_, is_unused, _)| *is_unused) {
            self.complain(&["fault", index, key], format!("{key:?} has no effect here: {why}"));
        }
    }

    fn needs_redb(&mut self, fault: &Fault, index: &str) {
        let nodes = self.scenario.nodes();
        let chosen = fault.on.candidates(self.scenario);
        let in_memory = |node: &&usize| nodes[**node].group.disk.kind == DiskKind::Memory;
        let without = chosen.iter().filter(in_memory).count();
        let words = if chosen.is_empty() {
            // Unknown names have already been reported.
            return;
        } else if without == chosen.len() {
            "this fault can never fire: these nodes have no disk (disk = { kind = \"memory\" })"
        } else if without > 0 && fault.on.take(chosen.len()) <= without {
            "this fault may never fire: the random choice may include only nodes without a disk (disk = { kind = \"memory\" })"
        } else {
            return;
        };
        self.complain(&["fault", index, "kind"], words);
    }

    fn random(&mut self) {
        let Some(random) = &self.scenario.random else { return };
        let needs_disk = |kind: &String| DISK_KINDS.contains(&kind.as_str());
        let has_disk = self.scenario.groups.iter().any(|group| group.disk.kind == DiskKind::Redb);
        if !has_disk && !random.kinds.is_empty() && random.kinds.iter().all(needs_disk) {
            let words = "none of these can ever fire: no node has a disk (disk = { kind = \"memory\" })";
            self.complain(&["random", "kinds"], words);
        }
    }

    fn expect(&mut self) {
        let expect = &self.scenario.expect;
        // `no_lost_writes = false` does not count as an expectation.
        let no_lost_writes = expect.no_lost_writes.filter(|wanted| *wanted);
        if self.scenario.application.is_empty()
            && (Expect { no_lost_writes, ..expect.clone() }) == Expect::default()
        {
            self.complain(
                &["expect"],
                "no expectations: set at least one, such as converges_within = \"30s\"",
            );
        }
        if expect.converges_within.is_some_and(|within| within > self.scenario.drain) {
            let words = format!("the run would end before this limit: drain is {}", self.scenario.drain);
            self.complain(&["expect", "converges_within"], words);
        }
    }
}

fn overlap(sides: &[Vec<usize>]) -> bool {
    let mut seen = BTreeSet::new();
    sides.iter().flatten().any(|node| !seen.insert(*node))
}

fn needs_links(kind: &FaultKind) -> bool {
    use FaultKind as Kind;
    matches!(
        kind,
        Kind::Loss { .. }
            | Kind::Burst { .. }
            | Kind::Duplicate { .. }
            | Kind::Reorder { .. }
            | Kind::Slow { .. }
            | Kind::Narrow { .. }
            | Kind::Corrupt { .. }
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_description_and_the_types_know_the_same_kinds_of_fault() {
        let text = include_str!("../../tests/every-fault.toml");
        let scenario = super::super::load_text("every-fault.toml", text, None);
        let scenario = scenario.unwrap_or_else(|found| panic!("{found:#?}")).scenario;
        let used: BTreeSet<_> = scenario.faults.iter().map(|fault| fault.kind.name()).collect();
        let known: BTreeSet<_> = super::super::FAULT_KINDS.iter().copied().collect();
        assert_eq!(used, known);
    }
}
