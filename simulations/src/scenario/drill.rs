//! Drills: scenarios with `bootstrap = true`, in which an operator acts on real processes.
//!
//! This module resolves the `[[action]]` tables into steps, and checks that an operator could take them in order.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::extensions::Extensions;
use super::tree::{Complaint, Node};
use super::{Role, Scenario, Selector, Span, Topology, word};

/// The faults that a drill can have. Only the operator stops and starts processes.
const FAULTS: [&str; 6] = ["partition", "loss", "burst", "slow", "narrow", "corrupt"];

/// The expectations that a drill measures.
const EXPECTATIONS: [&str; 4] =
    ["converges_within", "no_lost_writes", "writes_accepted_min", "propagation_p99_max"];

/// Maximum scripted actions, and maximum random ones. Each can leave two processes running.
pub(super) const ACTIONS_MAX: usize = 20;

/// An `[[action]]`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Action {
    pub(crate) kind: Kind,
    at: Span,
    on: Option<Selector>,
    by: Option<Selector>,
    #[serde(default)]
    rotate: bool,
    #[serde(default)]
    spare: bool,
}

/// The kind of an action. The format description explains each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    Revoke,
    Reissue,
    Rotate,
    Backup,
    Restore,
    Copy,
    RollBack,
    Clone,
    Replace,
    Upgrade,
    Retain,
    Erase,
}

/// An action with its nodes resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) kind: Kind,
    pub(crate) at: Span,
    /// The host. For an action without one, it is `by`.
    pub(crate) on: usize,
    /// The member at which the operator changes the membership, if the step needs that.
    pub(crate) by: usize,
    pub(crate) rotates: bool,
    pub(crate) is_spare: bool,
    pub(crate) is_drawn: bool,
}

impl Kind {
    /// The earlier action whose result this one puts back.
    pub(crate) fn source(self) -> Option<Self> {
        match self {
            Self::Restore => Some(Self::Backup),
            Self::RollBack => Some(Self::Copy),
            _ => None,
        }
    }

    /// Returns true if the action may run commands at its `by`. A restored host may need to be replaced.
    pub(crate) fn uses_member(self) -> bool {
        !self.has_host() || matches!(self, Self::Revoke | Self::Replace | Self::Restore | Self::RollBack)
    }

    /// Returns true if the action is about one host.
    pub(crate) fn has_host(self) -> bool {
        self != Self::Reissue && !self.forgets()
    }

    /// Returns true if the action makes the fleet drop history, which needs the current release on every host.
    pub(crate) fn forgets(self) -> bool {
        matches!(self, Self::Retain | Self::Erase)
    }
}

/// The scripted steps in time order, each with its position in the file.
pub(crate) fn scripted(scenario: &Scenario, extensions: &Extensions) -> Vec<(usize, Step)> {
    let mut actions: Vec<(usize, &Action)> = extensions.actions.iter().enumerate().collect();
    actions.sort_by_key(|(_, action)| action.at);
    let node = |selector: Option<&Selector>| selector?.candidates(scenario).first().copied();
    let (count, mut revoked, mut steps) = (scenario.nodes().len(), BTreeSet::new(), Vec::new());
    for (index, action) in actions {
        let on = node(action.on.as_ref());
        let first_other = (0..count).find(|other| Some(*other) != on && !revoked.contains(other));
        let by = node(action.by.as_ref()).or(first_other).unwrap_or(0);
        let (kind, on) = (action.kind, on.unwrap_or(by));
        if kind == Kind::Revoke {
            revoked.insert(on);
        } else if kind == Kind::Replace {
            revoked.remove(&on);
        }
        let (rotates, is_spare) = (action.rotate, action.spare);
        steps.push((index, Step { kind, at: action.at, on, by, rotates, is_spare, is_drawn: false }));
    }
    steps
}

/// The position of the first step that cannot be taken after those before it, and the reason.
pub(crate) fn first_impossible(
    scenario: &Scenario,
    extensions: &Extensions,
    steps: &[Step],
) -> Option<(usize, String)> {
    let (nodes, behind_nat) = (scenario.nodes(), extensions.behind_nat(scenario));
    let (mut members, mut done) = (BTreeSet::from_iter(0..nodes.len()), BTreeSet::new());
    for (position, &Step { kind, on, by, .. }) in steps.iter().enumerate() {
        let refuse = |words: String| Some((position, words));
        let needed = [(kind != Kind::Replace).then_some(on), kind.uses_member().then_some(by)];
        if let Some(revoked) = needed.into_iter().flatten().find(|node| !members.contains(node)) {
            return refuse(format!("{} is revoked by then: replace it first", nodes[revoked].name));
        }
        if kind.uses_member() && kind.has_host() && on == by {
            return refuse("\"by\" must be another host than \"on\"".into());
        }
        if let Some(source) = kind.source().filter(|source| !done.contains(&(on, *source))) {
            return refuse(format!("this needs an earlier {:?} action on {}", word(source), nodes[on].name));
        }
        if kind == Kind::Revoke {
            members.remove(&on);
        } else if kind == Kind::Replace {
            members.insert(on);
            done.retain(|(node, _)| *node != on);
        }
        done.insert((on, kind));
        if members.len() < 2 || members.iter().all(|member| behind_nat[*member]) {
            return refuse("two members must remain, and one of them not behind NAT".into());
        }
    }
    None
}

