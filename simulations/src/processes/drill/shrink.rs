//! Shrinks a failing drill: searches for fewer steps that violate the same property.
//!
//! Each trial takes real time, so the search tries the likeliest reductions first and has a limit on trials.

use crate::scenario::drill::{Kind, Step};

/// Returns the shortest list found. `trial` returns the steps up to the violation, if it occurs.
pub(super) fn shrink(
    mut steps: Vec<Step>,
    mut trials: u32,
    mut trial: impl FnMut(&[Step]) -> Option<Vec<Step>>,
) -> Vec<Step> {
    let mut improve = |steps: &mut Vec<Step>, candidate: Vec<Step>| {
        if trials == 0 || candidate.len() >= steps.len() {
            return false;
        }
        trials -= 1;
        trial(&candidate).map(|shorter| *steps = shorter).is_some()
    };
    // Most violations need only the last round, or it and the settings and backups from before.
    let heals = Vec::from_iter((1..steps.len()).filter(|at| steps[at - 1].kind == Kind::Heal));
    let (earlier, last) = steps.split_at(heals.last().copied().unwrap_or(0));
    let is_setting = |step: &&Step| matches!(step.kind, Kind::Expire | Kind::Retain | Kind::Backup);
    let candidate = earlier.iter().filter(is_setting).chain(last).copied().collect();
    improve(&mut steps, candidate);

    let mut size = steps.len().div_ceil(2);
    while size > 0 {
        let mut at = 0;
        while at < steps.len() {
            let candidate = [&steps[..at], &steps[(at + size).min(steps.len())..]].concat();
            if !improve(&mut steps, candidate) {
                at += size;
            }
        }
        size /= 2;
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Span;

    #[test]
    fn only_the_needed_steps_remain_and_trials_are_limited() {
        let kinds = [Kind::Put, Kind::Rm, Kind::Heal, Kind::Set, Kind::Inc, Kind::Set, Kind::Undo];
        let steps = kinds.map(|kind| Step::new(kind, Span(0), 0)).to_vec();
        let run = |limit: u32| {
            let mut trials = 0;
            let shortest = shrink(steps.clone(), limit, |steps| {
                trials += 1;
                let has = |kind| steps.iter().any(|step: &Step| step.kind == kind);
                (has(Kind::Rm) && has(Kind::Undo)).then(|| steps.to_vec())
            });
            (Vec::from_iter(shortest.iter().map(|step| step.kind)), trials)
        };
        assert_eq!(run(100).0, [Kind::Rm, Kind::Undo]);
        assert_eq!(run(2), (kinds.to_vec(), 2));
    }
}
