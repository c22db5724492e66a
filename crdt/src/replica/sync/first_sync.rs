//! Tracks the first sync of a space in this run, and withholds documents while the charter may lack a revocation.
//!
//! A new or restored node *awaits* a sync: its copy may be far out of date. Only a session with a member that does not
//! await one itself ends the wait, so such a node says so in every `Hello`, with a second greeting under another tag.
//! Older releases ignore that greeting.
//!
//! A bootstrap secret that was issued without a node lacks the revocations since the secret that it replaces. Its host
//! cannot tell a revoked member from a current one. It therefore *withholds*: it exchanges statements and no documents,
//! until its charter shows the old secret withdrawn or comes from a seed. A hub, which is its own seed, does not rely on
//! its other seeds: they may have missed the revocation, and the revoked member dials it.

use std::collections::BTreeSet;

use crate::charter::Charter;
use crate::codec::Signable;
use crate::exchange::Greeting;
use crate::id::{AuthorKey, SpaceId};
use crate::replica::event::Action;
use crate::replica::members::peers::Peers;
use crate::replica::recovery::AwaitedSync;
use crate::replica::spaces::Spaces;
use crate::replica::step::Step;
use crate::replica::sync::sessions::AntiEntropy;
use crate::replica::sync::sessions::discovery::Tagged;

/// The freshness of a peer's copy, according to its `Hello`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Freshness {
    Current,
    /// It is new and has reached one of its seeds. Hosts that are each other's seeds start a fleet this way.
    Starting,
    Stale,
}

impl Freshness {
    /// Reads the freshness that `greetings` declare for the space with this greeting `tag`.
    pub(crate) fn of(greetings: &Tagged, tag: [u8; 16]) -> Self {
        match greetings.get(&awaiting_tag(tag)) {
            None => Self::Current,
            Some(greeting) if greeting.items == 1 => Self::Starting,
            Some(_) => Self::Stale,
        }
    }
}

fn awaiting_tag(tag: [u8; 16]) -> [u8; 16] {
    let hash = Signable::new("starling/awaiting-sync").bytes(&tag).hash();
    std::array::from_fn(|at| hash[at])
}

#[derive(Default)]
pub(crate) struct FirstSync {
    awaited: Option<AwaitedSync>,
    /// The members that this node has synced with while both awaited a sync.
    compared: BTreeSet<AuthorKey>,
    has_reached_seed: bool,
    is_done: bool,
    is_reported: bool,
    /// Set when the peers must be greeted again, because this node's freshness or withholding has changed.
    must_greet: bool,
}

impl FirstSync {
    /// Starts to await a sync, unless one has completed in this run.
    pub(crate) fn begin_wait(&mut self, awaited: AwaitedSync) {
        if !self.is_done {
            (self.awaited, self.must_greet) = (Some(awaited), true);
        }
    }

    pub(crate) fn finish(&mut self) {
        self.must_greet |= self.awaited.take().is_some();
        self.is_done = true;
        self.compared.clear();
    }

    pub(crate) fn is_done(&self) -> bool {
        self.is_done
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.awaited.is_some()
    }

    pub(crate) fn withholds(&self) -> bool {
        self.awaited.is_some_and(|awaited| awaited.replaced_key.is_some())
    }

    /// Records that a member has exactly this node's changes.
    pub(crate) fn on_equal_items(&mut self) {
        self.is_done |= self.awaited.is_none();
    }

    /// The extra greeting that declares this node's freshness in the space with this greeting `tag`.
    pub(crate) fn greeting(&self, tag: [u8; 16]) -> Option<Greeting> {
        let is_starting = self.awaited? == AwaitedSync::default() && self.has_reached_seed;
        Some(Greeting { tag: awaiting_tag(tag), statements: [0; 8], items: is_starting.into() })
    }

    /// Handles a completed session with a member.
    fn on_session(
        &mut self,
        charter: &Charter,
        own: AuthorKey,
        peer: AuthorKey,
        theirs: Freshness,
        is_seed: bool,
    ) {
        let Some(awaited) = &mut self.awaited else { return self.finish() };
        if let Some(replaced) = awaited.replaced_key {
            if charter.is_removed(replaced) || (is_seed && theirs == Freshness::Current) {
                (awaited.replaced_key, self.must_greet) = (None, true);
            }
            return;
        }
        self.compared.insert(peer);
        let is_enough = match theirs {
            Freshness::Current => true,
            // If the whole fleet was restored, nobody has anything newer.
            _ if awaited.is_restored => {
                charter.nodes().all(|member| member.key == own || self.compared.contains(&member.key))
            }
            Freshness::Starting => is_seed,
            Freshness::Stale => false,
        };
        if is_enough {
            self.finish();
        }
    }
}

/// Applies the completed sessions and reports the first syncs. Returns the spaces in which the peers must be greeted again.
pub(crate) fn tick(
    step: &mut Step<'_>,
    own: AuthorKey,
    spaces: &mut Spaces,
    anti_entropy: &mut AntiEntropy,
    peers: &Peers,
) -> Vec<SpaceId> {
    let reached_seeds = || peers.policy().seeds().filter_map(|(_, peer)| peer);
    for (id, peer, theirs) in anti_entropy.take_completed() {
        if let Some(space) = spaces.get_mut(&id).filter(|space| space.charter.is_member(peer)) {
            let is_seed = |key| reached_seeds().any(|seed| seed == key);
            let is_seed = is_seed(peer) && !(space.first_sync.withholds() && is_seed(own));
            space.first_sync.on_session(&space.charter, own, peer, theirs, is_seed);
            space.retention.on_session(step, space.index, peer);
            if theirs == Freshness::Current {
                space.on_current_session(step.now.monotonic, peer);
            }
        }
    }
    let mut must_greet = Vec::new();
    spaces.each_awake(|space| {
        let state = &mut space.first_sync;
        if state.is_awaited() && !state.has_reached_seed && reached_seeds().next().is_some() {
            (state.has_reached_seed, state.must_greet) = (true, true);
        }
        if state.is_done && !std::mem::replace(&mut state.is_reported, true) {
            step.actions.push(Action::Synced(space.id));
        }
        must_greet.extend(std::mem::take(&mut state.must_greet).then_some(space.id));
    });
    must_greet
}
