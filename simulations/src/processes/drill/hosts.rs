//! The procedures of a drill on whole hosts, as the manual describes them: revocation after a theft, key rotation,
//! backup, restore and replacement.
//!
//! A *restore* uses a backup, and a *rollback* a plain copy of the directory. A *spare* is a replacement that was once
//! started, cut off, with the fleet's first bootstrap secrets. To *settle* is to wait until the members agree. The
//! checks here are that a stale or empty host does not act as if it were current (invariant 27), and that a host with a
//! rotated key warns of it (26).
//!
//! `Reachability::Alone` cuts each listed host off from all others, and `Reachability::Apart` separates the listed
//! groups.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use starling_api::ExitCode as Exit;
use tokio::time::sleep;

use super::agreement::Agreement;
use super::documents::Versions;
use super::intruders::Intruders;
use super::ledger::{Shared, Standing};
use super::secrets::SHARED;
use super::site::Site;
use super::{Halt, admin, busy, traffic};
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::checks::properties::recovery;
use crate::processes::fleet::Outage;
use crate::scenario::drill::{Kind, Step};
use crate::world::partition::Reachability;
use crate::world::queue::Time;

const ROTATE: [&str; 2] = ["id", "rotate"];

/// A backup or a copy of a directory.
#[derive(Clone)]
pub(super) struct Saved {
    path: String,
    key: Option<String>,
    at: Time,
    pub(super) versions: Versions,
}

pub(super) struct Hosts<'a> {
    pub(super) site: Site<'a>,
    pub(super) agreement: Agreement,
    pub(super) intruders: Intruders,
    ledger: Shared,
    /// The latest backup and the latest copy of each host.
    saved: BTreeMap<(usize, Kind), Saved>,
}

impl<'a> Hosts<'a> {
    pub(super) fn new(site: Site<'a>, agreement: Agreement, ledger: Shared) -> Self {
        Self {
            site,
            agreement,
            intruders: Intruders::new(Rc::clone(&ledger)),
            ledger,
            saved: BTreeMap::new(),
        }
    }

    /// Creates a document that nothing else builds on.
    pub(super) async fn write(&self, node: usize) {
        if !self.agreement.is_unaware(node) {
            traffic::create(&self.ledger, node, &self.site).await;
        }
    }

    pub(super) async fn settle(&mut self) -> Result<(), Halt> {
        self.agreement.wait(&mut self.site).await
    }

    /// Revokes a stolen host, which keeps writing. Returns its key, if the revocation was refused.
    pub(super) async fn steal(&mut self, on: usize, by: usize) -> Result<Option<String>, Halt> {
        self.ledger.borrow_mut().steal(on, by);
        let key = self.site.key(on).await?;
        let is_done = admin::revoke_stolen(&self.site, &mut self.agreement, (on, &key), by).await?;
        self.agreement.roster.keys.remove(&on);
        self.agreement.roster.removed.extend(is_done.then(|| (key.clone(), on)));
        self.write(on).await;
        self.ledger.borrow_mut().hosts[on].is_in_maintenance = true;
        self.site.stop(on, Outage::Kill).await?;
        if is_done {
            busy::await_revocation(&self.site, &self.agreement, by, &key).await?;
        }
        Ok((!is_done).then_some(key))
    }

    /// Lets the thief try the stolen directory, and its secret with a new key. `unrevoked` is the result of the theft.
    pub(super) async fn finish_theft(
        &mut self,
        on: usize,
        by: usize,
        unrevoked: Option<String>,
    ) -> Result<(), Halt> {
        if let Some(key) = unrevoked {
            admin::revoke_stolen(&self.site, &mut self.agreement, (on, &key), by).await?;
            self.agreement.roster.removed.insert(key, on);
        }
        self.settle().await?;
        self.intruders.steal(&mut self.site, on).await?;
        self.write(by).await;
        Ok(())
    }

