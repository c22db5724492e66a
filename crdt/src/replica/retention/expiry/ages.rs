//! Measures document ages for expiry, in the keeper's running time, so that a wrong wall clock expires nothing early.
//!
//! A document's record names the commit of its last change. Each expiry rule samples the commit number over time,
//! starting when the keeper gets the rule. An age therefore counts from the rule's arrival at the earliest.

use std::collections::BTreeMap;
use std::time::Duration;

use minicbor::{Decode, Encode};

use crate::replica::retention::keeper::millis;
use crate::view::retention::renewal_interval;

/// Samples in a rule's age. A document can expire late by one interval between them.
const SAMPLES: u64 = 256;

/// A time in milliseconds, and the last commit by then.
pub(crate) type Sample = (u64, u64);

/// The rules by prefix.
#[derive(Default, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct Ages(#[n(0)] BTreeMap<String, Rule>);

#[derive(Default, Encode, Decode)]
struct Rule {
    #[n(0)]
    age: u64,
    #[n(1)]
    samples: Vec<Sample>,
}

impl Ages {
    /// Adopts the policy's ages. A rule starts again if it would otherwise delete documents sooner than the old policy: if
    /// its age is shorter, or it takes over from a rule with a longer one. A new rule starts with the `inherited` samples.
    pub(crate) fn set_rules(&mut self, ages: &BTreeMap<String, u64>, inherited: &[Sample]) {
        let (kept, removed) =
            std::mem::take(&mut self.0).into_iter().partition(|(prefix, _)| ages.contains_key(prefix));
        self.0 = kept;
        for (prefix, &age) in ages {
            let rule =
                self.0.entry(prefix.clone()).or_insert_with(|| Rule { age, samples: inherited.to_vec() });
            if age < rule.age || removed.iter().any(|(inner, old)| inner.starts_with(prefix) && age < old.age)
            {
                rule.samples.clear();
            }
            rule.age = age;
        }
    }

    /// Takes a sample where one is due. Returns, for each rule, the last commit that is as old as its age
    /// and the time in which a renewal may not have been recorded.
    ///
    /// A standby adds `lead` and two intervals for each keeper before it, so that normally only the first deletes.
    pub(crate) fn advance(&mut self, (clock, commit): Sample, rank: u64, lead: u64) -> BTreeMap<String, u64> {
        let mut old = BTreeMap::new();
        for (prefix, Rule { age, samples }) in &mut self.0 {
            let interval = *age / SAMPLES;
            if samples.last().is_none_or(|(at, _)| clock.saturating_sub(*at) > interval) {
                samples.push((clock, commit));
            }
            let unrecorded = millis(renewal_interval(Duration::from_millis(*age)));
            let limit = *age + unrecorded + (2 * interval + lead) * rank;
            if let Some(last) = samples.iter().rposition(|(at, _)| clock.saturating_sub(*at) >= limit) {
                samples.drain(..last);
                old.insert(prefix.clone(), samples[0].1);
            }
        }
        old
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the rules until `end`, with one commit each millisecond, and returns the last old commit of "a/".
    fn run(ages: &mut Ages, rules: &[(&str, u64)], times: std::ops::RangeInclusive<u64>) -> Option<u64> {
        ages.set_rules(&rules.iter().map(|(prefix, age)| ((*prefix).to_owned(), *age)).collect(), &[]);
        times.fold(None, |_, at| ages.advance((at, at), 0, 0).remove("a/"))
    }

    #[test]
    fn a_rule_starts_again_exactly_if_it_would_delete_sooner() {
        for (before, age, expected) in [
            (&[("a/", 96)][..], 96, Some(948)),
            (&[("a/", 96)], 112, Some(931)),
            (&[("a/", 96)], 80, None),
            (&[("b/", 500)], 96, None),
            (&[("a/", 96), ("a/x", 900)], 96, None),
            (&[("a/", 96), ("a/x", 10), ("b/", 1 << 40)], 96, Some(948)),
        ] {
            let mut ages = Ages::default();
            run(&mut ages, before, 0..=2_000);
            assert_eq!(run(&mut ages, &[("a/", age)], 2_001..=2_050), expected, "{before:?}");
        }
    }
}
