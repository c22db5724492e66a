//! The operator's procedures, as the manual describes them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;

use tokio::time::sleep;

use super::agreement::{self, Agreement, Roster};
use super::forgetting::Past;
use super::intruders::Intruders;
use super::ledger::{Shared, Standing};
use super::record::Taken;
use super::site::{Secret, Site, copy_directory};
use super::{Halt, traffic};
use crate::processes::ProcessError;
use crate::processes::fleet::Outage;
use crate::processes::judge::Observed;
use crate::properties::Finding;
use crate::properties::recovery::{self, CURRENT, REPORTED};
use crate::scenario::drill::{Kind, Step};
use crate::scenario::{Role, Scenario};
use crate::world::queue::Time;

const ROTATE: [&str; 2] = ["id", "rotate"];

/// A backup or a copy of a directory.
#[derive(Clone)]
struct Saved {
    path: PathBuf,
    key: Option<String>,
    at: Time,
}

pub(super) struct Operator<'a> {
    site: Site<'a>,
    ledger: Shared,
    agreement: Agreement,
    intruders: Intruders,
    /// Present if the drill has a retention or an erasure.
    past: Option<Past>,
    /// The latest backup and the latest copy of each host.
    saved: BTreeMap<(usize, Kind), Saved>,
    duration: Time,
    version: String,
}

impl<'a> Operator<'a> {
    pub(super) async fn new(
        site: Site<'a>,
        ledger: Shared,
        scenario: &Scenario,
    ) -> Result<Self, ProcessError> {
        let (mut roster, nodes) = (Roster::default(), scenario.nodes());
        for node in 0..nodes.len() {
            roster.replace(node, Some(site.key(node).await?));
        }
        let admins = (0..nodes.len()).filter(|node| nodes[*node].group.role == Role::Admin).collect();
        let agreement = Agreement::new(roster, admins, scenario.drain.0, Rc::clone(&ledger));
        let version = site.fleet.client(0).status().await?.version;
        let intruders = Intruders::new(Rc::clone(&ledger));
        Ok(Self {
            site,
            ledger,
            agreement,
            intruders,
            past: None,
            saved: BTreeMap::new(),
            duration: scenario.duration.0,
            version,
        })
    }

    /// Takes every step and then runs the final checks. `taken` lists the steps that began.
    pub(super) async fn run(&mut self, steps: &[Step], taken: &mut Vec<Taken>) -> Result<(), Halt> {
        let (clock, faults) = (self.ledger.borrow().clock, self.ledger.borrow().faults);
        if steps.iter().any(|step| step.kind.forgets()) {
            self.past = Some(Past::write(&self.site).await?);
        }
        for &step in steps {
            clock.sleep_until(step.at.0).await;
            self.ledger.borrow_mut().action = Some((faults + taken.len()) as u32);
            let from = clock.now();
            let result = self.take(step).await;
            taken.push(Taken { step, from, to: clock.now() });
            result?;
        }
        clock.sleep_until(self.duration).await;
        self.finish().await
    }

    pub(super) fn into_observed(self) -> Observed {
        let (counts, fleet) = (self.site.fleet.network().counts(), &self.site.fleet);
        let mut observed = Observed { version: self.version, fired: counts.fired, ..Observed::default() };
        observed.starts = (0..self.ledger.borrow().names.len()).map(|node| fleet.starts(node)).collect();
        observed.hubs = fleet.hubs().to_vec();
        observed.findings.undecided.extend(counts.error);
        observed
    }

    async fn take(&mut self, step: Step) -> Result<(), Halt> {
        let Step { kind, on, by, .. } = step;
        // Every procedure has recent work of its host to lose.
        if self.agreement.roster.keys.contains_key(&on) {
            self.write(on).await;
        }
        self.ledger.borrow_mut().hosts[on].is_in_maintenance =
            kind.has_host() && !matches!(kind, Kind::Revoke | Kind::Backup);
        match kind {
            Kind::Revoke => self.revoke(on, by).await,
            Kind::Reissue => self.reissue(by).await,
            Kind::Rotate => self.rotate(on).await,
            Kind::Backup | Kind::Copy => self.save(on, kind).await,
            Kind::Restore | Kind::RollBack => self.put_back(step).await,
            Kind::Clone => self.run_clone(on).await,
            Kind::Replace => self.replace(step).await,
            Kind::Upgrade => self.upgrade(on).await,
            Kind::Retain | Kind::Erase => self.forget(kind, by).await,
        }?;
        self.ledger.borrow_mut().hosts[on].is_in_maintenance = kind == Kind::Revoke;
        self.site.fleet.network().check_bypass();
        Ok(())
    }

