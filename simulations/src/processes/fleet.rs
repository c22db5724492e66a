//! Manages the `starling` processes of a real run: joins them into one space, and starts, stops, kills and pauses them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::rc::Rc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use starling_api::address::SOCKET_FILE;
use starling_api::client::WriteOptions;
use starling_api::document::ListQuery;
use starling_api::space::{self, CreateInvite, USES_UNLIMITED};
use starling_api::{Client, NodeAddress};
use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep};

use super::proxy::{Host, Network};
use super::sandbox::Sandbox;
use super::{Binaries, POLL, ProcessError, SPACE};
use crate::runner::fleet::{links, regions, topology};
use crate::scenario::rng::RandomSource;
use crate::scenario::{Preset, Region, Role, Scenario, word};
use crate::world::founding::{DOCUMENT_FIRST, document_name};
use crate::world::link::Link;
use crate::world::reach::Reach;

/// Timeout for one node to start, join or catch up during setup.
const SETUP_TIMEOUT: Duration = Duration::from_secs(120);

/// The way in which a fault stops a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// SIGSTOP.
    Pause,
    /// SIGTERM.
    Stop,
    /// SIGKILL; peers see their connections close.
    Kill,
    /// SIGKILL; peers see only silence.
    Crash,
}

/// The nodes and their network.
pub(super) struct Fleet<'a> {
    sandbox: &'a Sandbox,
    /// The release under test.
    new_binary: PathBuf,
    network: Rc<Network>,
    nodes: Vec<Node>,
    /// The nodes that can be dialled.
    hubs: Vec<usize>,
}

struct Node {
    name: String,
    binary: PathBuf,
    arguments: Vec<String>,
    client: watch::Sender<Rc<Client>>,
    process: Option<Process>,
    /// The faults that currently affect it.
    outages: Vec<Outage>,
    starts: u64,
}

struct Process {
    child: Child,
    /// Passes the process's port to the proxy, and finishes once the process serves.
    startup: JoinHandle<()>,
    /// Set once a fault has signalled the process to exit.
    is_ending: bool,
}

impl<'a> Fleet<'a> {
    /// Starts every node and joins them over perfect links, then switches to the scenario's links.
    pub(super) async fn start(
        sandbox: &'a Sandbox,
        scenario: &Scenario,
        seed: u64,
        binary: &Path,
    ) -> Result<Self, ProcessError> {
        let mut fleet = Self::new(sandbox, scenario, seed, Binaries { new: binary, old: None }).await?;
        let plans = scenario.nodes();
        let founder = fleet.hubs.iter().copied().filter(|node| plans[*node].group.role != Role::Reader);
        let founder = founder.min_by_key(|node| plans[*node].group.role != Role::Admin);
        let founder = founder
            .ok_or_else(|| ProcessError::Setup("it needs a writer or admin that is not behind NAT".into()))?;
        for node in 0..fleet.size() {
            fleet.launch(node).await?;
        }
        fleet.create_space(scenario, founder).await?;
        fleet.use_scenario_links(scenario, seed);
        Ok(fleet)
    }

    /// Prepares the nodes and their proxies, with perfect links. No process runs yet.
    pub(super) async fn new(
        sandbox: &'a Sandbox,
        scenario: &Scenario,
        seed: u64,
        binaries: Binaries<'_>,
    ) -> Result<Self, ProcessError> {
        let plans = scenario.nodes();
        let behind_nat = scenario.behind_nat();
        let count = plans.len();
        let leaves = scenario.leaves();
        let perfect = Link::new(&Preset::Lan.link(Region::Europe, Region::Europe));
        let mut reach = Reach::new(count, vec![perfect], vec![0; count * count]);
        reach.put_behind_nat(behind_nat.clone());
        let network = Network::new(reach, seed);
        let mut addresses = Vec::new();
        for node in 0..count {
            addresses.push(network.listen(node).await?);
        }
        let hubs = (0..count).filter(|node| !behind_nat[*node]).collect();
        let mut fleet =
            Self { sandbox, new_binary: binaries.new.to_owned(), network, nodes: Vec::new(), hubs };
        for (node, seeds) in topology(scenario, &behind_nat, &RandomSource::new(seed)).into_iter().enumerate()
        {
            let mut arguments = vec![
                format!(
                    "--profile={}",
                    if leaves[node] { "leaf".to_owned() } else { word(scenario.profile()) }
                ),
                format!("--advertise={}", addresses[node]),
            ];
            arguments.extend(seeds.into_iter().map(|seed| format!("--join={}", addresses[seed])));
            fleet.add(plans[node].name.clone(), binaries.old.unwrap_or(binaries.new).to_owned(), arguments);
        }
        Ok(fleet)
    }

