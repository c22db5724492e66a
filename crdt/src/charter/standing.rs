//! Queries about the effect of removals: which keys are removed, and which of their changes stay valid.
//!
//! An incarnation's *warrant* is the titles under which it writes, and a *cutoff* is the last of its changes to a
//! document that removals accept.
//!
//! `Authority::carry` computes a cutoff from titles, the removals that the incarnation cites, and the sequence number
//! that each removal accepts. It returns the last valid sequence number and the removal that sets it, if any.

use std::collections::BTreeSet;

use super::authority::TitleId;
use super::{Accepted, Charter, MissingTips, Role, StatementBody, VerifiedStatement};
use crate::base::id::{AuthorKey, DocumentName, StatementId};
use crate::base::time::WallTime;
use crate::history::ItemKey;

/// The basis of an incarnation's right to write: its author's titles that were live in the statements it cites. A
/// warrant is immutable, and valid only for the `Charter` value that created it.
#[derive(Clone, Debug)]
pub struct Warrant {
    titles: Vec<TitleId>,
    /// The removals in the incarnation's causal past.
    cited: Vec<usize>,
}

/// The limit that a removal sets on an actor's changes to a document.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Cutoff {
    /// The last accepted sequence number; zero if no change is accepted.
    pub seq: u64,
    /// The removal that sets the limit.
    pub removal: StatementId,
}

impl Charter {
    /// The warrant of an incarnation of `author` that cites `tips`.
    ///
    /// # Errors
    /// [`MissingTips`] if a tip is unknown or void.
    pub fn warrant(&self, author: AuthorKey, tips: &[StatementId]) -> Result<Warrant, MissingTips> {
        let past = self.cited(tips)?;
        Ok(Warrant {
            titles: self.authority.support(author, &past, |right| right.role >= Role::Writer),
            cited: self.authority.removals().filter(|removal| past.contains(*removal)).collect(),
        })
    }

    /// The cutoff for the changes in `item`, made to `document` under `warrant`. `None` if no removal limits them.
    #[must_use]
    pub fn cutoff(&self, warrant: &Warrant, document: &DocumentName, item: ItemKey) -> Option<Cutoff> {
        self.cutoff_with(warrant, document, item, |_| 0)
    }

    /// Like [`Self::cutoff`]. `unlisted` gives the last change that a removal accepts if its frontier lacks the item.
    pub(crate) fn cutoff_with(
        &self,
        warrant: &Warrant,
        document: &DocumentName,
        item: ItemKey,
        unlisted: impl Fn(StatementId) -> u64,
    ) -> Option<Cutoff> {
        let mut titles = warrant.titles.clone();
        titles.retain(|title| self.authority.title(*title).right.allows(Role::Writer, document));
        let accepted = |removal| match self.accepted(removal, item) {
            Some(entry) => entry.seq,
            None => unlisted(self.graph.statement(removal).id()),
        };
        let (seq, removal) = self.authority.carry(&titles, &warrant.cited, &accepted);
        Some(Cutoff { seq, removal: self.graph.statement(removal?).id() })
    }

    /// Returns the *pinned* change of an item: the last one that a standing revocation accepted. A fork does not
    /// exclude changes up to it. If revocations name different changes, the highest sequence number wins, then the
    /// highest hash.
    pub(crate) fn pin(&self, document: &DocumentName, item: ItemKey) -> Option<Accepted> {
        let covers = |at: &usize| match &self.graph.statement(*at).body {
            StatementBody::Revoke(revoke) => {
                revoke.scope.as_ref().is_none_or(|scope| document.as_str().starts_with(scope.as_str()))
            }
            _ => false,
        };
        let revocations = self.authority.removals().filter(|at| self.authority.stands(*at)).filter(covers);
        revocations.filter_map(|at| self.accepted(at, item)).max_by_key(|pin| (pin.seq, pin.hash))
    }

    /// The changes that standing revocations among the first `prior_len` statements pin in every document.
    pub(crate) fn pinned(&self, prior_len: usize) -> BTreeSet<(ItemKey, u64, [u8; 16])> {
        let pins_all = |at: &usize| {
            *at < prior_len
                && self.authority.stands(*at)
                && matches!(&self.graph.statement(*at).body, StatementBody::Revoke(revoke) if revoke.scope.is_none())
        };
        let parts = self.frontiers.iter().filter(|(at, _)| pins_all(at)).flat_map(|(_, parts)| parts);
        parts.flat_map(|part| self.entries(*part)).map(Accepted::identity).collect()
    }

