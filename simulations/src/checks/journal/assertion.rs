//! Checks one `[[assert]]` table against what its nodes show.
//!
//! It schedules nothing, so that it cannot change a run. A node's state is judged once time has moved on: a window in
//! which nothing changes is still checked, and a count never sees half of a step.

use std::collections::{BTreeMap, BTreeSet};

use starling_api::filter::Filter;

use super::Version;
use super::absences::Absences;
use super::writes::Gaps;
use crate::record::data::{Checked, Failure, display};
use crate::scenario::Scenario;
use crate::scenario::application::{Assertion, When};
use crate::scenario::formatting::time;
use crate::world::queue::Time;

pub(super) struct Check {
    assertion: Assertion,
    filter: Option<Filter>,
    nodes: BTreeMap<usize, Node>,
    /// The names under the prefix on each node. Its window is the assertion's.
    names: Absences,
    /// The nodes whose state has not been judged since it changed.
    changed: BTreeSet<usize>,
    checks: u64,
    /// True once a document has had the field to add up.
    has_term: bool,
    /// The names that it has met in its window.
    documents: BTreeSet<String>,
    entries: BTreeSet<String>,
    error: Option<String>,
    failure: Option<Failed>,
}

#[derive(Default)]
struct Node {
    is_running: bool,
    is_checked: bool,
    /// The values that it began to show before the window.
    unjudged: BTreeMap<String, Tested>,
    /// Each name's part of the sum.
    terms: BTreeMap<String, f64>,
}

struct Tested {
    is_entry: bool,
    /// The version if it does not match, or the filter's error.
    mismatch: Result<Option<Version>, String>,
}

/// The first failure.
struct Failed {
    at: Time,
    node: usize,
    what: Wrong,
}

enum Wrong {
    Value(Version),
    Count(u64),
    Sum(f64),
}

impl Check {
    pub(super) fn new(assertion: &Assertion, scenario: &Scenario) -> Self {
        let mut names = Absences::default();
        // The time of the end is not known yet.
        let from = if assertion.when == When::End { Time::MAX } else { assertion.from.unwrap_or_default().0 };
        names.window = from..assertion.until.map_or(Time::MAX, |until| until.0);
        Self {
            assertion: assertion.clone(),
            // Lint has refused the filters that do not parse.
            filter: assertion.holds.as_ref().and_then(|holds| Filter::parse(holds).ok()),
            nodes: assertion
                .on
                .candidates(scenario)
                .into_iter()
                .map(|node| (node, Node::default()))
                .collect(),
            names,
            changed: BTreeSet::new(),
            checks: 0,
            has_term: false,
            documents: BTreeSet::new(),
            entries: BTreeSet::new(),
            error: None,
            failure: None,
        }
    }

    pub(super) fn covers(&self, name: &str) -> bool {
        name.starts_with(&self.assertion.prefix)
    }

    /// Returns the state of a node that is checked. `all` includes clones, which no selector can name.
    fn change(&mut self, node: usize) -> Option<&mut Node> {
        if !self.assertion.on.is_all() && !self.nodes.contains_key(&node) {
            return None;
        }
        self.changed.insert(node);
        Some(self.nodes.entry(node).or_default())
    }

    pub(super) fn resume(&mut self, at: Time, node: usize) {
        let Some(state) = self.change(node) else { return };
        state.is_running = true;
        self.names.resume(at, node);
    }

    pub(super) fn suspend(&mut self, at: Time, node: usize) {
        let Some(state) = self.change(node) else { return };
        state.is_running = false;
        self.names.suspend(at, node);
    }

    pub(super) fn forget(&mut self, node: usize) {
        let Some(state) = self.change(node) else { return };
        state.unjudged.clear();
        state.terms.clear();
        self.names.forget(node);
    }

    pub(super) fn shown(&mut self, at: Time, node: usize, version: &Version) {
        let name = &version.name;
        let is_entry = version.heads.is_empty();
        let is_included = !is_entry || self.assertion.entries;
        if is_included && version.value.is_some() {
            self.names.expect(name, 0..Time::MAX);
        }
        let term = self.term(version).filter(|_| is_included);
        let Some(state) = self.change(node) else { return };
        state.unjudged.remove(name);
        match term {
            Some(term) => state.terms.insert(name.clone(), term),
            None => state.terms.remove(name),
        };
        let Some(value) = &version.value else { return self.names.remove(at, node, name) };
        if is_included {
            self.names.insert(at, node, name);
        }
        let filter = self.filter.as_ref().filter(|_| is_included);
        let matches = filter.map_or(Ok(true), |filter| filter.matches(name, value));
        let mismatch =
            matches.map(|holds| (!holds).then(|| version.clone())).map_err(|problem| problem.detail);
        let tested = Tested { is_entry, mismatch };
        if self.names.window.contains(&at) {
            self.judge_value(at, node, name.clone(), tested);
        } else {
            self.nodes.entry(node).or_default().unjudged.insert(name.clone(), tested);
        }
    }

    /// A version's part of the sum.
    fn term(&mut self, Version { name, value, .. }: &Version) -> Option<f64> {
        let pointer = self.assertion.sum.as_ref()?;
        let field = value.as_ref()?.pointer(pointer)?;
        let term = field.get("$counter").unwrap_or(field).as_f64();
        if term.is_none() {
            self.error = Some(format!(
                "the assertion {:?} cannot add {name} {pointer}, which is no number",
                self.assertion.name
            ));
        }
        self.has_term |= term.is_some();
        term
    }

    /// Judges the state that the nodes had from `since` until just before `now`.
    pub(super) fn advance(&mut self, since: Time, now: Time) {
        let at = since.max(self.names.window.start);
        if at < now.min(self.names.window.end) {
            for node in std::mem::take(&mut self.changed) {
                self.judge_node(at, node);
            }
        }
    }

