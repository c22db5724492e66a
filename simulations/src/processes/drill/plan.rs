//! Plans the steps of a drill: the scenario's own actions, and random ones drawn from the seed.
//!
//! A drawn step is kept only if the whole plan stays possible. Upgrades from an earlier release, and the rounds of
//! `rounds.rs`, are added last.

use crate::scenario::drill::{self, Kind, Step};
use crate::scenario::rng::{Purpose, RandomSource, RandomStream};
use crate::scenario::{Role, Scenario, Span};

/// The kinds to draw from. Those that combine with most others appear twice.
const DRAWN: [Kind; 10] = [
    Kind::Revoke,
    Kind::Revoke,
    Kind::Reissue,
    Kind::Rotate,
    Kind::Restore,
    Kind::Restore,
    Kind::RollBack,
    Kind::Clone,
    Kind::Replace,
    Kind::Replace,
];

/// Draws per random action before it is left out, because the other steps make every draw impossible.
const ATTEMPTS_MAX: usize = 100;

/// The key of the random stream. Random faults use `1 << 40`.
const STREAM: u64 = 1 << 41;

/// Present if the hosts start on an earlier release.
#[derive(Clone, Copy)]
pub(super) struct Upgrade;

/// Every step, in order.
pub(super) fn steps(scenario: &Scenario, seed: u64, upgrade: Option<Upgrade>) -> Vec<Step> {
    let mut steps: Vec<Step> = drill::scripted(scenario).into_iter().map(|(_, step)| step).collect();
    let mut draws = RandomSource::new(seed).stream(Purpose::Fault, STREAM, 0);
    let actions = scenario.random.as_ref().map_or(0, |random| random.actions);
    let forgets = scenario.random.as_ref().is_some_and(|random| random.forgets);
    let forgetting = [Kind::Retain, Kind::Erase].into_iter().filter(|_| forgets).map(Some);
    for kind in std::iter::repeat_n(None, actions).chain(forgetting) {
        for _ in 0..ATTEMPTS_MAX {
            let mut more = [steps.clone(), draw(scenario, kind, &mut draws)].concat();
            more.sort_by_key(|step| step.at);
            if drill::first_impossible(scenario, &more).is_none() {
                steps = more;
                break;
            }
        }
    }
    if upgrade.is_some() && actions > 0 {
        (0..scenario.nodes().len()).for_each(|node| add_upgrade(&mut steps, node, scenario, &mut draws));
    }
    super::rounds::add(&mut steps, scenario, seed, upgrade);
    steps
}

/// One action, of a random kind unless one is given, after the backup or copy that it needs.
fn draw(scenario: &Scenario, kind: Option<Kind>, draws: &mut RandomStream) -> Vec<Step> {
    // An admin's statements are what a stale store can undo, so admins are chosen twice as often.
    let nodes = scenario.nodes();
    let admins = (0..nodes.len()).filter(|node| nodes[*node].group.role == Role::Admin);
    let hosts: Vec<usize> = (0..nodes.len()).chain(admins).collect();
    let [on, by] = [(); 2].map(|()| draws.pick(&hosts).copied().unwrap_or(0));
    let kind = kind.or_else(|| draws.pick(&DRAWN).copied()).unwrap_or(Kind::Rotate);
    // An early retention leaves time for several prunes.
    let latest = scenario.duration.0 / if kind == Kind::Retain { 4 } else { 1 };
    let at = Span(draws.below(latest));
    let has_option = draws.below(2) == 0;
    let step = Step {
        by,
        rotates: has_option && kind.source().is_some(),
        is_spare: has_option && kind == Kind::Replace,
        is_drawn: true,
        ..Step::new(kind, at, if kind.has_host() { on } else { by })
    };
    // An early backup leaves room for other actions before the restore.
    let source =
        kind.source().map(|kind| Step { kind, at: Span(draws.below(at.0 / 4)), rotates: false, ..step });
    source.into_iter().chain([step]).collect()
}

/// Upgrades a host at a random time, but before any procedure runs on it: those of the old release are not under test.
/// Its backups may still be old. The upgrade also precedes any erasure, which needs the space's level to have risen.
fn add_upgrade(steps: &mut Vec<Step>, node: usize, scenario: &Scenario, draws: &mut RandomStream) {
    if steps.iter().any(|step| (step.kind, step.on) == (Kind::Upgrade, node)) {
        return;
    }
    let needs_it = |step: &&Step| {
        step.on == node && !matches!(step.kind, Kind::Backup | Kind::Copy)
            || step.by == node && step.kind.uses_member()
            || step.kind == Kind::Erase
    };
    let at = Span(draws.below(steps.iter().find(needs_it).map_or(scenario.duration, |step| step.at).0));
    let step = Step { is_drawn: true, ..Step::new(Kind::Upgrade, at, node) };
    steps.insert(steps.partition_point(|step| step.at < at), step);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::scenario::load_text;

    #[test]
    fn seeds_give_repeatable_possible_plans_with_every_kind_of_action() {
        let loaded = load_text("t", "extends = 'random-drill'", None).expect("it loads");
        let scenario = &loaded.scenario;
        let mut kinds = BTreeSet::new();
        for seed in 1..=50 {
            let plan = steps(scenario, seed, Some(Upgrade));
            assert_eq!(plan, steps(scenario, seed, Some(Upgrade)));
            assert_eq!(drill::first_impossible(scenario, &plan), None, "seed {seed}");
            assert_eq!(plan.iter().filter(|step| DRAWN.contains(&step.kind)).count(), 5, "seed {seed}");
            kinds.extend(plan.iter().map(|step| step.kind));
        }
        assert_eq!(kinds.len(), 10, "{kinds:?}");
    }

    #[test]
    fn every_host_is_upgraded_before_an_erasure() {
        let loaded = load_text("t", "extends = 'retention-drill'", None).expect("it loads");
        for seed in (1..=50).chain([667_317_292]) {
            let plan = steps(&loaded.scenario, seed, Some(Upgrade));
            let erasure = plan.iter().position(|step| step.kind == Kind::Erase).expect("the plan erases");
            let upgrades = plan[..erasure].iter().filter(|step| step.kind == Kind::Upgrade).count();
            assert_eq!(upgrades, loaded.scenario.nodes().len(), "seed {seed}");
        }
    }
}
