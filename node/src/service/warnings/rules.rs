//! Warnings about a space's validation rules.

use starling_api::status::Warning;
use starling_api::warning::{BROKEN_RULE, INVALID_PATTERN};

use super::SpaceSnapshot;

pub(super) fn warnings(space: &SpaceSnapshot) -> Vec<Warning> {
    let name = &space.report.name;
    let patterns = space.invalid_patterns.iter();
    let mut warnings =
        Vec::from_iter(patterns.map(|text| INVALID_PATTERN.warn(format!("in {name:?}, {text}"))));
    warnings.extend(broken(space));
    warnings
}

fn broken(space: &SpaceSnapshot) -> Option<Warning> {
    let (count, first) = &space.breaking_rules;
    if first.is_empty() {
        return None;
    }
    let mut names = Vec::from_iter(first.iter().map(|name| format!("{name:?}"))).join(", ");
    if *count > first.len() {
        names += &format!(" and {} more", count - first.len());
    }
    Some(BROKEN_RULE.warn(format!("documents that break a rule in {:?}: {names}", space.report.name)))
}
