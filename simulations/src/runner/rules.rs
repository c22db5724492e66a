//! Applies the validation rules that a simulated node shows to the scenario's own writes, as a real node does.

use std::sync::Arc;

use starling_api::filter::rules::Rules;
use starling_crdt::base::id::DocumentName;
use starling_crdt::document::Json;
use starling_crdt::document::{Fields, RULES_DOCUMENT, Validator};

use super::run::Run;

struct SpaceRules(Rules);

impl Validator for SpaceRules {
    fn covers(&self, name: &DocumentName) -> bool {
        name.as_str() == RULES_DOCUMENT || self.0.covers(name.as_str())
    }

    fn fields(&self, name: &DocumentName) -> Fields {
        if name.as_str() == RULES_DOCUMENT { Fields::All } else { Fields::at(self.0.paths(name.as_str())) }
    }

    fn violation(&self, name: &DocumentName, value: &Json, before: Option<&Json>) -> Option<String> {
        let text = value.to_text();
        if name.as_str() == RULES_DOCUMENT {
            return Rules::fault_of_write(&text, before.map(Json::to_text).as_deref());
        }
        self.0.violation_of_text(name.as_str(), &text, before.map(Json::to_text).as_deref())
    }
}

impl Run<'_> {
    /// A node's rules, if any applies to one of these documents.
    pub(super) fn validator<'a>(
        &self,
        node: usize,
        mut names: impl Iterator<Item = &'a DocumentName>,
    ) -> Option<Arc<dyn Validator>> {
        let document = self.application.names.get(&DocumentName::new(RULES_DOCUMENT).ok()?)?;
        let rules = self.read_value(node, document).map(|value| Rules::parse(&value.to_string()));
        let rules = SpaceRules(rules.unwrap_or_default());
        names.any(|name| rules.covers(name)).then(|| Arc::new(rules) as _)
    }

    /// Leaves the run undecided if a rule covers a write of the random workload, whose checks expect no refusal.
    pub(super) fn refuse_workload_rules(&mut self, node: usize, document: u32) {
        let reason =
            "a rule covers the workload's documents, which only `sim processes` checks: narrow its prefix";
        let name = self.layout.name(document);
        if self.layout.space_of(name.as_str()) == crate::scenario::layout::SHARED
            && self.validator(node, [name].into_iter()).is_some()
            && self.findings.undecided.iter().all(|known| known != reason)
        {
            self.findings.undecided.push(reason.to_owned());
        }
    }
}
