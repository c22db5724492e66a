//! Decides whether a step of a drill is possible after the earlier ones.
//!
//! For example, a revoked host must be replaced before it acts again. The lint, the random plan and the simulated
//! operator all apply these rules.

use std::collections::BTreeSet;

use super::{Kind, State, Step};
use crate::scenario::{Scenario, word};

/// The fleet after some steps.
#[derive(Clone)]
pub(crate) struct Rules {
    names: Vec<String>,
    behind_nat: Vec<bool>,
    has_sites: bool,
    members: BTreeSet<usize>,
    /// The actions that each host has had since it was last replaced.
    done: BTreeSet<(usize, Kind)>,
    isolated: Vec<usize>,
    state: State,
    /// The member at which the operator finishes the replacement of an isolated host.
    helper: Option<usize>,
    /// The last action of this partition that changed members, keys or policies.
    amendment: Option<Kind>,
}

impl Rules {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let names = Vec::from_iter(scenario.nodes().into_iter().map(|node| node.name));
        Self {
            members: (0..names.len()).collect(),
            names,
            behind_nat: scenario.behind_nat(),
            has_sites: scenario.sites,
            done: BTreeSet::new(),
            isolated: Vec::new(),
            state: State::Apart,
            helper: None,
            amendment: None,
        }
    }

    pub(crate) fn members(&self) -> Vec<usize> {
        self.members.iter().copied().collect()
    }

    /// The hosts in a space: all for the shared one, and then each site with the hubs.
    pub(crate) fn hosts(&self, space: usize) -> Vec<usize> {
        let site = space
            .checked_sub(1)
            .and_then(|site| (0..self.names.len()).filter(|host| self.behind_nat[*host]).nth(site));
        self.members
            .iter()
            .copied()
            .filter(|host| site.is_none_or(|site| site == *host || !self.behind_nat[*host]))
            .collect()
    }

    /// Takes a step, or returns the reason that it is impossible and changes nothing.
    pub(crate) fn take(&mut self, step: &Step) -> Result<(), String> {
        self.check_hosts(step)?;
        self.check_order(step)?;
        let mut next = self.clone();
        next.apply(step);
        if next.members.len() < 2 || next.members.iter().all(|member| next.behind_nat[*member]) {
            return Err("two members must remain, and one of them not behind NAT".into());
        }
        let (isolated, main): (Vec<usize>, Vec<usize>) =
            next.members.iter().partition(|host| next.isolated.contains(host));
        if [isolated, main]
            .iter()
            .any(|side| side.len() > 1 && side.iter().all(|host| next.behind_nat[*host]))
        {
            return Err("in a partition, each side needs a hub or must be one host".into());
        }
        *self = next;
        Ok(())
    }

    fn check_hosts(&self, &Step { kind, on, by, with, space, .. }: &Step) -> Result<(), String> {
        if matches!(kind, Kind::Heal | Kind::Outlast) {
            return Ok(());
        }
        let needed = [(kind != Kind::Replace).then_some(on), kind.uses_member().then_some(by), with];
        if let Some(revoked) = needed.into_iter().flatten().find(|node| !self.members.contains(node)) {
            return Err(format!("{} is revoked by then: replace it first", self.names[revoked]));
        }
        if kind.uses_member() && kind.has_host() && on == by {
            return Err("\"by\" must be another host than \"on\"".into());
        }
        if kind == Kind::Wipe && (self.behind_nat[by] || with.is_none_or(|with| [on, by].contains(&with))) {
            return Err("this needs three members, and \"by\" must not be behind NAT".into());
        }
        let is_for_all_spaces = kind.uses_member()
            && !kind.forgets()
            && !matches!(kind, Kind::Invite | Kind::Grant | Kind::WriteOff | Kind::UndoAuthor);
        if self.has_sites && is_for_all_spaces && self.behind_nat[by] {
            return Err("with sites, \"by\" must be a hub".into());
        }
        if kind != Kind::Replace && !self.hosts(space).contains(&on) {
            return Err(format!("{} is not in that space", self.names[on]));
        }
        Ok(())
    }

    fn check_order(&self, &Step { kind, on, by, state, .. }: &Step) -> Result<(), String> {
        let source =
            kind.source().or((kind == Kind::Isolate && state == State::Restored).then_some(Kind::Backup));
        if let Some(source) = source.filter(|source| !self.done.contains(&(on, *source))) {
            return Err(format!("this needs an earlier {:?} action on {}", word(source), self.names[on]));
        }
        // The states from `Restored` on are those in which the isolated host has a restored or an empty directory.
        let is_unaware = |host| self.isolated.contains(&host) && self.state >= State::Restored;
        let refusal = match kind {
            Kind::Heal | Kind::Outlast if self.isolated.is_empty() => {
                "this needs an earlier \"isolate\" action"
            }
            _ if self.isolated.is_empty() => return Ok(()),
            _ if kind.needs_all() => "this needs a \"heal\" action first",
            _ if kind.amends() && self.amendment.is_some_and(|last| [last, kind] != [Kind::WriteOff; 2]) => {
                "a partition has at most one action that changes members, keys or policies"
            }
            Kind::Revoke | Kind::Grant | Kind::WriteOff | Kind::Backup if is_unaware(on) => {
                "this host is not a known member until the heal"
            }
            Kind::Revoke if self.state == State::Empty && !is_unaware(by) && !self.behind_nat[on] => {
                "the new host needs this hub"
            }
            Kind::Revoke if self.helper == Some(on) => {
                "the operator needs this host to finish the replacement"
            }
            _ => return Ok(()),
        };
        Err(refusal.into())
    }

    fn apply(&mut self, &Step { kind, on, by, with, state, .. }: &Step) {
        if kind.amends() {
            self.amendment = Some(kind);
        }
        match kind {
            Kind::Revoke => drop(self.members.remove(&on)),
            Kind::Isolate => {
                self.isolated = [on].into_iter().chain(with).collect();
                self.state = state;
                self.amendment = None;
                self.helper = (state == State::Empty).then_some(by);
            }
            Kind::Heal => self.isolated.clear(),
            Kind::Wipe => self.done.retain(|(node, _)| *node != on && Some(*node) != with),
            _ => {}
        }
        if kind == Kind::Replace || kind == Kind::Isolate && state == State::Empty {
            self.members.insert(on);
            self.done.retain(|(node, _)| *node != on);
        }
        self.done.insert((on, kind));
    }
}
