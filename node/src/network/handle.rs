//! The driver's end of the command queue.
//!
//! Sending never blocks. Data commands and control commands have separate quotas. Verdicts and responses need no quota,
//! because each consumes one of a bounded number of tokens from the network.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use starling_crdt::base::id::{AuthorKey, Topic};
use starling_crdt::base::limits::{GOSSIP_BYTES_MAX, SYNC_FRAME_BYTES_MAX};
use starling_crdt::protocol::gossip::router::Routing;
use tokio::sync::{mpsc, watch};

use super::command::Command;
use super::gossip::routing::TopicMembers;
use super::limits::{CONTROL_COMMANDS_MAX, DATA_COMMANDS_BYTES_MAX, DATA_COMMANDS_MAX, STOP_TIMEOUT};
use super::members::Members;
use super::stats::counters::{NetworkCounts, SharedCounters};

/// Error from queueing a command. The command had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The command queue is full. Try again later.
    #[error("the network is overloaded; try again")]
    Full,
    /// The payload or body is longer than the protocol allows.
    #[error("message of {bytes} bytes exceeds the limit of {limit}")]
    TooLong {
        /// The actual size in bytes.
        bytes: usize,
        /// The maximum size in bytes.
        limit: usize,
    },
    /// The network has stopped.
    #[error("the network has stopped")]
    Stopped,
}

/// A cloneable handle for sending commands to the network.
#[derive(Debug, Clone)]
pub struct NetworkHandle {
    local: AuthorKey,
    commands: mpsc::UnboundedSender<Queued>,
    data: Arc<Quota>,
    control: Arc<Quota>,
    stop: watch::Sender<bool>,
    stopped: watch::Receiver<bool>,
    counters: SharedCounters,
    members: Members,
}

/// The network task's end of the queue.
pub(crate) struct CommandQueue {
    pub(crate) commands: mpsc::UnboundedReceiver<Queued>,
    pub(crate) stop: watch::Receiver<bool>,
    pub(crate) members: Members,
    /// Dropped when the task ends for any reason.
    pub(crate) stopped: watch::Sender<bool>,
}

/// A queued instruction for the task.
#[derive(Debug)]
pub(crate) enum Instruction {
    Command(Command),
    Reach { peer: AuthorKey, addresses: Vec<String> },
    Publish { routing: Routing, topic: Topic, payload: Vec<u8>, except: Vec<AuthorKey> },
    Reroute(AuthorKey),
}

/// A queued command, which holds its share of the quota until it is dequeued.
#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) instruction: Instruction,
    _reservation: Option<Reservation>,
}

impl NetworkHandle {
    pub(crate) fn new(local: AuthorKey, counters: SharedCounters) -> (Self, CommandQueue) {
        let (commands, commands_out) = mpsc::unbounded_channel();
        let (stop, stop_out) = watch::channel(false);
        let (stopped_in, stopped) = watch::channel(false);
        let data = Arc::new(Quota::new(DATA_COMMANDS_MAX, DATA_COMMANDS_BYTES_MAX));
        let control = Arc::new(Quota::new(CONTROL_COMMANDS_MAX, usize::MAX));
        let handle =
            Self { local, commands, data, control, stop, stopped, counters, members: Members::default() };
        let queue = CommandQueue {
            commands: commands_out,
            stop: stop_out,
            stopped: stopped_in,
            members: handle.members.clone(),
        };
        (handle, queue)
    }

    /// The node's own key.
    pub fn local(&self) -> AuthorKey {
        self.local
    }

