//! The results of checks, and their sum for a run, in which each violation appears once.

use std::collections::{BTreeMap, BTreeSet};

use super::fleet::Fleet;
use super::properties::{Finding, Property};
use super::suspects::{culprits, suspected_fault};
use crate::record::{PropertyCount, Verdict, Violation};
use crate::world::queue::Time;

/// Maximum violations recorded per run. The earliest are kept, because they point to the cause.
const VIOLATIONS_MAX: usize = 100;

/// The result of one call of a check.
#[derive(Default)]
#[must_use]
pub(crate) struct Checked {
    counts: Vec<(Property, u64)>,
    findings: Vec<Finding>,
    /// Reasons that make the run undecided.
    pub(crate) undecided: Vec<String>,
}

impl Checked {
    /// Counts one check of a property.
    pub(crate) fn count(&mut self, property: Property) {
        self.count_checks(property, 1);
    }

    pub(crate) fn count_checks(&mut self, property: Property, times: u64) {
        self.counts.push((property, times));
    }

    pub(crate) fn report(&mut self, finding: Finding) {
        self.findings.push(finding);
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.counts.extend(other.counts);
        self.findings.extend(other.findings);
        self.undecided.extend(other.undecided);
    }
}

impl From<Finding> for Checked {
    fn from(finding: Finding) -> Self {
        Self { findings: vec![finding], ..Self::default() }
    }
}

/// The check results of a run.
#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) violations: Vec<Violation>,
    /// The (property, node, document) combinations that were already reported.
    known: BTreeSet<(Property, Option<usize>, Option<String>)>,
    /// Number of checks per property.
    checks: BTreeMap<Property, u64>,
    /// Reasons that make the run undecided.
    pub(crate) undecided: Vec<String>,
    /// The properties that this run cannot check. They are reported as not checked.
    pub(crate) not_applicable: &'static [Property],
}

impl Findings {
    /// Adds the result of a check. Each new violation gets its suspected fault and the responsible nodes.
    pub(crate) fn record(&mut self, checked: Checked, fleet: &Fleet<'_>) {
        for (property, times) in checked.counts {
            self.count_checks(property, times);
        }
        let at = fleet.world.now();
        for finding in checked.findings {
            let fault = suspected_fault(fleet, &finding, at);
            let culprits = culprits(fleet, &finding, fault);
            if let Some(violation) = self.add(finding, at, |node| &fleet.world.node(node).name) {
                violation.fault = fault;
                violation.culprits = culprits;
            }
        }
        for reason in checked.undecided {
            if !self.undecided.contains(&reason) {
                self.undecided.push(reason);
            }
        }
    }

    /// Adds `times` to a property's check count.
    pub(crate) fn count_checks(&mut self, property: Property, times: u64) {
        if !self.not_applicable.contains(&property) {
            *self.checks.entry(property).or_default() += times;
        }
    }

    /// Records a finding as a violation, unless its property already failed for that node and document.
    pub(crate) fn add<'a>(
        &mut self,
        finding: Finding,
        at: Time,
        name: impl Fn(usize) -> &'a str,
    ) -> Option<&mut Violation> {
        let key = (finding.property, finding.node, finding.document.clone());
        if self.violations.len() >= VIOLATIONS_MAX
            || self.not_applicable.contains(&finding.property)
            || !self.known.insert(key)
        {
            return None;
        }
        let mut words = finding.words;
        for (place, node) in [("{other}", finding.other), ("{sender}", finding.sent_by)] {
            if let Some(node) = node {
                words = words.replace(place, name(node));
            }
        }
        self.violations.push(Violation {
            property: Some(finding.property.number()),
            name: finding.property.name().to_owned(),
            at_us: at,
            node: finding.node.map(|node| node as u32),
            document: finding.document,
            words,
            ..Violation::default()
        });
        self.violations.last_mut()
    }

    pub(crate) fn verdict(&self) -> Verdict {
        match (self.violations.is_empty(), self.undecided.is_empty()) {
            (false, _) => Verdict::Violated,
            (true, false) => Verdict::Undecided,
            (true, true) => Verdict::Held,
        }
    }

    /// The number of checks and violations of each property.
    pub(crate) fn counts(&self) -> Vec<PropertyCount> {
        let counts = Property::ALL.iter().map(|property| PropertyCount {
            number: property.number(),
            name: property.name().to_owned(),
            checks: self.checks.get(property).copied().unwrap_or(0),
            violations: self
                .violations
                .iter()
                .filter(|found| found.property == Some(property.number()))
                .count() as u64,
        });
        counts.collect()
    }
}
