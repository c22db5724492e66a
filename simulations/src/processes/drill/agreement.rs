//! The convergence check between the procedures of a drill.
//!
//! It tracks the membership that the operator's commands should have produced, and waits until the members show that
//! membership and every confirmed write.
//!
//! `Agreement` also holds the operator's partition, in which *side* 0 is the main group and side 1 the isolated hosts,
//! and it gives the other procedures their timeouts and their way to report findings. It checks that confirmed writes
//! are kept (invariant 25), that a hidden write or a reversed membership has a warning (26), and that a stale node
//! refuses commands (27). A wait that is *overdue* has timed out; this is unrelated to overdue edits.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use starling_api::ExitCode as Exit;
use starling_api::evidence::QuarantineItem;
use starling_api::space::Role;
use tokio::time::sleep;

use super::Halt;
use super::effects::Outcome;
use super::ledger::{Host, Ledger, Shared, Standing};
use super::reading::{OVERDUE, POLL};
use super::secrets::SHARED;
use super::site::{Output, Site};
use super::traffic::{self, INTERVAL};
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::checks::properties::recovery::{self, View, Write};
use crate::scenario::drill::{Kind, State};
use crate::scenario::word;
use crate::world::queue::{SECOND, Time};

/// Time for a warning to appear.
pub(super) const GRACE: Time = 10 * SECOND;

/// The membership that the operator's commands should have produced.
#[derive(Clone, Default)]
pub(super) struct Roster {
    /// The key of each member.
    pub(super) keys: BTreeMap<usize, String>,
    /// Revoked and rotated keys, with the hosts that had them.
    pub(super) removed: BTreeMap<String, usize>,
    /// The IDs of closed secrets, with their spaces.
    pub(super) closed: BTreeMap<String, usize>,
    /// The hosts that were made admins of the shared space.
    pub(super) admins: BTreeSet<usize>,
    /// The hosts whose name an earlier host has had.
    pub(super) replaced: BTreeSet<usize>,
}

/// The membership of one space, as one node shows it.
struct Listing {
    space: usize,
    /// The hosts that belong in the space.
    hosts: Vec<usize>,
    roles: BTreeMap<String, Role>,
    closed: BTreeMap<String, usize>,
}

/// A partition that the operator has made.
#[derive(Clone)]
pub(super) struct Partition {
    pub(super) isolated: Vec<usize>,
    pub(super) state: State,
}

/// The knowledge that a command needs, by `docs/reference/health.md`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Needs {
    Nothing,
    /// A sync since the node was restored.
    Sync,
    /// A sync since the node started.
    FreshSync,
}

impl Roster {
    /// The member that has a key.
    pub(super) fn host_of(&self, key: &str) -> Option<usize> {
        self.keys.iter().find(|(_, known)| *known == key).map(|(host, _)| *host)
    }

    /// Records a host's new key, or that it has none.
    pub(super) fn replace(&mut self, node: usize, key: Option<String>) {
        self.removed.extend(self.keys.remove(&node).map(|old| (old, node)));
        self.keys.extend(key.map(|key| (node, key)));
    }

    /// Describes each way in which a listing differs.
    fn differences(&self, listing: &Listing, names: &[String]) -> Vec<String> {
        let members = || self.keys.iter().filter(|(node, _)| listing.hosts.contains(node));
        let absent = members().filter(|(_, key)| !listing.roles.contains_key(*key));
        let present = self.removed.iter().filter(|(key, _)| listing.roles.contains_key(*key));
        let admins = members().filter(|(node, _)| listing.space == SHARED && self.admins.contains(node));
        let demoted =
            admins.filter(|(_, key)| listing.roles.get(*key).is_some_and(|role| *role != Role::Admin));
        let absent =
            absent.map(|(node, key)| format!("does not list the member {} ({key:.8})", names[*node]));
        let present =
            present.map(|(key, node)| format!("lists the removed key {key:.8} of {}", names[*node]));
        let open = self
            .closed
            .iter()
            .filter(|(id, space)| **space == listing.space && !listing.closed.contains_key(*id));
        absent
            .chain(present)
            .chain(demoted.map(|(node, _)| format!("does not list {} as an admin", names[*node])))
            .chain(open.map(|(id, _)| format!("does not show the secret {id:.8} as closed")))
            .collect()
    }
}

pub(super) struct Agreement {
    pub(super) roster: Roster,
    /// For each host, the roster that it last agreed with and its directory's generation at that time.
    agreed: BTreeMap<usize, (u64, Roster)>,
    pub(super) partition: Option<Partition>,
    /// Set once the operator may have written off a keeper, or removed one during a partition.
    pub(super) allows_rival_prunes: Cell<bool>,
    timeout: Time,
    ledger: Shared,
}

