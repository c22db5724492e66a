//! Keeps a drill's fleet in use, and checks that the commands which wait for other members work there.
//!
//! The load is separate from the workload: it never pauses, and no checker follows its single writes.

use std::rc::Rc;
use std::time::Duration;

use starling_api::client::WriteOptions;
use starling_api::member::Waited;
use starling_api::{Client, ExitCode as Exit};
use tokio::time::interval;

use super::agreement::Agreement;
use super::effects::Outcome;
use super::ledger::{Host, Shared, Standing};
use super::secrets::SHARED;
use super::site::{Output, Site};
use super::{Halt, reading};
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::processes::SPACE;

/// The prefix of the load's documents.
pub(super) const LOAD: &str = "load/";
/// Interval between two writes in the whole fleet.
const INTERVAL: Duration = Duration::from_millis(20);
const DOCUMENTS_PER_HOST: usize = 10;

/// Makes one host's share of the writes until the run ends. The others take it over while the host is out of service.
pub(super) async fn write(ledger: Shared, node: usize, client: Rc<Client>) {
    let is_in_service = |host: &Host| {
        host.standing == Standing::Member && host.is_up && !host.is_in_maintenance && !host.is_isolated
    };
    let mut ticks = interval(INTERVAL);
    let mut written = 0;
    for tick in node..=usize::MAX {
        let is_late = ticks.tick().await.elapsed() > Duration::from_secs(1);
        let writers = ledger.borrow().hosts.iter().filter(|host| is_in_service(host)).count();
        if is_late || !is_in_service(&ledger.borrow().hosts[node]) || tick % writers != 0 {
            continue;
        }
        // A restored host gets new documents, so that it does not conflict with its own earlier writes.
        let generation = ledger.borrow().hosts[node].generation;
        let name = format!("{LOAD}{node}-{generation}/{}", written % DOCUMENTS_PER_HOST);
        if client.put(SPACE, &name, format!("{{\"n\":{written}}}"), &WriteOptions::default()).await.is_ok() {
            written += 1;
            ledger.borrow_mut().effects.outcome(Outcome::LoadWritten);
        }
    }
}

/// Runs everyday commands on a host of a healthy fleet. Each must succeed at the first attempt.
pub(super) async fn check_commands(
    site: &mut Site<'_>,
    agreement: &Agreement,
    host: usize,
) -> Result<(), Halt> {
    if !agreement.must_confirm(site, host) || !wait(site, agreement, host).await?.is_success() {
        return Ok(());
    }
    let file = site.unused_path("batch");
    site.write(&file, &format!(r#"{{"op":"put","doc":"{LOAD}batch/{}","value":{{}}}}"#, agreement.now()))?;
    site.run_in(host, SHARED, &["batch", &file, "--confirm", "all", "--timeout", "20s"]).await?;
    let mut hubs = site.fleet.hubs().iter().filter(|hub| **hub != host);
    if let Some(hub) = hubs.find_map(|hub| agreement.roster.keys.get(hub)) {
        site.run_in(host, SHARED, &["compare", hub]).await?;
    }
    agreement.count(Outcome::CommandsPassed);
    Ok(())
}

/// Runs the theft runbook's `wait`. No member that it lists may still accept the revoked `key`.
pub(super) async fn await_revocation(
    site: &Site<'_>,
    agreement: &Agreement,
    by: usize,
    key: &str,
) -> Result<(), Halt> {
    let output = wait(site, agreement, by).await?;
    let waited: Waited = serde_json::from_str(output.stdout.lines().next().unwrap_or_default())
        .map_err(|error| Halt::stuck(by, format!("`starling wait` printed no result: {error}")))?;
    for holder in waited.holders.iter().filter_map(|holder| agreement.roster.host_of(&holder.key)) {
        let members = site.fleet.client(holder).members(SPACE).await?.items;
        let finding = Finding::at(
            Property::RemovedKeysReadNothing,
            holder,
            "lacks a revocation that `wait` has confirmed",
        );
        agreement.check(
            Property::RemovedKeysReadNothing,
            members.iter().any(|member| member.key == key).then_some(finding),
        );
        if holder != by {
            agreement.count(Outcome::RevocationConfirmed);
        }
    }
    Ok(())
}

/// Waits for all members. In a healthy fleet, only edits that the host lists may make that fail.
async fn wait(site: &Site<'_>, agreement: &Agreement, host: usize) -> Result<Output, Halt> {
    let must_pass = agreement.must_confirm(site, host);
    let timeout = if must_pass { "50s" } else { "2s" };
    let output = site.attempt_in(host, SHARED, &["wait", "--timeout", timeout, "--output", "json"]).await?;
    let has_overdue =
        output.stderr.contains("quarantine") && !reading::quarantine(site, host, SHARED).await?.is_empty();
    output.succeeded_or(if must_pass && !has_overdue { &[] } else { &[Exit::Unconfirmed] })
}
