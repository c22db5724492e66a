//! The journal: tracks the user's own documents through a run, and checks the scenario's `[[assert]]` tables on them.
//!
//! It also plans the scenario's `[[write]]` tables, and records what happened to the data for the report. Simulated
//! runs and runs on real processes share it.
//!
//! A *timeline* is the sequence of values that each node showed of one document. The scenario's *own* data and writes
//! are those that its file lists, as opposed to the random workload. A run is *undecided* if nothing failed but it did
//! not test all that it declares.

mod absences;
mod assertion;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use sha2::{Digest, Sha256};
use starling_api::filter::Filter;

use self::absences::Absences;
use self::assertion::Check;
use self::writes::Tallies;
pub(crate) use self::writes::{OwnWrite, plan, write_deadline};
use crate::checks::expectations::at_most;
use crate::checks::expectations::not_as_expected;
use crate::record::coverage::Coverage;
use crate::record::data::{
    Checked, Conflict, Data, Failure, Fates, Final, Stale, Step, Timeline, cut, display,
};
use crate::record::{RunRecord, Verdict, Violation};
use crate::scenario::{Expect, Scenario};
use crate::world::founding::document_name;
use crate::world::queue::Time;

/// The start of the name of an assertion's violation.
pub(crate) const ASSERTION: &str = "assertion ";
/// Most final documents, and most conflicts, that a record lists.
const LISTED_MAX: usize = 100;
/// Most writes that a failed assertion lists.
const WRITES_LISTED_MAX: usize = 30;
/// Most nodes in a timeline.
const TIMELINE_NODES_MAX: usize = 24;
/// Most values that are kept of one document, and of all.
const TIMELINE_VALUES_MAX: usize = 2_000;
const VALUES_MAX: usize = 200_000;

/// A document or an expiring entry, as one node shows it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Version {
    pub(crate) name: String,
    /// In hex. An entry has none.
    pub(crate) heads: Vec<String>,
    /// `None` if it is absent or deleted.
    pub(crate) value: Option<Value>,
}

#[derive(Default)]
pub(crate) struct Journal {
    checks: Vec<Check>,
    expect: Expect,
    /// The time of the last observation.
    now: Time,
    /// The nodes that have shown all that they have, and those that cannot be read at present.
    started: BTreeSet<usize>,
    paused: BTreeSet<usize>,
    entries: Absences,
    /// Hashes the final documents, unless random writes make them differ for every seed.
    outcome: Option<Sha256>,
    /// For each change of the scenario's writes: whether it has `wins`, and its planned time.
    precedences: BTreeMap<String, (bool, Time)>,
    /// The document that the fleet has although the workload never writes it.
    unused: Option<String>,
    /// A timeline has every node whose index is a multiple of this.
    stride: usize,
    timelines: BTreeMap<String, Timeline>,
    values: usize,
    /// The acknowledged writes of each document, with their heads.
    written: BTreeMap<String, Vec<(Step, Vec<String>)>>,
    tables: Tallies,
    /// The number of final documents that changed. They are listed first.
    changed_listed: usize,
    /// Reasons that make the run undecided.
    errors: BTreeSet<String>,
    data: Data,
}

impl Journal {
    pub(crate) fn new(scenario: &Scenario, writes: &[OwnWrite]) -> Self {
        let check = |assertion| Check::new(assertion, scenario);
        let mut workloads = scenario.spaces.iter().map(|space| &space.workload).chain([&scenario.workload]);
        let is_own = !scenario.application.is_empty();
        Self {
            checks: scenario.application.assertions.iter().map(check).collect(),
            expect: scenario.expect.clone(),
            outcome: (is_own && workloads.all(|workload| workload.rate == 0.0)).then(Sha256::new),
            unused: (is_own && scenario.workload.rate == 0.0).then(|| document_name(0).as_str().to_owned()),
            stride: scenario.nodes().len().div_ceil(TIMELINE_NODES_MAX).max(1),
            tables: Tallies::new(scenario, writes),
            data: Data { is_own, is_untimed: scenario.forgets(), ..Data::default() },
            ..Self::default()
        }
    }