impl Agreement {
    pub(super) fn new(roster: Roster, timeout: Time, ledger: Shared) -> Self {
        Self {
            roster,
            agreed: BTreeMap::new(),
            partition: None,
            allows_rival_prunes: Cell::new(false),
            timeout,
            ledger,
        }
    }

    pub(super) fn is_admin(&self, node: usize) -> bool {
        self.roster.admins.contains(&node)
    }

    /// 1 for an isolated host, and 0 for the main side.
    pub(super) fn side(&self, node: usize) -> usize {
        usize::from(self.partition.as_ref().is_some_and(|partition| partition.isolated.contains(&node)))
    }

    /// The members of a space on one side.
    pub(super) fn hosts(&self, site: &Site<'_>, space: usize, side: usize) -> Vec<usize> {
        let hosts = site.secrets.spaces[space].hosts.iter().copied();
        hosts.filter(|host| self.roster.keys.contains_key(host) && self.side(*host) == side).collect()
    }

    pub(super) fn state(&self, node: usize) -> Option<State> {
        self.partition.as_ref().filter(|_| self.side(node) == 1).map(|partition| partition.state)
    }

    /// Returns true if a host is isolated with a copy that lacks earlier work and revocations.
    pub(super) fn is_unaware(&self, node: usize) -> bool {
        matches!(self.state(node), Some(State::Restored | State::Empty))
    }

    /// Returns true if no fault excuses a host's failed wait for all members.
    pub(super) fn must_confirm(&self, site: &Site<'_>, host: usize) -> bool {
        let is_hub = |node: &usize| site.fleet.hubs().contains(node);
        self.partition.is_none()
            && self.now() >= self.ledger.borrow().healed
            && self.roster.keys.contains_key(&host)
            && self.roster.keys.keys().any(is_hub)
    }

    pub(super) fn now(&self) -> Time {
        self.ledger.borrow().clock.now()
    }

    pub(super) fn check(&self, property: Property, finding: Option<Finding>) {
        self.ledger.borrow_mut().check(property, finding);
    }

    pub(super) fn report(&self, finding: Finding) {
        self.check(finding.property, Some(finding));
    }

    /// Records that the operator gives up these writes of the workload.
    pub(super) fn give_up(&self, numbers: impl Iterator<Item = u64>) {
        for number in numbers {
            self.ledger.borrow_mut().writes.entry(number).and_modify(|write| write.is_resolved = true);
        }
    }

    /// Records that the operator dismisses these hidden changes. Only their writes may stay hidden without a warning.
    pub(super) fn accept_hidden(&self, dismissed: &[QuarantineItem]) {
        let Ledger { writes, hosts, .. } = &mut *self.ledger.borrow_mut();
        for item in dismissed {
            let listed = traffic::listed(item);
            let author = self.roster.host_of(&item.writer.author).or(self
                .roster
                .removed
                .get(&item.writer.author)
                .copied());
            for write in writes.values_mut().filter(|write| write.document == item.doc) {
                let is_shown =
                    |host: &Host| host.standing != Standing::Member || host.view.contains(&write.number);
                if item.code == OVERDUE {
                    write.is_resolved |= listed.contains(&write.number) && !hosts.iter().all(is_shown);
                } else if author.map_or(write.is_late, |author| author == write.author) {
                    hosts.iter_mut().for_each(|host| _ = host.shown.remove(&write.number));
                }
            }
        }
    }

    pub(super) fn count(&self, outcome: Outcome) {
        self.ledger.borrow_mut().effects.outcome(outcome);
    }

    pub(super) fn count_action(&self, kind: Kind) {
        self.ledger.borrow_mut().effects.action(kind);
    }

    /// Adds a process that is neither a member for long nor an intruder.
    pub(super) fn add_process(&self) {
        self.ledger.borrow_mut().add(Standing::Guest);
    }

    /// Checks that a command was refused if its node lacks what it needs.
    pub(super) fn check_guard(&self, node: usize, needs: Needs, output: &Output) {
        let lacking = self.state(node).filter(|state| match needs {
            Needs::Nothing => false,
            Needs::Sync => *state == State::Restored,
            Needs::FreshSync => *state != State::Apart,
        });
        if let Some(state) = lacking {
            if output.is_refused_as_stale() {
                self.count(Outcome::RefusedAsStale);
            }
            let words = format!("accepts `{}` although it is {} and cut off", output.verb(), word(state));
            self.check(
                Property::NoStaleAction,
                output.is_success().then(|| Finding::at(Property::NoStaleAction, node, words)),
            );
        }
    }

