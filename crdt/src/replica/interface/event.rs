//! Events and actions: the extensible inputs and outputs of a step. They wrap the [`Input`] and [`Effect`] of release
//! 0.1.

use super::check::Shortfall;
use super::command::Command;
use super::effect::{Effect, Written};
use super::freshness::FreshnessReport;
use super::input::{Input, MessageToken, RequestTicket, Write};
use super::load::LoadResult;
use super::part::Part;
use super::recovery::Recovery;
use super::retention::{Prune, RetentionStatus};
use super::selection::Selected;
use crate::address::Address;
use crate::document::Annotation;
use crate::entry::Entry;
use crate::gossip::router::Routing;
use crate::gossip::{ScreenedFrame, Screener};
use crate::id::{AuthorKey, ChangeHash, DocumentName, SpaceId, Topic};

/// An input to a step.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event {
    /// One of the inputs of 0.1.
    Input(Input),
    /// A local request, answered by [`Effect::Reply`].
    Command {
        /// Identifies the request in its reply.
        ticket: RequestTicket,
        /// The space.
        space: SpaceId,
        /// The operation.
        command: Command,
    },
    /// Like [`LocalRequest::Write`](crate::replica::LocalRequest::Write), with an annotation for the change.
    Write {
        /// Identifies the request in its reply.
        ticket: RequestTicket,
        /// The write.
        write: Box<Write>,
        /// The annotation.
        annotation: Annotation,
    },
    /// A snapshot from [`crate::view::Reader::take_snapshots`].
    Snapshot(crate::view::SnapshotOffer),
    /// The result of a background load, from [`crate::replica::Load::run`].
    Loaded(LoadResult),
    /// The shell has dropped gossip that was queued for this neighbour, which is told to sync.
    GossipDropped(AuthorKey),
    /// Writes to different documents of one space, which are stored together or not at all. The first has the request
    /// ID, and its result is the reply. The compatibility guarantees do not cover this.
    #[doc(hidden)]
    Transaction { ticket: RequestTicket, writes: Vec<Part<'static>>, annotation: Annotation },
}

impl Event {
    /// The event for a result of [`Screener::screen_gossip`].
    pub fn gossip(
        from: AuthorKey,
        token: MessageToken,
        (space, frame): (Option<SpaceId>, ScreenedFrame),
    ) -> Self {
        Input::Gossip { from, token, space, frame }.into()
    }

    /// Screens a peer's request and returns its event.
    #[doc(alias = "request")]
    pub fn asked(screener: &Screener, peer: AuthorKey, id: u64, body: &[u8]) -> Self {
        Input::Asked { peer, id, request: screener.screen_request(body) }.into()
    }

    /// Screens a peer's response and returns its event.
    #[doc(alias = "response")]
    pub fn answered(screener: &Screener, peer: AuthorKey, id: u64, body: &[u8]) -> Self {
        Input::Answered { peer, id, answer: Ok(screener.screen_answer(body)) }.into()
    }

    /// Returns the event's space, if it names one. Queues use it for fairness between spaces.
    pub fn space(&self) -> Option<SpaceId> {
        match self {
            Self::Input(input) => input.space(),
            Self::Command { space, .. } => Some(*space),
            Self::Write { write, .. } => Some(write.space),
            Self::Transaction { writes, .. } => writes.first().map(|part| part.outline.space),
            Self::Snapshot(_) | Self::Loaded(_) | Self::GossipDropped(_) => None,
        }
    }
}

impl From<Input> for Event {
    fn from(input: Input) -> Self {
        Self::Input(input)
    }
}

