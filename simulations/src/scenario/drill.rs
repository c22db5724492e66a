//! The actions of a drill: a scenario with `bootstrap = true`, in which a simulated operator rehearses recovery
//! procedures on real processes.
//!
//! This module resolves the `[[action]]` tables into steps, and checks that an operator could take them in order.
//!
//! A *hub* is a host that is not behind NAT. With `sites = true`, every other host is a *site*: besides the shared
//! space, which has index 0, it has its own space with the hubs. An isolated host keeps running (`Apart`), restarts
//! (`Behind`), starts from a backup (`Restored`) or is replaced (`Empty`), and an `Arrival` is its first command at the
//! heal.

mod rules;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub(crate) use self::rules::Rules;
use super::tree::{Diagnostic, Node};
use super::{Role, Scenario, Selector, Span, Topology};
use crate::scenario::rng::{Purpose, RandomSource, RandomStream};

/// The faults that a drill can have. Only the operator stops and starts processes.
const FAULTS: [&str; 6] = ["partition", "loss", "burst", "slow", "narrow", "corrupt"];

/// The expectations that a drill measures.
const EXPECTATIONS: [&str; 4] =
    ["converges_within", "no_lost_writes", "writes_accepted_min", "propagation_p99_max"];

/// Maximum scripted actions, and maximum random ones. Each can leave two processes running.
pub(super) const ACTIONS_MAX: usize = 20;
/// Maximum scripted actions, with those that only write a document.
const STEPS_MAX: usize = 200;
/// Maximum random rounds. Each can leave two processes running.
pub(super) const ROUNDS_MAX: usize = 20;
/// The number of documents in each space that the operator's commands write. Few make them meet.
pub(crate) const DOCUMENTS: usize = 2;

/// An `[[action]]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Action {
    pub(crate) kind: Kind,
    at: Span,
    on: Option<Selector>,
    by: Option<Selector>,
    #[serde(default)]
    rotate: bool,
    #[serde(default)]
    spare: bool,
    #[serde(default)]
    state: State,
    #[serde(default)]
    then: Arrival,
}

/// The first thing that an isolated host does when its partition ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Arrival {
    #[default]
    Nothing,
    Write,
    /// It finishes a write with `--confirm`.
    Confirm,
    /// It runs `wait`, and is destroyed if that succeeds.
    Wait,
    /// The same with `space leave`.
    Leave,
}

/// The state of an isolated host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum State {
    #[default]
    Apart,
    /// It has restarted, and cannot know how long it was away.
    Behind,
    Restored,
    Empty,
}

/// The kind of an action. The format description explains each. The methods rely on their order.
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
    Wipe,
    Upgrade,
    Retain,
    Erase,
    Isolate,
    Outlast,
    Heal,
    Expire,
    RetentionOff,
    RotateAdmin,
    Grant,
    WriteOff,
    Invite,
    Leave,
    Maintain,
    Register,
    Renew,
    UndoAuthor,
    Apply,
    Put,
    Set,
    SetAlways,
    Patch,
    Edit,
    Inc,
    Insert,
    Splice,
    Rm,
    Batch,
    Import,
    Resolve,
    Undo,
    Revert,
    RevertPrefix,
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
    pub(crate) state: State,
    pub(crate) then: Arrival,
    /// A hub that is isolated together with the host. For a policy, a hub that is no keeper.
    pub(crate) with: Option<usize>,
    pub(crate) space: usize,
    pub(crate) document: usize,
    /// The seed of the command's arguments.
    pub(crate) choice: u64,
}

impl Step {
    /// A scripted step on the first document of the shared space, at which one host does everything.
    pub(crate) fn new(kind: Kind, at: Span, on: usize) -> Self {
        Self {
            kind,
            at,
            on,
            by: on,
            rotates: false,
            is_spare: false,
            is_drawn: false,
            state: State::Apart,
            then: Arrival::Nothing,
            with: None,
            space: 0,
            document: 0,
            choice: 0,
        }
    }

