//! Gossip routing: chooses the gossipsub subscriptions, and whether a neighbour gets a message by gossipsub or by push.
//!
//! *Push* is Starling's own protocol, which sends to one neighbour at a time. A neighbour with version 1 of it gets
//! every message that way. For others, a message is pushed unless both ends subscribe, so each node can choose alone.
//!
//! gossipsub announces every subscription to every neighbour. A node with several spaces therefore subscribes only to a
//! large space that all members of its other spaces share, and to those with a member that takes no pushes. A leaf
//! subscribes only for the sake of such a member.
//!
//! Each space has one *topic*, which this node *holds* while it has the space. The *directory* is the DHT in which
//! members find each other by topic. A *leaf* is a node that saves traffic by connecting only to a few members.

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::id::{AuthorKey, Topic};

use super::push::Version;
use crate::network::limits::TOPICS_MAX;

/// Number of other members from which a space is large.
const LARGE_MEMBERS_MIN: usize = 8;
/// Most spaces of a node that looks for the members of any of them in the directory.
const LISTED_SPACES_MAX: usize = 8;

/// The other members of each space.
pub(crate) type TopicMembers = Vec<(Topic, Vec<AuthorKey>)>;

/// The topics that this node subscribes to, and those that it registers in the directory.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Choice {
    pub(crate) subscribed: BTreeSet<Topic>,
    pub(crate) listed: BTreeSet<Topic>,
    /// Number of topics that need a subscription and exceed the limit.
    pub(crate) unserved: usize,
}

/// The recipients of one message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) uses_gossipsub: bool,
    pub(crate) pushed_to: Vec<AuthorKey>,
}

#[derive(Debug, Default)]
pub(crate) struct Topics {
    held: BTreeSet<Topic>,
    /// `None` if the driver never names members. Every topic is then subscribed to.
    members: Option<BTreeMap<Topic, BTreeSet<AuthorKey>>>,
    /// The peers with a direct connection, each with its subscriptions.
    neighbours: BTreeMap<AuthorKey, BTreeSet<Topic>>,
    /// The members and neighbours on a release without pushes. They are remembered, so that a flapping one changes nothing.
    old: BTreeSet<AuthorKey>,
    /// The neighbours with version 1 of the push protocol.
    streamed: BTreeSet<AuthorKey>,
    chosen: Choice,
    is_stale: bool,
    is_leaf: bool,
}

impl Topics {
    pub(crate) fn leaf() -> Self {
        Self { is_leaf: true, ..Self::default() }
    }

    pub(crate) fn hold(&mut self, topic: Topic) {
        self.is_stale |= self.held.insert(topic);
    }

    pub(crate) fn release(&mut self, topic: &Topic) {
        self.is_stale |= self.held.remove(topic);
    }

    pub(crate) fn holds(&self, topic: &Topic) -> bool {
        self.held.contains(topic)
    }

    /// Returns true if a choice takes so long that it should not follow every change.
    pub(crate) fn has_many(&self) -> bool {
        self.held.len() > TOPICS_MAX
    }

    pub(crate) fn set_members(&mut self, new: TopicMembers) {
        let members = self.members.get_or_insert_default();
        // A space that was just left still sends its last heartbeat.
        members.retain(|topic, _| self.held.contains(topic));
        members.extend(new.into_iter().map(|(topic, keys)| (topic, BTreeSet::from_iter(keys))));
        self.is_stale = true;
    }

    pub(crate) fn set_member(&mut self, topic: Topic, key: AuthorKey, is_member: bool) {
        let members = self.members.get_or_insert_default().entry(topic).or_default();
        self.is_stale |= if is_member { members.insert(key) } else { members.remove(&key) };
    }

    pub(crate) fn connected(&mut self, peer: AuthorKey) {
        self.neighbours.entry(peer).or_default();
        self.is_stale = true;
    }

    pub(crate) fn disconnected(&mut self, peer: &AuthorKey) {
        self.streamed.remove(peer);
        self.is_stale |= self.neighbours.remove(peer).is_some();
    }