    async fn write(&self, node: usize) {
        traffic::create(&self.ledger, node, &self.site.fleet.client(node)).await;
    }

    async fn settle(&mut self) -> Result<(), Halt> {
        self.agreement.wait(&mut self.site).await
    }

    fn now(&self) -> Time {
        self.ledger.borrow().clock.now()
    }

    /// Revokes a stolen host, which keeps writing. The thief then tries its directory, and its secret with a new key.
    async fn revoke(&mut self, on: usize, by: usize) -> Result<(), Halt> {
        self.ledger.borrow_mut().steal(on, by);
        let (key, admin_key) = (self.site.key(on).await?, self.site.admin_key.clone());
        let mut command = vec!["revoke", &key, "--yes"];
        if !self.agreement.is_admin(by) || self.agreement.is_admin(on) {
            command.extend(["--admin-key", &admin_key]);
        }
        if self.site.offers(by, &["revoke"], "--close-invites").await? {
            command.push("--close-invites");
        }
        let output = self.agreement.amend(&self.site, by, &command).await?;
        self.agreement.roster.replace(on, None);
        self.agreement.roster.closed.extend(agreement::closed(&self.site, by).await?);
        // Without that flag, the operator closes a further secret only if the command points it out.
        if (output.stdout + &output.stderr).contains(&format!("{:.8}", self.site.secret.invite)) {
            self.close_secret(by).await?;
        }
        self.write(on).await;
        self.ledger.borrow_mut().hosts[on].is_in_maintenance = true;
        self.site.stop(on, Outage::Kill).await?;
        self.settle().await?;
        self.intruders.steal(&mut self.site, on).await?;
        self.write(by).await;
        Ok(())
    }

    async fn reissue(&mut self, by: usize) -> Result<(), Halt> {
        let old = self.site.secret.file.clone();
        self.close_secret(by).await?;
        self.issue(by, &[]).await?;
        self.distribute_secret()?;
        self.settle().await?;
        self.intruders.join(&mut self.site, by, &old, "a new key with the closed secret").await?;
        self.write(by).await;
        Ok(())
    }

    /// Issues a secret, which becomes the current one.
    async fn issue(&mut self, node: usize, options: &[&str]) -> Result<(), Halt> {
        let file = self.site.unused_path("secret").to_string_lossy().into_owned();
        let command = ["space", "bootstrap", "--admin-key", &self.site.admin_key, "--out", &file];
        let command = [&command, options, &["--output", "json"]].concat();
        let invite =
            self.agreement.amend(&self.site, node, &command).await?.field(node, &command, "invite")?;
        self.site.secret = Secret { file, invite };
        Ok(())
    }

    async fn close_secret(&mut self, by: usize) -> Result<(), Halt> {
        let invite = &self.site.secret.invite;
        if self.agreement.roster.closed.insert(invite.clone()) {
            let command = ["invite", "close", invite, "--admin-key", &self.site.admin_key];
            self.agreement.amend(&self.site, by, &command).await?;
        }
        Ok(())
    }

    /// Copies the current secret to every member, as configuration management would.
    fn distribute_secret(&self) -> Result<(), Halt> {
        let mut members = self.agreement.roster.keys.keys();
        Ok(members.try_for_each(|node| self.site.install(*node, &self.site.secret.file))?)
    }

    async fn rotate(&mut self, on: usize) -> Result<(), Halt> {
        self.site.stop(on, Outage::Stop).await?;
        if !self.try_rotate(on).await? {
            self.site.start(on).await?;
            self.sync_and_rotate(on).await?;
        }
        self.start_with_new_key(on).await
    }

    /// Rotates a stopped host's key. Returns false if the command refuses the store as stale.
    async fn try_rotate(&self, on: usize) -> Result<bool, Halt> {
        let output = self.site.attempt(on, &ROTATE).await?;
        if output.is_refused_as_stale() {
            return Ok(false);
        }
        output.succeeded(on, &ROTATE).map(|_| true)
    }

