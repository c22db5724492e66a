//! The simulated operator of a drill: executes each planned step, makes and heals partitions, and runs the final
//! checks.
//!
//! A step that a partition prevents from finishing leaves a `Rest`, which runs after the heal. A heal also checks the
//! merged documents, decides about quarantined edits and clears every warning.
//!
//! The background workload skips a host that is in maintenance.

use std::rc::Rc;

use super::agreement::{Agreement, Partition, Roster};
use super::arrival::Returning;
use super::documents::{self, Documents, Versions};
use super::followers::Followers;
use super::forgetting::Forgetting;
use super::hosts::{Hosts, Saved};
use super::ledger::Shared;
use super::record::{self, Taken};
use super::secrets::SHARED;
use super::site::Site;
use super::{Halt, admin, busy, decisions, errands, repairs};
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::processes::ProcessError;
use crate::processes::fleet::Outage;
use crate::processes::judge::Observed;
use crate::record::Violation;
use crate::scenario::drill::{Arrival, Kind, Rules, State, Step};
use crate::scenario::{Role, Scenario, Span};
use crate::world::partition::Reachability;
use crate::world::queue::Time;

/// The procedures that can end without an effect, and so count themselves.
const MAY_DO_NOTHING: [Kind; 7] = [
    Kind::Restore,
    Kind::RollBack,
    Kind::Outlast,
    Kind::RetentionOff,
    Kind::WriteOff,
    Kind::UndoAuthor,
    Kind::Apply,
];

/// The part of a step that needs all hosts, so that it waits for the heal during a partition.
enum Rest {
    /// The whole step, which was refused.
    Repeat,
    /// With the stolen key, if it is not revoked yet.
    Theft(Option<String>),
    /// With the file of the closed secret.
    Reissue(Option<String>),
    /// With the key of the lost host.
    Replacement(Option<String>),
    /// With the old admin key.
    Rotation(String),
    /// With the ticket.
    Guest(String),
}

pub(super) struct Operator<'a> {
    hosts: Hosts<'a>,
    ledger: Shared,
    documents: Documents,
    forgetting: Forgetting,
    rules: Rules,
    /// The network's handle for the operator's partition.
    cut: u64,
    unfinished: Vec<(Step, Rest)>,
    /// True if the partition has had an action on members, keys or policies, other than an erasure on the main side.
    has_amended_apart: bool,
    is_busy: bool,
    duration: Time,
    version: String,
    /// The number of steps that had begun at the first violation.
    violated_after: Option<usize>,
}

impl<'a> Operator<'a> {
    pub(super) async fn new(
        site: Site<'a>,
        ledger: Shared,
        scenario: &Scenario,
    ) -> Result<Self, ProcessError> {
        let mut roster = Roster::default();
        let nodes = scenario.nodes();
        for node in 0..nodes.len() {
            roster.replace(node, Some(site.key(node).await?));
        }
        roster.admins = (0..nodes.len()).filter(|node| nodes[*node].group.role == Role::Admin).collect();
        let agreement = Agreement::new(roster, scenario.drain.0, Rc::clone(&ledger));
        Ok(Self {
            version: site.fleet.client(0).status().await?.version,
            hosts: Hosts::new(site, agreement, Rc::clone(&ledger)),
            ledger,
            documents: Documents::default(),
            forgetting: Forgetting::new(scenario),
            rules: Rules::new(scenario),
            cut: 0,
            has_amended_apart: false,
            unfinished: Vec::new(),
            is_busy: scenario.busy,
            duration: scenario.duration.0,
            violated_after: None,
        })
    }

