//! Generates random rounds of writes and partitions for a drill.
//!
//! A round writes with all hosts connected, isolates some, writes on both sides, and heals. It keeps to one document
//! and a few commands, so that they meet in ways that an even mix would rarely produce.
//!
//! Those commands are its *mix*. In a *long* round, the partition lasts until the main side has pruned (`Outlast`), so
//! that the isolated side's edits become overdue. A round is *mixed* while one host still runs the earlier release. It
//! has only writes and a short partition, because that release's procedures are not under test. `Rules` tracks the plan
//! so far, and rejects steps that are impossible.
//!
//! Repeating an element in a list makes it more likely to be drawn.

use super::plan::Upgrade;
use crate::scenario::drill::Kind::{
    Batch, Edit, Import, Inc, Insert, Patch, Put, Resolve, Revert, RevertPrefix, Rm, Set, SetAlways, Splice,
    Undo,
};
use crate::scenario::drill::{Arrival, DOCUMENTS, Kind, Rules, State, Step};
use crate::scenario::rng::{Purpose, RandomSource, RandomStream};
use crate::scenario::{Scenario, Span};

/// The key of the random stream. Random actions use `1 << 41`.
const STREAM: u64 = 1 << 42;

/// The sets of writes from which a round draws.
const MIXES: [&[Kind]; 8] = [
    &[Inc, Inc, Rm],
    &[Inc, Inc, Patch, Undo],
    &[Inc, Batch, Undo, Undo],
    &[Inc, Set, Patch, Undo],
    &[Set, Set, Set, SetAlways, Undo],
    &[Insert, Insert, Patch, Splice, Undo],
    &[Put, Import, Rm, Insert, Undo, Revert, RevertPrefix],
    &[Put, Set, Patch, Edit, Edit, Inc, Insert, Splice, Rm, Batch, Import, Resolve, Undo, Revert],
];

/// Other actions, which a round takes before or during its partition.
const OTHERS: [Kind; 18] = [
    Kind::Revoke,
    Kind::Revoke,
    Kind::Reissue,
    Kind::Rotate,
    Kind::RotateAdmin,
    Kind::Grant,
    Kind::WriteOff,
    Kind::Invite,
    Kind::Expire,
    Kind::RetentionOff,
    Kind::Erase,
    Kind::Erase,
    Kind::Leave,
    Kind::Maintain,
    Kind::Register,
    Kind::Renew,
    Kind::UndoAuthor,
    Kind::Apply,
];

const ARRIVALS: [Arrival; 6] =
    [Arrival::Nothing, Arrival::Write, Arrival::Write, Arrival::Confirm, Arrival::Wait, Arrival::Leave];

/// Draws of an action's hosts before it is left out.
const ATTEMPTS_MAX: usize = 20;

struct Rounds<'a> {
    steps: &'a mut Vec<Step>,
    rules: Rules,
    draws: RandomStream,
    at: Span,
    hubs: Vec<usize>,
    hosts: usize,
    space: usize,
    document: usize,
    /// The host that still runs the earlier release.
    old: Option<usize>,
    has_two_keepers: bool,
}

/// Appends the rounds to `steps`.
pub(super) fn add(steps: &mut Vec<Step>, scenario: &Scenario, seed: u64, upgrade: Option<Upgrade>) {
    if scenario.rounds == 0 {
        return;
    }
    let mut rules = Rules::new(scenario);
    let behind_nat = scenario.behind_nat();
    steps.retain(|step| rules.take(step).is_ok());
    let hosts = behind_nat.len();
    let hubs = Vec::from_iter((0..behind_nat.len()).filter(|host| !behind_nat[*host]));
    let spaces = 1 + if scenario.sites { hosts - hubs.len() } else { 0 };
    let draws = RandomSource::new(seed).stream(Purpose::Fault, STREAM, 0);
    // Rounds run beside the workload, if there is one.
    let at = if scenario.workload.rate > 0.0 {
        steps.last().map_or(Span(0), |last| last.at)
    } else {
        scenario.duration
    };
    let mut rounds = Rounds {
        steps,
        rules,
        draws,
        at,
        hubs,
        hosts,
        space: 0,
        document: 0,
        old: upgrade.map(|_| hosts - 1),
        has_two_keepers: scenario.two_keepers,
    };
    rounds.replace_stolen();
    for host in (0..hosts - 1).filter(|_| upgrade.is_some()) {
        rounds.push(Kind::Upgrade, &[host]);
    }
    for round in 0..scenario.rounds {
        if let Some(old) = rounds.old.take_if(|_| 3 * round >= scenario.rounds) {
            rounds.push(Kind::Upgrade, &[old]);
        }
        // Followers watch the shared space, so it gets at least half of the rounds.
        rounds.space = (rounds.draws.below(2) * rounds.draws.below(spaces as u64)) as usize;
        rounds.document = rounds.draws.below(DOCUMENTS as u64) as usize;
        rounds.round();
    }
}

