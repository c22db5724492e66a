//! What faults do: they begin, go on and end.

use std::collections::BTreeSet;

use super::faults::{PlannedFault, PlannedOccurrence, added};
use super::run::{Agenda, Run};
use super::strike::dies;
use crate::record::FaultSpan;
use crate::scenario::FaultKind;
use crate::world::process::Death;
use crate::world::queue::{SECOND, Time};

/// How long a process that dies for a moment stays down.
const DOWN: Time = SECOND;

/// A fault of a run, and what came of it so far.
pub(super) struct StagedFault {
    pub(super) kind: FaultKind,
    /// Whether the seed drew it.
    pub(super) drawn: bool,
    pub(super) occurrences: Vec<PlannedOccurrence>,
    /// How often it really did something.
    pub(super) fired: u64,
    /// How often a process that was to die inside a disk operation met none.
    pub(super) unmet: u64,
    /// When it was there, and at whom.
    pub(super) spans: Vec<FaultSpan>,
    /// What churn put down and did not start again yet: which of its times did, and the node.
    pub(super) churned: BTreeSet<(usize, usize)>,
}

impl From<PlannedFault> for StagedFault {
    fn from(PlannedFault { kind, drawn, occurrences }: PlannedFault) -> Self {
        Self { kind, drawn, occurrences, fired: 0, unmet: 0, spans: Vec::new(), churned: BTreeSet::new() }
    }
}

impl StagedFault {
    fn begin(&mut self, now: Time, nodes: &[usize]) {
        let nodes = nodes.iter().map(|node| *node as u32).collect();
        self.spans.push(FaultSpan { from_us: now, to_us: u64::MAX, nodes });
    }

    /// Ends one of its times; whether that had not ended before.
    fn end(&mut self, time: usize, now: Time) -> bool {
        let Some(span) = self.spans.get_mut(time).filter(|span| span.to_us == u64::MAX) else { return false };
        span.to_us = now;
        true
    }

    /// When one of its times is over: a process that dies stays down for a moment at least.
    fn over_at(&self, occurrence: &PlannedOccurrence) -> Time {
        let (from, to) = (occurrence.when.from.0, occurrence.when.to.0);
        if dies(&self.kind) { to.max(from + DOWN) } else { to }
    }

    /// Whether it keeps a node's process from running: it ended that before this moment, and is not over there.
    pub(super) fn holds_down(&self, node: usize, now: Time) -> bool {
        let lasts = |one: &PlannedOccurrence| one.when.from.0 < now && now < self.over_at(one);
        let mut struck = self.occurrences.iter().filter(|one| one.nodes.contains(&node));
        (dies(&self.kind) && struck.any(lasts)) || self.churned.iter().any(|(_, churned)| *churned == node)
    }

    /// Whether it is there, or was until this moment.
    pub(super) fn is_there(&self, now: Time) -> bool {
        self.spans.iter().any(|span| span.to_us >= now)
    }
}