    /// Issues a secret in place of the closed one in the file `old`, which a new key then tries.
    pub(super) async fn finish_reissue(&mut self, by: usize, old: Option<String>) -> Result<(), Halt> {
        admin::close(&self.site, &mut self.agreement, by, (SHARED, None)).await?;
        admin::issue(&mut self.site, &self.agreement, (by, (SHARED, None)), &[]).await?;
        self.settle().await?;
        if let Some(old) = old {
            self.intruders
                .join(&mut self.site, by, Path::new(&old), "a new key with the closed secret")
                .await?;
        }
        self.write(by).await;
        Ok(())
    }

    /// Rotates a host's key. Returns false if that is refused during a partition.
    pub(super) async fn rotate(&mut self, on: usize) -> Result<bool, Halt> {
        self.site.stop(on, Outage::Stop).await?;
        if !self.try_rotate(on).await? {
            self.site.start(on).await?;
            if self.agreement.partition.is_some() {
                return Ok(false);
            }
            self.sync_and_rotate(on).await?;
        }
        self.start_with_new_key(on).await.map(|()| true)
    }

    /// Rotates a stopped host's key. Returns false if the command refuses the store as stale.
    async fn try_rotate(&self, on: usize) -> Result<bool, Halt> {
        let output = self.site.attempt(on, &ROTATE).await?;
        self.agreement.check_guard(on, super::agreement::Needs::Sync, &output);
        if output.is_refused_as_stale() {
            return Ok(false);
        }
        output.succeeded().map(|_| true)
    }

    /// Follows the advice of a refused rotation, on a running host.
    async fn sync_and_rotate(&mut self, on: usize) -> Result<(), Halt> {
        self.settle().await?;
        let since = self.agreement.now();
        for space in self.site.secrets.spaces_of(on) {
            while !self
                .site
                .attempt_in(on, space, &["wait", "--nodes", "2", "--timeout", "5s"])
                .await?
                .is_success()
                || !self.reports_synced(on).await
            {
                if self.agreement.is_overdue(since) {
                    return Err(Halt::stuck(on, "never reports that it has synced"));
                }
                sleep(traffic::INTERVAL).await;
            }
        }
        self.site.stop(on, Outage::Stop).await?;
        self.site.run(on, &ROTATE).await.map(drop)
    }

    async fn reports_synced(&self, on: usize) -> bool {
        self.site.is_ready(on).await || !self.site.warnings(on).await.iter().any(|code| code == "not-synced")
    }

    async fn start_with_new_key(&mut self, on: usize) -> Result<(), Halt> {
        self.site.start(on).await?;
        self.agreement.roster.replace(on, Some(self.site.key(on).await?));
        self.settle().await
    }

    pub(super) async fn save(&mut self, on: usize, kind: Kind, versions: Versions) -> Result<(), Halt> {
        let saved = self.make_copy(on, kind, versions).await?;
        self.saved.insert((on, kind), saved);
        Ok(())
    }

    /// Makes a backup or a copy that no later action restores.
    pub(super) async fn make_copy(
        &mut self,
        on: usize,
        kind: Kind,
        versions: Versions,
    ) -> Result<Saved, Halt> {
        let path = self.site.unused_path("saved");
        if kind == Kind::Backup {
            let output = self.site.attempt(on, &["backup", "--with-identity", &path]).await?;
            // A host that has not synced since its restore fails this check, but writes the file.
            output.succeeded_or(&[Exit::CheckFailed])?;
        } else {
            self.site.stop(on, Outage::Stop).await?;
            self.site.copy(&self.site.directory(on), Path::new(&path))?;
        }
        let key = self.agreement.roster.keys.get(&on).cloned();
        let saved = Saved { path, key, at: self.agreement.now(), versions };
        if kind == Kind::Copy {
            self.site.start(on).await?;
        }
        Ok(saved)
    }

    /// The latest backup of a host, if it has the host's present key.
    pub(super) fn backup(&self, on: usize) -> Option<Saved> {
        self.saved
            .get(&(on, Kind::Backup))
            .filter(|saved| saved.key.as_ref() == self.agreement.roster.keys.get(&on))
            .cloned()
    }