    /// Takes every possible step and then runs the final checks. `taken` lists those that began, except single writes.
    pub(super) async fn run(&mut self, steps: &[Step], taken: &mut Vec<Taken>) -> Result<(), Halt> {
        let clock = self.ledger.borrow().clock;
        let faults = self.ledger.borrow().faults;
        if steps.iter().any(|step| step.kind.needs_documents()) {
            self.hosts.settle().await?;
            self.documents.create(&mut self.hosts.site, &self.hosts.agreement).await?;
            self.documents.add_followers(Followers::start(&mut self.hosts.site, Rc::clone(&self.ledger)));
        }
        let heal = Step::new(Kind::Heal, Span(0), 0);
        for (index, &step) in steps.iter().chain([&heal]).enumerate() {
            // Shrinking leaves steps that have lost their preconditions.
            if self.rules.take(&step).is_err() {
                continue;
            }
            clock.sleep_until(step.at.0).await;
            self.ledger.borrow_mut().action = (!step.kind.writes()).then_some((faults + taken.len()) as u32);
            if !step.kind.writes() {
                self.hosts.site.remark(&record::describe(step, &self.ledger.borrow().names))?;
            }
            let known = self.ledger.borrow().findings.violations.len();
            let from = clock.now();
            let mut result = self.take(step).await;
            if result.is_ok() && self.is_busy && !step.kind.writes() {
                result = busy::check_commands(&mut self.hosts.site, &self.hosts.agreement, step.by).await;
            }
            taken.extend((!step.kind.writes()).then_some(Taken { step, from, to: clock.now() }));
            if let Err(Halt::Violated(findings)) = &result {
                self.ledger.borrow_mut().report(findings.clone());
            }
            for violation in &self.ledger.borrow().findings.violations[known..] {
                self.hosts.site.remark(&self.describe(violation))?;
            }
            self.note_violation((index + 1).min(steps.len()));
            result?;
        }
        clock.sleep_until(self.duration).await;
        self.finish().await
    }

    /// Ends the script at the first violation, with its description.
    fn note_violation(&mut self, steps: usize) {
        let ledger = self.ledger.borrow();
        if self.violated_after.is_some() || ledger.findings.violations.is_empty() {
            return;
        }
        self.violated_after = Some(steps);
        let site = &self.hosts.site;
        let violation = &ledger.findings.violations[0];
        let node = violation.node.unwrap_or(0) as usize;
        site.log(&["on", site.fleet.name(node), "status"]);
        site.log(&["on", site.fleet.name(node), "ls", "--values", "--space", "*"]);
        site.script.borrow_mut().end(ledger.findings.violations.iter().map(|found| self.describe(found)));
    }

    fn describe(&self, violation: &Violation) -> String {
        let node = violation.node.map_or("the fleet", |node| self.hosts.site.fleet.name(node as usize));
        let document = violation.document.as_ref().map(|name| format!(" ({name})")).unwrap_or_default();
        format!("Violates {}: {node} {}{document}", violation.name, violation.words)
    }

    /// Returns the number of steps up to the first violation, and the counters of the run.
    pub(super) fn finish_script(mut self, steps: usize) -> (usize, Observed) {
        self.note_violation(steps);
        let fleet = &self.hosts.site.fleet;
        let counts = fleet.network().counts();
        let mut observed = Observed { version: self.version, fired: counts.fired, ..Observed::default() };
        observed.starts = (0..self.ledger.borrow().names.len()).map(|node| fleet.starts(node)).collect();
        observed.hubs = fleet.hubs().to_vec();
        observed.findings.undecided.extend(counts.error);
        (self.violated_after.unwrap_or(steps), observed)
    }

    async fn take(&mut self, step: Step) -> Result<(), Halt> {
        let Step { kind, on, .. } = step;
        if kind.writes() {
            return self.documents.write(&mut self.hosts.site, &self.hosts.agreement, step).await;
        }
        // The kinds up to `Erase` act on a host's key, disk or release, a secret or the history. Each of them gets
        // recent work of its host to lose.
        if kind <= Kind::Erase && self.hosts.agreement.roster.keys.contains_key(&on) {
            self.hosts.write(on).await;
        }
        self.has_amended_apart |=
            kind.amends() && (kind != Kind::Erase || self.hosts.agreement.side(on) == 1);
        let may_drop_keeper = matches!(kind, Kind::Revoke | Kind::Retain | Kind::Expire | Kind::RetentionOff);
        if kind == Kind::WriteOff || (may_drop_keeper && self.hosts.agreement.partition.is_some()) {
            self.hosts.agreement.allows_rival_prunes.set(true);
        }
        let is_down = kind.needs_all() || kind == Kind::Rotate;
        self.ledger.borrow_mut().hosts[on].is_in_maintenance |= is_down;
        let rest = self.begin(step).await?;
        if !matches!(rest, Some(Rest::Repeat)) && !MAY_DO_NOTHING.contains(&kind) {
            self.hosts.agreement.count_action(kind);
        }
        if let Some(rest) = rest {
            match self.hosts.agreement.partition {
                Some(_) => self.unfinished.push((step, rest)),
                None => self.complete(step, rest).await?,
            }
        }
        self.ledger.borrow_mut().hosts[on].is_in_maintenance &=
            !is_down || self.hosts.agreement.is_unaware(on);
        self.hosts.intruders.allow(self.documents.number());
        self.hosts.site.fleet.network().check_bypass();
        Ok(())
    }

