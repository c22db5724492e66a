//! The processes of a run: their setup as one space, and their stops and starts.

use std::process::Child;
use std::rc::Rc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use starling_api::address::SOCKET_FILE;
use starling_api::client::WriteOptions;
use starling_api::space::{self, CreateInvite};
use starling_api::{Client, NodeAddress};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep};

use super::proxy::{Host, Network};
use super::sandbox::Sandbox;
use super::{POLL, ProcessError, SPACE};
use crate::runner::fleet::{links, regions, topology};
use crate::scenario::extensions::Extensions;
use crate::scenario::{Preset, Region, Role, Scenario, word};
use crate::world::chance::Chance;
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
    network: Rc<Network>,
    nodes: Vec<Node>,
}

struct Node {
    name: String,
    arguments: Vec<String>,
    client: Rc<Client>,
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
        extensions: &Extensions,
        seed: u64,
    ) -> Result<Self, ProcessError> {
        let (plans, chance, behind_nat) =
            (scenario.nodes(), Chance::new(seed), extensions.behind_nat(scenario));
        let count = plans.len();
        let founder = (0..count).find(|node| !behind_nat[*node] && plans[*node].group.role != Role::Reader);
        let founder = founder
            .ok_or_else(|| ProcessError::Setup("it needs a writer or admin that is not behind NAT".into()))?;
        let reach = |(links, link_of)| {
            let mut reach = Reach::new(count, links, link_of);
            reach.put_behind_nat(behind_nat.clone());
            reach
        };
        let perfect = Link::new(&Preset::Lan.link(Region::Europe, Region::Europe));
        let network = Network::new(reach((vec![perfect], vec![0; count * count])), seed);
        let mut addresses = Vec::new();
        for node in 0..count {
            addresses.push(network.listen(node).await?);
        }
        let mut fleet = Self { sandbox, network, nodes: Vec::new() };
        for (node, seeds) in topology(scenario, &behind_nat, &chance).into_iter().enumerate() {
            let mut arguments = vec![
                format!("--profile={}", word(extensions.profile(scenario))),
                format!("--advertise={}", addresses[node]),
            ];
            arguments.extend(seeds.into_iter().map(|seed| format!("--join={}", addresses[seed])));
            let client = Rc::new(Client::new(NodeAddress::Unix(sandbox.directory(node).join(SOCKET_FILE))));
            fleet.nodes.push(Node {
                name: plans[node].name.clone(),
                arguments,
                client,
                process: None,
                outages: Vec::new(),
                starts: 0,
            });
            fleet.spawn(node)?;
            fleet.wait_for(node, "start", async |fleet| fleet.is_serving(node)).await?;
        }
        fleet.create_space(scenario, founder).await?;
        fleet.network.change(|current| *current = reach(links(scenario, &regions(scenario), &chance)));
        Ok(fleet)
    }

    async fn create_space(&mut self, scenario: &Scenario, founder: usize) -> Result<(), ProcessError> {
        let (admin, documents) = (self.client(founder), scenario.workload.documents);
        admin.create_space(SPACE).await?;
        for document in 0..documents {
            admin
                .put(SPACE, document_name(document).as_str(), DOCUMENT_FIRST, &WriteOptions::default())
                .await?;
        }
        for (node, plan) in scenario.nodes().iter().enumerate().filter(|(node, _)| *node != founder) {
            let role = match plan.group.role {
                Role::Reader => space::Role::Reader,
                Role::Writer => space::Role::Writer,
                Role::Admin => space::Role::Admin,
            };
            let invite = admin
                .invite(SPACE, &CreateInvite { role, prefix: None, uses: None, expires_in_s: None })
                .await?;
            self.client(node).join(&invite.ticket).await?;
        }
        let complete = (self.size() as u64, u64::from(documents));
        for node in 0..self.size() {
            self.wait_for(node, "join", async |fleet| {
                fleet
                    .client(node)
                    .space(SPACE)
                    .await
                    .is_ok_and(|space| (space.members, space.documents) == complete)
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

    pub(super) fn network(&self) -> &Network {
        &self.network
    }

    pub(super) fn client(&self, node: usize) -> Rc<Client> {
        Rc::clone(&self.nodes[node].client)
    }

    pub(super) fn starts(&self, node: usize) -> u64 {
        self.nodes[node].starts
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

    fn spawn(&mut self, node: usize) -> Result<(), ProcessError> {
        let child = self.sandbox.spawn(node, &self.nodes[node].name, &self.nodes[node].arguments)?;
        let host = Host { pid: Some(child.id()), ..Host::default() };
        let (client, network) = (self.client(node), Rc::clone(&self.network));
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