    /// Judges the final state.
    pub(super) fn end(&mut self, at: Time) {
        if self.assertion.when == When::End {
            self.names.window.start = at;
        }
        self.advance(at, at + 1);
    }

    fn judge_node(&mut self, at: Time, node: usize) {
        let Some(state) = self.nodes.get_mut(&node).filter(|state| state.is_running) else { return };
        state.is_checked = true;
        // An empty sum of floats is -0.
        let sum = state.terms.values().sum::<f64>() + 0.0;
        // Binary fractions must not make 0.1 and 0.2 more than 0.3.
        let sum = if sum.fract() == 0.0 { sum } else { (sum * 1e9).round() / 1e9 + 0.0 };
        for (name, tested) in std::mem::take(&mut state.unjudged) {
            self.judge_value(at, node, name, tested);
        }
        if let Some(allowed) = self.assertion.sums() {
            self.checks += 1;
            if !allowed.contains(&sum) {
                self.failure.get_or_insert(Failed { at, node, what: Wrong::Sum(sum) });
            }
        }
        let Some(allowed) = self.assertion.counts() else { return };
        self.checks += 1;
        let count = self.names.count(node);
        if !allowed.contains(&count) {
            self.failure.get_or_insert(Failed { at, node, what: Wrong::Count(count) });
        }
    }

    fn judge_value(&mut self, at: Time, node: usize, name: String, Tested { is_entry, mismatch }: Tested) {
        if is_entry { &mut self.entries } else { &mut self.documents }.insert(name);
        self.checks += u64::from(self.filter.is_some() && (!is_entry || self.assertion.entries));
        match mismatch {
            Ok(None) => {}
            Ok(Some(version)) => {
                _ = self.failure.get_or_insert(Failed { at, node, what: Wrong::Value(version) })
            }
            Err(error) => self.error = Some(error),
        }
    }

    pub(super) fn failed_version(&self) -> Option<&Version> {
        match &self.failure.as_ref()?.what {
            Wrong::Value(version) => Some(version),
            Wrong::Count(_) | Wrong::Sum(_) => None,
        }
    }

    /// Adds what it declares and did not check in a run that ended at `end`.
    pub(super) fn add_gaps(&self, end: Time, gaps: &mut Gaps) {
        let Assertion { name, until, optional, entries, .. } = &self.assertion;
        gaps.undecided.extend(self.error.clone());
        let (list, gap) = if *optional || self.failure.is_some() {
            return;
        } else if self.checks == 0 && !self.nodes.values().any(|node| node.is_checked) {
            (&mut gaps.undecided, "met no running node (hostile and revoked ones are not checked): correct its \"on\", \"from\" or \"until\"".to_owned())
        } else if !entries && self.documents.is_empty() && !self.entries.is_empty() {
            (&mut gaps.undecided, "found no document to check: add entries = true".to_owned())
        } else if self.assertion.sum.is_some() && !self.has_term {
            (&mut gaps.undecided, "found nothing to add up: correct its \"prefix\" or \"sum\"".to_owned())
        } else if self.checks == 0 {
            let advice = "correct its \"prefix\" or \"when\", require one with count_min = 1";
            (&mut gaps.undecided, format!("found no document to check: {advice}"))
        } else if until.is_some_and(|until| until.0 > end) {
            (
                &mut gaps.warnings,
                format!("was checked only until the run ended at {}: lower \"until\"", time(end)),
            )
        } else {
            return;
        };
        list.push(format!("the assertion {name:?} {gap}, or set optional = true"));
    }

    /// Its result so far, without the writes that led to a failure.
    pub(super) fn so_far(&self) -> Checked {
        let describe = |at_us, node, version: &Version| Failure {
            at_us,
            node: node as u32,
            document: version.name.clone(),
            value: display(version.value.as_ref()),
            ..Failure::default()
        };
        Checked {
            name: self.assertion.name.clone(),
            holds: self.assertion.condition(),
            scope: self.assertion.scope(),
            checks: self.checks,
            failure: self.failure(describe),
            ..Checked::default()
        }
    }

    /// Its first failure. `describe` finds the writes behind a version that failed.
    fn failure(&self, describe: impl Fn(Time, usize, &Version) -> Failure) -> Option<Failure> {
        let Failed { at, node, what } = self.failure.as_ref()?;
        let document = self.assertion.prefix.clone();
        let of_all = Failure { at_us: *at, node: *node as u32, document, ..Failure::default() };
        Some(match what {
            Wrong::Value(version) => describe(*at, *node, version),
            Wrong::Count(count) => Failure { value: count.to_string(), is_count: true, ..of_all },
            Wrong::Sum(sum) => Failure { value: sum.to_string(), is_sum: true, ..of_all },
        })
    }

    /// Its result. `describe` is as for [`Self::failure`].
    pub(super) fn finish(self, end: Time, describe: impl Fn(Time, usize, &Version) -> Failure) -> Checked {
        let failure = self.failure(describe);
        let Self { assertion, checks, .. } = self;
        let met = self.entries.len() as u64;
        let entries = if assertion.entries { met } else { 0 };
        let unchecked = self.nodes.iter().filter(|(_, state)| !state.is_checked);
        Checked {
            holds: assertion.condition(),
            scope: assertion.scope(),
            checks,
            documents: self.documents.len() as u64,
            entries,
            entries_skipped: met - entries,
            absent: self.names.finish(end + 1).into_iter().next().filter(|_| assertion.holds.is_some()),
            unchecked_nodes: unchecked.map(|(node, _)| *node as u32).collect(),
            failure,
            name: assertion.name,
        }
    }
}