    /// Follows the advice of a refused rotation, on a running host.
    async fn sync_and_rotate(&mut self, on: usize) -> Result<(), Halt> {
        self.settle().await?;
        let since = self.now();
        while !self.site.attempt(on, &["wait", "--nodes", "2", "--timeout", "5s"]).await?.is_success
            || !self.reports_synced(on).await
        {
            if self.agreement.is_overdue(since) {
                return Err(Halt::stuck(on, "never reports that it has synced"));
            }
            sleep(traffic::INTERVAL).await;
        }
        self.site.stop(on, Outage::Stop).await?;
        self.site.run(on, &ROTATE).await.map(drop)
    }

    async fn reports_synced(&self, on: usize) -> bool {
        self.site.fleet.client(on).get_bytes("/readyz?synced").await.is_ok()
            || !self.site.warnings(on).await.iter().any(|code| code == "not-synced")
    }

    async fn start_with_new_key(&mut self, on: usize) -> Result<(), Halt> {
        self.site.start(on).await?;
        self.agreement.roster.replace(on, Some(self.site.key(on).await?));
        self.settle().await
    }

    async fn save(&mut self, on: usize, kind: Kind) -> Result<(), Halt> {
        let path = self.site.unused_path("saved");
        if kind == Kind::Backup {
            self.site.run(on, &["backup", "--with-identity", &path.to_string_lossy()]).await?;
        } else {
            self.site.stop(on, Outage::Stop).await?;
            copy_directory(&self.site.directory(on), &path)?;
        }
        let key = self.agreement.roster.keys.get(&on).cloned();
        self.saved.insert((on, kind), Saved { path, key, at: self.now() });
        if kind == Kind::Copy {
            self.site.start(on).await?;
        }
        Ok(())
    }

    /// Restores a backup or rolls back to a copy. If its key has been rotated since, the host must be replaced.
    async fn put_back(&mut self, step: Step) -> Result<(), Halt> {
        let on = step.on;
        let saved = step.kind.source().and_then(|source| self.saved.get(&(on, source))).cloned();
        let saved = saved.expect("every plan saves a host before it puts it back");
        self.lose(on).await?;
        if step.kind == Kind::Restore {
            self.site.run(on, &["restore", &saved.path.to_string_lossy()]).await?;
            self.site.complete(on)?;
        } else {
            copy_directory(&saved.path, &self.site.directory(on))?;
        }
        if step.rotates {
            let has_rotated = self.try_rotate(on).await?;
            self.check_current(on, &saved, has_rotated.then_some("rotated its key"));
            if has_rotated {
                return self.start_with_new_key(on).await;
            }
        }
        let cut = self.site.disconnect(vec![on]);
        self.site.start(on).await?;
        // A release without `dismiss` does not claim to know that it was restored.
        if step.kind == Kind::Restore && self.site.offers(on, &["dismiss"], "").await? {
            let is_synced = self.reports_synced(on).await;
            self.check_current(on, &saved, is_synced.then_some("reported that it had synced"));
        }
        self.site.reconnect(cut);
        if saved.key.as_ref() != self.agreement.roster.keys.get(&on) {
            self.expect_revoked(on).await;
            self.replace(step).await
        } else if step.rotates {
            self.sync_and_rotate(on).await?;
            self.start_with_new_key(on).await
        } else {
            self.settle().await
        }
    }

    fn check_current(&self, on: usize, saved: &Saved, act: Option<&str>) {
        let mut ledger = self.ledger.borrow_mut();
        let finding = act.and_then(|act| recovery::check_current(on, &ledger.writes, saved.at, act));
        ledger.check(CURRENT, finding);
    }

    /// Checks that a host that runs with a rotated key finds that out.
    async fn expect_revoked(&self, on: usize) {
        let since = self.now();
        let finding: Option<Finding> = loop {
            let warnings = self.site.warnings(on).await;
            let finding = recovery::check_reversal_reported(on, "runs with a retired key", &warnings);
            if finding.is_none() || self.agreement.is_overdue(since) {
                break finding;
            }
            sleep(traffic::INTERVAL).await;
        };
        self.ledger.borrow_mut().check(REPORTED, finding);
    }