    /// Queues `command` for the network.
    ///
    /// # Errors
    /// [`SendError`]; the command is dropped. [`Command::Verdict`], [`Command::Respond`] and [`Command::Decline`] never
    /// fail with [`SendError::Full`].
    pub fn send(&self, command: Command) -> Result<(), SendError> {
        let reservation = match &command {
            Command::Publish { payload, .. } => {
                Some(Quota::reserve(&self.data, check_size(payload.len(), GOSSIP_BYTES_MAX)?)?)
            }
            Command::Request { body, .. } => {
                Some(Quota::reserve(&self.data, check_size(body.len(), SYNC_FRAME_BYTES_MAX)?)?)
            }
            Command::Respond { body, .. } => {
                check_size(body.len(), SYNC_FRAME_BYTES_MAX)?;
                None
            }
            Command::Verdict { .. } | Command::Decline { .. } => None,
            Command::Subscribe { .. }
            | Command::Unsubscribe { .. }
            | Command::Dial { .. }
            | Command::Disconnect { .. }
            | Command::Block { .. }
            | Command::Unblock { .. } => Some(Quota::reserve(&self.control, 0)?),
        };
        let queued = Queued { instruction: Instruction::Command(command), _reservation: reservation };
        self.commands.send(queued).map_err(|_| SendError::Stopped)
    }

    /// Sets the members of this node's spaces. They may use this node as a relay.
    pub fn set_members(&self, members: &[AuthorKey]) {
        self.members.replace(members);
    }

    /// Sets the members of each space. Only they are sent its gossip.
    pub fn set_topic_members(&self, members: TopicMembers) {
        self.members.replace_by_topic(members);
    }

    /// Updates one key in both kinds of list: it is a member of the topic's space or not, and of any space or none.
    pub(crate) fn set_member(&self, topic: Topic, key: AuthorKey, is_here: bool, is_anywhere: bool) {
        self.members.set(topic, key, is_here, is_anywhere);
    }

    /// Tries to connect to a member, directly or through a relay. Success shows as [`super::Event::PeerUp`].
    ///
    /// # Errors
    /// [`SendError`]; nothing is dialled.
    pub fn reach(&self, peer: AuthorKey, addresses: Vec<String>) -> Result<(), SendError> {
        self.instruct(Instruction::Reach { peer, addresses })
    }

    /// Publishes with a choice of routing, whereas [`Command::Publish`] floods. The neighbours in `except` are left out.
    pub(crate) fn publish(
        &self,
        routing: Routing,
        topic: Topic,
        payload: Vec<u8>,
        except: Vec<AuthorKey>,
    ) -> Result<(), SendError> {
        let reservation = Quota::reserve(&self.data, check_size(payload.len(), GOSSIP_BYTES_MAX)?)?;
        let instruction = Instruction::Publish { routing, topic, payload, except };
        self.commands
            .send(Queued { instruction, _reservation: Some(reservation) })
            .map_err(|_| SendError::Stopped)
    }

    /// Makes the next dials to a peer prefer another transport than the last.
    pub(crate) fn reroute(&self, peer: AuthorKey) -> Result<(), SendError> {
        self.instruct(Instruction::Reroute(peer))
    }

    fn instruct(&self, instruction: Instruction) -> Result<(), SendError> {
        let queued = Queued { instruction, _reservation: Some(Quota::reserve(&self.control, 0)?) };
        self.commands.send(queued).map_err(|_| SendError::Stopped)
    }

    /// Totals since the start.
    pub fn counts(&self) -> NetworkCounts {
        self.counters.read()
    }

    /// Waits until the network task has ended, for any reason.
    pub async fn ended(&self) {
        let mut stopped = self.stopped.clone();
        // An error also means that the task has ended.
        let _ = stopped.wait_for(|stopped| *stopped).await;
    }

    /// Closes all listeners and connections within one second. Queued commands other than publishes are dropped. Repeated calls wait for the
    /// same shutdown.
    pub async fn shutdown(&self) {
        self.stop.send_replace(true);
        if tokio::time::timeout(STOP_TIMEOUT * 2, self.ended()).await.is_err() {
            tracing::warn!(
                event = "network_stuck",
                "the network task did not stop; its connections will close when the process exits"
            );
        }
    }
}

fn check_size(bytes: usize, limit: usize) -> Result<usize, SendError> {
    if bytes > limit {
        return Err(SendError::TooLong { bytes, limit });
    }
    Ok(bytes)
}

