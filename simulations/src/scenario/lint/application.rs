//! Semantic checks of a scenario's `[[data]]`, `[[write]]` and `[[assert]]` tables.

use std::collections::BTreeSet;

use starling_api::filter::Filter;
use starling_api::member::Nodes;
use starling_crdt::base::id::DocumentName;

use super::Lint;
use crate::scenario::application::{Assertion, When, Write};
use crate::scenario::{Scenario, Span};

/// Maximum writes of all `[[write]]` tables in one run.
const WRITES_MAX: usize = 100_000;
/// Longest wait for the confirmation of one write.
const CONFIRM_TIMEOUT_MAX: Span = Span::seconds(600);

impl Lint<'_> {
    pub(super) fn application(&mut self) {
        let scenario = self.scenario;
        let application = &self.scenario.application;
        let taken = crate::scenario::layout::spaces(self.scenario);
        let taken = || taken.iter().flat_map(|space| space.document_names()).flatten();
        let mut names = BTreeSet::new();
        for (index, data) in application.data.iter().enumerate() {
            match data.documents() {
                Ok(documents) => names.extend(documents.into_iter().map(|(name, _)| name)),
                Err(words) => self.complain(&["data", &index.to_string(), "json"], words),
            }
        }
        let mut entries = BTreeSet::new();
        let mut writes = 0;
        for (index, write) in application.writes.iter().enumerate() {
            let index = index.to_string();
            self.write(write, &index);
            let nodes = self.scenario.nodes();
            let on = write.on.candidates(self.scenario);
            let times = write.times(self.scenario.duration).take(WRITES_MAX + 1).count();
            let repetitions = 1..=if write.is_numbered() { times.max(1) } else { 1 };
            for (repetition, node) in
                repetitions.flat_map(|n| on.iter().map(move |node| (n, node))).take(WRITES_MAX)
            {
                match write.on_node(&nodes[*node], repetition) {
                    Ok(operation) => {
                        operation
                            .condition
                            .iter()
                            .for_each(|text| self.filter(text, &["write", &index, "if"]));
                        if operation.entry.is_some() { &mut entries } else { &mut names }
                            .extend(operation.documents().cloned());
                    }
                    Err(words) => {
                        self.complain(&["write", &index, "op"], words);
                        break;
                    }
                }
            }
            writes += times * write.on.take(on.len());
        }
        if let Some(name) = entries.intersection(&names).next() {
            let advice = "use two names, or remove the entry with a put that has ttl = \"0s\"";
            self.complain(
                &["write"],
                format!("{:?} is both a document and an expiring entry: {advice}", name.as_str()),
            );
        }
        self.forgotten(&names, taken());
        names.append(&mut entries);
        if writes > WRITES_MAX {
            self.complain(
                &["write"],
                format!("these make more than {WRITES_MAX} writes: use longer intervals"),
            );
        }
        if let Some(name) = (!names.is_empty()).then(|| taken().find(|name| names.contains(name))).flatten() {
            self.complain(
                &["data"],
                format!("{:?} is a document of the workload: use another name", name.as_str()),
            );
        }
        let mut seen = BTreeSet::new();
        for (index, assertion) in application.assertions.iter().enumerate() {
            let index = index.to_string();
            self.assertion(assertion, &index);
            if !seen.insert(&assertion.name) {
                self.complain(&["assert", &index, "name"], "another assertion has this name");
            }
        }
        if scenario.bootstrap && scenario.expect.conflicts_max.is_some() {
            self.complain(
                &["expect", "conflicts_max"],
                "a drill resolves its conflicts, so it cannot limit them",
            );
        }
        if !application.is_empty() && scenario.bootstrap {
            self.complain(&[], "a drill cannot have \"data\", \"write\" or \"assert\"");
        }
    }

    /// Checks the keys that erase or expire the scenario's own documents.
    fn forgotten(&mut self, own: &BTreeSet<DocumentName>, mut workload: impl Iterator<Item = DocumentName>) {
        let Scenario { erase, retention, .. } = self.scenario;
        for (index, event) in erase.iter().enumerate() {
            if event.doc.as_ref().is_some_and(|doc| own.iter().all(|name| name.as_str() != doc)) {
                self.complain(
                    &["erase", &index.to_string(), "doc"],
                    "no \"data\" or \"write\" has this document",
                );
            }
        }
        let Some(retention) = retention else { return };
        let is_short_lived = |name: &&DocumentName| name.as_str().starts_with(retention.short_lived_prefix());
        if let Some(name) = own.iter().find(is_short_lived).filter(|_| retention.short_lived > 0) {
            let words = format!("these have the same prefix as {:?}: use another name", name.as_str());
            self.complain(&["retention", "short_lived"], words);
        }
        let Some(prefix) = &retention.expire_prefix else { return };
        let path = ["retention", "expire_prefix"];
        if retention.expire.is_none() {
            self.complain(&path, "this needs \"expire\"");
        } else if !own.iter().any(|name| name.as_str().starts_with(prefix)) {
            self.complain(&path, "no \"data\" or \"write\" has a document with this prefix");
        } else if let Some(name) = workload.find(|name| name.as_str().starts_with(prefix)) {
            self.complain(
                &path,
                format!("this covers the workload's {:?}: use a longer prefix", name.as_str()),
            );
        }
    }

    fn write(&mut self, write: &Write, index: &str) {
        let path = |key| ["write", index, key];
        self.selector(&write.on, &path("on"));
        let others = self.scenario.nodes().len().saturating_sub(1);
        if matches!(write.confirm, Some(Nodes::AtLeast(count)) if count as usize > others) {
            self.complain(&path("confirm"), format!("at most {others} other nodes can confirm a write"));
        } else if write.confirm_timeout.is_some_and(|timeout| {
            write.confirming_nodes().is_none() || !(1..=CONFIRM_TIMEOUT_MAX.0).contains(&timeout.0)
        }) {
            self.complain(
                &path("confirm_timeout"),
                format!("this needs \"confirm\" or \"confirm_from\", and must be above zero and at most {CONFIRM_TIMEOUT_MAX}"),
            );
        }
        if let Some(from) = &write.confirm_from {
            self.fixed_selector(from, &path("confirm_from"));
            if matches!(from.candidates(self.scenario)[..], [only] if write.on.candidates(self.scenario).contains(&only))
            {
                self.complain(
                    &path("confirm_from"),
                    "a node cannot confirm its own write: name another, or narrow \"on\"",
                );
            }
        } else if write.confirmed.is_some() && write.confirm.is_none() {
            self.complain(&path("confirmed"), "this needs \"confirm\" or \"confirm_from\"");
        }
        if write.at >= self.scenario.duration {
            self.complain(&path("at"), "this must happen before the end of the duration");
        } else if write.until.is_some_and(|until| until <= write.at || write.every.is_none()) {
            self.complain(&path("until"), "this needs \"every\", and must be later than \"at\"");
        } else if write.every.is_some_and(|every| every.0 == 0) {
            self.complain(&path("every"), "the interval must be greater than zero");
        }
    }

    fn assertion(&mut self, assertion: &Assertion, index: &str) {
        let path = |key| ["assert", index, key];
        self.fixed_selector(&assertion.on, &path("on"));
        if let Some(holds) = &assertion.holds {
            self.filter(holds, &path("holds"));
        } else if assertion.counts().is_none() && assertion.sum.is_none() {
            self.complain(
                &path("name"),
                "this asserts nothing: add \"holds\", \"count_min\", \"count_max\" or \"sum\"",
            );
        }
        if assertion.counts().is_some_and(|counts| counts.is_empty()) {
            self.complain(&path("count_max"), "this must be at least \"count_min\"");
        }
        match (&assertion.sum, assertion.sums()) {
            (Some(pointer), _) if !pointer.starts_with('/') => {
                self.complain(&path("sum"), "write a JSON Pointer such as \"/n\"")
            }
            (Some(_), None) => self.complain(&path("sum"), "this needs \"sum_min\" or \"sum_max\""),
            (None, Some(_)) => self.complain(&path("name"), "\"sum_min\" and \"sum_max\" need \"sum\""),
            (_, Some(sums)) if sums.is_empty() => {
                self.complain(&path("sum_max"), "this must be at least \"sum_min\"")
            }
            _ => {}
        }
        let from = assertion.from.unwrap_or_default();
        let end = self.scenario.end();
        if assertion.when == When::End && assertion.from.or(assertion.until).is_some() {
            self.complain(&path("when"), "the end has no window: remove this, or \"from\" and \"until\"");
        } else if assertion.until.is_some_and(|until| until <= from) {
            self.complain(&path("until"), "this must be later than \"from\"");
        } else if assertion.from >= Some(end) {
            self.complain(&path("from"), format!("this must be before the end of the drain, at {end}"));
        }
    }

    fn filter(&mut self, text: &str, path: &[&str]) {
        if let Err(problem) = Filter::parse(text) {
            self.complain(path, format!("{}: write a filter such as \"@.n >= 0\"", problem.detail));
        }
    }
}
