//! The retention, expiry and erasure procedures of a drill.
//!
//! In the end no member may still hold data that should have been pruned, expired or erased.
//!
//! The *lease* is a document under an expiry rule, which the drill renews by writing it. It must not expire early
//! (invariant 36). To *outlast* an isolated host is to keep the partition until the main side has pruned without it, so
//! that its edits become overdue. Erased values are searched for in each member's files after a restart (34).
//!
//! A step's commands run at the member `by`, or at the host `on` for a write.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use starling_api::ClientError;
use starling_api::client::ReadOptions;
use tokio::time::sleep;

use super::Halt;
use super::agreement::{Agreement, Needs};
use super::documents::{self, Documents};
use super::model::Atom;
use super::reading;
use super::site::Site;
use super::traffic::INTERVAL;
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::processes::fleet::Outage;
use crate::scenario::Scenario;
use crate::scenario::drill::{Kind, State, Step};
use crate::world::queue::{SECOND, Time};

/// The operator repeats an erasure that is pending for this long in a healthy fleet.
const REPEAT_AFTER: Time = 10 * SECOND;
/// The prefix of the documents that expire, and the age at which they do.
const EXPIRING: &str = "expiring/";
const EXPIRY_AGE: Time = 8 * SECOND;
/// A lease is renewed this often while the operator waits for a prune.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// The grace period, and that of a busy drill. It must outlast the installation of a prune. Otherwise the keeper outruns
/// connected members, and no sync with them completes.
const GRACE: Time = 5 * SECOND;
const BUSY_GRACE: Time = 15 * SECOND;
/// The time for a mark and the retention period. A partition waits twice for these and the grace period.
const PRUNE_TIME: Time = 10 * SECOND;

#[derive(Default)]
pub(super) struct Forgetting {
    grace: Time,
    /// Number of hubs that become keepers beside the member that sets the policy.
    standbys: usize,
    /// The spaces with a retention, and whether it has the short grace period and the expiry rule.
    policies: BTreeMap<usize, Kind>,
    /// The latest erasure in each space.
    erasures: BTreeMap<usize, Step>,
    /// For each space, the time at which its expiring document was last written on the main side.
    leases: BTreeMap<usize, Time>,
}

fn lease() -> String {
    format!("{EXPIRING}lease")
}

impl Forgetting {
    pub(super) fn new(scenario: &Scenario) -> Self {
        Self {
            grace: if scenario.busy { BUSY_GRACE } else { GRACE },
            standbys: if scenario.two_keepers { 1 } else { 2 },
            ..Self::default()
        }
    }

    /// Sets the shortest retention, with the member `by` and the hubs as keepers. Returns false if that is refused.
    pub(super) async fn retain(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        step: Step,
    ) -> Result<bool, Halt> {
        let grace = format!("{}s", self.grace / SECOND);
        let rule = format!("{EXPIRING}={}s", EXPIRY_AGE / SECOND);
        let mut command = vec!["space", "retention", "5s", "--yes", "--admin-key", &site.secrets.admin_key];
        if step.kind == Kind::Expire {
            command.extend(["--grace", &grace, "--expire", &rule]);
        }
        let hubs = site
            .fleet
            .hubs()
            .iter()
            .filter(|hub| **hub != step.by && Some(**hub) != step.with)
            .take(self.standbys);
        // The others do not know the key of a host that started empty in this partition.
        let hubs = hubs.filter(|hub| agreement.state(**hub) != Some(State::Empty));
        for key in [&step.by].into_iter().chain(hubs).filter_map(|node| agreement.roster.keys.get(node)) {
            command.extend(["--keeper", key]);
        }
        let is_done = agreement.amend(site, (step.by, step.space), &command, Needs::Sync).await?.is_some();
        if is_done && self.policies.get(&step.space) != Some(&Kind::Expire) {
            self.policies.insert(step.space, step.kind);
        }
        Ok(is_done)
    }

    /// Turns a retention off, if there is one. Returns false if that is refused.
    pub(super) async fn turn_off(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        step: Step,
    ) -> Result<bool, Halt> {
        if !self.policies.contains_key(&step.space) {
            return Ok(true);
        } else if agreement.is_unaware(step.by) {
            // The host may not know of the policy, and so have nothing to turn off.
            return Ok(false);
        }
        let command = ["space", "retention", "off", "--yes", "--admin-key", &site.secrets.admin_key];
        let is_done = agreement.amend(site, (step.by, step.space), &command, Needs::Nothing).await?.is_some();
        if is_done {
            self.policies.remove(&step.space);
            agreement.count_action(Kind::RetentionOff);
        }
        Ok(is_done)
    }

