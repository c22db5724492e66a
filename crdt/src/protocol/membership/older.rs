//! Members on older releases: those that are refused, and those that keep the space's minimum release from rising.

use std::collections::BTreeMap;

use super::{MemberRecord, Presence};
use crate::base::feature::Release;
use crate::base::id::AuthorKey;
use crate::charter::Label;

impl Presence {
    /// Refuses a connected peer until [`Self::forget_refusal`]. Returns false if it is refused already.
    pub(crate) fn refuse(&mut self, peer: AuthorKey, version: Label) -> bool {
        self.refused.insert(peer, version).is_none()
    }

    pub(crate) fn forget_refusal(&mut self, peer: AuthorKey) {
        self.refused.remove(&peer);
    }

    pub(crate) fn refuses(&self, peer: AuthorKey) -> bool {
        self.refused.contains_key(&peer)
    }

    pub(crate) fn refused(&self) -> &BTreeMap<AuthorKey, Label> {
        &self.refused
    }

    /// Returns true for a member that is expected back: it is not gone, has not left the space and is not written off.
    /// A member that has only stopped is, because a rolling upgrade stops each host.
    pub(crate) fn expects(&self, member: AuthorKey) -> bool {
        self.expected.contains(&member)
            && self.member(member).is_some_and(|seen| !seen.has_left_space())
            && self.write_off(member).is_none()
    }

    /// The members that are [expected](Self::expects) and have been heard from.
    pub(crate) fn known_members(&self) -> impl Iterator<Item = AuthorKey> {
        self.members()
            .filter(|(key, seen)| seen.heartbeat.is_some() && self.expects(*key))
            .map(|(key, _)| key)
    }
}

impl MemberRecord {
    /// The release in the member's last heartbeat.
    pub(crate) fn release(&self) -> Option<Release> {
        self.heartbeat.as_ref().map(|last| Release::of(last.facts.version.as_str()))
    }
}