    fn add(&mut self, name: String, binary: PathBuf, arguments: Vec<String>) {
        let client = watch::Sender::new(self.checker_client(self.size(), &binary));
        self.nodes.push(Node {
            name,
            binary,
            arguments,
            client,
            process: None,
            outages: Vec::new(),
            starts: 0,
        });
    }

    fn checker_client(&self, node: usize, binary: &Path) -> Rc<Client> {
        let client = Client::new(NodeAddress::Unix(self.sandbox.directory(node).join(SOCKET_FILE)));
        // Only for 0.8.0: it refuses the parameter, and serves a stale copy anyway.
        Rc::new(if binary == self.new_binary { client.allow_stale() } else { client })
    }

    /// Adds a stopped node that shares the links and settings of another, and returns its index. It dials the hubs, and
    /// cannot be dialled: its advertised address leads to the other node.
    pub(super) fn add_beside(&mut self, other: usize, suffix: &str) -> usize {
        let node = self.size();
        let Node { name, binary, arguments, .. } = &self.nodes[other];
        let mut arguments = arguments.clone();
        if self.hubs.contains(&other) {
            let own = arguments.iter().find_map(|argument| argument.strip_prefix("--advertise="));
            arguments.extend(own.map(|address| format!("--join={address}")));
        }
        self.add(format!("{name}-{suffix}-{node}"), binary.clone(), arguments);
        self.network.add_twin_of(other);
        node
    }

    pub(super) fn use_scenario_links(&self, scenario: &Scenario, seed: u64) {
        let (links, link_of) = links(scenario, &regions(scenario), &RandomSource::new(seed));
        let mut reach = Reach::new(self.size(), links, link_of);
        reach.put_behind_nat(scenario.behind_nat());
        self.network.change(|current| *current = reach);
    }

    /// Writes the workload's empty documents at one node.
    async fn create_documents(&self, node: usize, scenario: &Scenario) -> Result<(), ProcessError> {
        for name in (0..scenario.workload.documents).map(document_name) {
            self.client(node).put(SPACE, name.as_str(), DOCUMENT_FIRST, &WriteOptions::default()).await?;
        }
        Ok(())
    }

    async fn create_space(&mut self, scenario: &Scenario, founder: usize) -> Result<(), ProcessError> {
        let admin = self.client(founder);
        admin.create_space(SPACE).await?;
        self.create_documents(founder, scenario).await?;
        for (node, plan) in scenario.nodes().iter().enumerate().filter(|(node, _)| *node != founder) {
            let role = match plan.group.role {
                Role::Reader => space::Role::Reader,
                Role::Writer => space::Role::Writer,
                Role::Admin => space::Role::Admin,
            };
            let invite = admin
                .invite(
                    SPACE,
                    &CreateInvite { role, prefix: None, uses: Some(USES_UNLIMITED), expires_in_s: None },
                )
                .await?;
            self.client(node).join(&invite.ticket).await?;
        }
        self.wait_until_joined(scenario).await?;
        for node in 0..self.size() {
            self.wait_for(node, "learn every name", async |fleet| fleet.knows_every_name(node).await).await?;
        }
        Ok(())
    }

    async fn knows_every_name(&self, node: usize) -> bool {
        let Ok(members) = self.client(node).members(SPACE).await else { return false };
        self.nodes.iter().all(|other| members.items.iter().any(|member| member.name == other.name))
    }

