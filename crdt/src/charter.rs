//! The charter of a space: access rights as a pure function of signed statements.
//!
//! A space begins with a [`Genesis`], whose hash is its [`SpaceId`] and whose founders are its first admins. Every
//! later record is a [`Statement`], signed by its issuer. It *cites* the *tips*, the latest statements that the issuer
//! knew, as a Git commit names its parents. Everything that it cites, transitively, is its *closure* or *causal past*.
//! A statement is authorised by its closure alone, so equal sets of statements give equal results in any arrival order.
//!
//! On one node, a statement is in one of three states:
//!
//! - *Waiting*: a statement that it cites has not arrived, or is of an unknown kind.
//! - *Void*: its closure does not authorise it. It is excluded from fingerprints and never forwarded.
//! - *In effect*: it is authorised, permanently.
//!
//! The `authority` module evaluates removals, which can strike a statement that is in effect. The full rules are in
//! `docs/internals/charter-rules.md`.
//!
//! No rule depends on a clock. An invite's expiry is checked once, by the witness of the join. A [`VerifiedStatement`]
//! always has valid signatures. All collections are bounded.

mod amendment;
mod authority;
mod capacity;
mod draft;
pub(crate) mod ephemeral;
mod genesis;
mod graph;
mod invite;
mod label;
mod markers;
mod members;
mod offline;
mod release_min;
mod retention;
mod right;
mod shared;
mod standing;
mod statement;
mod stored;
mod struck;
mod ticket;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};

pub use amendment::{Accepted, FrontierPart, Revoke, Succession};
pub use draft::{Draft, Drafts};
pub use ephemeral::{charter_for_secret, lasting_members, mark_ephemeral};
pub use genesis::{Genesis, GenesisError, Policy};
pub use invite::{InviteState, JoinRefused, JoinRequest};
pub use label::{Label, LabelError};
pub(crate) use markers::{IssuerBaseline, Revocation, WriteOff, WriteOffs};
pub use members::is_superseded;
pub use members::{Admitted, Member};
pub use offline::OFFLINE_KEY_NAME;
pub use retention::{AcceptBaseline, Erasure, ErasureRequest, RetentionError, RetentionPolicy};
pub use right::{Prefix, PrefixError, Right, Role, covers};
pub use standing::{Cutoff, Warrant};
pub use statement::{
    CloseInvite, Grant, Invite, Join, Statement, StatementBody, StatementError, VerifiedStatement,
};
pub use struck::Struck;
pub use ticket::{Ticket, TicketError};
pub use verdict::VoidReason;

use authority::{Authorised, Authority, TitleId};
use graph::Graph;
pub(crate) use graph::causal_order;
use release_min::ReleaseMin;
use shared::{SharedMap, SharedVec};
pub(crate) use statement::decode_tips;

use crate::base::codec::Signable;
use crate::base::id::{AuthorKey, DocumentName, SpaceId, StatementId};
use crate::base::identity::{BadSignature, Identity};
use crate::base::limits::{STATEMENT_TIPS_SENT_MAX, TIPS_MAX};
use crate::base::time::WallTime;

/// The outcome of inserting a statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Inserted {
    /// The statement was evaluated, along with the waiting statements that it unblocked. It is the first entry in one
    /// of the two lists.
    New {
        /// Statements that took effect, in causal order.
        effective: Vec<StatementId>,
        /// Void statements, with the reason.
        void: Vec<(StatementId, VoidReason)>,
    },
    /// The statement was already known.
    Known,
    /// The statement is waiting for statements that it cites.
    Waiting {
        /// The cited statements that this node has not evaluated.
        missing: Vec<StatementId>,
    },
}

/// An error that prevents a statement from being inserted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InsertError {
    /// The statement belongs to another space.
    #[error("the statement belongs to space {0}")]
    ForeignSpace(SpaceId),
    /// This node's limit on statements is reached. The charter is unchanged.
    #[error("the membership log is full ({0} statements)")]
    Full(usize),
}