/// A limit on queued commands and bytes.
#[derive(Debug)]
struct Quota {
    count: AtomicUsize,
    bytes: AtomicUsize,
    count_limit: usize,
    bytes_limit: usize,
}

/// A reservation in a [`Quota`], released on drop.
#[derive(Debug)]
struct Reservation {
    quota: Arc<Quota>,
    bytes: usize,
}

impl Quota {
    fn new(count_limit: usize, bytes_limit: usize) -> Self {
        Self { count: 0.into(), bytes: 0.into(), count_limit, bytes_limit }
    }

    fn reserve(quota: &Arc<Self>, bytes: usize) -> Result<Reservation, SendError> {
        add(&quota.count, 1, quota.count_limit)?;
        // Create the guard first, so that the count is released if `?` returns early.
        let mut reservation = Reservation { quota: Arc::clone(quota), bytes: 0 };
        add(&quota.bytes, bytes, quota.bytes_limit)?;
        reservation.bytes = bytes;
        Ok(reservation)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.quota.count.fetch_sub(1, Ordering::Relaxed);
        self.quota.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

fn add(used: &AtomicUsize, more: usize, limit: usize) -> Result<(), SendError> {
    let quota = |used: usize| used.checked_add(more).filter(|sum| *sum <= limit);
    used.try_update(Ordering::Relaxed, Ordering::Relaxed, quota).map(|_| ()).map_err(|_| SendError::Full)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const TOPIC: Topic = Topic([1; 32]);

    fn queue() -> (NetworkHandle, CommandQueue) {
        NetworkHandle::new(AuthorKey([1; 32]), SharedCounters::default())
    }

    #[test]
    fn data_is_refused_when_full_and_control_is_not() {
        let (handle, mut queue) = queue();
        let publish = || Command::Publish { topic: TOPIC, payload: vec![0] };
        for _ in 0..DATA_COMMANDS_MAX {
            assert_eq!(handle.send(publish()), Ok(()));
        }
        assert_eq!(handle.send(publish()), Err(SendError::Full));
        assert_eq!(handle.send(Command::Subscribe { topic: TOPIC }), Ok(()));
        drop(queue.commands.try_recv().expect("the first"));
        assert_eq!(handle.send(publish()), Ok(()));
    }

    #[test]
    fn bytes_are_bounded_and_given_back() {
        let (handle, mut queue) = queue();
        let peer = AuthorKey([2; 32]);
        let request = || Command::Request { peer, id: 1, body: vec![0; SYNC_FRAME_BYTES_MAX] };
        let fit = DATA_COMMANDS_BYTES_MAX / SYNC_FRAME_BYTES_MAX;
        for _ in 0..fit {
            assert_eq!(handle.send(request()), Ok(()));
        }
        assert_eq!(handle.send(request()), Err(SendError::Full));
        let respond = Command::Respond { peer, id: 1, body: vec![0; SYNC_FRAME_BYTES_MAX] };
        assert_eq!(handle.send(respond), Ok(()), "an answer always has room");
        drop(queue.commands.try_recv().expect("the first"));
        assert_eq!(handle.send(request()), Ok(()));
    }

    #[test]
    fn an_oversized_payload_is_refused() {
        let (handle, _queue) = queue();
        let payload = vec![0; GOSSIP_BYTES_MAX + 1];
        let refused = SendError::TooLong { bytes: payload.len(), limit: GOSSIP_BYTES_MAX };
        assert_eq!(handle.send(Command::Publish { topic: TOPIC, payload }), Err(refused));
    }

    #[tokio::test]
    async fn sending_to_a_stopped_network_fails() {
        let (handle, queue) = queue();
        assert!(handle.ended().now_or_never().is_none(), "it runs");
        // Simulates a panic of the task.
        drop(queue);
        handle.ended().await;
        assert_eq!(handle.send(Command::Subscribe { topic: TOPIC }), Err(SendError::Stopped));
    }
}