    /// Kills a host and takes its directory away, unless a thief already has.
    async fn lose(&mut self, on: usize) -> Result<(), Halt> {
        self.site.stop(on, Outage::Kill).await?;
        if self.site.directory(on).exists() {
            self.site.move_aside(on)?;
        }
        self.ledger.borrow_mut().reset(on);
        Ok(())
    }

    /// Runs a copy of a host next to it, until each has made a write.
    async fn run_clone(&mut self, on: usize) -> Result<(), Halt> {
        let clone = self.site.fleet.add_beside(on, "clone");
        self.ledger.borrow_mut().add(Standing::Clone { of: on });
        self.site.stop(on, Outage::Stop).await?;
        copy_directory(&self.site.directory(on), &self.site.directory(clone))?;
        self.site.configure(clone)?;
        self.site.start(clone).await?;
        self.site.start(on).await?;
        tokio::join!(self.write(clone), self.write(on));
        self.site.stop(clone, Outage::Stop).await?;
        self.settle().await
    }

    /// Starts a new host in the place of a lost or stolen one, then revokes the lost one.
    async fn replace(&mut self, Step { on, by, is_spare, .. }: Step) -> Result<(), Halt> {
        self.lose(on).await?;
        let lost = self.agreement.roster.keys.remove(&on);
        self.site.fleet.set_binary(on, self.site.new_binary);
        self.ledger.borrow_mut().hosts[on].standing = Standing::Member;
        if self.agreement.roster.closed.contains(&self.site.secret.invite) {
            if self.site.offers(on, &["space", "bootstrap"], "--from").await? {
                let old = self.site.secret.file.clone();
                self.issue(on, &["--from", &old]).await?;
            } else {
                self.issue(by, &[]).await?;
            }
            self.distribute_secret()?;
        }
        if is_spare {
            self.site.install(on, &self.site.first_secret)?;
            let cut = self.site.disconnect(vec![on]);
            self.site.start(on).await?;
            self.site.stop(on, Outage::Stop).await?;
            self.site.reconnect(cut);
        }
        self.site.install(on, &self.site.secret.file)?;
        self.start_replacement(on).await?;
        if self.agreement.is_admin(on) {
            self.site.promote(on).await?;
        }
        if let Some(lost) = lost {
            let command = ["revoke", &lost, "--keep-invite", "--yes", "--admin-key", &self.site.admin_key];
            self.agreement.amend(&self.site, by, &command).await?;
            self.agreement.roster.removed.insert(lost, on);
        }
        self.settle().await
    }

    /// Starts a new host. A hub takes its first write while only stolen hosts can reach it.
    async fn start_replacement(&mut self, on: usize) -> Result<(), Halt> {
        if !self.site.fleet.hubs().contains(&on) {
            return self.start_with_new_key(on).await;
        }
        let cut = self.site.disconnect(self.agreement.roster.keys.keys().copied().collect());
        self.site.start(on).await?;
        if self.intruders.try_again(&mut self.site).await? {
            self.write(on).await;
        }
        self.site.reconnect(cut);
        self.agreement.roster.replace(on, Some(self.site.key(on).await?));
        self.settle().await
    }

    async fn upgrade(&mut self, on: usize) -> Result<(), Halt> {
        self.site.stop(on, Outage::Stop).await?;
        self.site.fleet.set_binary(on, self.site.new_binary);
        self.site.start(on).await?;
        self.version = self.site.fleet.client(on).status().await?.version;
        self.settle().await
    }

    async fn forget(&mut self, kind: Kind, by: usize) -> Result<(), Halt> {
        // Opting in is refused until every member's version is known.
        self.settle().await?;
        let now = self.now();
        let past = self.past.as_mut().expect("the past is written before the first step");
        match kind {
            Kind::Retain => past.retain(&self.site, &self.agreement, by).await,
            _ => past.erase(&self.site, &self.agreement, by).await,
        }?;
        past.wait(&self.site, &self.agreement, now).await
    }

    /// Lets every member write once more, for the intruders to read if they can.
    async fn finish(&mut self) -> Result<(), Halt> {
        for &node in self.agreement.roster.keys.keys() {
            self.write(node).await;
        }
        self.settle().await?;
        self.intruders.wait_until_refused(&self.site).await;
        let now = self.now();
        if let Some(past) = &mut self.past {
            past.check(&mut self.site, &self.agreement, now).await?;
        }
        self.settle().await
    }
}
