//! Comparisons in progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::outcome::Held;
use crate::exchange::{Reconciliation, Standing};
use crate::history::ItemKey;
use crate::id::{AuthorKey, DocumentName, SpaceId};
use crate::replica::input::RequestTicket;
use crate::time::Moment;

/// What is to be compared.
pub(crate) struct Wish {
    pub(crate) space: SpaceId,
    pub(crate) document: Option<DocumentName>,
    pub(crate) peer: AuthorKey,
    pub(crate) timeout: Duration,
}

/// A comparison under way.
pub(crate) struct Comparing {
    pub(super) ticket: RequestTicket,
    pub(super) wish: Wish,
    pub(super) began: Moment,
    pub(super) until: Moment,
    /// When to ask next; absent while a question is out.
    pub(super) ask_at: Option<Moment>,
    pub(super) stage: Stage,
    /// This node when the comparison began.
    pub(super) ours: Held,
    pub(super) round_trips: u32,
    pub(super) sent: u64,
    pub(super) received: u64,
}

/// What a comparison asks next.
pub(super) enum Stage {
    /// How the other node stands.
    Look,
    /// Which ranges differ.
    Ranges { theirs: Standing, run: Box<Reconciliation> },
    /// How it stands now, and what the items are that this node does not know.
    Name { theirs: Standing, found: Found },
}

/// Items that differ, with the sequence numbers of the other side.
pub(super) struct Found {
    pub(super) items: BTreeMap<ItemKey, u64>,
    pub(super) forked: BTreeSet<ItemKey>,
    /// How many there are at least.
    pub(super) count: u64,
    pub(super) complete: bool,
    /// Those of which this node knows no name, in the order in which they are asked about.
    pub(super) unknown: Vec<ItemKey>,
}

/// Which comparison a question was asked for.
#[derive(Clone, Copy)]
pub(crate) struct Question(pub(super) RequestTicket);