    async fn begin(&mut self, step: Step) -> Result<Option<Rest>, Halt> {
        let Step { kind, on, by, .. } = step;
        let hosts = &mut self.hosts;
        let unless = |is_done: bool| (!is_done).then_some(Rest::Repeat);
        match kind {
            Kind::Revoke => return Ok(Some(Rest::Theft(hosts.steal(on, by).await?))),
            Kind::Reissue => {
                let old = hosts.site.secrets.current.get(&(SHARED, None)).map(|secret| secret.file.clone());
                admin::close(&hosts.site, &mut hosts.agreement, by, (SHARED, None)).await?;
                return Ok(Some(Rest::Reissue(old)));
            }
            Kind::RotateAdmin => {
                let old = admin::rotate(&mut hosts.site, &hosts.agreement, by).await?;
                return Ok(Some(old.map_or(Rest::Repeat, Rest::Rotation)));
            }
            Kind::Invite => {
                let ticket = errands::invite(&hosts.site, &hosts.agreement, by).await?;
                return Ok(Some(ticket.map_or(Rest::Repeat, Rest::Guest)));
            }
            Kind::Grant => {
                let is_done = admin::grant(&hosts.site, &mut hosts.agreement, on, by).await?;
                return hosts.settle().await.map(|()| unless(is_done));
            }
            Kind::Rotate => return hosts.rotate(on).await.map(unless),
            Kind::Retain | Kind::Expire | Kind::RetentionOff | Kind::Erase => {
                return self.forget(step).await.map(unless);
            }
            Kind::Isolate => return self.isolate(step).await,
            Kind::Heal => Box::pin(self.heal(step)).await,
            Kind::Outlast => {
                if self.forgetting.outlast(&hosts.site, &hosts.agreement, step).await? {
                    self.documents.outlasted((step.space, documents::name(step.document)));
                }
                Ok(())
            }
            Kind::Renew => self.forgetting.renew(&hosts.site, &hosts.agreement, step).await,
            Kind::Backup | Kind::Copy => {
                self.documents.check_all(&hosts.site, &hosts.agreement, "a sync").await?;
                hosts.save(on, kind, self.documents.versions(hosts.agreement.side(on))).await
            }
            Kind::Restore | Kind::RollBack => hosts.put_back(step).await,
            Kind::Clone => hosts.run_clone(on).await,
            Kind::Replace => hosts.replace(step).await,
            Kind::Wipe => {
                self.documents.check_all(&hosts.site, &hosts.agreement, "a sync").await?;
                hosts.wipe(step).await
            }
            Kind::Upgrade => {
                hosts.upgrade(on).await?;
                self.version = hosts.site.fleet.client(on).status().await?.version;
                Ok(())
            }
            Kind::WriteOff => errands::write_off(&hosts.site, &hosts.agreement, step).await,
            Kind::Leave => errands::leave(&mut hosts.site, &hosts.agreement, step).await,
            Kind::Maintain => errands::maintain(&hosts.site, &hosts.agreement, step).await,
            Kind::Register => errands::register(&hosts.site, &hosts.agreement, step).await,
            Kind::Apply => errands::apply(&mut hosts.site, &hosts.agreement, step).await,
            Kind::UndoAuthor => errands::undo_author(&hosts.site, &hosts.agreement, step).await,
            _ => self.documents.write(&mut hosts.site, &hosts.agreement, step).await,
        }
        .map(|()| None)
    }

    async fn complete(&mut self, step: Step, rest: Rest) -> Result<(), Halt> {
        let Step { on, by, .. } = step;
        let hosts = &mut self.hosts;
        match rest {
            Rest::Repeat => Box::pin(self.take(step)).await,
            Rest::Theft(unrevoked) => hosts.finish_theft(on, by, unrevoked).await,
            Rest::Reissue(old) => hosts.finish_reissue(by, old).await,
            Rest::Replacement(lost) => {
                // A secret that was closed during the partition admits nobody.
                if admin::supply(&mut hosts.site, &hosts.agreement, on, by).await?
                    || hosts.site.secrets.has_sites()
                {
                    hosts.site.install(on, &hosts.site.secrets.current)?;
                    hosts.site.restart(on).await?;
                }
                hosts.finish_replacement(step, lost).await
            }
            Rest::Rotation(old) => admin::rotate_sites(&hosts.site, &hosts.agreement, by, &old).await,
            Rest::Guest(ticket) => {
                errands::host_guest(&mut hosts.site, &hosts.agreement, by, &ticket).await?;
                super::ephemeral::visit(&mut hosts.site, &hosts.agreement, step).await
            }
        }
    }