    /// Waits until every node has every member and document, and has ended its first sync.
    pub(super) async fn wait_until_joined(&mut self, scenario: &Scenario) -> Result<(), ProcessError> {
        let complete = (self.size() as u64, u64::from(scenario.workload.documents));
        for node in 0..self.size() {
            self.wait_for(node, "join", async |fleet| {
                let client = fleet.user_client(node);
                let first = ListQuery { limit: Some(1), ..ListQuery::default() };
                client.space(SPACE).await.is_ok_and(|space| (space.members, space.documents) == complete)
                    && client.documents(SPACE, &first).await.is_ok()
            })
            .await?;
        }
        Ok(())
    }

    async fn wait_for(
        &mut self,
        node: usize,
        goal: &str,
        is_done: impl AsyncFn(&Self) -> bool,
    ) -> Result<(), ProcessError> {
        let deadline = Instant::now() + SETUP_TIMEOUT;
        while !is_done(self).await {
            let timed_out =
                (Instant::now() > deadline).then(|| format!("did not {goal} within {SETUP_TIMEOUT:?}"));
            if let Some(reason) = self.supervise(node)?.or(timed_out) {
                return Err(ProcessError::Setup(format!("{} {reason}", self.nodes[node].name)));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    pub(super) fn size(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn network(&self) -> &Rc<Network> {
        &self.network
    }

    pub(super) fn hubs(&self) -> &[usize] {
        &self.hubs
    }

    pub(super) fn name(&self, node: usize) -> &str {
        &self.nodes[node].name
    }

    pub(super) fn binary(&self, node: usize) -> &Path {
        &self.nodes[node].binary
    }

    /// Returns true if a node still runs the earlier release.
    pub(super) fn is_old(&self, node: usize) -> bool {
        self.binary(node) != self.new_binary
    }

    /// Makes a node's next start use the release under test.
    pub(super) fn upgrade(&mut self, node: usize) {
        self.nodes[node].client.send_replace(self.checker_client(node, &self.new_binary));
        self.nodes[node].binary.clone_from(&self.new_binary);
    }

    /// Starts a stopped node, and waits until it serves.
    pub(super) async fn launch(&mut self, node: usize) -> Result<(), ProcessError> {
        self.spawn(node)?;
        self.wait_for(node, "start", async |fleet| fleet.is_serving(node)).await
    }

    /// Ends a node's process, if it has one, and waits for its exit. It stays down until [`Fleet::launch`].
    pub(super) async fn stop(&mut self, node: usize, outage: Outage) -> Result<(), ProcessError> {
        self.take_down(node, outage);
        let deadline = Instant::now() + SETUP_TIMEOUT;
        let Node { name, process, outages, .. } = &mut self.nodes[node];
        outages.clear();
        let Some(mut process) = process.take() else { return Ok(()) };
        while process.child.try_wait()?.is_none() {
            if Instant::now() > deadline {
                return Err(ProcessError::Setup(format!("{name} did not stop within {SETUP_TIMEOUT:?}")));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Makes a running node read its settings again.
    pub(super) fn reload(&self, node: usize) {
        self.nodes[node].process.iter().for_each(|process| process.signal(Signal::HUP));
    }

    /// A client with default options, which waits for the node's first sync as a user's would.
    pub(super) fn user_client(&self, node: usize) -> Rc<Client> {
        Rc::new(Client::new(self.client(node).address().clone()))
    }

    /// The client of the checkers, which also reads a node that has not synced.
    pub(super) fn client(&self, node: usize) -> Rc<Client> {
        Rc::clone(&self.nodes[node].client.borrow())
    }

    /// Follows [`Self::client`], which an upgrade replaces.
    pub(super) fn follow_client(&self, node: usize) -> watch::Receiver<Rc<Client>> {
        self.nodes[node].client.subscribe()
    }

    pub(super) fn starts(&self, node: usize) -> u64 {
        self.nodes[node].starts
    }

    pub(super) fn outages(&self, node: usize) -> &[Outage] {
        &self.nodes[node].outages
    }

    /// Returns true if a node has started and is not exiting. It may be paused.
    pub(super) fn is_running(&self, node: usize) -> bool {
        self.nodes[node]
            .process
            .as_ref()
            .is_some_and(|process| process.startup.is_finished() && !process.is_ending)
    }

    /// Returns true if a node should answer requests.
    pub(super) fn is_serving(&self, node: usize) -> bool {
        self.is_running(node) && self.nodes[node].outages.is_empty()
    }

    /// The clients of the nodes that should answer requests.
    pub(super) fn serving(&self) -> BTreeMap<usize, Rc<Client>> {
        (0..self.size()).filter(|node| self.is_serving(*node)).map(|node| (node, self.client(node))).collect()
    }

    /// Begins an outage. Returns whether there was a process to affect.
    pub(super) fn take_down(&mut self, node: usize, outage: Outage) -> bool {
        self.nodes[node].outages.push(outage);
        let Some(process) = self.nodes[node].process.as_mut().filter(|process| !process.is_ending) else {
            return false;
        };
        match outage {
            Outage::Pause => process.signal(Signal::STOP),
            Outage::Stop => process.end(Signal::TERM),
            Outage::Kill | Outage::Crash => process.end(Signal::KILL),
        }
        if process.is_ending {
            self.network.set_host(node, Host { is_dead: outage == Outage::Crash, ..Host::default() });
        }
        true
    }

    /// Ends an outage. After its last one, the node resumes or [`Fleet::supervise`] restarts it.
    pub(super) fn bring_up(&mut self, node: usize, outage: Outage) {
        let Node { outages, process, .. } = &mut self.nodes[node];
        if let Some(index) = outages.iter().position(|active| *active == outage) {
            outages.remove(index);
        }
        if let Some(process) = process.as_ref().filter(|_| outages.is_empty()) {
            process.signal(Signal::CONT);
        }
    }

    /// Restarts a node whose outages are over. Returns a description if it exited by itself; it then stays down.
    pub(super) fn supervise(&mut self, node: usize) -> Result<Option<String>, ProcessError> {
        let Node { name, outages, process: Some(process), .. } = &mut self.nodes[node] else {
            return Ok(None);
        };
        let Some(status) = process.child.try_wait()? else { return Ok(None) };
        if !process.is_ending {
            let description = format!("exited unexpectedly ({status}): {}", self.sandbox.log_tail(name));
            self.nodes[node].process = None;
            self.network.set_host(node, Host::default());
            return Ok(Some(description));
        }
        if outages.is_empty() {
            self.spawn(node)?;
        }
        Ok(None)
    }

    /// Starts the process of a node that has none.
    pub(super) fn spawn(&mut self, node: usize) -> Result<(), ProcessError> {
        let Node { name, binary, arguments, .. } = &self.nodes[node];
        let child = self.sandbox.spawn(binary, node, name, arguments)?;
        let host = Host { pid: Some(child.id()), ..Host::default() };
        let client = self.client(node);
        let network = Rc::clone(&self.network);
        network.set_host(node, host);
        let startup = spawn_local(async move {
            loop {
                let listen = client.status().await.map(|status| status.listen).unwrap_or_default();
                let port = listen.iter().find_map(|address| {
                    address.strip_prefix("/ip4/127.0.0.1/tcp/")?.split('/').next()?.parse().ok()
                });
                if port.is_some() {
                    return network.set_host(node, Host { port, ..host });
                }
                sleep(POLL).await;
            }
        });
        self.nodes[node].process = Some(Process { child, startup, is_ending: false });
        self.nodes[node].starts += 1;
        Ok(())
    }
}

impl Process {
    fn end(&mut self, signal: Signal) {
        self.startup.abort();
        self.signal(signal);
        self.signal(Signal::CONT);
        self.is_ending = true;
    }

    fn signal(&self, signal: Signal) {
        // An ending process may have been reaped and its ID reused. Any other is still our child, so this succeeds.
        if !self.is_ending {
            let _ = kill_process(Pid::from_child(&self.child), signal);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.startup.abort();
        // If this fails, the sandbox's watchdog ends the process.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}