    /// Requests the erasure of a document. Returns false if that is refused.
    pub(super) async fn erase(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        step: Step,
    ) -> Result<bool, Halt> {
        let name = documents::name(step.document);
        let mut command =
            vec!["erase", &name, "--timeout", "0s", "--yes", "--admin-key", &site.secrets.admin_key];
        if reading::list(site, step.by, step.space, &name).await?.value(&name).is_none() {
            // Its deletion may have been pruned.
            command.push("--force");
        }
        let is_done = agreement.amend(site, (step.by, step.space), &command, Needs::Sync).await?.is_some();
        if is_done {
            self.erasures.insert(step.space, step);
        }
        Ok(is_done)
    }

    /// Waits until every member knows of the policies and erasures so far, so that no lost disk can take them back.
    pub(super) async fn wait(&self, site: &Site<'_>, agreement: &Agreement) -> Result<(), Halt> {
        let spaces = BTreeSet::from_iter(self.policies.keys().chain(self.erasures.keys()).copied());
        for space in spaces.into_iter().filter(|_| agreement.partition.is_none()) {
            let expected = (self.policies.contains_key(&space), self.erasures.contains_key(&space));
            for node in agreement.hosts(site, space, 0) {
                let knows = async || {
                    let known = site.fleet.client(node).retention(&site.secrets.spaces[space].name).await;
                    known.is_ok_and(|known| (known.policy.is_some(), known.erasure.is_some()) == expected)
                };
                agreement.until(node, "does not learn of the retention or the erasure", knows).await?;
            }
        }
        Ok(())
    }

    /// Waits until the main side has pruned a document without the isolated one. Meanwhile it renews a lease, which must
    /// not expire. Returns false if there was no such prune.
    pub(super) async fn outlast(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        step: Step,
    ) -> Result<bool, Halt> {
        let since = agreement.now();
        let Some(&host) = agreement.hosts(site, step.space, 0).first() else { return Ok(false) };
        let name = documents::name(step.document);
        while self.policies.get(&step.space) == Some(&Kind::Expire)
            && agreement.now() < since + 2 * (PRUNE_TIME + self.grace)
        {
            self.check_lease(site, agreement, step.space).await?;
            self.renew(site, agreement, Step { on: host, ..step }).await?;
            if agreement.now() > since + EXPIRY_AGE
                && reading::changes(site, (host, step.space), &name).await?.is_empty()
            {
                agreement.count_action(Kind::Outlast);
                return Ok(true);
            }
            let hosts = agreement.hosts(site, step.space, 0);
            reading::history_during(site, (&hosts, step.space), sleep(RENEWAL_INTERVAL)).await?;
        }
        Ok(false)
    }

    /// Writes the document that expires.
    pub(super) async fn renew(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        step: Step,
    ) -> Result<(), Halt> {
        let now = agreement.now();
        site.run_in(step.on, step.space, &["set", &lease(), "/at", &now.to_string()]).await?;
        if agreement.side(step.on) == 0 {
            let hosts = agreement.hosts(site, step.space, 0);
            reading::agreed(site, agreement, (&hosts, step.space), EXPIRING).await?;
            self.leases.insert(step.space, now);
        }
        Ok(())
    }

    /// Forgets the leases, which several isolated hosts may expire without knowing of a renewal.
    pub(super) fn excuse_leases(&mut self) {
        self.leases.clear();
    }

    /// Checks that a lease has not expired early on the main side.
    pub(super) async fn check_lease(
        &self,
        site: &Site<'_>,
        agreement: &Agreement,
        space: usize,
    ) -> Result<(), Halt> {
        let Some(renewed) = self.leases.get(&space) else { return Ok(()) };
        // A host that has just returned may not have the renewal yet.
        let hosts = agreement.hosts(site, space, 0);
        let listing = reading::agreed(site, agreement, (&hosts, space), EXPIRING).await?;
        let is_deleted = listing.value(&lease()).is_none() && agreement.now() < renewed + EXPIRY_AGE;
        let finding = |host: &usize| {
            Finding::at(
                Property::OnlyIdleExpire,
                *host,
                "has expired a document that a member had just written",
            )
        };
        let finding = hosts.first().filter(|_| is_deleted).map(finding);
        agreement.check(Property::OnlyIdleExpire, finding.map(|finding| finding.in_document(&lease())));
        Ok(())
    }