    /// Sets a policy or erases. Returns false if that is refused during a partition.
    async fn forget(&mut self, step: Step) -> Result<bool, Halt> {
        // Erasing is refused until the space's level has risen.
        self.hosts.settle().await?;
        let Hosts { site, agreement, .. } = &self.hosts;
        let side = self.hosts.agreement.side(step.by);
        self.documents.check(site, agreement, (step.space, side), "a sync").await?;
        self.documents.lose_history(step.space);
        self.ledger.borrow_mut().has_short_grace |= step.kind == Kind::Expire;
        let is_done = match step.kind {
            Kind::RetentionOff => self.forgetting.turn_off(site, agreement, step).await?,
            Kind::Erase => self.forgetting.erase(site, agreement, step).await?,
            _ => self.forgetting.retain(site, agreement, step).await?,
        };
        if is_done && step.kind == Kind::Erase {
            self.documents.erased(&(step.space, documents::name(step.document)), side);
        }
        self.forgetting.wait(site, agreement).await.map(|()| is_done)
    }

    /// Cuts a host off, in the step's state.
    async fn isolate(&mut self, step: Step) -> Result<Option<Rest>, Halt> {
        let on = step.on;
        let isolated = Vec::from_iter([on].into_iter().chain(step.with));
        isolated.iter().for_each(|host| self.ledger.borrow_mut().hosts[*host].is_isolated = true);
        let hosts = &mut self.hosts;
        hosts.settle().await?;
        self.documents.check_all(&hosts.site, &hosts.agreement, "a sync").await?;
        hosts.agreement.until(on, "does not become ready", async || hosts.site.is_ready(on).await).await?;
        let backup = hosts.backup(on).filter(|_| step.state == State::Restored);
        let state =
            if step.state == State::Restored && backup.is_none() { State::Behind } else { step.state };
        let mut versions = self.documents.versions(0);
        let mut rest = None;
        if let Some(backup) = &backup {
            hosts.restore(on, backup).await?;
            versions.clone_from(&backup.versions);
        } else if state == State::Empty {
            rest = Some(Rest::Replacement(hosts.prepare_replacement(step).await?));
            versions = Versions::new();
        } else if state == State::Behind {
            hosts.site.stop(on, Outage::Stop).await?;
        }
        let main = hosts.site.secrets.spaces[SHARED]
            .hosts
            .iter()
            .copied()
            .filter(|host| !isolated.contains(host))
            .collect();
        self.cut = hosts.site.disconnect(Reachability::Apart, &[isolated.clone(), main]);
        hosts.agreement.partition = Some(Partition { isolated, state });
        self.documents.isolate(&versions);
        self.has_amended_apart = false;
        if state != State::Apart {
            hosts.site.start(on).await?;
        }
        if let Some(backup) = &backup {
            hosts.check_waits(on, backup).await;
        } else if state == State::Empty {
            hosts.agreement.roster.replace(on, Some(hosts.site.key(on).await?));
        } else if !hosts.agreement.briefly(async || hosts.site.is_ready(on).await).await {
            hosts.agreement.report(Finding::at(
                Property::NoStaleAction,
                on,
                "was ready, and is not after a restart in a partition",
            ));
        }
        Ok(rest)
    }

    /// Ends the partition, judges the merged documents, and repairs every warning.
    async fn heal(&mut self, step: Step) -> Result<(), Halt> {
        let Hosts { site, agreement, .. } = &mut self.hosts;
        self.documents.check_all(site, agreement, "a sync").await?;
        repairs::paste_all(site, agreement).await?;
        for (space, side) in (0..site.secrets.spaces.len()).flat_map(|space| [(space, 0), (space, 1)]) {
            if agreement.hosts(site, space, side).is_empty() {
                self.documents.lose_side(agreement, space, side);
            }
        }
        let returned = self.reconnect(step).await?;
        // Membership comes first, because it decides which changes count.
        let (mut now, later): (Vec<_>, Vec<_>) = std::mem::take(&mut self.unfinished)
            .into_iter()
            .partition(|(_, rest)| matches!(rest, Rest::Theft(_) | Rest::Replacement(_) | Rest::Rotation(_)));
        now.sort_by_key(|(_, rest)| !matches!(rest, Rest::Rotation(_)));
        for (step, rest) in now {
            self.complete(step, rest).await?;
        }
        self.hosts.settle().await?;
        self.ledger.borrow_mut().hosts.iter_mut().for_each(|host| host.is_isolated = false);
        self.ledger.borrow_mut().is_paused = true;
        self.decide(step, returned).await?;
        self.hosts.intruders.allow(self.documents.number());
        repairs::clear(&mut self.hosts.site, &self.hosts.agreement, &mut self.documents).await?;
        self.ledger.borrow_mut().is_paused = false;
        for (step, rest) in later {
            self.complete(step, rest).await?;
        }
        Ok(())
    }