/// An output of a step, to run after the commit. Replication works in a shell that handles only [`Action::Effect`].
#[derive(Debug)]
#[non_exhaustive]
#[expect(clippy::large_enum_variant, reason = "`Recovery` is released without a box")]
pub enum Action {
    /// One of the effects of 0.1.
    Effect(Effect),
    /// These are now the other members of this node's spaces. Forward all gossip to them, and relay for them.
    Members(Vec<AuthorKey>),
    /// The other members of each space, by its topic. A shell can send them its gossip without announcing the topic.
    TopicMembers(Vec<(Topic, Vec<AuthorKey>)>),
    /// An expiring entry was put, refreshed or removed, or has expired.
    Entry {
        /// Its space.
        space: SpaceId,
        /// Its name.
        name: DocumentName,
        /// The entry now visible under the name, if any.
        entry: Option<Entry>,
    },
    /// The space has completed its first sync of this run, or needs none.
    Synced(SpaceId),
    /// The result of [`Command::Recovery`].
    Recovery(SpaceId, Recovery),
    /// The result of [`Command::Retention`].
    Retention(SpaceId, Box<RetentionStatus>),
    /// This node has installed a baseline.
    Pruned(SpaceId, Prune),
    /// Connect to a member, through a relay if necessary. The only expected result is [`Input::PeerUp`].
    Reach {
        /// The member.
        peer: AuthorKey,
        /// Its relayed and direct addresses.
        addresses: Vec<Address>,
    },
    /// Like [`Effect::Publish`], but not to the leaves in `except`. Only a replica with such neighbours
    /// emits it.
    #[non_exhaustive]
    Publish {
        /// The topic.
        topic: Topic,
        /// The sealed message.
        payload: Vec<u8>,
        /// The neighbours that do not need it.
        except: Vec<AuthorKey>,
    },
    /// These leaves do not need the gossip message that the step accepts under this token.
    Withhold(MessageToken, Vec<AuthorKey>),
    /// The number of consecutive failures to sync with a member, across connections, has changed. Zero ends them.
    #[non_exhaustive]
    SyncFailures {
        /// The member.
        peer: AuthorKey,
        /// The new number.
        count: u32,
    },
    /// The last connection that this node opened to the member did not carry a sync. Prefer another transport for the next.
    Reroute(AuthorKey),
    /// The result of [`Command::SaveEntries`].
    SavedEntries(SpaceId, Vec<crate::entry::Saved>),
    /// The version whose value is the body of a put, if [`Annotation::with_next_base`] asked for it. It is valid if the
    /// reply in the same step reports success.
    #[doc(hidden)]
    NextBase(RequestTicket, Vec<ChangeHash>),
    /// The result of [`Command::Charter`]. It is valid if the reply in the same step reports success.
    #[doc(hidden)]
    Charter(RequestTicket, Selected),
    /// A key has become a member of one space, or is one no longer. Only a replica that was asked to emits it.
    #[doc(hidden)]
    Member {
        /// The space's topic.
        topic: Topic,
        /// The key.
        key: AuthorKey,
        /// Its name in the charter.
        name: Option<crate::charter::Label>,
        /// It is now a member of this space.
        is_here: bool,
        /// It is now a member of any of this node's spaces.
        is_anywhere: bool,
    },
    /// The state of a space's copy has changed. The compatibility guarantees do not cover it.
    #[doc(hidden)]
    Freshness(SpaceId, FreshnessReport),
    /// The result of a check. The compatibility guarantees do not cover it.
    #[doc(hidden)]
    Checked(RequestTicket, Result<(), Shortfall>),
    /// The routing of a payload that the step publishes, unless it is bulk data on a tree. The compatibility guarantees
    /// do not cover it.
    #[doc(hidden)]
    Route(Vec<u8>, Routing),
    /// The gossip message with this token is urgent. The compatibility guarantees do not cover it.
    #[doc(hidden)]
    Urgent(MessageToken),
    /// More about the reply in the same step, unless it is all default. The compatibility guarantees do not cover it.
    #[doc(hidden)]
    WriteDetails(RequestTicket, WriteDetails),
}

/// The parts of a write's result that the released reply cannot carry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriteDetails {
    /// The results of a transaction's writes after the first.
    pub others: Vec<Written>,
    /// The unit under which a repeated request was first written, if that differs.
    pub first_unit: Option<String>,
    /// True if the reply is that of an earlier request with the same ID.
    pub is_replay: bool,
    /// The index of the refused write, unless the refusal concerns the whole request.
    pub refused: Option<usize>,
    /// A description of the validation rule that it fails.
    pub violation: Option<String>,
}

impl Action {
    /// Returns the effect if this is an [`Action::Effect`].
    pub fn into_effect(self) -> Option<Effect> {
        match self {
            Self::Effect(effect) => Some(effect),
            _ => None,
        }
    }
}
