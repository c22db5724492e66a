//! Real nodes for an application's tests, with partitions between them.
//!
//! The nodes run in the test's process, on loopback and without mDNS, so tests can run in parallel. For delays, packet
//! loss and crashes, use `starling lab`.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::try_join_all;
use starling_api::member::{Nodes, Wait};
use starling_api::peer::BlockPeer;
use starling_api::space::{CreateInvite, JoinState, Role, USES_UNLIMITED};
use starling_api::{ClientError, SpaceClient};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::embedded::{Embedded, EmbeddedError, POLL};

/// Longest wait for the nodes. It allows for an unoptimised build on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout of one request for confirmations. The next one also asks the members that have returned meanwhile.
const WAIT_TIMEOUT_MS: u64 = 2_000;

/// Nodes that are all admins of one space, named `test`. Dropping the fleet stops them and removes their data.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use starling_node::{Counter, testing::Fleet};
///
/// #[derive(serde::Deserialize)]
/// struct Door {
///     visits: Counter,
/// }
///
/// let fleet = Fleet::start(2).await?;
/// fleet.partition(&[&[0], &[1]]).await?;
/// fleet.space(0).increment("door", "/visits", 3).await?;
/// fleet.space(1).increment("door", "/visits", 4).await?;
/// fleet.heal().await?;
/// fleet.converged().await?;
/// let door = fleet.space(0).get::<Door>("door").await?;
/// assert_eq!(door.map(|door| door.visits.get()), Some(7));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Fleet {
    members: Vec<Member>,
    is_partitioned: AtomicBool,
    /// It is the last field, so that the nodes stop before it is removed.
    directory: TempDir,
}

