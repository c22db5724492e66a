//! The members' answers in a convergence check, and the verdict on them.

use std::collections::{BTreeMap, BTreeSet};

use starling_api::member::{Holder, Member, MemberState, Nodes};
use starling_api::{ExitCode as Exit, fleet};

use super::Documents;
use crate::terminal::args::ConfirmArgs;
use crate::terminal::failure::Failure;
use crate::writing::write::names;

#[derive(Default)]
pub(crate) struct Agreement {
    pub(crate) documents: Documents,
    /// The other members that are expected to hold the space.
    pub(super) members: Vec<Member>,
    /// The keys of those that hold `documents`.
    pub(super) equal: BTreeSet<String>,
    /// The keys of those that hold something else, and whether that may include changes that this node lacks.
    pub(super) differing: BTreeMap<String, bool>,
    /// The keys of those that the last wait found to be away. A leaf knows that of distant members only then.
    pub(super) away: BTreeSet<String>,
    /// True if the last wait could not cover every member that is up, so that some need a connection.
    pub(super) needs_connections: bool,
    /// True if the node that is read lacks a write of this command.
    pub(super) lacks_writes: bool,
    /// The node whose documents are read: its key, and the ID of its store.
    pub(super) own_key: Option<String>,
    pub(super) store: Option<String>,
    /// True once a wait has named both, or a comparison has succeeded.
    /// A node refuses to compare with itself, so the one that answered is taken
    /// to have `own_key`. Until then, `store` may be that of another node, and can be replaced.
    pub(super) is_pinned: bool,
}

impl Agreement {
    pub(crate) fn holders(&self) -> Vec<Holder> {
        self.select(|key| self.equal.contains(key))
    }

    /// The members that are not known to hold `documents`, whether or not they have answered.
    pub(crate) fn not_asked(&self) -> Vec<Holder> {
        self.select(|key| !self.equal.contains(key))
    }

    fn silent(&self) -> Vec<Holder> {
        self.select(|key| !self.equal.contains(key) && !self.differing.contains_key(key))
    }

    fn select(&self, is_selected: impl Fn(&String) -> bool) -> Vec<Holder> {
        let selected = self.members.iter().filter(|member| is_selected(&member.key));
        selected.map(holder).collect()
    }

    pub(super) fn is_away(&self, member: &Member) -> bool {
        match member.state {
            MemberState::Away | MemberState::Left => true,
            MemberState::Unknown => self.away.contains(&member.key),
            MemberState::Own | MemberState::Alive | MemberState::Suspect => false,
        }
    }

    /// The members that have not agreed yet.
    pub(super) fn open(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !self.equal.contains(&member.key))
    }

    pub(super) fn unconnected(&self) -> Vec<Holder> {
        self.members.iter().filter(|member| !member.connected).map(holder).collect()
    }

    /// Returns true if the quorum is met without the `missing` members.
    pub(super) fn has_quorum(&self, quorum: &ConfirmArgs, missing: &[Holder]) -> bool {
        let (absent, present): (Vec<_>, Vec<_>) =
            self.members.iter().partition(|member| missing.iter().any(|other| other.key == member.key));
        let is_away = |member: &&Member| self.is_away(member);
        let counts = |member: &&&Member| {
            !member.ephemeral
                || quorum.confirm_from.iter().any(|pattern| fleet::matches(pattern, &member.name))
        };
        let has_count = match quorum.confirm {
            Some(Nodes::AtLeast(count)) => present.iter().filter(counts).count() >= count as usize,
            Some(Nodes::All) => absent.is_empty(),
            Some(Nodes::Reachable) => {
                absent.is_empty() || (!present.is_empty() && absent.iter().all(is_away))
            }
            None => absent.is_empty() || !quorum.confirm_from.is_empty(),
        };
        let is_matched =
            |pattern: &String| present.iter().any(|member| fleet::matches(pattern, &member.name));
        has_count && quorum.confirm_from.iter().all(is_matched)
    }

    /// A member that may have changes which this node lacks blocks the agreement, even if the quorum is met without it.
    pub(super) fn is_reached(&self, quorum: &ConfirmArgs) -> bool {
        self.own_key.is_some()
            && !self.differing.values().any(|is_ahead| *is_ahead)
            && self.has_quorum(quorum, &self.not_asked())
    }

    pub(super) fn failure(&self, quorum: &ConfirmArgs) -> Failure {
        if self.lacks_writes {
            return Failure::new(Exit::Unconfirmed, "unconfirmed", "the node that answers lacks the writes")
                .because("another node took them, and has not delivered them")
                .next("check `starling members`");
        }
        let silent = self.silent();
        if self.has_quorum(quorum, &silent) {
            let differing = self.select(|key| self.differing.contains_key(key));
            let why = match (&self.own_key, &differing[..]) {
                (None, _) => "this node is not a member".to_owned(),
                (_, []) => "the documents keep changing".to_owned(),
                _ => format!("still different: {}", names(&differing)),
            };
            return Failure::new(
                Exit::TryLater,
                "not-caught-up",
                "this node has not caught up with the others",
            )
            .because(why)
            .next("try again with a longer --timeout; `starling status` shows the state of replication");
        }
        let why = match &silent[..] {
            [] => "there are no more members to ask".to_owned(),
            _ => format!("no answer from {}", names(&silent)),
        };
        let failure = Failure::new(Exit::Unconfirmed, "unconfirmed", "too few members answered").because(why);
        // This is a cause, so that it stays in the summary that `import` and a late failure of `apply` show.
        self.distance()
            .into_iter()
            .fold(failure, Failure::because)
            .next("check `starling members`; --confirm N or --confirm-from NAME accepts fewer members")
    }

    /// Explains the silence of the members that are up, but not connected to this node.
    fn distance(&self) -> Option<String> {
        let hub = &self.members.iter().find(|member| member.connected)?.name;
        let distant = Vec::from_iter(self.open().filter(|member| !member.connected && !self.is_away(member)));
        let named = names(&Vec::from_iter(distant.iter().copied().map(holder)));
        match &distant[..] {
            [] => None,
            _ if self.needs_connections => Some(format!(
                "this node cannot connect to {named}, which a comparison needs for over 50,000 documents; \
                 run the command on {hub}"
            )),
            _ => Some(format!("{named} may also hold other versions; only a connected member reports that")),
        }
    }
}

pub(super) fn holder(member: &Member) -> Holder {
    Holder { key: member.key.clone(), name: member.name.clone() }
}