    pub(crate) fn is_own(&self) -> bool {
        self.data.is_own
    }

    /// Returns true if an assertion is about this document.
    pub(crate) fn asserts(&self, name: &str) -> bool {
        self.checks.iter().any(|check| check.covers(name))
    }

    /// Records that a write's turn has come.
    pub(crate) fn begin(&mut self, write: &OwnWrite, now: Time) {
        self.tables.begin(write, now);
    }

    /// Returns true if a write's `if` allows it on a node that shows `value`.
    pub(crate) fn allows(&mut self, write: &OwnWrite, value: Option<&Value>) -> bool {
        let operation = &write.operation;
        let Some(condition) = &operation.condition else { return true };
        let name = operation.document().as_str();
        let value = value.unwrap_or(&Value::Null);
        let result = Filter::parse(condition).and_then(|filter| filter.matches(name, value));
        let is_allowed = result.map_err(|problem| self.errors.insert(problem.detail)).unwrap_or(false);
        if !is_allowed {
            self.data.skipped_writes += 1;
            self.tables.answered(write).counts.unmatched += 1;
        }
        is_allowed
    }

    /// Records a write that succeeded without changing its document.
    pub(crate) fn unchanged(&mut self, write: &OwnWrite) {
        self.tables.answered(write).counts.unchanged += 1;
    }

    /// Records a write that changed a document, or put an entry. `changed` has the heads by the index of the line.
    pub(crate) fn made(&mut self, at: Time, write: &OwnWrite, changed: Vec<(usize, Vec<String>)>) {
        self.tables.answered(write).counts.made += 1;
        for (index, heads) in changed {
            let line = &write.operation.lines[index];
            // An entry has no history, so its writes are told apart by time. It is shown before the reply arrives.
            let at_us = if heads.is_empty() { write.at } else { at };
            let step = Step { at_us, node: write.node as u32, text: describe(&line.text) };
            if let Some((_, ttl)) = &write.operation.entry {
                self.entries.expect(line.document.as_str(), at..at + ttl.as_micros() as Time);
            }
            self.precedences
                .extend(heads.iter().map(|head| (head.clone(), (write.operation.wins, write.at))));
            self.written.entry(line.document.as_str().to_owned()).or_default().push((step, heads));
        }
    }

    pub(crate) fn confirmed(&mut self, write: &OwnWrite) {
        self.tables.confirmed(write);
    }

    /// The documents that have failed an assertion.
    pub(crate) fn failed_documents(&self) -> BTreeSet<String> {
        let failed = self.checks.iter().filter_map(Check::failed_version);
        failed.filter(|version| !version.heads.is_empty()).map(|version| version.name.clone()).collect()
    }

    /// Adds a change to the document's writes, unless it is one of the scenario's.
    pub(crate) fn found_in_history(&mut self, document: &str, step: Step, hash: String) {
        let written = self.written.entry(document.to_owned()).or_default();
        if !self.precedences.contains_key(&hash) {
            let index = written.partition_point(|(other, _)| other.at_us <= step.at_us);
            written.insert(index, (step, vec![hash]));
        }
    }

    /// Records a refusal, with the index of the line that caused it.
    pub(crate) fn refused(&mut self, write: &OwnWrite, index: Option<usize>, why: &str) {
        let lines = &write.operation.lines;
        let line = index.and_then(|index| lines.get(index)).unwrap_or(&lines[0]);
        let name = line.document.as_str();
        let what = describe(&line.text);
        let tally = self.tables.answered(write);
        tally.counts.refused += 1;
        let refusal = tally.first_refusal.get_or_insert_with(|| format!("{what} in {name}: {why}"));
        self.data.first_refusal.get_or_insert_with(|| refusal.clone());
    }