/// Returns every error in a scenario's drill keys.
pub(super) fn lint(scenario: &Scenario, extensions: &Extensions, tree: &Node) -> Vec<Complaint> {
    if !extensions.bootstrap {
        let used: [(&[&str], bool); 3] = [
            (&["action"], !extensions.actions.is_empty()),
            (&["random", "actions"], extensions.random.actions > 0),
            (&["random", "forgets"], extensions.random.forgets),
        ];
        let used = used.into_iter().filter(|(_, is_used)| *is_used);
        return used.map(|(path, _)| tree.at(path).place.complain("actions need bootstrap = true")).collect();
    }
    let mut found = unsupported(scenario, extensions, tree);
    for (index, action) in extensions.actions.iter().enumerate() {
        let at = |key| &tree.at(&["action", &index.to_string(), key]).place;
        if action.at >= scenario.duration {
            found.push(at("at").complain("this must happen before the end of the duration"));
        }
        for (key, selector) in [("on", &action.on), ("by", &action.by)] {
            if selector.as_ref().is_some_and(|selector| selector.candidates(scenario).len() != 1) {
                found.push(at(key).complain("name exactly one node, such as \"shop-0\""));
            }
        }
    }
    if found.is_empty() {
        let (indexes, steps): (Vec<usize>, Vec<Step>) = scripted(scenario, extensions).into_iter().unzip();
        found.extend(first_impossible(scenario, extensions, &steps).map(|(position, words)| {
            tree.at(&["action", &indexes[position].to_string(), "kind"]).place.complain(words)
        }));
    }
    found
}

/// Reports the settings that a drill would ignore or could not judge.
fn unsupported(scenario: &Scenario, extensions: &Extensions, tree: &Node) -> Vec<Complaint> {
    let (workload, faults) = (&scenario.workload, format!("has only these faults: {}", FAULTS.join(", ")));
    let is_allowed = |kind: &str| FAULTS.contains(&kind);
    let mut random = scenario.random.iter().map(|random| &random.kinds);
    let draws_others = random.any(|kinds| kinds.is_empty() || !kinds.iter().all(|kind| is_allowed(kind)));
    let mut expectations = toml::Table::try_from(&scenario.expect).unwrap_or_default();
    expectations.retain(|key, _| !EXPECTATIONS.contains(&key));
    let rows: [(&[&str], bool, &str); 11] = [
        (&["group"], scenario.nodes().len() < 2, "needs two or more nodes"),
        (&["group"], scenario.groups.iter().any(|group| group.role == Role::Reader), "has no readers"),
        (&["topology"], scenario.topology != Topology::Full, "needs the full topology"),
        (&["workload", "mix"], workload.mix.text + workload.mix.counter > 0, "has only map and list edits"),
        (&["workload", "retries"], workload.retries > 0.0, "has no retries"),
        (&["workload", "confirm"], extensions.workload.confirm.is_some(), "confirms every write itself"),
        (&["revoke"], !extensions.revoke.is_empty(), "revokes with an [[action]] of kind \"revoke\""),
        (&["action"], extensions.actions.len() > ACTIONS_MAX, &format!("has at most {ACTIONS_MAX} actions")),
        (&["fault"], !scenario.faults.iter().all(|fault| is_allowed(fault.kind.name())), &faults),
        (&["random", "kinds"], draws_others, &format!("needs \"kinds\", and {faults}")),
        (&["expect"], !expectations.is_empty(), &format!("measures only {}", EXPECTATIONS.join(", "))),
    ];
    let broken = rows.into_iter().filter(|(_, is_broken, _)| *is_broken);
    broken
        .map(|(path, _, words)| tree.at(path).place.complain(format!("a drill (bootstrap = true) {words}")))
        .collect()
}

#[cfg(test)]
mod tests {
    use crate::scenario::load_text;

    #[test]
    fn a_drill_that_cannot_be_run_is_refused_with_the_reason() {
        let rows = [
            ("bootstrap = false", "actions need bootstrap = true"),
            ("action = [{ kind = 'rotate', on = 'shop', at = '1s' }]", "name exactly one node"),
            ("action = [{ kind = 'rotate', on = 'hub', at = '1h' }]", "before the end of the duration"),
            ("action = [{ kind = 'rotate', on = 'hub', by = 'office', at = '1s' }]", "unknown key \"by\""),
            ("action = [{ kind = 'restore', on = 'hub', at = '1s' }]", "earlier \"backup\" action on hub-0"),
            ("action = [{ kind = 'revoke', on = 'hub', at = '1s' }]", "one of them not behind NAT"),
            ("action = [{ kind = 'replace', on = 'hub', by = 'hub', at = '1s' }]", "another host"),
            (
                "action = [{ kind = 'backup', on = 'shop-0', at = '2s' }, { kind = 'revoke', on = 'shop-0', at = '1s' }]",
                "t:2:20: shop-0 is revoked by then",
            ),
            ("fault = [{ kind = 'pause', at = '1s', for = '1s' }]", "has only these faults"),
            ("random = { faults = 1, kinds = [] }", "needs \"kinds\""),
            ("workload.mix.text = 1", "only map and list edits"),
            ("expect.queue_max = 1", "measures only converges_within"),
        ];
        for (line, words) in rows {
            let found = load_text("t", &format!("extends = 'random-drill'\n{line}"), None).expect_err(line);
            assert!(found.iter().any(|found| found.to_string().contains(words)), "{line}: {found:?}");
        }
    }
}
