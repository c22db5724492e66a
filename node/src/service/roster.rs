//! A space's current and former members, to resolve names to keys.
//!
//! `gone_members` are short-lived hosts that have been absent for longer than their bootstrap secret allows. In a report,
//! `last_word` is the last heartbeat or confirmation, and a former member has no rights.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use starling_api::{Code, Problem, duration, member::Holder};
use starling_crdt::base::id::{AuthorKey, SpaceId};
use starling_crdt::charter::Charter;
use starling_crdt::protocol::membership::State;
use starling_crdt::replica::MemberReport;
use starling_crdt::replica::Selection;

use super::{ServiceError, backend::Backend, report};
use crate::network::address::author_of_peer_id;

/// Minimum number of digits in a key or ID prefix.
pub(super) const PREFIX_DIGITS_MIN: usize = 4;

pub(super) struct Roster {
    members: BTreeMap<AuthorKey, MemberReport>,
    /// The members that this node does not sync with. Only [`Self::select`] reads them.
    pub(super) refused: BTreeSet<AuthorKey>,
}

impl Roster {
    pub(super) async fn load(node: &Backend, space: SpaceId) -> Result<Self, ServiceError> {
        let (current, former, gone) =
            tokio::try_join!(node.members(space), node.former_members(space), node.gone_members(space))?;
        Ok(Self::new(current.into_iter().chain(former).chain(gone)))
    }

    /// Loads only this node and the members that `texts` may name.
    pub(super) async fn select(
        node: &Backend,
        space: SpaceId,
        texts: &[String],
    ) -> Result<Self, ServiceError> {
        let mut selection = Selection { keys: [node.key()].into(), ..Selection::default() };
        for text in texts {
            match full_key(text) {
                Some(key) => drop(selection.keys.insert(key)),
                None => selection.texts.push(text.clone()),
            }
        }
        let selected = node.select(space, selection).await?;
        Ok(Self { refused: selected.refused, ..Self::new(selected.reports) })
    }

    pub(super) fn new(reports: impl IntoIterator<Item = MemberReport>) -> Self {
        Self {
            members: reports.into_iter().map(|report| (report.member.key, report)).collect(),
            refused: [].into(),
        }
    }

    pub(super) fn get(&self, key: AuthorKey) -> Option<&MemberReport> {
        self.members.get(&key)
    }

    pub(super) fn holder(&self, key: AuthorKey) -> Holder {
        report::holder(key, self.members.get(&key).map_or(&[], std::slice::from_ref))
    }

    pub(super) fn holders(&self, keys: impl IntoIterator<Item = AuthorKey>) -> Vec<Holder> {
        keys.into_iter().map(|key| self.holder(key)).collect()
    }

    pub(super) fn names(&self) -> BTreeMap<AuthorKey, String> {
        self.members.keys().map(|key| (*key, self.holder(*key).name)).collect()
    }

    /// Returns the key, as text, of the only live member with this name. Otherwise returns `text` unchanged.
    pub(super) fn prefer_live(&self, text: String) -> String {
        live_member(self.members.values(), &text).map_or(text, |key| key.to_string())
    }

    /// Resolves `text` to exactly one key, for a command that changes rights.
    ///
    /// A host chooses its own name and can change it, so every name that it joined under also matches, and no match takes
    /// precedence. Keys for which `is_superseded` is true match only in full.
    pub(super) fn resolve_unique(
        &self,
        charter: &Charter,
        text: &str,
        is_superseded: impl Fn(AuthorKey) -> bool,
    ) -> Result<AuthorKey, ServiceError> {
        if let Some(key) = full_key(text) {
            return Ok(key);
        }
        let matches = |report: &&MemberReport| {
            report.name.as_deref() == Some(text)
                || charter.has_had_name(report.member.key, text)
                || (text.len() >= PREFIX_DIGITS_MIN && report.member.key.to_string().starts_with(text))
        };
        let found: Vec<_> = self
            .members
            .values()
            .filter(matches)
            .filter(|report| !is_superseded(report.member.key))
            .collect();
        let problem = match found.as_slice() {
            [one] => return Ok(one.member.key),
            [] => Problem::new(Code::UnknownPeer, format!("no member matches {text:?}"))
                .with_hint("`starling members` and `starling charter` show names and keys"),
            several => Problem::new(Code::AmbiguousPeer, format!("{} members match {text:?}", several.len()))
                .with_candidates(several.iter().map(|report| describe(report)).collect())
                .with_hint("give the key instead of the name"),
        };
        Err(problem.into())
    }

    /// The members that ran a node once and have been gone for this long. Offline keys never ran one.
    pub(super) fn away_for(&self, time: Duration) -> impl Iterator<Item = AuthorKey> {
        let gone =
            self.members.values().filter(|report| matches!(report.state, Some(State::Away | State::Left)));
        gone.filter(move |report| {
            report.last_word.is_some() && report.since.is_some_and(|since| since >= time)
        })
        .map(|report| report.member.key)
    }
}

fn full_key(text: &str) -> Option<AuthorKey> {
    text.parse().ok().or_else(|| author_of_peer_id(text))
}

/// Looks up the names of the holders that a partial roster could show by key only.
pub(super) async fn complete_names(
    node: &Backend,
    space: SpaceId,
    holders: Vec<&mut Holder>,
) -> Result<(), ServiceError> {
    let with_key = holders.into_iter().filter_map(|holder| Some((holder.key.parse().ok()?, holder)));
    let unnamed =
        Vec::from_iter(with_key.filter(|(key, holder)| holder.name == report::holder(*key, &[]).name));
    if !unnamed.is_empty() {
        let selection =
            Selection { keys: unnamed.iter().map(|(key, _)| *key).collect(), ..Selection::default() };
        let roster = Roster::new(node.select(space, selection).await?.reports);
        unnamed.into_iter().for_each(|(key, holder)| *holder = roster.holder(key));
    }
    Ok(())
}

/// The only live member with this name. A replacement host usually takes the name of the dead one.
pub(super) fn live_member<'a>(
    members: impl IntoIterator<Item = &'a MemberReport>,
    name: &str,
) -> Option<AuthorKey> {
    let mut named =
        members.into_iter().filter(|report| is_live(report) && report.name.as_deref() == Some(name));
    named.next().filter(|_| named.next().is_none()).map(|report| report.member.key)
}

pub(super) fn is_live(report: &MemberReport) -> bool {
    report.this_node || matches!(report.state, Some(State::Alive | State::Suspect))
}

fn describe(report: &MemberReport) -> String {
    let state = if report.member.rights.is_empty() { "revoked" } else { report::member(report).state.name() };
    let since = report.since.map_or_else(String::new, |since| format!(" for {}", duration::format(since)));
    format!("{} ({state}{since})", report.member.key)
}