    /// Runs a command that needs a current copy. Only a host that is cut off with an old copy may refuse it as stale.
    /// Any other host may still be finishing its first sync, and must accept the command once it is ready.
    pub(super) async fn attempt_when_current(
        &self,
        site: &Site<'_>,
        (node, space): (usize, usize),
        command: &[&str],
    ) -> Result<Output, Halt> {
        let output = site.attempt_in(node, space, command).await?;
        if !output.is_refused_as_stale() || self.is_unaware(node) {
            return Ok(output);
        }
        self.until(node, "does not become ready", async || site.is_ready(node).await).await?;
        let output = site.attempt_in(node, space, command).await?;
        if output.is_refused_as_stale() {
            return Err(Halt::stuck(
                node,
                format!("refuses `{}` as stale although it is ready", output.verb()),
            ));
        }
        Ok(output)
    }

    /// Runs a command that lists documents. A restored host must refuse it, and then gets `--allow-stale`.
    pub(super) async fn attempt_listing(
        &self,
        site: &Site<'_>,
        (node, space): (usize, usize),
        command: &[&str],
    ) -> Result<Output, Halt> {
        let output = self.attempt_when_current(site, (node, space), command).await?;
        // Only for 0.8.0: it lists what it has.
        if !site.fleet.is_old(node) {
            self.check_guard(node, Needs::Sync, &output);
        }
        site.repeat_if_stale((node, space), command, output).await
    }

    /// Waits for a condition, or ends the drill with `fault` as the description of `node`.
    pub(super) async fn until(
        &self,
        node: usize,
        fault: &str,
        is_done: impl AsyncFn() -> bool,
    ) -> Result<(), Halt> {
        let since = self.now();
        while !is_done().await {
            if self.is_overdue(since) {
                return Err(Halt::stuck(node, fault));
            }
            sleep(POLL * 2).await;
        }
        Ok(())
    }

    /// Returns true if a condition holds within the time that a warning may take.
    pub(super) async fn briefly(&self, is_done: impl AsyncFn() -> bool) -> bool {
        let deadline = self.now() + GRACE;
        while !is_done().await {
            if self.now() > deadline {
                return false;
            }
            sleep(POLL * 2).await;
        }
        true
    }

    /// Returns true if a wait that began at `since` has lasted too long. Time in a network fault does not count, and
    /// a run with a violation waits less.
    pub(super) fn is_overdue(&self, since: Time) -> bool {
        let ledger = self.ledger.borrow();
        let timeout = if ledger.findings.violations.is_empty() { self.timeout } else { self.timeout / 3 };
        ledger.clock.now() > since.max(ledger.healed) + timeout
    }

    /// Runs a command that changes the membership or a policy. The operator waits while its node lacks a sync or the
    /// level. In a partition of the operator's, it tries once, and returns `None` if the node refuses.
    pub(super) async fn amend(
        &self,
        site: &Site<'_>,
        (node, space): (usize, usize),
        arguments: &[&str],
        needs: Needs,
    ) -> Result<Option<Output>, Halt> {
        let since = self.now();
        loop {
            let output = site.attempt_in(node, space, arguments).await?;
            if output.is_pending_erasure() {
                return Ok(Some(output));
            } else if self.partition.is_some() {
                self.check_guard(node, needs, &output);
                // A host with an old copy may not know the member, the document or the admin key.
                let allowed: &[Exit] = match self.is_unaware(node) {
                    true => &[Exit::Usage, Exit::NotFound, Exit::NotAllowed, Exit::Precondition],
                    false => &[Exit::Precondition],
                };
                let output = output.succeeded_or(allowed)?;
                return Ok(output.is_success().then_some(output));
            }
            if !(output.is_refused_as_stale() || output.awaits_level()) || self.is_overdue(since) {
                return output.succeeded().map(Some);
            }
            sleep(INTERVAL).await;
        }
    }