    /// Waits until every member has forgotten what it should.
    pub(super) async fn check(
        &mut self,
        site: &mut Site<'_>,
        agreement: &Agreement,
        documents: &Documents,
    ) -> Result<(), Halt> {
        let pruned = self.policies.keys().map(|space| (*space, 0));
        for (space, document) in pruned.chain(self.erasures.values().map(|step| (step.space, step.document)))
        {
            let key = (space, documents::name(document));
            let options = ReadOptions {
                at: documents.first_version(&key).map(str::to_owned),
                ..ReadOptions::default()
            };
            for node in agreement.hosts(site, space, 0) {
                let client = site.fleet.client(node);
                let name = &site.secrets.spaces[space].name;
                let is_refused = async || {
                    matches!(client.read(name, &key.1, &options).await, Err(ClientError::Refused(_)))
                };
                let what = format!("still shows the first version of {}", key.1);
                reading::history_during(site, (&[node], space), agreement.until(node, &what, is_refused))
                    .await??;
                if self.policies.get(&space) == Some(&Kind::Expire) {
                    let is_gone = async || {
                        reading::list(site, node, space, EXPIRING)
                            .await
                            .is_ok_and(|all| all.contents().is_empty())
                    };
                    agreement.until(node, "does not expire a document", is_gone).await?;
                }
            }
        }
        for step in self.erasures.clone().into_values() {
            for node in agreement.hosts(site, step.space, 0) {
                self.finish_erasure(site, agreement, Step { by: node, ..step }).await?;
            }
        }
        for &node in agreement.roster.keys.keys().filter(|_| !self.erasures.is_empty()) {
            site.stop(node, Outage::Kill).await?;
            site.start(node).await?;
            let found = find(&site.directory(node), &documents.erased_values())?;
            let finding = |value| {
                Finding::at(
                    Property::ErasedValuesGone,
                    node,
                    format!("has the erased {value} in a file after a restart"),
                )
            };
            agreement.check(Property::ErasedValuesGone, found.map(finding));
        }
        Ok(())
    }

    /// Waits until a member has erased. The operator writes off the lost keys that hold that up, and erases again.
    async fn finish_erasure(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        step: Step,
    ) -> Result<(), Halt> {
        let since = agreement.now();
        let node = step.by;
        let mut repeat_at = Some(since + REPEAT_AFTER);
        loop {
            let known = site.fleet.client(node).retention(&site.secrets.spaces[step.space].name).await?;
            if known.pending_erasures.is_empty() {
                return Ok(());
            } else if agreement.is_overdue(since) {
                return Err(Halt::stuck(node, "does not finish the erasure"));
            } else if repeat_at.take_if(|at| *at <= agreement.now()).is_some() {
                let awaited =
                    known.pending_erasures.iter().flat_map(|it| it.awaited.iter().chain(&it.keeper));
                for key in BTreeSet::from_iter(
                    awaited.map(|it| &it.key).filter(|key| agreement.roster.host_of(key).is_none()),
                ) {
                    let command =
                        ["dismiss", "members-away", "--member", key, "--admin-key", &site.secrets.admin_key];
                    agreement.amend(site, (node, step.space), &command, Needs::Nothing).await?;
                }
                self.erase(site, agreement, step).await?;
            }
            sleep(INTERVAL).await;
        }
    }
}

/// Ends the drill unless a value that was just written is in its host's files. The search for erased ones relies on that.
pub(super) fn check_findable(site: &Site<'_>, host: usize, value: &Atom) -> Result<(), Halt> {
    let found = find(&site.directory(host), &[value.to_string()])?;
    found
        .map(drop)
        .ok_or_else(|| Halt::stuck(host, "stores values in a form in which the drill cannot find them"))
}

/// Returns one of `texts` that a file in the directory or below it contains.
fn find(directory: &Path, texts: &[String]) -> io::Result<Option<String>> {
    for entry in fs::read_dir(directory)? {
        let (kind, path) = entry.and_then(|entry| Ok((entry.file_type()?, entry.path())))?;
        let bytes = match kind.is_file().then(|| fs::read(&path)) {
            // A running node renames its temporary files.
            Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => continue,
            bytes => bytes.transpose()?.unwrap_or_default(),
        };
        let contents = String::from_utf8_lossy(&bytes);
        let found = match kind.is_dir() {
            true => find(&path, texts)?,
            false => texts.iter().find(|text| contents.contains(text.as_str())).cloned(),
        };
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}