    pub(crate) fn draws(&self) -> RandomStream {
        RandomSource::new(self.choice).stream(Purpose::Fault, 0, 0)
    }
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
        use Kind::{Grant, Isolate, Replace, Restore, Revoke, RollBack, UndoAuthor, Wipe, WriteOff};
        !self.has_host()
            || matches!(
                self,
                Revoke | Replace | Wipe | Restore | RollBack | Isolate | Grant | WriteOff | UndoAuthor
            )
    }

    /// Returns true if the action is about one host.
    pub(crate) fn has_host(self) -> bool {
        !matches!(self, Self::Reissue | Self::RotateAdmin | Self::Invite | Self::Outlast | Self::Heal)
            && !self.forgets()
    }

    /// Returns true if the action decides which history the fleet drops.
    pub(crate) fn forgets(self) -> bool {
        matches!(self, Self::Retain | Self::Expire | Self::RetentionOff | Self::Erase)
    }

    /// Returns true if the action is one command on one of the operator's documents.
    pub(crate) fn writes(self) -> bool {
        self >= Self::Put
    }

    /// Returns true if the drill needs the operator's documents and their followers for the action.
    pub(crate) fn needs_documents(self) -> bool {
        self >= Self::Retain
    }

    /// Returns true if the action changes members, keys or policies. A partition has at most one such action.
    pub(crate) fn amends(self) -> bool {
        use Kind::{Grant, Invite, Reissue, Revoke, Rotate, RotateAdmin, WriteOff};
        self.forgets() || matches!(self, Revoke | Reissue | Rotate | RotateAdmin | Grant | WriteOff | Invite)
    }

    /// Returns true if the action needs a fleet without a partition of the operator's.
    pub(crate) fn needs_all(self) -> bool {
        use Kind::{Clone, Copy, Isolate, Replace, Restore, RollBack, Upgrade, Wipe};
        matches!(self, Isolate | Restore | Copy | RollBack | Clone | Replace | Wipe | Upgrade)
    }
}

/// The name of every kind of action.
pub(crate) fn kinds() -> impl Iterator<Item = &'static str> {
    super::format::actions::KINDS.iter().map(|kind| kind.name)
}

/// The scripted steps in time order, each with its position in the file.
pub(crate) fn scripted(scenario: &Scenario) -> Vec<(usize, Step)> {
    let mut actions: Vec<(usize, &Action)> = scenario.actions.iter().enumerate().collect();
    actions.sort_by_key(|(_, action)| action.at);
    let node = |selector: Option<&Selector>| selector?.candidates(scenario).first().copied();
    let count = scenario.nodes().len();
    let mut revoked = BTreeSet::new();
    let mut steps = Vec::new();
    for (index, action) in actions {
        let on = node(action.on.as_ref());
        let first_other = (0..count).find(|other| Some(*other) != on && !revoked.contains(other));
        let by = node(action.by.as_ref()).or(first_other).unwrap_or(0);
        let kind = action.kind;
        let on = on.unwrap_or(by);
        if kind == Kind::Revoke {
            revoked.insert(on);
        } else if kind == Kind::Replace {
            revoked.remove(&on);
        }
        let with = (0..count)
            .find(|other| kind == Kind::Wipe && ![on, by].contains(other) && !revoked.contains(other));
        let rotates = action.rotate;
        let is_spare = action.spare;
        let state = action.state;
        let choice = index as u64;
        steps.push((
            index,
            Step {
                by,
                with,
                rotates,
                is_spare,
                state,
                choice,
                then: action.then,
                ..Step::new(kind, action.at, on)
            },
        ));
    }
    steps
}

/// The position of the first step that cannot be taken after those before it, and the reason.
pub(crate) fn first_impossible(scenario: &Scenario, steps: &[Step]) -> Option<(usize, String)> {
    let mut rules = Rules::new(scenario);
    steps.iter().enumerate().find_map(|(position, step)| Some((position, rules.take(step).err()?)))
}