    /// Records an acknowledged write that was lost with a disk. The step's text is the document's name.
    pub(crate) fn lost(&mut self, write: Step) {
        let index = self.data.lost.partition_point(|other| other.at_us <= write.at_us);
        self.data.lost.insert(index, write);
        self.data.lost.truncate(LISTED_MAX);
    }

    pub(crate) fn account(&mut self, fates: Fates) {
        self.data.fates = Some(fates);
    }

    fn advance(&mut self, at: Time) {
        self.checks.iter_mut().for_each(|check| check.advance(self.now, at));
        self.now = self.now.max(at);
    }

    /// Records that a node has shown all that it has.
    pub(crate) fn started(&mut self, at: Time, node: usize) {
        self.started.insert(node);
        self.update_node(at, node);
    }

    /// Forgets what a node showed. Its entries vanish without an event.
    pub(crate) fn stopped(&mut self, at: Time, node: usize) {
        self.started.remove(&node);
        self.update_node(at, node);
        self.checks.iter_mut().for_each(|check| check.forget(node));
        for name in self.entries.forget(node) {
            self.add_to_timeline(at, node, &Version { name, heads: Vec::new(), value: None });
        }
    }

    /// Forgets the state of every node, so that it can be read anew.
    pub(crate) fn stop_all(&mut self, at: Time) {
        self.started.clone().into_iter().for_each(|node| self.stopped(at, node));
        self.paused.clear();
    }

    /// Replaces the nodes that are exempt from checks although their process exists.
    pub(crate) fn set_paused(&mut self, at: Time, nodes: BTreeSet<usize>) {
        let changed = &self.paused ^ &nodes;
        self.paused = nodes;
        changed.into_iter().for_each(|node| self.update_node(at, node));
    }

    fn update_node(&mut self, at: Time, node: usize) {
        self.advance(at);
        if self.started.contains(&node) && !self.paused.contains(&node) {
            self.entries.resume(at, node);
            self.checks.iter_mut().for_each(|check| check.resume(at, node));
        } else {
            self.entries.suspend(at, node);
            self.checks.iter_mut().for_each(|check| check.suspend(at, node));
        }
    }

    /// Records what a node shows from now on.
    pub(crate) fn shown(&mut self, at: Time, node: usize, version: &Version) {
        if self.unused.as_ref() == Some(&version.name) {
            return;
        }
        self.advance(at);
        for check in self.checks.iter_mut().filter(|check| check.covers(&version.name)) {
            check.shown(at, node, version);
        }
        match version.value {
            Some(_) if version.heads.is_empty() => self.entries.insert(at, node, &version.name),
            _ => self.entries.remove(at, node, &version.name),
        }
        self.add_to_timeline(at, node, version);
    }

    /// Records what a node shows, without checking it.
    pub(crate) fn add_to_timeline(&mut self, at: Time, node: usize, version: &Version) {
        if !node.is_multiple_of(self.stride) {
            return;
        }
        let timeline = self.timelines.entry(version.name.clone()).or_default();
        let node = node as u32;
        let text = display(version.value.as_ref());
        if timeline.values.iter().rfind(|step| step.node == node).is_some_and(|last| last.text == text) {
            return;
        }
        if timeline.values.len() < TIMELINE_VALUES_MAX && self.values < VALUES_MAX {
            timeline.values.push(Step { at_us: at, node, text });
            self.values += 1;
        } else {
            timeline.cut_us.get_or_insert(at);
        }
    }

    /// The results of the assertions up to now.
    pub(crate) fn so_far(&mut self, now: Time) -> Vec<Checked> {
        self.advance(now);
        self.checks.iter().map(Check::so_far).collect()
    }

    /// Checks the final state, after every node has shown it.
    pub(crate) fn end(&mut self, at: Time) {
        self.advance(at);
        self.checks.iter_mut().for_each(|check| check.end(at));
    }