    /// Waits until every member has the roster, and every write that was confirmed or that any member showed when the
    /// wait began. Then checks that whatever was hidden is reported. In a partition of the operator's, the heal does this.
    pub(super) async fn wait(&mut self, site: &mut Site<'_>) -> Result<(), Halt> {
        if self.partition.is_some() {
            return Ok(());
        }
        let clock = self.ledger.borrow().clock;
        let expected = expected(&self.ledger.borrow());
        let since = clock.now();
        while !self.disagreements(site).await.is_empty() {
            self.pause(site, &expected, since).await?;
        }
        // Only a later reading shows the effect of the membership on the documents.
        let agreed = clock.now();
        while !lacking(&self.ledger.borrow(), &expected, agreed).is_empty() {
            self.pause(site, &expected, since).await?;
        }
        for node in self.ledger.borrow().members() {
            self.agreed.insert(node, (self.ledger.borrow().hosts[node].generation, self.roster.clone()));
        }
        self.check_reports(site).await;
        Ok(())
    }

    /// Pauses a wait that began at `since`, or ends the drill if a node has exited or the wait is overdue.
    async fn pause(&self, site: &mut Site<'_>, expected: &View, since: Time) -> Result<(), Halt> {
        sleep(INTERVAL / 2).await;
        for node in 0..site.fleet.size() {
            if let Some(exit) = site.fleet.supervise(node)? {
                return Err(Halt::Violated(vec![Finding::at(
                    Property::NoPanic,
                    site.fleet.network().place(node),
                    exit,
                )]));
            }
        }
        if !self.is_overdue(since) {
            return Ok(());
        }
        let lacking = lacking(&self.ledger.borrow(), expected, since);
        let findings = [self.disagreements(site).await, lacking, self.unreported(site).await].concat();
        let otherwise = || vec![Finding::fleet(Property::Liveness, "the members did not agree in time")];
        Err(Halt::Violated(if findings.is_empty() { otherwise() } else { findings }))
    }

    async fn check_reports(&self, site: &Site<'_>) {
        let clock = self.ledger.borrow().clock;
        let is_known = self
            .ledger
            .borrow()
            .findings
            .violations
            .iter()
            .any(|found| found.property == Some(Property::NothingHiddenSilently.number()));
        let deadline = clock.now() + if is_known { 0 } else { GRACE };
        let mut findings = self.unreported(site).await;
        while !findings.is_empty() && clock.now() < deadline {
            sleep(INTERVAL).await;
            findings = self.unreported(site).await;
        }
        let mut ledger = self.ledger.borrow_mut();
        for property in [Property::Liveness, Property::ConfirmedWritesStay, Property::NothingHiddenSilently] {
            ledger.findings.count_checks(property, self.roster.keys.len() as u64);
        }
        ledger.report(findings);
    }

    /// Compares each member's membership with the roster. A difference from what it agreed with before is a reversal.
    async fn disagreements(&self, site: &Site<'_>) -> Vec<Finding> {
        let mut findings = Vec::new();
        let names = self.ledger.borrow().names.clone();
        let spaces_of = |node: &usize| {
            Vec::from_iter(site.secrets.spaces_of(*node).into_iter().map(|space| (*node, space)))
        };
        for (node, space) in self.roster.keys.keys().flat_map(spaces_of) {
            let name = &site.secrets.spaces[space].name;
            let Some(listing) = listing(site, node, space).await else {
                findings.push(Finding::at(
                    Property::Liveness,
                    node,
                    format!("does not list the members of {name}"),
                ));
                continue;
            };
            let differences = self.roster.differences(&listing, &names);
            let generation = self.ledger.borrow().hosts[node].generation;
            let earlier = self.agreed.get(&node).filter(|(then, _)| *then == generation);
            let earlier = earlier.map(|(_, roster)| roster.differences(&listing, &names)).unwrap_or_default();
            if let Some(reversal) = differences.iter().find(|words| earlier.contains(words)) {
                findings.extend(recovery::check_reversal_reported(
                    node,
                    reversal,
                    &site.warnings(node).await,
                ));
            }
            if !differences.is_empty() {
                findings.push(Finding::at(
                    Property::Liveness,
                    node,
                    format!("in {name}, {}", differences.join(", and ")),
                ));
            }
        }
        findings
    }

    /// Reports the members that hide a write without a warning, and the admins that do not warn about it.
    async fn unreported(&self, site: &Site<'_>) -> Vec<Finding> {
        let hidden = hidden(&self.ledger.borrow());
        let mut findings = Vec::new();
        for &node in self.roster.keys.keys() {
            let anywhere = hidden.values().next().filter(|_| self.is_admin(node));
            if let Some(write) = hidden.get(&node).or(anywhere) {
                findings.extend(recovery::check_hiding_reported(node, write, &site.warnings(node).await));
            }
        }
        findings
    }
}