    /// Ends the partition. If the isolated host is still a member afterwards, returns it with a backup from just before.
    async fn reconnect(&mut self, mut step: Step) -> Result<Option<(usize, Saved)>, Halt> {
        let hosts = &mut self.hosts;
        let main = hosts.agreement.hosts(&hosts.site, step.space, 0);
        let peer = main.into_iter().find(|host| hosts.site.fleet.hubs().contains(host));
        let Some(Partition { isolated, state }) = hosts.agreement.partition.take() else { return Ok(None) };
        if isolated.len() > 1 {
            self.forgetting.excuse_leases();
        }
        let host = isolated[0];
        let is_member = hosts.agreement.roster.keys.contains_key(&host);
        self.ledger.borrow_mut().hosts[host].is_in_maintenance &= !is_member;
        // A new host may need another secret before it can sync.
        let Some(peer) = peer.filter(|_| is_member && state != State::Empty) else {
            hosts.site.reconnect(self.cut);
            return Ok(None);
        };
        // The operator needs the host to finish a change of members, keys or policies.
        let is_needed = self.has_amended_apart && matches!(step.then, Arrival::Wait | Arrival::Leave);
        if is_needed {
            step.then = Arrival::Nothing;
        }
        let backup = hosts.make_copy(host, Kind::Backup, Versions::new()).await?;
        let returning =
            Returning { site: &hosts.site, agreement: &hosts.agreement, step, host, peer, cut: self.cut };
        if !returning.arrive(&mut self.documents).await? {
            return Ok(Some((host, backup)));
        }
        self.ledger.borrow_mut().hosts[host].is_in_maintenance = true;
        hosts.replace(Step { on: host, by: peer, ..step }).await?;
        self.ledger.borrow_mut().hosts[host].is_in_maintenance = false;
        Ok(None)
    }

    /// Judges each space, and decides about its hidden edits and conflicts.
    async fn decide(&mut self, step: Step, mut returned: Option<(usize, Saved)>) -> Result<(), Halt> {
        let mut draws = step.draws();
        self.hosts.settle().await?;
        self.forgetting.wait(&self.hosts.site, &self.hosts.agreement).await?;
        for space in 0..self.hosts.site.secrets.spaces.len() {
            let Hosts { site, agreement, .. } = &self.hosts;
            let decided = decisions::decide(site, agreement, &mut self.documents, space, &mut draws).await?;
            self.forgetting.check_lease(site, agreement, space).await?;
            repairs::resolve_all(site, agreement, &mut self.documents, space).await?;
            if let Some((host, backup)) = returned.take_if(|_| space == step.space && !decided.is_empty()) {
                let backup = (draws.below(4) > 0).then_some(backup);
                decisions::check_lasting(
                    &mut self.hosts,
                    &mut self.documents,
                    (host, space),
                    backup,
                    &decided,
                )
                .await?;
            }
        }
        Ok(())
    }

    /// Lets every member write once more, for the intruders to read if they can.
    async fn finish(&mut self) -> Result<(), Halt> {
        let hosts = &mut self.hosts;
        for &node in hosts.agreement.roster.keys.keys() {
            hosts.write(node).await;
        }
        hosts.settle().await?;
        self.documents.check_all(&hosts.site, &hosts.agreement, "a sync").await?;
        self.documents.write_everywhere(&hosts.site, &hosts.agreement).await?;
        hosts.intruders.wait_until_refused(&hosts.site).await;
        repairs::clear(&mut hosts.site, &hosts.agreement, &mut self.documents).await?;
        self.forgetting.check(&mut hosts.site, &hosts.agreement, &self.documents).await?;
        super::transfers::run(&mut hosts.site, &hosts.agreement).await?;
        hosts.settle().await?;
        self.documents.check_all(&hosts.site, &hosts.agreement, "the last repairs").await?;
        hosts.intruders.check(&hosts.site, &hosts.agreement, &self.documents).await;
        errands::until_alive(&hosts.site, &hosts.agreement).await
    }
}
