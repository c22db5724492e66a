//! Tracks the scenario's faults during `starling lab run`: which are due, and which began while the command under test
//! ran.
//!
//! A fault that the command missed has not tested it, and is reported.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::processes::Clock;
use crate::processes::played::{Played, Target};
use crate::processes::timeline::Action;
use crate::record::coverage::Coverage;
use crate::scenario::Scenario;
use crate::scenario::formatting::time;
use crate::world::queue::Time;

pub(super) struct Schedule {
    clock: Clock,
    actions: VecDeque<(Time, Action)>,
    played: Played,
    /// The time at which each fault was first ended ahead of the schedule.
    interrupted: BTreeMap<usize, Time>,
    command_end: Time,
    /// The faults that have stopped a process or affected traffic.
    pub(super) fired: BTreeSet<usize>,
}

impl Schedule {
    pub(super) fn new(actions: Vec<(Time, Action)>) -> Self {
        Self {
            clock: Clock::start(),
            actions: actions.into(),
            played: Played::default(),
            interrupted: BTreeMap::new(),
            fired: BTreeSet::new(),
            command_end: Time::MAX,
        }
    }

    pub(super) fn start(&mut self) -> Clock {
        self.clock = Clock::start();
        self.clock
    }

    pub(super) fn next_time(&self) -> Option<Time> {
        self.actions.front().map(|(at, _)| *at)
    }

    /// Takes an action that the caller must play now.
    pub(super) fn take_due(&mut self) -> Option<Action> {
        let now = self.clock.now();
        self.next_time().filter(|at| *at <= now)?;
        self.actions.pop_front().map(|(_, action)| action).inspect(|action| self.played.note(action, now))
    }

    /// Records that a request has ended the faults of some targets.
    pub(super) fn interrupt(&mut self, matches: impl Fn(Target) -> bool) {
        let now = self.clock.now();
        for fault in self.played.end(now, |target, _| matches(target)) {
            self.interrupted.entry(fault).or_insert(now);
        }
    }

    pub(super) fn note_command_end(&mut self) {
        self.command_end = self.clock.now();
    }

    /// Ends the active faults, and drops the others.
    pub(super) fn stop(&mut self) {
        self.interrupt(|_| true);
        for fault in self.actions.drain(..).filter_map(|(_, action)| action.begins()) {
            self.interrupted.entry(fault).or_insert(self.clock.now());
        }
    }

    /// Returns what was played, and the reasons why that decides nothing.
    pub(super) fn judge(&mut self, scenario: &Scenario) -> (Coverage, Vec<String>) {
        const ADVICE: &str = "make the command wait for it, or set optional = true";
        let played = self.played.finish(self.clock.now());
        let has_met_random = played
            .iter()
            .any(|(fault, period)| *fault >= scenario.faults.len() && period.from_us <= self.command_end);
        let mut coverage = Coverage::new(scenario, played);
        let mut undecided = Vec::new();
        for (index, fault) in
            coverage.faults.iter().enumerate().filter(|(index, _)| !scenario.is_optional(*index))
        {
            let name = format!("[[fault]] {} ({})", index + 1, fault.kind);
            let due = time(fault.declared_from_us);
            let Some(first) = fault.actual.first() else {
                undecided.push(format!("{name} was due at {due}, and never began: {ADVICE}"));
                continue;
            };
            if first.from_us > self.command_end {
                coverage.warnings.push(format!("the command ended before {name} began at {due}: {ADVICE}"));
            } else if let Some(at) =
                self.interrupted.get(&index).filter(|at| Some(**at) < fault.declared_to_us)
            {
                let advice = "make the command wait for its end, or replace \"for\" with until = \"healed\"";
                coverage.warnings.push(format!("{name} was cut short at {}: {advice}", time(*at)));
            } else if !self.fired.contains(&index) {
                coverage.warnings.push(format!(
                    "{name} met no traffic or process: write during it, or set optional = true"
                ));
            }
        }
        if scenario.random.is_some() && !has_met_random {
            coverage.warnings.push(
                "the command met no fault of [random]: run it for longer, or lower \"duration\"".to_owned(),
            );
        }
        (coverage, undecided)
    }
}