/// The IDs of the invites that a node shows as closed, with their spaces.
pub(super) async fn closed(
    site: &Site<'_>,
    node: usize,
) -> Result<BTreeMap<String, usize>, starling_api::ClientError> {
    let mut closed = BTreeMap::new();
    for space in site.secrets.spaces_of(node) {
        let invites =
            site.fleet.client(node).invites(&site.secrets.spaces[space].name).await?.items.into_iter();
        closed.extend(invites.filter(|invite| invite.state == "closed").map(|invite| (invite.invite, space)));
    }
    Ok(closed)
}

async fn listing(site: &Site<'_>, node: usize, space: usize) -> Option<Listing> {
    let members = site.fleet.client(node).members(&site.secrets.spaces[space].name).await.ok()?.items;
    let roles = members.into_iter().map(|member| (member.key, member.role)).collect();
    Some(Listing {
        space,
        hosts: site.secrets.spaces[space].hosts.clone(),
        roles,
        closed: closed(site, node).await.ok()?,
    })
}

/// The writes that must stay, and those that any member shows.
fn expected(ledger: &Ledger) -> View {
    let shown = ledger.members().into_iter().flat_map(|node| ledger.hosts[node].view.iter().copied());
    ledger.writes.values().filter(|write| write.must_stay()).map(|write| write.number).chain(shown).collect()
}

/// Reports the members that were not read after `since`, or lack an expected write that must stay or that another
/// member still shows.
fn lacking(ledger: &Ledger, expected: &View, since: Time) -> Vec<Finding> {
    let members = ledger.members();
    let is_shown =
        |write: &&Write| members.iter().any(|node| ledger.hosts[*node].view.contains(&write.number));
    let check = |&node: &usize| {
        let host = &ledger.hosts[node];
        if host.viewed < since {
            return Some(Finding::at(Property::Liveness, node, "does not list its documents"));
        }
        recovery::check_kept(node, &ledger.writes, expected, &host.view).or_else(|| {
            let write = recovery::missing(&ledger.writes, expected, &host.view).find(is_shown)?;
            let words = format!("lacks write {} by {{other}}, which another member shows", write.number);
            Some(
                Finding::at(Property::Liveness, node, words).about(write.author).in_document(&write.document),
            )
        })
    };
    members.iter().filter_map(check).collect()
}

/// For each member, the first write that it once showed and now hides.
fn hidden(ledger: &Ledger) -> BTreeMap<usize, Write> {
    let first = |node: usize| {
        let host = &ledger.hosts[node];
        Some((node, recovery::missing(&ledger.writes, &host.shown, &host.view).next()?.clone()))
    };
    ledger.members().into_iter().filter_map(first).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{NodeRecord, RunRecord};
    use crate::scenario::load_text;

    #[test]
    fn a_lost_member_a_returned_key_and_a_reopened_secret_are_differences() {
        let mut roster = Roster { closed: [("s".to_owned(), SHARED)].into(), ..Roster::default() };
        roster.replace(0, Some("old".into()));
        roster.replace(0, Some("new".into()));
        let differences = |key: &str, closed: &str| {
            let listing = Listing {
                space: SHARED,
                hosts: vec![0],
                roles: [(key.to_owned(), Role::Writer)].into(),
                closed: [(closed.to_owned(), SHARED)].into(),
            };
            roster.differences(&listing, &["shop-0".to_owned()])
        };
        assert_eq!(differences("new", "s"), [""; 0]);
        let expected = [
            "does not list the member shop-0 (new)",
            "lists the removed key old of shop-0",
            "does not show the secret s as closed",
        ];
        assert_eq!(differences("old", "t"), expected);
    }

    #[test]
    fn a_write_that_one_member_shows_must_reach_the_others_or_count_as_hidden() {
        let scenario = load_text("t", "extends = 'random-drill'", None).expect("it loads").scenario;
        let simulated = RunRecord { nodes: vec![NodeRecord::default(); 2], ..RunRecord::default() };
        let ledger = Ledger::new(&scenario, &simulated, &[]);
        let mut ledger = ledger.borrow_mut();
        ledger.begin(1, 0, "doc".into(), None);
        ledger.observe(0, [1].into(), 0);
        let expected = expected(&ledger);
        let behind =
            |ledger: &Ledger| Vec::from_iter(lacking(ledger, &expected, 0).iter().map(|found| found.node));
        assert_eq!((behind(&ledger), hidden(&ledger).len()), (vec![Some(1)], 0));
        ledger.observe(0, View::new(), 0);
        assert_eq!((behind(&ledger), hidden(&ledger)[&0].number), (vec![], 1));
        ledger.reset(0);
        assert!(hidden(&ledger).is_empty(), "a restored directory starts afresh");
    }
}