    pub(crate) fn set_subscribed(&mut self, peer: &AuthorKey, topic: Topic, is_subscribed: bool) {
        if let Some(topics) = self.neighbours.get_mut(peer) {
            if is_subscribed {
                topics.insert(topic)
            } else {
                topics.remove(&topic)
            };
        }
    }

    pub(crate) fn set_takes_pushes(&mut self, peer: AuthorKey, takes_pushes: bool) {
        self.is_stale |= if takes_pushes { self.old.remove(&peer) } else { self.old.insert(peer) };
    }

    pub(crate) fn set_version(&mut self, peer: AuthorKey, version: Version) {
        match version {
            Version::V0 => self.streamed.remove(&peer),
            Version::V1 => self.streamed.insert(peer),
        };
    }

    pub(crate) fn version(&self, peer: &AuthorKey) -> Version {
        if self.streamed.contains(peer) { Version::V1 } else { Version::V0 }
    }

    /// Chooses again if anything has changed, and returns the previous and the new choice.
    pub(crate) fn choose(&mut self) -> Option<(Choice, &Choice)> {
        if !std::mem::take(&mut self.is_stale) {
            return None;
        }
        let mut spaces =
            Vec::from_iter(self.held.iter().filter_map(|topic| self.members.as_ref()?.get(topic)));
        spaces.sort_by_key(|members| std::cmp::Reverse(members.len()));
        self.old.retain(|peer| {
            self.neighbours.contains_key(peer) || spaces.iter().any(|members| members.contains(peer))
        });
        // The size of a large space that has the members of all others.
        let shared_size = spaces.split_first().and_then(|(largest, others)| {
            let is_shared =
                largest.len() >= LARGE_MEMBERS_MIN && others.iter().all(|members| members.is_subset(largest));
            is_shared.then_some(largest.len())
        });
        // A topic is public if announcing it tells no member about a space that it is not in.
        let is_public = |topic: &&Topic| {
            self.members.is_none()
                || self.held.len() == 1
                || self.members_of(topic).is_some_and(|members| Some(members.len()) == shared_size)
        };
        let public = self.held.iter().filter(|_| !self.is_leaf).filter(is_public);
        let public = Vec::from_iter(public.take(TOPICS_MAX));
        let has_old =
            |topic: &&Topic| self.members_of(topic).is_some_and(|members| !members.is_disjoint(&self.old));
        let mut for_old = Vec::from_iter(self.held.iter().filter(has_old));
        // If there are too many, those that serve the most members go first.
        for_old.sort_by_key(|topic| std::cmp::Reverse(self.members_of(topic).map_or(0, BTreeSet::len)));
        let mut new = Choice::default();
        for topic in public.iter().chain(&for_old) {
            if new.subscribed.len() < TOPICS_MAX {
                new.subscribed.insert(**topic);
            }
            new.unserved += usize::from(!new.subscribed.contains(topic));
        }
        // A space with no connected member is listed even if it is not public, so that its members can be found.
        let is_cut_off = |topic: &&Topic| {
            !self.is_leaf
                && self.held.len() <= LISTED_SPACES_MAX
                && self.members_of(topic).is_some_and(|members| {
                    !members.is_empty() && !self.neighbours.keys().any(|peer| members.contains(peer))
                })
        };
        new.listed = self.held.iter().filter(is_cut_off).chain(public).copied().collect();
        Some((std::mem::replace(&mut self.chosen, new), &self.chosen))
    }

    fn members_of(&self, topic: &Topic) -> Option<&BTreeSet<AuthorKey>> {
        self.members.as_ref()?.get(topic)
    }