/// Returns every error in a scenario's drill keys.
pub(super) fn lint(scenario: &Scenario, tree: &Node) -> Vec<Diagnostic> {
    if !scenario.bootstrap {
        let used: [(&[&str], bool); 7] = [
            (&["busy"], scenario.busy),
            (&["two_keepers"], scenario.two_keepers),
            (&["rounds"], scenario.rounds > 0),
            (&["sites"], scenario.sites),
            (&["action"], !scenario.actions.is_empty()),
            (&["random", "actions"], scenario.random.as_ref().is_some_and(|random| random.actions > 0)),
            (&["random", "forgets"], scenario.random.as_ref().is_some_and(|random| random.forgets)),
        ];
        let used = used.into_iter().filter(|(_, is_used)| *is_used);
        return used.map(|(path, _)| tree.at(path).place.complain("actions need bootstrap = true")).collect();
    }
    let mut found = unsupported(scenario, tree);
    for (index, action) in scenario.actions.iter().enumerate() {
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
        let (indexes, steps): (Vec<usize>, Vec<Step>) = scripted(scenario).into_iter().unzip();
        found.extend(first_impossible(scenario, &steps).map(|(position, words)| {
            tree.at(&["action", &indexes[position].to_string(), "kind"]).place.complain(words)
        }));
    }
    found
}

/// Reports the settings that a drill would ignore or could not judge.
fn unsupported(scenario: &Scenario, tree: &Node) -> Vec<Diagnostic> {
    let workload = &scenario.workload;
    let faults = format!("has only these faults: {}", FAULTS.join(", "));
    let is_allowed = |kind: &str| FAULTS.contains(&kind);
    let mut random = scenario.random.iter().map(|random| &random.kinds);
    let draws_others = random.any(|kinds| kinds.is_empty() || !kinds.iter().all(|kind| is_allowed(kind)));
    // This leaves out the limits on conflicts and lost disks, which are verbatim keys.
    let mut expectations = toml::Table::try_from(&scenario.expect).unwrap_or_default();
    expectations.retain(|key, _| !EXPECTATIONS.contains(&key));
    let kinds = || scenario.actions.iter().map(|action| action.kind);
    let procedures = kinds().filter(|kind| !kind.needs_documents() || *kind == Kind::Invite);
    let hubs = scenario.behind_nat().into_iter().filter(|is_behind| !is_behind).count();
    let rows: [(&[&str], bool, &str); 13] = [
        (&["group"], scenario.nodes().len() < 2, "needs two or more nodes"),
        (&["group"], scenario.groups.iter().any(|group| group.role == Role::Reader), "has no readers"),
        (&["topology"], scenario.topology != Topology::Full, "needs the full topology"),
        (&["workload", "mix"], workload.mix.text + workload.mix.counter > 0, "has only map and list edits"),
        (&["workload", "retries"], workload.retries > 0.0, "has no retries"),
        (&["workload", "confirm"], scenario.workload.confirm.is_some(), "confirms every write itself"),
        (&["revoke"], !scenario.revoke.is_empty(), "revokes with an [[action]] of kind \"revoke\""),
        (
            &["action"],
            procedures.count() > ACTIONS_MAX,
            &format!("has at most {ACTIONS_MAX} actions that can start a process"),
        ),
        (&["action"], scenario.actions.len() > STEPS_MAX, &format!("has at most {STEPS_MAX} actions")),
        (
            &["sites"],
            scenario.sites && (hubs < 2 || hubs == scenario.nodes().len()),
            "with sites needs two hubs, and a host behind NAT",
        ),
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
            ("sites = true", "needs two hubs"),
            ("action = [{ kind = 'heal', at = '1s' }]", "needs an earlier \"isolate\""),
            ("action = [{ kind = 'isolate', on = 'hub', at = '1s' }]", "each side needs a hub"),
            ("expect.queue_max = 1", "measures only converges_within"),
        ];
        for (line, words) in rows {
            let found = load_text("t", &format!("extends = 'random-drill'\n{line}"), None).expect_err(line);
            assert!(found.iter().any(|found| found.to_string().contains(words)), "{line}: {found:?}");
        }
    }
}