impl Run<'_> {
    /// Puts every fault on the agenda.
    pub(super) fn plan_faults(&mut self) {
        for fault in 0..self.faults.len() {
            for time in 0..self.faults[fault].occurrences.len() {
                let occurrence = &self.faults[fault].occurrences[time];
                let (from, to) = (occurrence.when.from.0, self.faults[fault].over_at(occurrence));
                if let FaultKind::Restore { age } = self.faults[fault].kind {
                    self.put(from.saturating_sub(age.0), Agenda::Backup { fault, time });
                }
                self.put(from, Agenda::Begin { fault, time });
                self.put(to, Agenda::End { fault, time });
            }
        }
        for node in self.oracle.hostile.clone() {
            self.put(SECOND, Agenda::Hostile { fault: None, time: 0, node, round: 0 });
        }
    }

    /// Does what is due of a fault.
    pub(super) fn act(&mut self, due: Agenda) {
        match due {
            Agenda::Begin { fault, time } => self.begin_fault(fault, time),
            Agenda::End { fault, time } => self.end_fault(fault, time),
            Agenda::Backup { fault, time } => self.back_up(fault, time),
            Agenda::Cut { fault, time } => self.cut_now(fault, time),
            Agenda::Mend { fault, time } => self.mend_now(fault, time),
            Agenda::Release { fault, time, node } => self.let_out(fault, time, node),
            Agenda::Silence { fault, time, node } => self.silence_node(fault, time, node),
            Agenda::Hear { fault, time, node } => self.hear_node(fault, time, node),
            Agenda::Revoke(event) => self.revoke(event),
            Agenda::Equivocate(event) => self.equivocate(event),
            Agenda::Start(node) => self.start(node),
            Agenda::ChurnDown { fault, time, node, round } => self.churn_down(fault, time, node, round),
            Agenda::ChurnUp { fault, time, node, round } => self.churn_up(fault, time, node, round),
            Agenda::KillAnyway { fault, node } => self.kill_anyway(fault, node),
            Agenda::Hostile { fault, time, node, round } => self.hostile_act(fault, time, node, round),
            Agenda::Write(_)
            | Agenda::Race(_)
            | Agenda::Entries
            | Agenda::Sample
            | Agenda::Healed
            | Agenda::Idle
            | Agenda::Over => {}
        }
    }

    fn struck(&self, fault: usize, time: usize) -> Vec<usize> {
        self.faults[fault].occurrences[time].nodes.clone()
    }

    fn back_up(&mut self, fault: usize, time: usize) {
        for node in self.struck(fault, time) {
            if let Some(disk) = self.world.backup(node, (fault * 1_000 + time) as u64) {
                self.backups.insert((fault, time, node), disk);
            }
        }
    }

    fn begin_fault(&mut self, fault: usize, time: usize) {
        let nodes = self.struck(fault, time);
        self.probes.health.disturb();
        self.world.trace_note(fault, b"fault begins");
        self.faults[fault].begin(self.world.now(), &nodes);
        let kind = self.faults[fault].kind.clone();
        if let FaultKind::Partition(partition) = &kind {
            self.begin_partition(fault, time, partition);
        } else if let Some(added) = added(&kind) {
            let handle = self.world.add_to_links(fault, nodes, added);
            self.handles.insert((fault, time, usize::MAX), handle);
        } else {
            for node in nodes {
                self.strike(fault, time, node, &kind);
            }
        }
    }

    fn end_fault(&mut self, fault: usize, time: usize) {
        self.world.trace_note(fault, b"fault ends");
        let nodes = self.struck(fault, time);
        let kind = self.faults[fault].kind.clone();
        match &kind {
            FaultKind::Partition(partition) => self.end_partition(fault, time, partition),
            kind if added(kind).is_some() => {
                if let Some(handle) = self.handles.remove(&(fault, time, usize::MAX)) {
                    self.world.take_from_links(handle);
                }
            }
            kind => {
                for node in nodes {
                    self.relieve(fault, node, kind);
                }
            }
        }
        self.look_if_over(fault, time);
    }

    /// A fault whose time is up is over when nothing is left of it, neither a cut that heals in stages nor a process
    /// that churn still holds down: from then on everyone is to catch up.
    pub(super) fn look_if_over(&mut self, fault: usize, time: usize) {
        let now = self.world.now();
        let staged = &self.faults[fault];
        let is_left = match staged.kind {
            FaultKind::Partition(_) => {
                self.bands.iter().any(|band| band.fault == fault as u32 && band.to_us == u64::MAX)
            }
            FaultKind::Churn { .. } => staged.churned.iter().any(|(of, _)| *of == time),
            _ => false,
        };
        let is_over = now >= staged.occurrences[time].when.to.0 && !is_left;
        if is_over && self.faults[fault].end(time, now) && self.healed.is_none() {
            self.set_goal(now);
        }
    }

    /// Ends whatever is still there.
    pub(super) fn heal_faults(&mut self) {
        let handles: Vec<u64> = std::mem::take(&mut self.handles).into_values().collect();
        for handle in handles {
            self.world.mend(handle);
            self.world.take_from_links(handle);
        }
        let now = self.world.now();
        for band in &mut self.bands {
            band.to_us = band.to_us.min(now);
        }
        for fault in &mut self.faults {
            fault.churned.clear();
            for span in &mut fault.spans {
                span.to_us = span.to_us.min(now);
            }
        }
        self.harm.end_all(now);
        for node in 0..self.world.nodes().len() {
            self.world.resume(node);
            self.world.io_errors(node, None);
            self.world.fill_disk(node, None);
            if self.world.kill_pending(node) {
                self.world.end(node, Death::Unsynced);
            }
            if !self.world.node(node).runs() {
                self.harm.note(node, now);
                self.start(node);
            }
        }
    }
}