    /// Routes a message that this node wrote, or accepted from `source`.
    pub(crate) fn route(&self, topic: &Topic, source: Option<AuthorKey>) -> Route {
        let is_subscribed = self.chosen.subscribed.contains(topic);
        // A subscriber is served even before this node knows it as a member.
        let serves_subscribers = is_subscribed || self.members.is_none();
        let members = self.members_of(topic);
        let mut route = Route { uses_gossipsub: false, pushed_to: Vec::new() };
        let add = |(peer, theirs): (&AuthorKey, &BTreeSet<Topic>)| {
            let is_subscriber = serves_subscribers && theirs.contains(topic);
            if Some(*peer) == source
                || !(is_subscriber || members.is_some_and(|members| members.contains(peer)))
            {
                return;
            }
            if !self.streamed.contains(peer) && (is_subscriber || self.old.contains(peer)) {
                route.uses_gossipsub = true;
            } else {
                route.pushed_to.push(*peer);
            }
        };
        // If only members can be recipients, either list gives the same result, so the shorter one is scanned.
        match members.filter(|members| !serves_subscribers && members.len() < self.neighbours.len()) {
            Some(members) => {
                members.iter().filter_map(|peer| self.neighbours.get_key_value(peer)).for_each(add)
            }
            None => self.neighbours.iter().for_each(add),
        }
        route
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRICES: Topic = Topic([0; 32]);

    fn shop(number: u8) -> (Topic, AuthorKey) {
        (Topic([number; 32]), AuthorKey([number; 32]))
    }

    /// A hub that is connected to each of its shops.
    fn hub(shops: u8) -> Topics {
        let mut topics = Topics::default();
        let shops = (1..=shops).map(shop);
        let mut members = Vec::from_iter(shops.clone().map(|(topic, key)| (topic, vec![key])));
        members.push((PRICES, shops.clone().map(|(_, key)| key).collect()));
        members.iter().for_each(|(topic, _)| topics.hold(*topic));
        topics.set_members(members);
        shops.for_each(|(_, key)| topics.connected(key));
        topics.choose();
        topics
    }

    #[test]
    fn only_a_topic_that_every_member_shares_is_announced() {
        assert_eq!(hub(3).chosen, Choice::default());
        assert_eq!(
            hub(200).chosen,
            Choice { subscribed: [PRICES].into(), listed: [PRICES].into(), unserved: 0 }
        );
        assert_eq!(hub(0).chosen.subscribed, [PRICES].into(), "a single space is always subscribed to");
    }

    #[test]
    fn a_single_change_of_membership_moves_routes_and_the_announcement() {
        let mut topics = hub(20);
        let (site, key) = shop(1);
        topics.set_member(PRICES, key, false);
        topics.choose();
        assert_eq!(topics.chosen, Choice::default(), "one shop is no longer in the shared space");
        assert!(!topics.route(&PRICES, None).pushed_to.contains(&key));
        assert_eq!(topics.route(&site, None).pushed_to, [key]);
        topics.set_member(PRICES, key, true);
        topics.choose();
        assert_eq!(topics.chosen, hub(20).chosen);
    }

    #[test]
    fn a_message_is_pushed_unless_both_ends_subscribe() {
        let mut topics = hub(9);
        let (site, key) = shop(1);
        (3..=9).for_each(|number| topics.set_subscribed(&shop(number).1, PRICES, true));
        topics.set_subscribed(&key, site, true);
        assert_eq!(
            topics.route(&PRICES, Some(key)),
            Route { uses_gossipsub: true, pushed_to: vec![shop(2).1] }
        );
        assert_eq!(topics.route(&site, None), Route { uses_gossipsub: false, pushed_to: vec![key] });
    }

    #[test]
    fn old_members_get_subscriptions_up_to_the_limit_and_gossip_beyond_it() {
        let mut topics = hub(200);
        (1..=150).for_each(|number| topics.set_takes_pushes(shop(number).1, false));
        topics.disconnected(&shop(1).1);
        topics.choose();
        let Choice { subscribed, listed, .. } = &topics.chosen;
        assert!(
            subscribed.len() == TOPICS_MAX && subscribed.contains(&PRICES) && subscribed.contains(&shop(1).0)
        );
        assert_eq!(*listed, [PRICES].into());
        assert_eq!(topics.route(&shop(150).0, None), Route { uses_gossipsub: true, pushed_to: Vec::new() });
    }

    #[test]
    fn a_small_node_uses_the_directory_while_it_reaches_no_member() {
        let mut topics = hub(2);
        let (site, key) = shop(1);
        topics.disconnected(&key);
        topics.choose();
        assert_eq!(topics.chosen.listed, [site].into());
    }
}
