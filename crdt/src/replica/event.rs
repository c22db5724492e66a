//! What goes into a step and what comes out: [`Input`] and [`Effect`], and everything added since 0.1.

use super::command::Command;
use super::effect::Effect;
use super::input::{Input, MessageToken, RequestTicket};
use crate::address::Address;
use crate::codec::CodecError;
use crate::entry::Entry;
use crate::exchange::MessageError;
use crate::gossip::{ScreenedMessage, ScreenedNotice, Screener};
use crate::id::{AuthorKey, DocumentName, SpaceId};

/// One thing that happened.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event {
    /// One of the inputs of 0.1.
    Input(Input),
    /// A local request, answered by [`Effect::Reply`].
    Command {
        /// Comes back with the reply.
        ticket: RequestTicket,
        /// The space.
        space: SpaceId,
        /// What to do.
        command: Command,
    },
    /// A snapshot from [`crate::view::Reader::take_snapshots`].
    Snapshot(crate::view::SnapshotOffer),
    /// Made by [`super::Load::run`].
    Loaded(super::LoadResult),
    /// A gossip message of a later kind. Made by [`Event::gossip`].
    #[non_exhaustive]
    Gossip {
        /// The neighbour it came from.
        from: AuthorKey,
        /// Comes back with the verdict.
        token: MessageToken,
        /// The space of its topic.
        space: Option<SpaceId>,
        /// What it says.
        message: ScreenedMessage,
    },
    /// A peer's one-way request. Made by [`Event::asked`].
    #[non_exhaustive]
    Notice {
        /// Who sent it.
        peer: AuthorKey,
        /// Comes back with the answer.
        id: u64,
        /// What it says.
        notice: ScreenedNotice,
    },
}

impl Event {
    /// The event for a result of [`Screener::screen_message`].
    pub fn gossip(
        from: AuthorKey,
        token: MessageToken,
        (space, message): (Option<SpaceId>, ScreenedMessage),
    ) -> Self {
        match message {
            ScreenedMessage::Frame(frame) => Input::Gossip { from, token, space, frame }.into(),
            message => Self::Gossip { from, token, space, message },
        }
    }

    /// Screens a peer's exchange request of any kind.
    pub fn asked(screener: &Screener, peer: AuthorKey, id: u64, body: &[u8]) -> Self {
        let request = match screener.screen_request(body) {
            Err(MessageError::Codec(CodecError::UnknownKind { .. })) => match screener.screen_notice(body) {
                Ok(notice) => return Self::Notice { peer, id, notice },
                Err(error) => Err(error),
            },
            request => request,
        };
        Input::Asked { peer, id, request }.into()
    }

    /// The space it belongs to, if it names one; queues are fair between spaces.
    pub fn space(&self) -> Option<SpaceId> {
        match self {
            Self::Input(input) => input.space(),
            Self::Command { space, .. } => Some(*space),
            Self::Snapshot(_) | Self::Loaded(_) => None,
            Self::Gossip { space, .. } => *space,
            Self::Notice { notice, .. } => notice.space(),
        }
    }
}

impl From<Input> for Event {
    fn from(input: Input) -> Self {
        Self::Input(input)
    }
}

/// One thing to do, once the step is durable. Replication works in a shell that handles only [`Action::Effect`].
#[derive(Debug)]
#[non_exhaustive]
pub enum Action {
    /// One of the effects of 0.1.
    Effect(Effect),
    /// These are now the other members of this node's spaces. Forward all gossip to them, and relay for them.
    Members(Vec<AuthorKey>),
    /// An expiring entry was put, refreshed or removed, or has expired.
    Entry {
        /// Its space.
        space: SpaceId,
        /// Its name.
        name: DocumentName,
        /// What the name shows now.
        entry: Option<Entry>,
    },
    /// Connect to a member, through a relay if necessary. No result is expected but [`Input::PeerUp`].
    Reach {
        /// The member.
        peer: AuthorKey,
        /// Its relayed and direct addresses.
        addresses: Vec<Address>,
    },
}

impl Action {
    /// The effect, if it is one of 0.1.
    pub fn into_effect(self) -> Option<Effect> {
        match self {
            Self::Effect(effect) => Some(effect),
            _ => None,
        }
    }
}
