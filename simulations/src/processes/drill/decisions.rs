//! Handles the edits that a partition leaves in quarantine, in a drill.
//!
//! The simulated operator readmits, forces, discards or dismisses them. The drill then checks that these decisions
//! survive a restart or a restore.
//!
//! `readmit` writes again the overdue edits that clash with nothing. The seed then chooses for the rest: `--force`
//! overwrites the present value, `--discard` gives up one edit, and `dismiss` gives up all that remain.
//!
//! `Documents` compares the hosts' documents with the reference model after the merge, after each kind of `readmit`,
//! and at the end. After the restart or restore, no value may differ and none of the host's decided edits may be listed
//! again (invariant 29). The partition has healed, so every host is on side 0.

use std::collections::{BTreeMap, BTreeSet};

use starling_api::ExitCode as Exit;
use starling_api::evidence::QuarantineItem;
use tokio::time::sleep;

use super::agreement::Agreement;
use super::documents::{Documents, Stage};
use super::effects::Outcome;
use super::hosts::{Hosts, Saved};
use super::reading::{self, DATA, Listing, OVERDUE};
use super::site::Site;
use super::traffic::INTERVAL;
use super::{Halt, repairs};
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::scenario::rng::RandomStream;
use crate::world::queue::{SECOND, Time};

/// A quarantine that stays the same for this long waits for a person.
const QUIET: Time = 6 * SECOND;

/// A space once its members have done all that they do by themselves.
#[derive(PartialEq)]
pub(super) struct Settled {
    pub(super) space: usize,
    pub(super) listing: Listing,
    /// The hidden changes of each host that has any.
    hidden: BTreeMap<usize, Vec<QuarantineItem>>,
}

impl Settled {
    /// Reads until nothing changes. While there are overdue edits, that must last for `quiet`.
    async fn read(site: &Site<'_>, agreement: &Agreement, space: usize, quiet: Time) -> Result<Self, Halt> {
        let began = agreement.now();
        let mut since = began;
        let mut last = Self::read_once(site, agreement, space).await?;
        loop {
            if !last.hidden.is_empty() {
                sleep(INTERVAL).await;
            }
            let next = Self::read_once(site, agreement, space).await?;
            if next != last {
                since = agreement.now();
            } else if next.overdue().is_empty() || agreement.now() >= since + quiet {
                return Ok(next);
            }
            if agreement.is_overdue(began + quiet) {
                return Err(Halt::stuck(0, "keeps changing documents or its quarantine"));
            }
            last = next;
        }
    }

    async fn read_once(site: &Site<'_>, agreement: &Agreement, space: usize) -> Result<Self, Halt> {
        let hosts = agreement.hosts(site, space, 0);
        let mut hidden = BTreeMap::new();
        let listing = reading::agreed(site, agreement, (&hosts, space), DATA).await?;
        for host in hosts {
            agreement.until(host, "does not become ready", async || site.is_ready(host).await).await?;
            let items = reading::quarantine(site, host, space).await?;
            hidden.extend((!items.is_empty()).then_some((host, items)));
        }
        Ok(Self { space, listing, hidden })
    }

    pub(super) fn items(&self) -> impl Iterator<Item = &QuarantineItem> {
        self.hidden.values().flatten()
    }

    /// The hashes of the overdue edits of the operator's documents.
    fn overdue(&self) -> BTreeSet<String> {
        self.items().filter(|item| is_overdue(item)).map(|item| item.writer.change.clone()).collect()
    }
}

fn is_overdue(item: &QuarantineItem) -> bool {
    item.code == OVERDUE && item.doc.starts_with(DATA)
}

/// Judges what the nodes have merged by themselves. Then readmits what does not clash, and forces, discards or dismisses
/// the rest. Returns the hashes of the overdue edits that it decided about.
pub(super) async fn decide(
    site: &Site<'_>,
    agreement: &Agreement,
    documents: &mut Documents,
    space: usize,
    draws: &mut RandomStream,
) -> Result<BTreeSet<String>, Halt> {
    let mut settled = Settled::read(site, agreement, space, QUIET).await?;
    documents.judge(site, agreement, &settled, Stage::Merged).await?;
    let decided = settled.overdue();
    if settled.hidden.is_empty() {
        return Ok(decided);
    }
    documents.lose_history(space);
    repairs::paste_all(site, agreement).await?;
    let choice = draws.below(3);
    settled = readmit(site, agreement, documents, settled, Stage::Readmitted).await?;
    if choice == 0 {
        settled = readmit(site, agreement, documents, settled, Stage::Forced).await?;
    }
    for &host in settled.hidden.keys() {
        if choice == 1 {
            discard(site, agreement, host, space).await?;
        }
        dismiss(site, agreement, host, space).await?;
    }
    documents.check(site, agreement, (space, 0), "giving up the hidden edits").await?;
    Ok(decided)
}

