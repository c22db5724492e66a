//! Gossip routing: chooses the recipients of each message, and the topics that this node lists in the directory.
//!
//! A message goes only to the directly connected members of its space whose release is known to be recent enough.
//!
//! Any neighbour can see a listing. A node with several spaces therefore lists only a large space that all members of
//! its other spaces share, and those in which it reaches no member. A leaf lists nothing.
//!
//! Each space has one topic, which this node holds while it has the space.

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::base::feature::Release;
use starling_crdt::base::id::{AuthorKey, Topic};

use crate::network::limits::TOPICS_MAX;

/// Number of other members from which a space is large.
const LARGE_MEMBERS_MIN: usize = 8;
/// Most spaces of a node that looks for the members of any of them in the directory.
const LISTED_SPACES_MAX: usize = 8;

/// The minimum release and the other members of each space.
pub(crate) type TopicMembers = Vec<(Topic, Release, Vec<AuthorKey>)>;

#[derive(Debug, Default)]
pub(crate) struct Topics {
    held: BTreeSet<Topic>,
    members: BTreeMap<Topic, BTreeSet<AuthorKey>>,
    minimums: BTreeMap<Topic, Release>,
    /// The release of each connected peer that has given it.
    releases: BTreeMap<AuthorKey, Release>,
    /// The peers with a direct connection.
    neighbours: BTreeSet<AuthorKey>,
    /// The topics that this node registers in the directory.
    listed: BTreeSet<Topic>,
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
        // A space that was just left still sends its last heartbeat.
        self.members.retain(|topic, _| self.held.contains(topic));
        self.minimums.retain(|topic, _| self.held.contains(topic));
        for (topic, minimum, keys) in new {
            self.minimums.insert(topic, minimum);
            self.members.insert(topic, BTreeSet::from_iter(keys));
        }
        self.is_stale = true;
    }

    pub(crate) fn set_member(&mut self, topic: Topic, key: AuthorKey, is_member: bool) {
        let members = self.members.entry(topic).or_default();
        self.is_stale |= if is_member { members.insert(key) } else { members.remove(&key) };
    }

    pub(crate) fn connected(&mut self, peer: AuthorKey) {
        self.is_stale |= self.neighbours.insert(peer);
    }

    pub(crate) fn disconnected(&mut self, peer: &AuthorKey) {
        self.is_stale |= self.neighbours.remove(peer);
    }

    pub(crate) fn set_release(&mut self, peer: AuthorKey, release: Release) {
        self.releases.insert(peer, release);
    }

    pub(crate) fn forget_release(&mut self, peer: &AuthorKey) {
        self.releases.remove(peer);
    }

    pub(crate) fn knows_release(&self, peer: &AuthorKey) -> bool {
        self.releases.contains_key(peer)
    }

    /// Chooses the listed topics again if anything has changed, and returns the previous and the new choice.
    pub(crate) fn choose(&mut self) -> Option<(BTreeSet<Topic>, &BTreeSet<Topic>)> {
        if !std::mem::take(&mut self.is_stale) || self.is_leaf {
            return None;
        }
        let mut spaces = Vec::from_iter(self.held.iter().filter_map(|topic| self.members.get(topic)));
        spaces.sort_by_key(|members| std::cmp::Reverse(members.len()));
        // The size of a large space that has the members of all others.
        let shared_size = spaces.split_first().and_then(|(largest, others)| {
            let is_shared =
                largest.len() >= LARGE_MEMBERS_MIN && others.iter().all(|members| members.is_subset(largest));
            is_shared.then_some(largest.len())
        });
        // A topic is public if listing it tells no member about a space that it is not in.
        let is_public = |topic: &&Topic| {
            self.held.len() == 1
                || self.members.get(topic).is_some_and(|members| Some(members.len()) == shared_size)
        };
        let public = self.held.iter().filter(is_public).take(TOPICS_MAX);
        // A space with no connected member is listed even if it is not public, so that its members can be found.
        let is_cut_off = |topic: &&Topic| {
            self.held.len() <= LISTED_SPACES_MAX
                && self
                    .members
                    .get(topic)
                    .is_some_and(|members| !members.is_empty() && members.is_disjoint(&self.neighbours))
        };
        let listed = self.held.iter().filter(is_cut_off).chain(public).copied().collect();
        Some((std::mem::replace(&mut self.listed, listed), &self.listed))
    }

    /// The neighbours that are members of the topic's space, and not too old for it. Nobody else is sent its messages.
    pub(crate) fn recipients(&self, topic: &Topic) -> impl Iterator<Item = AuthorKey> {
        let minimum = self.minimums.get(topic).unwrap_or(&Release::PREVIOUS);
        self.members
            .get(topic)
            .into_iter()
            .flat_map(|members| members.intersection(&self.neighbours))
            .filter(move |peer| self.releases.get(peer) >= Some(minimum))
            .copied()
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
        let mut members =
            Vec::from_iter(shops.clone().map(|(topic, key)| (topic, Release::PREVIOUS, vec![key])));
        members.push((PRICES, Release::CURRENT, shops.clone().map(|(_, key)| key).collect()));
        members.iter().for_each(|(topic, ..)| topics.hold(*topic));
        topics.set_members(members);
        for (_, key) in shops {
            topics.connected(key);
            topics.set_release(key, Release::CURRENT);
        }
        topics.choose();
        topics
    }

    #[test]
    fn only_a_topic_that_every_member_shares_is_listed() {
        assert_eq!(hub(3).listed, [].into());
        assert_eq!(hub(200).listed, [PRICES].into());
        assert_eq!(hub(0).listed, [PRICES].into(), "a single space is always listed");
    }

    #[test]
    fn a_leaf_lists_nothing() {
        let mut topics = Topics::leaf();
        topics.hold(PRICES);
        topics.set_member(PRICES, shop(1).1, true);
        topics.choose();
        assert_eq!(topics.listed, [].into());
    }

    #[test]
    fn a_single_change_of_membership_moves_the_recipients_and_the_listing() {
        let mut topics = hub(20);
        let (site, key) = shop(1);
        topics.set_member(PRICES, key, false);
        topics.choose();
        assert_eq!(topics.listed, [].into(), "one shop is no longer in the shared space");
        assert!(topics.recipients(&PRICES).eq((2..=20).map(|number| shop(number).1)));
        assert!(topics.recipients(&site).eq([key]));
        topics.set_member(PRICES, key, true);
        topics.choose();
        assert_eq!(topics.listed, [PRICES].into());
    }

    #[test]
    fn only_connected_members_are_recipients() {
        let mut topics = hub(2);
        let (unknown, stranger) = shop(3);
        topics.hold(unknown);
        topics.connected(stranger);
        topics.disconnected(&shop(1).1);
        assert!(topics.recipients(&PRICES).eq([shop(2).1]));
        assert_eq!(topics.recipients(&unknown).count(), 0);
    }

    #[test]
    fn an_older_member_is_a_recipient_only_in_the_spaces_that_allow_its_release() {
        let mut topics = hub(1);
        let (site, key) = shop(1);
        let counts = |topics: &Topics| [site, PRICES].map(|topic| topics.recipients(&topic).count());
        topics.set_release(key, Release::PREVIOUS);
        assert_eq!(counts(&topics), [1, 0]);
        topics.set_release(key, Release::of("0.7.0"));
        assert_eq!(counts(&topics), [0, 0]);
        topics.forget_release(&key);
        assert_eq!(counts(&topics), [0, 0]);
    }

    #[test]
    fn a_small_node_uses_the_directory_while_it_reaches_no_member() {
        let mut topics = hub(2);
        let (site, key) = shop(1);
        topics.disconnected(&key);
        topics.choose();
        assert_eq!(topics.listed, [site].into());
    }
}