    /// Returns true if another revocation of `key` by `issuer` would add nothing: one from an equally or more senior
    /// admin stands.
    pub(crate) fn is_revoked_for(&self, issuer: AuthorKey, key: AuthorKey) -> bool {
        let removal = self.removal_of(key).map(|removal| &removal.body);
        matches!(removal, Some(StatementBody::Revoke(revoke)) if revoke.member == key)
            && !self.authority.outranks_removals_of(issuer, key)
    }

    /// Returns true if both keys are admins of the same seniority.
    pub(crate) fn are_equal_admins(&self, one: AuthorKey, other: AuthorKey) -> bool {
        self.authority.are_equal_admins(one, other)
    }

    /// Returns true if any title of `warrant` is limited by a removal that is not among the first `prior_len` statements.
    pub(crate) fn limits(&self, warrant: &Warrant, prior_len: usize) -> bool {
        // Pretend that older removals accept every change and newer ones none. A limit of 0 then comes from a newer
        // one.
        let accepted = |removal| if removal < prior_len { u64::MAX } else { 0 };
        warrant.titles.iter().any(|title| self.authority.carry(&[*title], &warrant.cited, &accepted).0 == 0)
    }

    /// Returns true if the statement is authorised and no standing removal strikes it.
    #[must_use]
    pub fn stands(&self, statement: StatementId) -> bool {
        self.graph.position(statement).is_some_and(|at| self.authority.stands(at))
    }

    /// A counter that increases whenever rights may have been removed or restored. Zero until the first removal.
    pub(crate) fn revision(&self) -> usize {
        self.authority.revision()
    }

    /// A counter that increases unless the new statements affected only the keys and invites that they name.
    pub(crate) fn evaluations(&self) -> usize {
        self.authority.evaluations()
    }

    /// The standing revocations, closes and successions.
    #[must_use]
    pub fn removals(&self) -> BTreeSet<StatementId> {
        let standing = self.authority.removals().filter(|at| self.authority.stands(*at));
        standing.map(|at| self.graph.statement(at).id()).collect()
    }

    /// The keys that a standing revocation left without any right, each with the time that it claims.
    pub(crate) fn revoked_keys(&self) -> impl Iterator<Item = (AuthorKey, WallTime)> {
        let standing = self.authority.removals().filter(|at| self.authority.stands(*at));
        standing.map(|at| self.graph.statement(at)).filter_map(|statement| match &statement.body {
            StatementBody::Revoke(revoke) if self.is_removed(revoke.member) => {
                Some((revoke.member, statement.time))
            }
            _ => None,
        })
    }

    /// The keys that a standing rotation has replaced.
    pub(crate) fn replaced_keys(&self) -> impl Iterator<Item = AuthorKey> {
        let standing = self
            .authority
            .removals()
            .filter(|at| self.authority.stands(*at))
            .map(|at| self.graph.statement(at));
        standing
            .filter(|statement| matches!(&statement.body, StatementBody::Succession(_)))
            .map(|statement| statement.issuer)
    }

    /// The admin keys that run no node.
    pub fn offline_admins(&self) -> impl Iterator<Item = AuthorKey> {
        self.offline_keys.iter().map(|(key, _)| *key).filter(|key| self.is_admin(*key))
    }

    /// Returns true if `key` was once admitted and has no right left.
    #[must_use]
    pub fn is_removed(&self, key: AuthorKey) -> bool {
        !self.is_member(key) && !self.authority.given(key).is_empty()
    }

    /// Returns true if a removal has ended any right of `key`, even if it has been readmitted since.
    pub(crate) fn has_lost_title(&self, key: AuthorKey) -> bool {
        self.authority.live(key).len() < self.authority.given(key).len()
    }

    /// Returns true if documents may be synced with `peer`.
    ///
    /// Non-members are excluded after any removal, because one may be a removed host under a new key. They are also
    /// excluded if the space has a bootstrap secret, a ticket whose holder approves its own join: such hosts reveal the
    /// space ID, so knowing it proves nothing.
    pub(crate) fn syncs_with(&self, peer: AuthorKey) -> bool {
        self.is_member(peer) || (self.revision() == 0 && !self.has_bootstrap_secret())
    }