/// Runs `readmit` on each host that hides changes, and judges each result.
async fn readmit(
    site: &Site<'_>,
    agreement: &Agreement,
    documents: &mut Documents,
    mut settled: Settled,
    stage: Stage,
) -> Result<Settled, Halt> {
    let (command, outcome): (&[&str], _) = match stage {
        Stage::Forced => (&["readmit", "--prefix", DATA, "--force"], Outcome::EditForced),
        _ => (&["readmit", "--all"], Outcome::EditReadmitted),
    };
    let before = settled.overdue();
    settled
        .items()
        .filter(|_| stage == Stage::Forced)
        .for_each(|item| documents.release(settled.space, &item.doc));
    for host in Vec::from_iter(settled.hidden.keys().copied()) {
        site.attempt_in(host, settled.space, command).await?.succeeded_or(&[Exit::Precondition])?;
        settled = Settled::read(site, agreement, settled.space, 0).await?;
    }
    documents.judge(site, agreement, &settled, stage).await?;
    before.difference(&settled.overdue()).for_each(|_| agreement.count(outcome));
    Ok(settled)
}

/// Discards a host's edits one by one, the last first.
async fn discard(site: &Site<'_>, agreement: &Agreement, host: usize, space: usize) -> Result<(), Halt> {
    for item in reading::quarantine(site, host, space).await?.iter().rev().filter(|item| is_overdue(item)) {
        let output =
            site.attempt_in(host, space, &["readmit", &item.doc, &item.writer.change, "--discard"]).await?;
        // It may have gone with its undo, or by another host's decision.
        if output.succeeded_or(&[Exit::NotFound])?.is_success() {
            agreement.count(Outcome::EditDiscarded);
        }
    }
    let is_left = reading::quarantine(site, host, space).await?.iter().any(is_overdue);
    if is_left { Err(Halt::stuck(host, "still lists an edit after `readmit --discard`")) } else { Ok(()) }
}

async fn dismiss(site: &Site<'_>, agreement: &Agreement, host: usize, space: usize) -> Result<(), Halt> {
    let since = agreement.now();
    let count = async || {
        reading::quarantine(site, host, space).await.map(|items| items.into_iter().filter(is_overdue).count())
    };
    let before = count().await?;
    // A dismissal covers the set of edits that it saw, which another host's decision can change.
    loop {
        repairs::dismiss(site, agreement, (host, space), "hidden-changes").await?;
        if count().await? == 0 {
            (0..before).for_each(|_| agreement.count(Outcome::EditDismissed));
            return Ok(());
        } else if agreement.is_overdue(since) {
            return Err(Halt::stuck(host, "still lists an edit after `dismiss hidden-changes`"));
        }
        sleep(INTERVAL).await;
    }
}

/// Restores a host from a backup that it made while it was away, or restarts it. No value may change, and none of its
/// `decided` edits may be listed again.
pub(super) async fn check_lasting(
    hosts: &mut Hosts<'_>,
    documents: &mut Documents,
    (host, space): (usize, usize),
    backup: Option<Saved>,
    decided: &BTreeSet<String>,
) -> Result<(), Halt> {
    // Like any write, a decision survives its host's disk only once it has replicated.
    hosts.site.run_in(host, space, &["wait", "--timeout", "60s"]).await?;
    let (outcome, cause) = match backup {
        Some(backup) => {
            hosts.restore(host, &backup).await?;
            hosts.site.start(host).await?;
            (Outcome::RestoreAfterDecision, "a restore")
        }
        None => {
            hosts.site.restart(host).await?;
            (Outcome::RestartAfterDecision, "a restart")
        }
    };
    hosts.settle().await?;
    let Hosts { site, agreement, .. } = &*hosts;
    let settled = Settled::read(site, agreement, space, QUIET).await?;
    let is_back = |item: &&QuarantineItem| {
        decided.contains(&item.writer.change) && agreement.roster.host_of(&item.writer.author) == Some(host)
    };
    let finding = |item: &QuarantineItem| {
        Finding::at(
            Property::NoResurrection,
            host,
            format!("has forgotten a decision after {cause}: {}", item.reason),
        )
        .in_document(&item.doc)
    };
    agreement.check(Property::NoResurrection, settled.items().find(is_back).map(finding));
    agreement.count(outcome);
    documents.check(site, agreement, (space, 0), &format!("a decision and {cause}")).await.map(drop)
}
