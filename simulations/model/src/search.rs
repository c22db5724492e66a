//! The bounded model checker: checks every history of a family, and every causally closed subset of its records.
//!
//! A set's code is the sum of its records' codes, minimised over the permutations of interchangeable authors. Histories
//! and sets whose code was already seen are skipped.
//!
//! Arrival orders are not enumerated. For every closed set, and every record that could arrive last, the search checks
//! the step from the smaller set. By induction on the size of the set, every order gives the same result. Merging two
//! nodes' records is a sequence of such steps from either side.

use super::behaviour::closed_sets;
use super::charter::Charter;
use super::codes::Codes;
use super::families::Family;
use super::properties::{self, Case};
use super::records::{History, Known, Record};
use super::rules::Rules;
use super::set::Set;
use std::collections::BTreeSet;
use std::fmt;

/// Statistics of a search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Histories produced, up to symmetry.
    pub histories: usize,
    /// Closed sets of records checked, up to symmetry.
    pub sets: usize,
    /// Steps from a set to a set with one record more.
    pub steps: usize,
    /// Pairs of two nodes' record sets from which lost edits were re-issued.
    pub splits: usize,
    /// The most statements in one history.
    pub statements_max: usize,
    /// The most changes in one history.
    pub changes_max: usize,
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} histories, {} record sets, {} arrival steps, {} splits, up to {} statements and {} changes",
            self.histories, self.sets, self.steps, self.splits, self.statements_max, self.changes_max
        )
    }
}

/// A history in which a property does not hold.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The property's name.
    pub property: &'static str,
    /// A description of the violation.
    pub reason: String,
    /// The history.
    pub history: History,
    /// The records held.
    pub known: Known,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}", self.property, self.reason)?;
        writeln!(f, "held: {:?}", self.known)?;
        for (id, statement) in self.history.statements.iter().enumerate() {
            writeln!(f, "  s{id}: {statement:?}")?;
        }
        for (id, change) in self.history.changes.iter().enumerate() {
            writeln!(f, "  c{id}: {change:?}")?;
        }
        for (id, proof) in self.history.proofs.iter().enumerate() {
            writeln!(f, "  p{id}: {proof:?}")?;
        }
        Ok(())
    }
}

/// Searches a family under the given rules, exhaustively or until a property fails.
///
/// # Errors
///
/// The first violation found.
pub fn search(family: &Family, rules: Rules) -> Result<Counts, Box<Violation>> {
    let mut search = Search { family, rules, counts: Counts::default(), seen_sets: BTreeSet::new() };
    let mut seen = BTreeSet::new();
    let mut layer = vec![family.start.clone()];
    search.check_sets(&family.start, Known::default())?;
    for _ in 0..family.depth {
        let mut next = Vec::new();
        for history in &layer {
            for (extended, newest) in family.extend(history) {
                let codes = Codes::of(&extended, &family.permutations);
                if seen.insert(codes.of_set(&extended.all())) {
                    search.check_sets(&extended, needs(&extended, newest))?;
                    // A proof may arrive before the two changes that it names.
                    for proof in history.proofs.len()..extended.proofs.len() {
                        search.check_sets(&extended, needs(&extended, Record::Proof(proof)))?;
                    }
                    search.check_history(&extended)?;
                    next.push(extended);
                }
            }
        }
        layer = next;
    }
    Ok(search.counts)
}

struct Search<'f> {
    family: &'f Family,
    rules: Rules,
    counts: Counts,
    seen_sets: BTreeSet<u128>,
}

impl Search<'_> {
    fn check_history(&mut self, history: &History) -> Result<(), Box<Violation>> {
        self.counts.histories += 1;
        self.counts.statements_max = self.counts.statements_max.max(history.statements.len());
        self.counts.changes_max = self.counts.changes_max.max(history.changes.len());
        let checked = properties::check_history(self.family, history, self.rules);
        let splits =
            checked.map_err(|(property, reason)| self.violation(property, reason, history, history.all()))?;
        self.counts.splits += splits;
        Ok(())
    }

    /// Checks every closed set above `floor` that no earlier history contained.
    fn check_sets(&mut self, history: &History, floor: Known) -> Result<(), Box<Violation>> {
        let codes = Codes::of(history, &self.family.permutations);
        let charter = Charter::new(history, self.rules);
        for known in closed_sets(history, floor) {
            if !self.seen_sets.insert(codes.of_set(&known)) {
                continue;
            }
            self.counts.sets += 1;
            let case = Case { charter: &charter, known, honest: self.family.honest };
            let steps = properties::check_set(&case)
                .map_err(|(property, reason)| self.violation(property, reason, history, known))?;
            self.counts.steps += steps;
        }
        Ok(())
    }

    fn violation(
        &self,
        property: &'static str,
        reason: String,
        history: &History,
        known: Known,
    ) -> Box<Violation> {
        let reason = format!("{reason} (family {})", self.family.name);
        Box::new(Violation { property, reason, history: history.clone(), known })
    }
}

fn needs(history: &History, newest: Record) -> Known {
    match newest {
        Record::Statement(id) => {
            Known { statements: history.statements[id].past.with(id), ..Known::default() }
        }
        Record::Change(id) => history.needs(Set::one(id)),
        Record::Proof(id) => Known { proofs: Set::one(id), ..Known::default() },
    }
}