    /// Replaces a host's directory with a backup, and leaves the host stopped.
    pub(super) async fn restore(&mut self, on: usize, saved: &Saved) -> Result<(), Halt> {
        self.lose(on).await?;
        self.site.run(on, &["restore", &saved.path]).await?;
        Ok(self.site.complete(on)?)
    }

    /// Checks that a restored host that is cut off does not report that it has synced.
    pub(super) async fn check_waits(&self, on: usize, saved: &Saved) {
        let is_synced = self.reports_synced(on).await;
        self.check_current(on, saved, is_synced.then_some("reported that it had synced"));
    }

    /// Restores a backup or rolls back to a copy. If its key has been rotated since, the host must be replaced.
    pub(super) async fn put_back(&mut self, step: Step) -> Result<(), Halt> {
        let on = step.on;
        // A host that was replaced because of an earlier restore may have no copy of its own.
        let Some(saved) = step.kind.source().and_then(|source| self.saved.get(&(on, source))).cloned() else {
            return Ok(());
        };
        self.agreement.count_action(step.kind);
        if step.kind == Kind::Restore {
            self.restore(on, &saved).await?;
        } else {
            self.lose(on).await?;
            self.site.copy(Path::new(&saved.path), &self.site.directory(on))?;
        }
        if step.rotates {
            let has_rotated = self.try_rotate(on).await?;
            self.check_current(on, &saved, has_rotated.then_some("rotated its key"));
            if has_rotated {
                return self.start_with_new_key(on).await;
            }
        }
        let cut = self.site.disconnect(Reachability::Alone, &[vec![on]]);
        self.site.start(on).await?;
        if step.kind == Kind::Restore {
            self.check_waits(on, &saved).await;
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
        ledger.check(Property::NoStaleAction, finding);
    }

    /// Checks that a host that runs with a rotated key finds that out.
    async fn expect_revoked(&self, on: usize) {
        let since = self.agreement.now();
        let finding: Option<Finding> = loop {
            let warnings = self.site.warnings(on).await;
            let finding = recovery::check_reversal_reported(on, "runs with a retired key", &warnings);
            if finding.is_none() || self.agreement.is_overdue(since) {
                break finding;
            }
            sleep(traffic::INTERVAL).await;
        };
        self.agreement.check(Property::NothingHiddenSilently, finding);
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
    pub(super) async fn run_clone(&mut self, on: usize) -> Result<(), Halt> {
        let clone = self.site.add_beside(on, "clone");
        self.ledger.borrow_mut().add(Standing::Clone { of: on });
        self.site.stop(on, Outage::Stop).await?;
        self.site.copy(&self.site.directory(on), &self.site.directory(clone))?;
        self.site.configure(clone)?;
        self.site.start(clone).await?;
        self.site.start(on).await?;
        tokio::join!(self.write(clone), self.write(on));
        self.site.stop(clone, Outage::Stop).await?;
        self.settle().await
    }

    /// Starts a new host in the place of a lost or stolen one, then revokes the lost one.
    pub(super) async fn replace(&mut self, step: Step) -> Result<(), Halt> {
        let lost = self.prepare_replacement(step).await?;
        self.start_replacement(step.on).await?;
        self.finish_replacement(step, lost).await
    }

    /// Replaces two hosts at once. While they reach only each other, neither may count as confirmed.
    pub(super) async fn wipe(&mut self, step: Step) -> Result<(), Halt> {
        let pair = Vec::from_iter([step.on].into_iter().chain(step.with));
        pair.iter().for_each(|on| self.ledger.borrow_mut().hosts[*on].is_in_maintenance = true);
        self.settle().await?;
        let mut lost = Vec::new();
        for &on in &pair {
            lost.push(self.prepare_replacement(Step { on, ..step }).await?);
        }
        let others = Vec::from_iter(self.agreement.roster.keys.keys().copied());
        let cut = self.site.disconnect(Reachability::Apart, &[pair.clone(), others]);
        for &on in &pair {
            self.site.start(on).await?;
        }
        for &on in &pair {
            let has_joined = async || {
                let answer = self.site.fleet.client(on).ready().await;
                answer.err().is_none_or(|error| error.problem().is_some_and(|problem| !problem.joining))
            };
            self.agreement.until(on, "does not finish its join", has_joined).await?;
            let finding = Finding::at(
                Property::NoStaleAction,
                on,
                "counts as confirmed with an empty disk, while a seed is cut off",
            );
            self.agreement.check(Property::NoStaleAction, self.site.is_ready(on).await.then_some(finding));
            self.agreement.roster.replace(on, Some(self.site.key(on).await?));
        }
        self.site.reconnect(cut);
        // Each replacement waits for the members to show the roster, so the roster must not expect a role that is yet
        // to be granted to the other host.
        let admins =
            Vec::from_iter(pair.iter().copied().filter(|on| self.agreement.roster.admins.remove(on)));
        for (&on, lost) in pair.iter().zip(lost) {
            self.agreement.roster.admins.extend(admins.contains(&on).then_some(on));
            self.finish_replacement(Step { on, ..step }, lost).await?;
            self.ledger.borrow_mut().hosts[on].is_in_maintenance = false;
        }
        Ok(())
    }

    /// Gives a host an empty directory with working secrets. Returns the key that it had, unless that is revoked.
    pub(super) async fn prepare_replacement(
        &mut self,
        Step { on, by, is_spare, .. }: Step,
    ) -> Result<Option<String>, Halt> {
        self.lose(on).await?;
        let lost = self.agreement.roster.keys.remove(&on);
        self.agreement.roster.replaced.insert(on);
        self.site.upgrade(on);
        self.ledger.borrow_mut().hosts[on].standing = Standing::Member;
        admin::supply(&mut self.site, &self.agreement, on, by).await?;
        if is_spare {
            self.site.install(on, &self.site.secrets.first)?;
            let cut = self.site.disconnect(Reachability::Alone, &[vec![on]]);
            self.site.start(on).await?;
            self.site.stop(on, Outage::Stop).await?;
            self.site.reconnect(cut);
        }
        self.site.install(on, &self.site.secrets.current)?;
        Ok(lost)
    }

    /// Gives a replacement the old host's role, and revokes the `lost` key.
    pub(super) async fn finish_replacement(
        &mut self,
        Step { on, by, .. }: Step,
        lost: Option<String>,
    ) -> Result<(), Halt> {
        let is_admin = self.agreement.roster.admins.remove(&on);
        self.settle().await?;
        if is_admin {
            admin::grant(&self.site, &mut self.agreement, on, on).await?;
        }
        if let Some(lost) = lost {
            admin::revoke_lost(&self.site, &self.agreement, &lost, by).await?;
            self.agreement.roster.removed.insert(lost, on);
        }
        self.settle().await
    }

    /// Starts a new host. A hub takes its first write while only stolen hosts can reach it.
    async fn start_replacement(&mut self, on: usize) -> Result<(), Halt> {
        let others = Vec::from_iter(self.agreement.roster.keys.keys().copied());
        let cut = self
            .site
            .fleet
            .hubs()
            .contains(&on)
            .then(|| self.site.disconnect(Reachability::Alone, &[others]));
        self.site.start(on).await?;
        if let Some(cut) = cut {
            // With sites, a new hub's secrets can be older than a shop's revocation.
            if !self.site.secrets.has_sites() && self.intruders.try_again(&mut self.site).await? {
                self.write(on).await;
            }
            self.site.reconnect(cut);
        }
        self.agreement.roster.replace(on, Some(self.site.key(on).await?));
        Ok(())
    }

    pub(super) async fn upgrade(&mut self, on: usize) -> Result<(), Halt> {
        self.site.stop(on, Outage::Stop).await?;
        self.site.upgrade(on);
        self.site.start(on).await?;
        self.settle().await
    }
}
