//! Checks property 28 in a drill, with *intruders*: nodes that use a removed key or a closed bootstrap secret.
//!
//! They keep running to the end of the drill, and must read nothing new.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use tokio::task::spawn_local;
use tokio::time::sleep;

use super::agreement::{Agreement, GRACE};
use super::documents::Documents;
use super::ledger::{Shared, Standing};
use super::site::Site;
use super::{Halt, traffic};
use crate::processes::fleet::Outage;

pub(super) struct Intruders {
    ledger: Shared,
    nodes: Vec<usize>,
    /// For each of them, the number of the latest value of the operator's documents when it started.
    known: Vec<u64>,
    /// Each process that runs a stolen directory, with that directory as it was at the theft.
    stolen: Vec<(usize, PathBuf)>,
}

impl Intruders {
    pub(super) fn new(ledger: Shared) -> Self {
        Self { ledger, nodes: Vec::new(), known: Vec::new(), stolen: Vec::new() }
    }

    /// Takes a stopped host's directory away and starts it, and also a fresh directory with its secret.
    pub(super) async fn steal(&mut self, site: &mut Site<'_>, of: usize) -> Result<(), Halt> {
        let node = self.add(site, of, "stolen", "the stolen directory");
        let original = site.move_aside(of)?;
        site.copy(&original, &site.directory(node))?;
        site.configure(node)?;
        site.start(node).await?;
        self.stolen.push((node, original));
        let secret = site.held_secrets(node);
        self.join(site, of, &secret, "a new key with the stolen secret").await
    }

    /// Starts a fresh directory with a secret that should admit nobody.
    pub(super) async fn join(
        &mut self,
        site: &mut Site<'_>,
        of: usize,
        secret: &Path,
        words: &'static str,
    ) -> Result<(), Halt> {
        let node = self.add(site, of, "intruder", words);
        let mut target = site.held_secrets(node);
        if site.secrets.has_sites() && secret.is_file() {
            target.push(crate::processes::SPACE);
        }
        site.copy(secret, &target)?;
        site.configure(node)?;
        site.start(node).await
    }

    fn add(&mut self, site: &mut Site<'_>, of: usize, suffix: &str, words: &'static str) -> usize {
        let node = site.add_beside(of, suffix);
        let since = self.ledger.borrow().clock.now();
        self.ledger.borrow_mut().add(Standing::Intruder { of, since, words });
        spawn_local(traffic::observe(Rc::clone(&self.ledger), node, site.fleet.follow_client(node)));
        self.nodes.push(node);
        node
    }

    /// Starts each stolen directory again as it was at the theft, so that it dials at once and has forgotten any later
    /// refusal. Returns false if there is none.
    pub(super) async fn try_again(&self, site: &mut Site<'_>) -> Result<bool, Halt> {
        for (node, original) in &self.stolen {
            site.stop(*node, Outage::Kill).await?;
            site.move_aside(*node)?;
            site.copy(original, &site.directory(*node))?;
            site.configure(*node)?;
            site.start(*node).await?;
        }
        Ok(!self.stolen.is_empty())
    }

    /// Notes that the intruders that have just started may know the operator's values up to `number`.
    pub(super) fn allow(&mut self, number: u64) {
        self.known.resize(self.nodes.len(), number);
    }

    /// Checks that no intruder has a later value in any space.
    pub(super) async fn check(&self, site: &Site<'_>, agreement: &Agreement, documents: &Documents) {
        for (&node, &known) in self.nodes.iter().zip(&self.known) {
            documents.check_excluded(site, agreement, (node, site.fleet.network().place(node)), known).await;
        }
    }

    /// Gives each intruder the time to reach a member and be turned away.
    pub(super) async fn wait_until_refused(&self, site: &Site<'_>) {
        let clock = self.ledger.borrow().clock;
        let deadline = clock.now() + GRACE;
        for &node in &self.nodes {
            while clock.now() < deadline && !site.warnings(node).await.iter().any(|code| code == "revoked") {
                sleep(traffic::INTERVAL).await;
            }
        }
    }
}