/// An error from issuing a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum IssueError {
    /// The statement would be void.
    #[error("the statement would have no effect: {0}")]
    Void(#[from] VoidReason),
    /// A signature inside a join is invalid.
    #[error(transparent)]
    Signature(#[from] BadSignature),
}

/// An incarnation cites statements that are missing or void.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{} cited statements are missing here, and {} have no effect", missing.len(), void.len())]
pub struct MissingTips {
    /// Statements to fetch from peers.
    pub missing: Vec<StatementId>,
    /// Cited statements that are void. Fetching does not help, and no honest node cites them.
    pub void: Vec<StatementId>,
}

/// The charter of one space as this node knows it.
#[derive(Debug, Clone)]
pub struct Charter {
    genesis: Genesis,
    space: SpaceId,
    graph: Graph,
    authority: Authority,
    /// For the position of each revocation, succession and erasure, the positions of its frontier parts, last first.
    frontiers: SharedMap<usize, Vec<usize>>,
    /// The positions of the statements about retention, by rank.
    retention: SharedMap<(u32, StatementId), usize>,
    /// The same for the policies alone.
    policies: BTreeMap<(u32, StatementId), usize>,
    /// The positions of the frontier parts that hold markers.
    markers: Vec<usize>,
    /// The positions of the grants and joins by each issuer. A join also counts for the issuer of its invite.
    admissions: SharedMap<AuthorKey, SharedVec<usize>>,
    /// The positions of the grants and joins that name a member, each after a hash of the name.
    names: SharedMap<(u32, u32), ()>,
    /// Number of statements that each issuer has added beyond the ordinary bounds.
    reserve_used: BTreeMap<AuthorKey, usize>,
    /// The missing statements that admins' removals depend on. They may exceed the ordinary bounds.
    needed: capacity::ReservedIds,
    invites: SharedMap<StatementId, InviteState>,
    /// The keys that are marked as running no node, each with the grant that marks it.
    offline_keys: BTreeSet<(AuthorKey, StatementId)>,
    release_min: ReleaseMin,
    /// Number of statements that count towards the bound on joins.
    joins: usize,
    fingerprint: u64,
}

impl Charter {
    /// Creates a charter with no statements.
    pub fn new(genesis: Genesis) -> Self {
        let space = genesis.space_id();
        Self {
            authority: Authority::new(genesis.founders()),
            genesis,
            space,
            graph: Graph::default(),
            frontiers: SharedMap::default(),
            retention: SharedMap::default(),
            policies: BTreeMap::new(),
            markers: Vec::new(),
            names: SharedMap::default(),
            admissions: SharedMap::default(),
            reserve_used: BTreeMap::new(),
            needed: capacity::ReservedIds::default(),
            invites: SharedMap::default(),
            offline_keys: BTreeSet::new(),
            release_min: ReleaseMin::default(),
            joins: 0,
            fingerprint: 0,
        }
    }

    /// The genesis.
    pub fn genesis(&self) -> &Genesis {
        &self.genesis
    }

    /// The space.
    pub fn space(&self) -> SpaceId {
        self.space
    }

    /// Inserts a statement. Insertion is idempotent, and every arrival order gives the same charter.
    ///
    /// # Errors
    /// [`InsertError`] if the statement belongs to another space or the charter is full. The charter is unchanged.
    pub fn insert(&mut self, statement: VerifiedStatement) -> Result<Inserted, InsertError> {
        if statement.space != self.space {
            return Err(InsertError::ForeignSpace(statement.space));
        }
        let id = statement.id();
        // Do this even if the removal is already waiting: its issuer may have become an admin since it arrived.
        self.reserve_past(&statement);
        if self.graph.is_known(id) {
            return Ok(Inserted::Known);
        }
        let missing = self.graph.missing(&statement.tips);
        if !missing.is_empty() {
            self.graph.wait(statement);
            return Ok(Inserted::Waiting { missing });
        }
        self.check_capacity(&statement)?;
        let mut effective = Vec::new();
        let mut void = Vec::new();
        let mut ready = vec![statement];
        // Terminates because each iteration consumes one statement, and a waiting statement is released only once.
        while let Some(statement) = ready.pop() {
            let id = statement.id();
            if self.check_capacity(&statement).is_err() {
                continue;
            }
            match self.authorise(&statement) {
                Ok(authorised) => {
                    self.take_effect(statement, authorised);
                    effective.push(id);
                }
                Err(reason) => {
                    self.graph.set_void(id, reason);
                    void.push((id, reason));
                }
            }
            ready.extend(self.graph.release(id));
        }
        Ok(Inserted::New { effective, void })
    }

    /// Signs `body` as `issuer`, citing the current tips. The statement is not inserted.
    ///
    /// # Errors
    /// [`IssueError`] if the statement would be void, or a join's signatures are invalid.
    pub fn issue(
        &self,
        issuer: &Identity,
        time: WallTime,
        body: StatementBody,
    ) -> Result<VerifiedStatement, IssueError> {
        let tips = self.tips_covering(issuer.key(), body.invite());
        let statement = Statement::sign(issuer, self.space, tips, time, body).verify()?;
        self.authorise(&statement)?;
        Ok(statement)
    }

    /// Prepares `body` for signing by a key held elsewhere, citing the current tips.
    ///
    /// # Errors
    /// [`VoidReason`] if the statement would be void.
    pub fn draft(&self, issuer: AuthorKey, time: WallTime, body: StatementBody) -> Result<Draft, VoidReason> {
        let mut drafts = Drafts::new(self.space, issuer, self.tips_covering(issuer, body.invite()), time);
        drafts.push(body);
        let draft = drafts.finish().remove(0);
        self.authorise(&draft.0.clone().for_trial())?;
        Ok(draft)
    }

    /// Checks that a statement cites only known ones and is authorised by them.
    pub(crate) fn check(&self, statement: &VerifiedStatement) -> Result<(), VoidReason> {
        self.authorise(statement).map(drop)
    }

    /// A copy of this charter as it would be with `drafts` signed. It must not be stored or sent.
    pub(crate) fn trial(&self, drafts: Vec<Draft>) -> Result<Self, VoidReason> {
        let mut trial = self.clone();
        for statement in drafts.into_iter().map(|draft| draft.0.for_trial()) {
            let authorised = trial.authorise(&statement)?;
            trial.take_effect(statement, authorised);
        }
        Ok(trial)
    }

    /// Returns the sorted tips, which a new incarnation or statement cites. A tip is a statement in effect that no
    /// other statement in effect cites. Of more than [`TIPS_MAX`], returns those that took effect first on this node.
    pub fn tips(&self) -> Vec<StatementId> {
        self.graph.tips(TIPS_MAX)
    }

    /// Like [`Self::tips`], but the result always includes the rights of `author`. If there are too many tips to cite,
    /// it prefers each issuer's newest.
    pub fn tips_for(&self, author: AuthorKey) -> Vec<StatementId> {
        self.tips_covering(author, None)
    }

    /// Returns the current rights of `author`, omitting those that other rights imply.
    pub fn rights_of(&self, author: AuthorKey) -> Vec<Right> {
        self.rights_by(self.authority.live(author))
    }

    /// Returns the rights that `author` has or has had, omitting those that other rights imply.
    pub fn past_rights_of(&self, author: AuthorKey) -> Vec<Right> {
        self.rights_by(self.authority.given(author))
    }

    /// Returns the rights of `author` in the closure of `tips`, which apply to an incarnation that cites them.
    ///
    /// # Errors
    /// [`MissingTips`] if any tip is missing or void.
    pub fn rights_at(&self, author: AuthorKey, tips: &[StatementId]) -> Result<Vec<Right>, MissingTips> {
        let cited = self.cited(tips)?;
        Ok(self.rights_by(&self.authority.live_within(self.authority.given(author), &cited)))
    }

    /// Returns true if `author` may read `document`.
    pub fn may_read(&self, author: AuthorKey, document: &DocumentName) -> bool {
        self.may(author, Role::Reader, document)
    }

    /// Returns true if `author` may write `document`.
    pub fn may_write(&self, author: AuthorKey, document: &DocumentName) -> bool {
        self.may(author, Role::Writer, document)
    }

    /// Returns true if `author` is an admin of the whole space.
    pub fn is_admin(&self, author: AuthorKey) -> bool {
        covers(&self.rights_of(author), Role::Admin, None)
    }

    /// Returns true if `author` has any right. A removed key has none.
    pub fn is_member(&self, author: AuthorKey) -> bool {
        !self.authority.live(author).is_empty()
    }

    /// Returns an order-independent sum over the statements in effect, for comparison with a peer.
    ///
    /// It has only 64 bits, so a match is not a proof. It uses addition because subsets that cancel under XOR can be
    /// found by linear algebra.
    pub fn fingerprint(&self) -> [u8; 8] {
        self.fingerprint.to_be_bytes()
    }

    /// Number of statements in effect.
    pub fn len(&self) -> usize {
        self.graph.len()
    }

    /// Returns true if no statement is in effect.
    pub fn is_empty(&self) -> bool {
        self.graph.len() == 0
    }

    /// IDs of the statements in effect, sorted.
    pub fn ids(&self) -> impl Iterator<Item = StatementId> + '_ {
        self.graph.ids()
    }

    /// Looks up a statement in effect.
    pub fn statement(&self, id: StatementId) -> Option<&VerifiedStatement> {
        self.graph.position(id).map(|position| self.graph.statement(position))
    }

    /// The statements in effect in causal order: each after those it cites.
    pub fn statements(&self) -> impl Iterator<Item = &VerifiedStatement> {
        self.graph.statements()
    }

    /// The statements in effect, in a causal order that is the same on every node.
    #[must_use]
    pub fn log(&self) -> Vec<&VerifiedStatement> {
        let mut positions = Vec::from_iter(0..self.len());
        positions.sort_by_key(|position| self.graph.rank(*position));
        positions.into_iter().map(|position| self.graph.statement(position)).collect()
    }

    /// Returns the tips to advertise to a peer, sorted, at most [`STATEMENT_TIPS_SENT_MAX`]. A peer that has all of
    /// them has this charter.
    pub fn advertised_tips(&self) -> Vec<StatementId> {
        self.graph.tips(STATEMENT_TIPS_SENT_MAX)
    }

    /// Returns the statements that a peer with `tips` lacks: those in effect outside the closure of `tips`, in causal
    /// order. Tips that are not in effect here are ignored.
    pub fn beyond(&self, tips: &[StatementId]) -> impl Iterator<Item = &VerifiedStatement> {
        let known: Vec<usize> = tips.iter().filter_map(|tip| self.graph.position(*tip)).collect();
        let held = self.graph.closure(&known);
        let statements = self.graph.statements().enumerate();
        statements.filter(move |(position, _)| !held.contains(*position)).map(|(_, statement)| statement)
    }

    /// The known void statements with their reasons, oldest first.
    pub fn void(&self) -> impl Iterator<Item = (StatementId, VoidReason)> + '_ {
        self.graph.void()
    }

    /// The missing statements that waiting statements cite.
    pub fn wanted(&self) -> BTreeSet<StatementId> {
        self.graph.wanted()
    }

    /// All members, ordered by key.
    pub fn members(&self) -> impl Iterator<Item = Member> + '_ {
        self.authority.keys().filter_map(|key| self.member(key))
    }

    /// Looks up a member.
    pub fn member(&self, key: AuthorKey) -> Option<Member> {
        members::member(self, key, self.authority.live(key))
    }

    /// All invites in effect, ordered by statement.
    pub fn invites(&self) -> impl Iterator<Item = &InviteState> {
        self.invites.values()
    }

    /// Looks up an invite.
    pub fn invite(&self, invite: StatementId) -> Option<&InviteState> {
        self.invites.get(&invite)
    }

    /// Returns tips whose closure includes the rights of `author` and the given invites. If there are too many tips to
    /// cite, only one statement per right gets priority, because any member can witness the same join repeatedly.
    fn tips_covering(
        &self,
        author: AuthorKey,
        invites: impl IntoIterator<Item = StatementId>,
    ) -> Vec<StatementId> {
        let titles = self.authority.live(author).iter().map(|title| self.authority.title(*title));
        // A title's links are the statements that gave it and passed it on. The last has the others in its past.
        let link_of = |right: Right| titles.clone().find(|title| title.right == right)?.links().next_back();
        let links = self.rights_of(author).into_iter().filter_map(link_of);
        let invites = invites.into_iter().filter_map(|invite| self.graph.position(invite));
        // Also give priority to the latest removals: a grant readmits a key only if it cites the revocation.
        let older = self.authority.removals().len().saturating_sub(TIPS_MAX / 4);
        // The same goes for erasures: only an incarnation that cites one can write the erased documents.
        let latest = self
            .authority
            .removals()
            .skip(older)
            .chain(self.retention.values().rev().take(TIPS_MAX / 8).copied());
        self.graph.citations(TIPS_MAX, invites.chain(links).chain(latest))
    }

    fn may(&self, author: AuthorKey, role: Role, document: &DocumentName) -> bool {
        self.authority
            .live(author)
            .iter()
            .any(|title| self.authority.title(*title).right.allows(role, document))
    }

    fn rights_by(&self, titles: &[TitleId]) -> Vec<Right> {
        right::strongest(titles.iter().map(|title| self.authority.title(*title).right.clone()))
    }

    /// Adds an authorised statement, and updates the fingerprint, titles and invites.
    fn take_effect(&mut self, statement: VerifiedStatement, authorised: Authorised) {
        let id = statement.id();
        let salted = Signable::new("starling/statement-fingerprint")
            .bytes(self.space.as_bytes())
            .bytes(id.as_bytes())
            .hash();
        let [a, b, c, d, e, f, g, h, ..] = salted;
        let term = u64::from_be_bytes([a, b, c, d, e, f, g, h]);
        self.fingerprint = self.fingerprint.wrapping_add(term);
        self.offline_keys.extend(offline::marked_by(&statement).map(|key| (key, id)));
        self.charge(&statement);
        let position = self.graph.push(statement);
        let evaluations = self.evaluations();
        self.authority.push(&self.graph, authorised);
        self.index_frontier(position);
        self.index(position);
        invite::apply(self, position);
        // The counter changes when all rights are evaluated again, which can close or reopen any invite.
        if self.evaluations() != evaluations {
            invite::update_closed(self);
        }
    }

    fn index(&mut self, at: usize) {
        let statement = self.graph.statement(at);
        let rank = self.graph.rank(at);
        if let Some(name) = members::name_in(self, at) {
            self.names.insert((members::name_hash(name.as_str()), at as u32), ());
        }
        match &statement.body {
            StatementBody::Grant(_) => self.admissions.get_or_default(statement.issuer).push(at),
            StatementBody::Join(join) => {
                let inviter = self.invites.get(&join.invite).map(InviteState::issuer);
                for key in inviter.into_iter().chain([statement.issuer]) {
                    self.admissions.get_or_default(key).push(at);
                }
            }
            StatementBody::Frontier(_) if statement.body.raises_release_min() => {
                self.release_min.is_raised |= self.is_by_writer(at);
                self.release_min.issuers.insert(statement.issuer);
            }
            StatementBody::Frontier(part) => {
                self.markers.extend(part.entries.first().is_some_and(|entry| entry.seq == 0).then_some(at));
            }
            StatementBody::Retention(_) => {
                self.policies.insert(rank, at);
                self.retention.insert(rank, at);
            }
            StatementBody::Erasure(_)
            | StatementBody::ErasureRequest(_)
            | StatementBody::AcceptBaseline(_) => self.retention.insert(rank, at),
            StatementBody::Invite(_)
            | StatementBody::CloseInvite(_)
            | StatementBody::Revoke(_)
            | StatementBody::Succession(_) => {}
        }
    }
}

#[cfg(test)]
mod tests;
