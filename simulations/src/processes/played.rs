//! Records when the faults of a run on real processes really began and ended.
//!
//! The report compares these periods with those that the scenario declares.

use super::timeline::Action;
use crate::record::coverage::Period;
use crate::world::queue::Time;

/// The object of an active fault.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    /// By the timeline's ID.
    Links(usize),
    Node(usize),
}

#[derive(Default)]
pub(super) struct Played {
    /// Each with its fault's index and its start.
    active: Vec<(Target, usize, Time)>,
    ended: Vec<(usize, Period)>,
}

impl Played {
    pub(super) fn note(&mut self, action: &Action, now: Time) {
        match action {
            Action::Cut { id, cut } => self.active.push((Target::Links(*id), cut.fault, now)),
            Action::Degrade { id, fault, .. } => self.active.push((Target::Links(*id), *fault, now)),
            Action::Down { fault, node, .. } => self.active.push((Target::Node(*node), *fault, now)),
            Action::Restore { id } => _ = self.end(now, |target, _| target == Target::Links(*id)),
            Action::Up { fault, node, .. } => {
                _ = self.end(now, |target, of| target == Target::Node(*node) && of == *fault)
            }
            Action::Write(_) | Action::Release { .. } => {}
        }
    }

    /// Ends the active faults that match, and returns their indexes.
    pub(super) fn end(&mut self, to_us: Time, matches: impl Fn(Target, usize) -> bool) -> Vec<usize> {
        let known = self.ended.len();
        let ended = self.active.extract_if(.., |(target, fault, _)| matches(*target, *fault));
        self.ended.extend(ended.map(|(_, fault, from_us)| (fault, Period { from_us, to_us })));
        self.ended[known..].iter().map(|(fault, _)| *fault).collect()
    }

    /// Ends all faults, and takes every period with its fault's index.
    pub(super) fn finish(&mut self, now: Time) -> Vec<(usize, Period)> {
        self.end(now, |_, _| true);
        std::mem::take(&mut self.ended)
    }
}