impl Rounds<'_> {
    fn round(&mut self) {
        let all = self.rules.hosts(self.space);
        let is_mixed = self.old.is_some();
        let mix = self.pick(&MIXES);
        let state = self.pick(&[
            State::Apart,
            State::Apart,
            State::Apart,
            State::Behind,
            State::Restored,
            State::Empty,
        ]);
        let state =
            if is_mixed || (self.has_two_keepers && state == State::Empty) { State::Apart } else { state };
        let on = self.pick(&all);
        let is_long = !is_mixed && (self.has_two_keepers || self.draws.below(2) == 0);
        if !is_mixed && self.draws.below(10) == 0 {
            let with = Some(self.pick(&all));
            self.push_with(Kind::Wipe, &all, |step| Step { with, ..step });
        }
        if state == State::Restored {
            self.push(Kind::Backup, &[on]);
        }
        // The keepers are the member that sets the policy and the first other hub.
        let partner = self.hubs.iter().copied().find(|hub| self.has_two_keepers && *hub != on);
        if is_long && self.has_two_keepers {
            self.push(Kind::Expire, &[on]);
        } else if is_long {
            // An isolated keeper holds up pruning, so that none of its edits becomes overdue.
            let spared = (self.draws.below(4) > 0).then_some(on);
            let keepers = Vec::from_iter(self.hubs.iter().copied().filter(|hub| Some(*hub) != spared));
            self.push_with(Kind::Expire, &keepers, |step| Step { with: spared, ..step });
            self.push(Kind::Renew, &all);
        }
        self.write(mix, &all, 5);
        if !is_mixed && self.draws.below(3) == 0 {
            let kind = self.pick(&OTHERS);
            self.push(kind, &all);
            self.replace_stolen();
        }
        let with = Some(self.pick(&self.hubs.clone())).filter(|hub| {
            *hub != on && Some(*hub) != partner && state == State::Apart && self.draws.below(3) == 0
        });
        if !self.push_with(Kind::Isolate, &[on], |step| Step { state, with, ..step }) {
            return;
        }
        let (isolated, main): (Vec<usize>, Vec<usize>) =
            all.iter().partition(|host| **host == on || Some(**host) == with);
        if self.has_two_keepers && !is_mixed {
            self.write(&[Inc], &main, 2);
            self.write(&[Inc], &isolated, 2);
        }
        self.write(mix, &main, 2);
        self.write(mix, &isolated, 4);
        if mix.contains(&Undo) {
            self.push(Undo, &isolated);
        }
        if !is_mixed && self.draws.below(3) > 0 {
            let kind = self.pick(&OTHERS);
            let side = self.pick(&[&isolated, &isolated, &main]);
            let by = self.pick(side);
            // Operators mostly act on the host that has gone missing.
            let targets = if *side == main && self.draws.below(4) > 0 { &isolated } else { &all };
            match kind.uses_member() {
                true => self.push_with(kind, targets, |step| Step {
                    by,
                    on: if kind.has_host() { step.on } else { by },
                    ..step
                }),
                false => self.push(kind, &[by]),
            };
            self.write(mix, &all, 1);
        }
        if is_long {
            self.push(Kind::Outlast, &all);
        }
        let then = match is_mixed {
            true => Arrival::Nothing,
            false => self.pick(&ARRIVALS),
        };
        self.push_with(Kind::Heal, &all, |step| Step { then, ..step });
        // The edits that have just returned must be as good as any others.
        self.write(mix, &all, 1);
        self.replace_stolen();
    }

    /// Adds at least one write, and at most `most`.
    fn write(&mut self, mix: &[Kind], hosts: &[usize], most: u64) {
        for _ in 0..=self.draws.below(most) {
            let kind = self.pick(mix);
            self.push(kind, hosts);
        }
    }

    fn replace_stolen(&mut self) {
        let members = self.rules.members();
        for host in (0..self.hosts).filter(|host| !members.contains(host)) {
            self.push(Kind::Replace, &[host]);
        }
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.draws.below(items.len() as u64) as usize]
    }

    fn push(&mut self, kind: Kind, hosts: &[usize]) -> bool {
        self.push_with(kind, hosts, |step| step)
    }

    /// Adds an action on one of `hosts`, if it is possible.
    fn push_with(&mut self, kind: Kind, hosts: &[usize], change: impl Fn(Step) -> Step) -> bool {
        (0..ATTEMPTS_MAX).filter(|_| !hosts.is_empty()).any(|_| {
            let on = self.pick(hosts);
            let by = self.pick(&self.rules.members());
            let step = change(Step {
                by: if kind.has_host() { by } else { on },
                is_drawn: true,
                space: if kind == Kind::Upgrade { 0 } else { self.space },
                document: self.document,
                choice: self.draws.next(),
                ..Step::new(kind, self.at, on)
            });
            self.rules.take(&step).map(|()| self.steps.push(step)).is_ok()
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::scenario::load_text;

    #[test]
    fn seeds_run_every_command_connected_and_on_a_host_in_each_state() {
        for name in ["fleet-drill", "sites-drill"] {
            let loaded = load_text("t", &format!("extends = '{name}'"), None).expect("it loads");
            let mut found = BTreeSet::new();
            for seed in 1..=2_000 {
                let mut steps = Vec::new();
                let mut isolation = None;
                add(&mut steps, &loaded.scenario, seed, None);
                for step in steps {
                    let host = if step.kind.uses_member() { step.by } else { step.on };
                    found
                        .insert((step.kind, isolation.filter(|(on, _)| *on == host).map(|(_, state)| state)));
                    isolation = match step.kind {
                        Kind::Isolate => Some((step.on, step.state)),
                        Kind::Heal => None,
                        _ => isolation,
                    };
                }
            }
            let states =
                [None, Some(State::Apart), Some(State::Behind), Some(State::Restored), Some(State::Empty)];
            for kind in MIXES.concat().into_iter().chain(OTHERS) {
                for state in states {
                    assert!(
                        found.contains(&(kind, state)),
                        "{name} never runs {kind:?} on a host that is {state:?}"
                    );
                }
            }
        }
    }
}
