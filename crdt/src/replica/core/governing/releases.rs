//! Refuses peers whose release is below a space's minimum, and raises that minimum.
//!
//! Only the live connection is judged, because a stored heartbeat can be a year old. A refused peer is neither penalised
//! nor disconnected. It keeps its store, and its writes arrive by ordinary sync once it is upgraded.

use crate::base::codec;
use crate::base::feature::Release;
use crate::base::id::{AuthorKey, SpaceId};
use crate::charter::{JoinRequest, Label, StatementBody, VerifiedStatement};
use crate::protocol::gossip::ValidatedRequest;
use crate::protocol::sync::{RefusalCode, Request, Response};
use crate::replica::core::Core;
use crate::replica::members::raising::{find_holder, holders};
use crate::replica::state::step::Step;
use crate::replica::sync::server::refused;
use crate::replica::sync::sessions::discovery::tagged;
use crate::replica::{LogEvent, Refusal};
use crate::store::tables::NEEDS_0_9_KEY;
use crate::store::{StoreRead, Table};

/// Retry delay for a request that has overtaken its sender's version.
const UNIDENTIFIED_RETRY_MS: u32 = 100;

impl Core {
    /// Records the version of a connected peer.
    pub(crate) fn identified(&mut self, step: &mut Step<'_>, key: AuthorKey, version: Label) {
        let Some(peer) = self.anti_entropy.peers().get(&key) else { return };
        match &peer.version {
            Some(known) if *known == version => return,
            // The peer has restarted with another binary before its old connection timed out.
            Some(_) => {
                let address = peer.address.clone();
                let inbound = peer.inbound;
                self.peer_down(step, key);
                self.peer_up(step, key, address, inbound);
            }
            None => {}
        }
        let is_current = Release::of(version.as_str()) >= Release::CURRENT;
        self.anti_entropy.set_version(key, version);
        if !is_current {
            for id in Vec::from_iter(self.spaces.of_member(key).map(|space| space.id)) {
                self.refuse_if_older(step, id, key);
            }
        }
    }

    /// Refuses the connected members whose release is below a space's minimum.
    pub(super) fn refuse_older_members(&mut self, step: &mut Step<'_>, id: SpaceId) {
        let Some(space) = self.spaces.get(&id) else { return };
        let older =
            self.anti_entropy.peers().iter().filter(|(_, peer)| peer.release() < Some(Release::CURRENT));
        for key in Vec::from_iter(older.map(|(key, _)| *key).filter(|key| space.charter.is_member(*key))) {
            self.refuse_if_older(step, id, key);
        }
    }

    /// Returns the space's minimum if the peer is below it.
    fn refuse_if_older(&mut self, step: &mut Step<'_>, id: SpaceId, peer: AuthorKey) -> Option<Release> {
        let version = self.anti_entropy.peers().get(&peer)?.version.clone()?;
        let needed = self.spaces.get(&id)?.charter.release_min();
        if Release::of(version.as_str()) >= needed {
            return None;
        }
        let space = self.spaces.get_mut(&id)?;
        if space.presence.refuse(peer, version.clone()) {
            space.retention.on_peer_down(peer);
            self.membership().presence_down(step, id, peer);
            step.note(LogEvent::PeerRefused { space: id, peer, version, needed });
        }
        Some(needed)
    }

    /// Returns the response to a request that is not served because of its sender's release. A `Hello` that also names
    /// other spaces is served in those.
    pub(crate) fn refuse_request(
        &mut self,
        step: &mut Step<'_>,
        key: AuthorKey,
        request: &ValidatedRequest,
    ) -> Option<Response> {
        let peer = self.anti_entropy.peers().get(&key)?;
        if peer.release() >= Some(Release::CURRENT)
            || matches!(request, ValidatedRequest::Plain(Request::WellConnected(_)))
        {
            return None;
        }
        let Some(version) = peer.version.clone() else {
            // These are not sent again after `Busy`, and their responses hold nothing of a space.
            let only_delivers = matches!(
                request,
                ValidatedRequest::Acks(..)
                    | ValidatedRequest::Heartbeats(..)
                    | ValidatedRequest::Entries(..)
                    | ValidatedRequest::Plain(Request::GossipKey { .. } | Request::View { .. })
            );
            return (!only_delivers).then_some(Response::Busy { retry_after_ms: UNIDENTIFIED_RETRY_MS });
        };
        let (code, spaces) = self.spaces_of_request(key, request);
        let minimums = Vec::from_iter(spaces.into_iter().map(|id| self.refuse_if_older(step, id, key)));
        let needed = if Release::of(version.as_str()) < Release::PREVIOUS {
            minimums.into_iter().flatten().max().unwrap_or(Release::PREVIOUS)
        } else {
            minimums.into_iter().min().flatten()?
        };
        let version = version.as_str();
        let reason = format!(
            "this host runs {version}, and the space needs {needed} or later; upgrade it, and its unsent writes will arrive"
        );
        Some(refused(code, reason))
    }