    /// The live titles of `key`. An incarnation must be replaced when they change.
    pub(crate) fn titles_of(&self, key: AuthorKey) -> impl PartialEq + use<> {
        self.authority.live(key).to_vec()
    }

    /// The statement that ended the last title of a removed key.
    #[must_use]
    pub fn removal_of(&self, key: AuthorKey) -> Option<&VerifiedStatement> {
        self.ending_removals(key)
            .into_iter()
            .max_by_key(|at| self.graph.rank(*at))
            .map(|at| self.graph.statement(at))
    }

    /// Returns the statements that prove to a removed key that it was removed, and nothing later, in causal order.
    pub(crate) fn proof_of_removal(&self, key: AuthorKey) -> impl Iterator<Item = StatementId> {
        let mut removals = self.ending_removals(key);
        let known = Vec::from_iter(self.authority.links_of(key).chain(removals.iter().copied()));
        if !self.authority.live_within(self.authority.given(key), &self.graph.closure(&known)).is_empty() {
            // The key was removed by a conflict between removals, such as two rotations of one key.
            removals.extend(self.authority.removals().filter(|at| self.authority.stands(*at)));
        }
        self.with_past(&removals)
    }

    /// The statements that show a key to be a member, in causal order. A removal can void another, so all are included.
    /// So is the readmission of `peer`, which asks for nothing while it takes itself for removed.
    pub(crate) fn proof_of_membership(
        &self,
        key: AuthorKey,
        peer: AuthorKey,
    ) -> impl Iterator<Item = StatementId> {
        // The first statement stands in for a founder's proof, so that there is always one to push.
        let first = (0..self.len()).take(1);
        let readmission = self.authority.links_of(peer).filter(|_| self.authority.given(peer).len() > 1);
        self.with_past(&Vec::from_iter(
            self.authority.links_of(key).chain(self.authority.removals()).chain(readmission).chain(first),
        ))
    }

    fn with_past<'a>(&'a self, positions: &[usize]) -> impl Iterator<Item = StatementId> + use<'a> {
        let past = self.graph.closure_bits(positions);
        let statements = self.graph.statements().enumerate();
        statements.filter(move |(at, _)| past.contains(*at)).map(|(_, statement)| statement.id())
    }

    /// For each title of a removed key, a removal that ended it.
    fn ending_removals(&self, key: AuthorKey) -> Vec<usize> {
        let titles = if self.is_member(key) { &[] } else { self.authority.given(key) };
        // If no removal is cited or accepts any change, the one that sets the cutoff is one that ended the title.
        titles.iter().filter_map(|title| self.authority.carry(&[*title], &[], &|_| 0).1).collect()
    }

    /// Indexes the frontier of the statement at `at`, if it has one.
    pub(super) fn index_frontier(&mut self, at: usize) {
        if !matches!(
            &self.graph.statement(at).body,
            StatementBody::Revoke(_)
                | StatementBody::Succession(_)
                | StatementBody::Erasure(_)
                | StatementBody::ErasureRequest(_)
        ) {
            return;
        }
        let parts = self.parts_from(self.graph.statement(at).body.part()).collect();
        self.frontiers.insert(at, parts);
    }

    /// The parts of the frontier that ends with `last`, last first.
    pub(super) fn parts_from(&self, last: Option<StatementId>) -> impl Iterator<Item = usize> {
        let previous = |at: &usize| self.graph.position(self.graph.statement(*at).body.part()?);
        std::iter::successors(last.and_then(|last| self.graph.position(last)), previous)
    }

    /// The entries of a frontier part; none for any other statement.
    pub(super) fn entries(&self, at: usize) -> &[Accepted] {
        match &self.graph.statement(at).body {
            StatementBody::Frontier(part) => &part.entries,
            _ => &[],
        }
    }

    /// Looks up an item in a removal's frontier, by binary search over its parts and then within one part.
    pub(super) fn accepted(&self, removal: usize, item: ItemKey) -> Option<Accepted> {
        let parts = self.frontiers.get(&removal)?;
        // The parts are indexed last first, so their items descend from one part to the next.
        let is_above = |part: &usize| self.entries(*part).first().is_some_and(|first| first.item > item);
        let entries = self.entries(*parts.get(parts.partition_point(is_above))?);
        entries.binary_search_by_key(&item, |entry| entry.item).ok().map(|at| entries[at])
    }
}