    /// Records the changes behind the values of a final conflict, the shown one first. Leave out deletions.
    pub(crate) fn rivals(&mut self, document: &Value, pointer: &str, changes: impl Iterator<Item = String>) {
        // Time does not order the elements of a list or the lines of a text.
        let parent = pointer.rsplit_once('/').and_then(|(parent, _)| document.pointer(parent));
        let is_sequence = |value: &Value| value.is_array() || value.get("$text").is_some();
        let is_field =
            parent.is_some_and(Value::is_object) && !document.pointer(pointer).is_some_and(is_sequence);
        let mut precedences =
            changes.map(|change| self.precedences.get(&change).filter(|(wins, _)| is_field || *wins));
        let shown = precedences.next();
        self.data.has_arbitrary_winner |= precedences.any(|hidden| Some(hidden) == shown);
    }

    /// Records a document of the final state. `omitted` is the number of hidden values that `conflicts` leaves out.
    pub(crate) fn remains(&mut self, name: &str, value: &Value, conflicts: Vec<Conflict>, omitted: u64) {
        if self.unused.as_deref() == Some(name) {
            return;
        }
        if let Some(outcome) = &mut self.outcome {
            outcome.update(format!("{name:?}{value}"));
        }
        let data = &mut self.data;
        data.documents_total += 1;
        let document = Final::new(name, value);
        let text = display(Some(value));
        let differs = |timeline: &Timeline| timeline.values.iter().any(|step| step.text != text);
        let is_changed = self.written.contains_key(name) || self.timelines.get(name).is_some_and(differs);
        let index = if is_changed { self.changed_listed } else { data.documents.len() };
        if index < LISTED_MAX {
            data.documents.insert(index, document);
            data.documents.truncate(LISTED_MAX);
            self.changed_listed += usize::from(is_changed);
        }
        data.conflicts_total += conflicts.len() as u64;
        let hidden = conflicts.iter().map(|conflict| conflict.values.len().saturating_sub(1) as u64);
        data.hidden_total += omitted + hidden.sum::<u64>();
        let room = LISTED_MAX - data.conflicts.len();
        data.conflicts.extend(conflicts.into_iter().take(room));
    }

    /// Adds the data and its verdict to a run. `dependencies` gives those of a document's change.
    pub(crate) fn finish(
        mut self,
        mut record: RunRecord,
        mut coverage: Coverage,
        dependencies: impl Fn(&str, &str) -> Vec<String>,
    ) -> RunRecord {
        let mut gaps = self.tables.gaps();
        for check in std::mem::take(&mut self.checks) {
            check.add_gaps(self.now, &mut gaps);
            let checked =
                check.finish(self.now, |at, node, version| self.failure(at, node, version, &dependencies));
            self.data.assertions.push(checked);
        }
        let mut violations = Vec::from_iter(self.data.assertions.iter().filter_map(violation));
        violations.sort_by_key(|violation| violation.at_us);
        record.violations.splice(0..0, violations);
        self.add_expectations(&mut record);
        self.errors.extend(gaps.undecided);
        coverage.warnings.extend(gaps.warnings);
        coverage.writes = self.tables.counts();
        let unmatched = (1..)
            .zip(&coverage.writes)
            .filter(|(_, it)| it.unmatched > 0 && it.unmatched + it.missed == it.planned);
        self.data.never_matched = unmatched.map(|(table, _)| table).collect();
        let mut groups = BTreeSet::new();
        self.data.lacked_entries = std::mem::take(&mut self.entries).finish(self.now);
        self.data
            .lacked_entries
            .retain(|it| groups.insert(record.nodes.get(it.node as usize).map(|node| &node.group)));
        self.data.timeline = self.timeline();
        self.data.stale = Stale::of(&record);
        self.data.outcome =
            self.outcome.map(|hash| hash.finalize()[..8].iter().map(|byte| format!("{byte:02x}")).collect());
        record.undecided.extend(self.errors);
        if !record.violations.is_empty() {
            record.verdict = Verdict::Violated;
        } else if !record.undecided.is_empty() {
            record.verdict = Verdict::Undecided;
        }
        RunRecord { data: Some(self.data), coverage: Some(coverage), ..record }
    }