    /// The spaces that a request names, and the code with which its sender reports a refusal and goes on with others.
    fn spaces_of_request(
        &mut self,
        peer: AuthorKey,
        request: &ValidatedRequest,
    ) -> (RefusalCode, Vec<SpaceId>) {
        match request {
            ValidatedRequest::Plain(Request::Hello(greetings)) => {
                let named = self.sessions().recognise(peer, &tagged(greetings));
                (RefusalCode::NotAdmitted, named.into_keys().collect())
            }
            ValidatedRequest::Plain(Request::Join(bytes)) => {
                let join = codec::decode::<JoinRequest>(bytes, "join request");
                (RefusalCode::JoinRefused, join.into_iter().map(|join| join.space).collect())
            }
            ValidatedRequest::TakeStatements { space, .. } => (RefusalCode::JoinRefused, vec![*space]),
            _ => (RefusalCode::NotAdmitted, request.space().into_iter().collect()),
        }
    }

    /// Returns true if a removed key's statement would lock out a member, and comes from a peer that is none. Such a key
    /// can backdate anything.
    pub(super) fn is_raise_by_removed_key(&self, from: AuthorKey, statement: &VerifiedStatement) -> bool {
        statement.body.raises_release_min()
            && self.spaces.get(&statement.space).is_some_and(|space| {
                !space.charter.is_member(from)
                    && space.charter.is_removed(statement.issuer)
                    && space.charter.release_min() < Release::CURRENT
                    && holders(space, self.anti_entropy.peers()).next().is_some()
            })
    }

    /// Starts a new space at this release, unless a member of another space runs the previous one and may want to join.
    pub(super) fn raise_in_new_space(&mut self, step: &mut Step<'_>, id: SpaceId) -> Result<(), Refusal> {
        if self.runs_current_release() && find_holder(&self.spaces, self.anti_entropy.peers()).is_none() {
            self.issue(step, id, StatementBody::release_min())?;
        }
        Ok(())
    }

    pub(crate) fn raising_tick(&mut self, step: &mut Step<'_>) {
        if !self.runs_current_release() {
            return;
        }
        // Only for 0.8.0: it may have stored the marker without knowing its meaning.
        if self.peers.raising.is_first_tick()
            && self.spaces.values().any(|space| space.charter.release_min() == Release::CURRENT)
        {
            require_current_release(step);
        }
        let own = self.identity.key();
        for id in self.peers.raising.tick(self.now, own, &mut self.spaces, &mut self.anti_entropy) {
            // The space keeps its turn until its minimum has risen, so a failure is retried.
            if !self.commit_uncertain
                && let Err(Refusal::Store(error)) = self.issue(step, id, StatementBody::release_min())
            {
                step.note(LogEvent::StoreFault { error });
            }
        }
    }

    /// False only for a replica that stands in for the previous release in a test.
    fn runs_current_release(&self) -> bool {
        Release::of(self.options.version.as_str()) >= Release::CURRENT
    }

    /// Applies a new minimum, in the commit that stores its statement.
    pub(super) fn on_raised(&mut self, step: &mut Step<'_>, id: SpaceId) {
        require_current_release(step);
        if let Some(space) = self.spaces.get(&id) {
            step.note(LogEvent::LevelRaised { space: id, release: space.charter.release_min() });
        }
        self.peers.members_changed();
        self.refuse_older_members(step, id);
    }
}

/// Keeps the previous release from opening the store.
fn require_current_release(step: &mut Step<'_>) {
    if !matches!(step.transaction.value(Table::Meta, NEEDS_0_9_KEY), Ok(Some(_))) {
        step.transaction.put_bytes(Table::Meta, NEEDS_0_9_KEY.to_vec(), Vec::new());
    }
}