/// An error from a [`Fleet`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FleetError {
    /// There is no place for the nodes' data.
    #[error("cannot create a temporary directory; check TMPDIR")]
    Directory(#[source] io::Error),
    /// A node cannot start or join.
    #[error(transparent)]
    Node(#[from] EmbeddedError),
    /// A request to a node failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// [`Fleet::converged`] was called during a partition.
    #[error("the nodes cannot converge during a partition; call `heal` first")]
    Partitioned,
    /// The nodes did not reach the state that the text describes.
    #[error("waited {TIMEOUT:?} for {0}; install a tracing subscriber to see the nodes' logs")]
    TimedOut(String),
}

#[derive(Debug)]
struct Member {
    node: Embedded,
    space: SpaceClient,
    name: String,
    key: String,
    address: String,
}

impl Fleet {
    /// Starts `count` nodes, named `node-0` and so on, and returns once each is connected to all others.
    ///
    /// # Errors
    /// If a node cannot start or join.
    pub async fn start(count: usize) -> Result<Self, FleetError> {
        let directory = TempDir::with_prefix("starling-").map_err(FleetError::Directory)?;
        let mut fleet = Self { members: Vec::new(), is_partitioned: AtomicBool::new(false), directory };
        for index in 0..count {
            let member = fleet.start_member(format!("node-{index}")).await?;
            fleet.members.push(member);
        }
        fleet.converged().await?;
        fleet.heal().await?;
        Ok(fleet)
    }

    /// A node, counted from 0.
    ///
    /// # Panics
    /// If there is no such node.
    #[must_use]
    pub fn node(&self, index: usize) -> &Embedded {
        &self.members[index].node
    }

    /// The shared space on one node.
    ///
    /// # Panics
    /// If there is no such node.
    #[must_use]
    pub fn space(&self, index: usize) -> &SpaceClient {
        &self.members[index].space
    }

    /// Cuts every link between the groups, and returns once those connections are closed. The nodes that are not listed
    /// form one more group. It replaces any earlier partition.
    ///
    /// # Errors
    /// If a node does not answer.
    ///
    /// # Panics
    /// If a node does not exist, or is listed twice.
    pub async fn partition(&self, groups: &[&[usize]]) -> Result<(), FleetError> {
        let mut sides = vec![None; self.members.len()];
        for (side, group) in groups.iter().enumerate() {
            for &index in *group {
                assert!(index < sides.len(), "the fleet has no node {index}");
                assert!(sides[index].replace(side).is_none(), "node {index} is listed twice");
            }
        }
        let mut cut = Vec::new();
        let mut linked = Vec::new();
        for (from, own) in self.members.iter().zip(&sides) {
            for (to, other) in self.members.iter().zip(&sides).filter(|(to, _)| to.key != from.key) {
                if own == other { linked.push((from, to)) } else { cut.push((from, to)) }
            }
        }
        self.is_partitioned.store(!cut.is_empty(), Ordering::Relaxed);
        // The cuts come first, so that nothing crosses both the earlier partition and this one.
        for (from, to) in cut {
            from.disconnect(to).await?;
        }
        for (from, to) in &linked {
            from.node.client().unblock_peer(&to.key).await?;
        }
        for (from, to) in linked {
            from.connect(to).await?;
        }
        Ok(())
    }

    /// Ends the partition, and returns once the nodes are connected again.
    ///
    /// # Errors
    /// If a node does not answer.
    pub async fn heal(&self) -> Result<(), FleetError> {
        self.partition(&[]).await
    }

    /// Waits until every node has all the writes that were made before the call, in each of its spaces. Later writes do
    /// not delay it. A follower shows them a moment later.
    ///
    /// # Errors
    /// [`FleetError::Partitioned`] during a partition, and [`FleetError::TimedOut`] after two minutes.
    pub async fn converged(&self) -> Result<(), FleetError> {
        if self.is_partitioned.load(Ordering::Relaxed) {
            return Err(FleetError::Partitioned);
        }
        let mut copies = Vec::new();
        for member in &self.members {
            let spaces = member.node.client().spaces().await?.items;
            copies.extend(
                spaces
                    .into_iter()
                    .filter(|space| space.state == JoinState::Joined)
                    .map(|space| (member, space.id)),
            );
        }
        let mut waits = Vec::new();
        for (member, space) in &copies {
            let holders =
                copies.iter().filter(|(_, other)| other == space).map(|(holder, _)| holder.key.clone());
            waits.push(member.replicate(space, holders.collect()));
        }
        try_join_all(waits).await.map(drop)
    }

    async fn start_member(&self, name: String) -> Result<Member, FleetError> {
        let builder = Embedded::builder(self.directory.path().join(&name))
            .set("name", &name)
            .set("profile", "local")
            .set("listen", "/ip4/127.0.0.1/tcp/0")
            .set("drain_timeout", 0);
        let node = builder.join_timeout(TIMEOUT).start().await?;
        let mut polling = Polling::new(format!("{name} to listen"));
        let (key, address) = loop {
            let mut status = node.client().status().await?;
            match status.listen.pop() {
                Some(address) => break (status.key, address),
                None => polling.pause().await?,
            }
        };
        let space = match self.members.first() {
            None => node.open_or_create("test").await?,
            Some(Member { space, .. }) => {
                let invite = CreateInvite {
                    role: Role::Admin,
                    prefix: None,
                    uses: Some(USES_UNLIMITED),
                    expires_in_s: Some(starling_api::space::EXPIRES_NEVER),
                };
                node.join(&space.client().invite(space.space(), &invite).await?.ticket).await?
            }
        };
        Ok(Member { node, space, name, key, address })
    }
}

impl Member {
    async fn is_connected_to(&self, other: &Self) -> Result<bool, ClientError> {
        Ok(self.node.client().peers().await?.items.iter().any(|peer| peer.key == other.key && peer.connected))
    }

    async fn disconnect(&self, other: &Self) -> Result<(), FleetError> {
        self.node.client().block_peer(&other.key, &BlockPeer::default()).await?;
        let mut polling = Polling::new(format!("{} to disconnect from {}", self.name, other.name));
        while self.is_connected_to(other).await? {
            polling.pause().await?;
        }
        Ok(())
    }

    async fn connect(&self, other: &Self) -> Result<(), FleetError> {
        if !self.is_connected_to(other).await? {
            self.node.client().add_peer(&other.address).await?;
        }
        let mut polling = Polling::new(format!("{} to connect to {}", self.name, other.name));
        while !self.is_connected_to(other).await? {
            polling.pause().await?;
        }
        Ok(())
    }

    /// Waits until the nodes with the `missing` keys have confirmed this node's copy of a space.
    async fn replicate(&self, space: &str, mut missing: BTreeSet<String>) -> Result<(), FleetError> {
        let mut polling = Polling::new(format!("the other nodes to confirm the writes of {}", self.name));
        let mut count = missing.len() as u32;
        loop {
            let wait = Wait { doc: None, nodes: Nodes::AtLeast(count), timeout_ms: WAIT_TIMEOUT_MS };
            let waited = self.node.client().wait(space, &wait).await?;
            missing.retain(|key| waited.holders.iter().all(|holder| holder.key != *key));
            if missing.is_empty() {
                return Ok(());
            }
            // If the wait was satisfied all the same, it has counted a member from outside the fleet.
            count += u32::from(waited.satisfied);
            polling.pause().await?;
        }
    }
}

/// The backoff and deadline of one wait.
struct Polling {
    awaited: String,
    began: Instant,
    pause: Duration,
}

impl Polling {
    fn new(awaited: String) -> Self {
        Self { awaited, began: Instant::now(), pause: Duration::ZERO }
    }

    async fn pause(&mut self) -> Result<(), FleetError> {
        if self.began.elapsed() >= TIMEOUT {
            return Err(FleetError::TimedOut(self.awaited.clone()));
        }
        self.pause = POLL.after(self.pause);
        sleep(self.pause).await;
        Ok(())
    }
}