    fn add_expectations(&self, record: &mut RunRecord) {
        let limits = [
            ("conflicts_max", self.expect.conflicts_max, self.data.conflicts_total),
            ("lost_with_disks_max", self.expect.lost_with_disks_max, record.writes.lost_with_disks),
        ];
        let limits = limits
            .into_iter()
            .filter_map(|(name, bound, measured)| Some(at_most(name, bound?, Some(measured))));
        for judged in limits.chain(self.tables.expectations()) {
            if !judged.held {
                record.violations.push(not_as_expected(&judged, record.timings.virtual_us));
            }
            record.expectations.push(judged);
        }
    }

    fn failure(
        &self,
        at: Time,
        node: usize,
        Version { name, heads, value }: &Version,
        dependencies: impl Fn(&str, &str) -> Vec<String>,
    ) -> Failure {
        let mut past = BTreeSet::new();
        let mut next = heads.clone();
        while let Some(hash) = next.pop() {
            if !past.contains(&hash) {
                next.extend(dependencies(name, &hash));
                past.insert(hash);
            }
        }
        let had = self.written.get(name).into_iter().flatten();
        let had = had.filter(|(step, heads)| {
            (!heads.is_empty() || step.at_us <= at) && heads.iter().all(|head| past.contains(head))
        });
        let mut writes = Vec::from_iter(had.map(|(step, _)| step.clone()));
        let writes_total = writes.len() as u64;
        writes.drain(..writes.len().saturating_sub(WRITES_LISTED_MAX));
        let node = node as u32;
        let document = name.clone();
        let value = display(value.as_ref());
        Failure { at_us: at, node, document, value, is_count: false, is_sum: false, writes_total, writes }
    }

    /// The timeline that tells most: of a document that failed an assertion, has a conflict, or changed most often.
    fn timeline(&mut self) -> Option<Timeline> {
        let failed =
            self.data.assertions.iter().filter_map(|checked| Some(&checked.failure.as_ref()?.document));
        let busiest = self.timelines.iter().rev().max_by_key(|(_, timeline)| timeline.values.len());
        let mut names = failed.chain(self.data.conflicts.iter().map(|conflict| &conflict.document));
        let name =
            names.find(|name| self.timelines.contains_key(*name)).or(busiest.map(|(name, _)| name))?.clone();
        self.timelines.remove(&name).map(|timeline| Timeline { document: name, ..timeline })
    }
}

fn violation(Checked { name, holds, failure, .. }: &Checked) -> Option<Violation> {
    let failure = failure.as_ref()?;
    let kind = if failure.is_count {
        "count"
    } else if failure.is_sum {
        "sum"
    } else {
        "value"
    };
    Some(Violation {
        name: format!("{ASSERTION}{name:?}"),
        at_us: failure.at_us,
        node: Some(failure.node),
        document: Some(failure.document.clone()).filter(|name| !name.is_empty()),
        words: format!("the {kind} {} does not match {holds}", failure.value),
        ..Violation::default()
    })
}

/// A line of a batch in a few words, such as `increment /n by -1`.
fn describe(line: &str) -> String {
    let Ok(Value::Object(mut members)) = serde_json::from_str(line) else { return String::new() };
    members.remove("doc");
    let named = ["op", "pointer"].map(|key| Some(members.remove(key)?.as_str()?.to_owned()));
    let others = members.iter().map(|(key, value)| match key.as_str() {
        "value" => display(Some(value)),
        _ => format!("{key} {}", display(Some(value))),
    });
    cut(&Vec::from_iter(named.into_iter().flatten().chain(others)).join(" "), 120)
}
