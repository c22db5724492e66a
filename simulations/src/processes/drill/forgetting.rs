//! Retention and erasure in a drill. Documents with a past are written first, so that every backup and copy has them.
//! In the end, no member may have that past, and each must have the present.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io};

use starling_api::ClientError;
use starling_api::client::{ReadOptions, WriteOptions};
use tokio::time::sleep;

use super::Halt;
use super::agreement::Agreement;
use super::site::Site;
use super::traffic::INTERVAL;
use crate::processes::SPACE;
use crate::processes::fleet::Outage;
use crate::world::queue::Time;

/// The operator repeats an erasure that is pending for this long in a healthy fleet.
const REPEAT_AFTER: Duration = Duration::from_secs(10);

const PRUNED: &str = "past/pruned";
const ERASED: &str = "past/erased";
const DELETED: &str = "past/deleted";
const PRESENT: &str = r#"{"password":"present"}"#;

/// The first value of a document, which is in no other.
fn secret(name: &str) -> String {
    format!("the secret of {name}")
}

pub(super) struct Past {
    /// The heads of the first version of [`PRUNED`] and of [`ERASED`].
    first: [String; 2],
    has_retention: bool,
    has_erased: bool,
}

impl Past {
    /// Writes and overwrites the documents.
    pub(super) async fn write(site: &Site<'_>) -> Result<Self, Halt> {
        let (client, options, mut first) = (site.fleet.client(0), WriteOptions::default(), Vec::new());
        for name in [PRUNED, ERASED, DELETED] {
            let value = serde_json::json!({ "password": secret(name) }).to_string();
            first.push(client.put(SPACE, name, value, &options).await?.heads.to_string());
            client.put(SPACE, name, PRESENT, &options).await?;
        }
        client.delete(SPACE, DELETED, &options).await?;
        if !holds(&site.directory(0), &secret(ERASED))? {
            return Err(Halt::stuck(0, "stores values in a form in which the drill cannot find them"));
        }
        Ok(Self { first: [first.remove(0), first.remove(0)], has_retention: false, has_erased: false })
    }

    /// Sets the shortest retention, with the member `by` and the hubs as keepers.
    pub(super) async fn retain(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        by: usize,
    ) -> Result<(), Halt> {
        let mut command = vec!["space", "retention", "5s", "--yes", "--admin-key", &site.admin_key];
        let hubs = site.fleet.hubs().iter().filter(|hub| **hub != by).take(2);
        for key in [&by].into_iter().chain(hubs).filter_map(|node| agreement.roster.keys.get(node)) {
            command.extend(["--keeper", key]);
        }
        self.has_retention = true;
        agreement.amend(site, by, &command).await.map(drop)
    }

    pub(super) async fn erase(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        by: usize,
    ) -> Result<(), Halt> {
        let command = ["erase", ERASED, "--timeout", "0s", "--yes", "--admin-key", &site.admin_key];
        self.has_erased = true;
        agreement.amend(site, by, &command).await.map(drop)
    }

    /// Waits until every member knows of the policy and the erasure so far, so that no lost disk can take them back.
    pub(super) async fn wait(&self, site: &Site<'_>, agreement: &Agreement, since: Time) -> Result<(), Halt> {
        for &node in agreement.roster.keys.keys() {
            while !site.fleet.client(node).retention(SPACE).await.is_ok_and(|known| {
                known.policy.is_some() == self.has_retention && known.erasure.is_some() == self.has_erased
            }) {
                if agreement.is_overdue(since) {
                    return Err(Halt::stuck(node, "does not learn of the retention or the erasure"));
                }
                sleep(INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Waits until every member has forgotten what it should, and checks the rest. `since` is the present time.
    pub(super) async fn check(
        &mut self,
        site: &mut Site<'_>,
        agreement: &Agreement,
        since: Time,
    ) -> Result<(), Halt> {
        for &node in agreement.roster.keys.keys() {
            if site.warnings(node).await.iter().any(|code| code == "no-keeper") {
                self.retain(site, agreement, node).await?;
                break;
            }
        }
        for &node in agreement.roster.keys.keys() {
            while let Some(fault) = self.fault(site, node).await {
                if agreement.is_overdue(since) {
                    return Err(Halt::stuck(node, fault));
                }
                sleep(INTERVAL).await;
            }
        }
        if !self.has_erased {
            return Ok(());
        }
        for &node in agreement.roster.keys.keys() {
            self.finish_erasure(site, agreement, node, since).await?;
            site.stop(node, Outage::Kill).await?;
            site.start(node).await?;
            if holds(&site.directory(node), &secret(ERASED))? {
                return Err(Halt::stuck(node, format!("has the past of {ERASED} in a file after a restart")));
            }
        }
        Ok(())
    }

    /// Waits until a member has erased. An erasure stays pending if its node lost its disk, and must then be repeated.
    async fn finish_erasure(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        node: usize,
        since: Time,
    ) -> Result<(), Halt> {
        let mut repeat_at = Some(Instant::now() + REPEAT_AFTER);
        loop {
            let progress = site.fleet.client(node).retention(SPACE).await?.erasure.unwrap_or_default();
            if progress.pending.iter().all(|member| Some(&member.key) != agreement.roster.keys.get(&node)) {
                return Ok(());
            } else if agreement.is_overdue(since) {
                return Err(Halt::stuck(node, "does not finish the erasure"));
            } else if repeat_at.take_if(|at| *at <= Instant::now()).is_some() {
                self.erase(site, agreement, node).await?;
            }
            sleep(INTERVAL).await;
        }
    }

    /// Describes the first thing that a member shows wrongly.
    async fn fault(&self, site: &Site<'_>, node: usize) -> Option<String> {
        let client = site.fleet.client(node);
        for (name, first, must_forget) in
            [(PRUNED, &self.first[0], self.has_retention), (ERASED, &self.first[1], self.has_erased)]
        {
            let value = client.document(SPACE, name).await.map(|document| document.value.to_string());
            if value.ok().as_deref() != Some(PRESENT) {
                return Some(format!("does not show the present value of {name}"));
            }
            let past = client
                .read(SPACE, name, &ReadOptions { at: Some(first.clone()), ..ReadOptions::default() })
                .await;
            if must_forget && !matches!(past, Err(ClientError::Refused(_))) {
                return Some(format!("still shows the first version of {name}"));
            }
        }
        let is_deleted = matches!(client.document(SPACE, DELETED).await, Err(ClientError::Refused(_)));
        (!is_deleted).then(|| format!("shows the deleted document {DELETED}"))
    }
}

/// Returns true if a file in the directory or below it contains the text.
fn holds(directory: &Path, text: &str) -> io::Result<bool> {
    for entry in fs::read_dir(directory)? {
        let (kind, path) = entry.and_then(|entry| Ok((entry.file_type()?, entry.path())))?;
        let bytes = match kind.is_file().then(|| fs::read(&path)) {
            // A running node renames its temporary files.
            Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => continue,
            bytes => bytes.transpose()?.unwrap_or_default(),
        };
        if bytes.windows(text.len()).any(|part| part == text.as_bytes())
            || kind.is_dir() && holds(&path, text)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}
