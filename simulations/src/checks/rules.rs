//! Applies the validation rules that a simulated node shows to the scenario's own writes, as a real node does.

use std::sync::Arc;

use starling_api::filter::rules::Rules;
use starling_crdt::base::id::DocumentName;
use starling_crdt::document::{Fields, Json, RULES_DOCUMENT, Validator};

use super::application::read_value;
use super::findings::Checked;
use super::fleet::Fleet;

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

/// A node's rules, if any applies to one of these documents.
pub(crate) fn validator<'a>(
    fleet: &Fleet<'_>,
    node: usize,
    mut names: impl Iterator<Item = &'a DocumentName>,
) -> Option<Arc<dyn Validator>> {
    let document = fleet.own_names.get(&DocumentName::new(RULES_DOCUMENT).ok()?)?;
    let rules = read_value(fleet, node, document).map(|value| Rules::parse(&value.to_string()));
    let rules = SpaceRules(rules.unwrap_or_default());
    names.any(|name| rules.covers(name)).then(|| Arc::new(rules) as _)
}

/// Leaves the run undecided if a rule covers a write of the random workload, whose checks expect no refusal.
pub(crate) fn refuse_workload_rules(fleet: &Fleet<'_>, node: usize, document: u32) -> Checked {
    let mut checked = Checked::default();
    let reason =
        "a rule covers the workload's documents, which only `sim processes` checks: narrow its prefix";
    let name = fleet.layout.name(document);
    if fleet.layout.space_of(name.as_str()) == crate::scenario::layout::SHARED
        && validator(fleet, node, [name].into_iter()).is_some()
    {
        checked.undecided.push(reason.to_owned());
    }
    checked
}
