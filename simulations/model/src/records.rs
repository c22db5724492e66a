//! The charter model's data types: statements, changes and fork proofs, together called *records*, numbered in creation
//! order.
//!
//! A record names only earlier records, just as a hash can only name existing data. Every reference is stored as its
//! causal closure. [`Known`] is the set of records that one node holds. It is *closed* if it contains the dependencies
//! of all its records, which a real node requires before it treats a record as known.
//!
//! A removal lists the statements that it accepts in `accepts`, and the changes in `frontier`.

use super::set::Set;

/// A signing key of a member, or the secret key of a ticket.
pub type Key = usize;
/// Number of a statement.
pub type StatementId = usize;
/// Number of a change.
pub type ChangeId = usize;
/// Number of a fork proof.
pub type ProofId = usize;
/// Number of a document.
pub type Document = usize;

/// A member's role, in ascending order of rights.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// May read.
    Reader,
    /// May read and write documents.
    Writer,
    /// May also issue statements.
    Admin,
}

/// The documents that a right or a removal covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Prefix {
    /// Every document.
    All,
    /// One document, which represents a name prefix.
    Only(Document),
}

impl Prefix {
    /// Returns true if everything under `other` is under this prefix.
    #[must_use]
    pub fn covers(self, other: Self) -> bool {
        self == Self::All || self == other
    }
}

/// The content of a statement.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Grants a right.
    Grant {
        /// The grantee.
        to: Key,
        /// The role granted.
        role: Role,
        /// The documents covered.
        prefix: Prefix,
    },
    /// Revokes every right under `scope`, except those granted by a statement that cites this one.
    Revoke {
        /// The revoked key.
        of: Key,
        /// The documents covered.
        scope: Prefix,
        /// The statements the issuer accepts, closed.
        accepts: Set,
        /// The changes the issuer accepts, closed.
        frontier: Set,
    },
    /// Lets any holder of the ticket's secret join.
    Invite {
        /// The role that joiners get.
        role: Role,
        /// The documents covered.
        prefix: Prefix,
        /// Maximum number of keys that may join. It is a soft limit.
        uses: usize,
    },
    /// Admits a key by a ticket.
    Join {
        /// The invite whose secret signed this.
        invite: StatementId,
        /// The member who checked expiry and count.
        witness: Key,
    },
    /// Ends a ticket.
    Close {
        /// The invite to close.
        invite: StatementId,
        /// The statements the issuer accepts, including joins, closed.
        accepts: Set,
    },
    /// Key rotation: passes the issuer's rights to a new key and ends its own.
    Succession {
        /// The new key.
        to: Key,
        /// The issuer's own statements that stay in effect, closed.
        accepts: Set,
        /// The issuer's own changes that stay in effect, closed.
        frontier: Set,
    },
    /// Resolves a fork, so that others may build on the equivocator's changes again.
    Clear {
        /// The equivocator.
        of: Key,
        /// The proofs this answers.
        proofs: Set,
        /// The changes pinned against later forks, closed.
        frontier: Set,
    },
}

/// A signed statement. The issuer of a [`Kind::Join`] is the joiner.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Statement {
    /// The signing key.
    pub issuer: Key,
    /// Every statement in the causal past.
    pub past: Set,
    /// The content.
    pub kind: Kind,
    /// The time claimed by the issuer. No rule may depend on it.
    pub time: usize,
}

/// A change's effect on its document.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Effect {
    /// Increments of the counter by one, each identified by its edit ID.
    pub increments: Set,
    /// The value written to the document's only register: the edit ID.
    pub put: Option<usize>,
    /// True if the change deletes the document.
    pub deletes: bool,
}

/// An Automerge change, together with the fields of its incarnation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    /// The key that signed the incarnation and the change.
    pub author: Key,
    /// The incarnation's unique number.
    pub actor: usize,
    /// The statements the incarnation cites, closed.
    pub cites: Set,
    /// The document.
    pub document: Document,
    /// Position in the actor's run in this document, from one.
    pub sequence: usize,
    /// Every change in the causal past.
    pub past: Set,
    /// The proofs that a re-issue answers. It is not admitted until they are held.
    pub answers: Set,
    /// The author's earlier changes that this one replaces.
    pub gives_up: Set,
    /// The effect on the document.
    pub effect: Effect,
    /// The time claimed by the author. No rule may depend on it.
    pub time: usize,
}

/// A fork proof: two signed changes with the same document, actor and sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Proof {
    /// The change with the lower number.
    pub one: ChangeId,
    /// The change with the higher number.
    pub other: ChangeId,
}

/// Everything ever signed in one space.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct History {
    /// Keys named by the genesis.
    pub founders: Set,
    /// Statements by number.
    pub statements: Vec<Statement>,
    /// Changes by number.
    pub changes: Vec<Change>,
    /// Fork proofs by number.
    pub proofs: Vec<Proof>,
}

/// A set of records held by one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Known {
    /// Statements held.
    pub statements: Set,
    /// Changes held.
    pub changes: Set,
    /// Proofs held.
    pub proofs: Set,
}

/// One record of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Record {
    /// A statement.
    Statement(StatementId),
    /// A change.
    Change(ChangeId),
    /// A fork proof.
    Proof(ProofId),
}

impl Known {
    /// Returns true if `other` contains every record of this set.
    #[must_use]
    pub fn is_subset(&self, other: &Self) -> bool {
        self.statements.is_subset(other.statements)
            && self.changes.is_subset(other.changes)
            && self.proofs.is_subset(other.proofs)
    }

    /// The records in either set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        Self {
            statements: self.statements.union(other.statements),
            changes: self.changes.union(other.changes),
            proofs: self.proofs.union(other.proofs),
        }
    }

    /// Returns this set with `record` added.
    #[must_use]
    pub fn with(mut self, record: Record) -> Self {
        match record {
            Record::Statement(id) => self.statements = self.statements.with(id),
            Record::Change(id) => self.changes = self.changes.with(id),
            Record::Proof(id) => self.proofs = self.proofs.with(id),
        }
        self
    }

    /// Returns true if the record is held.
    #[must_use]
    pub fn contains(&self, record: Record) -> bool {
        self.with(record) == *self
    }
}

impl History {
    /// Every record.
    #[must_use]
    pub fn all(&self) -> Known {
        Known {
            statements: Set::below(self.statements.len()),
            changes: Set::below(self.changes.len()),
            proofs: Set::below(self.proofs.len()),
        }
    }

    /// Every record, statements first.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        let statements = (0..self.statements.len()).map(Record::Statement);
        let changes = (0..self.changes.len()).map(Record::Change);
        let proofs = (0..self.proofs.len()).map(Record::Proof);
        statements.chain(changes).chain(proofs)
    }

    /// Returns true if `known` contains every dependency of `record`.
    #[must_use]
    pub fn is_ready(&self, known: &Known, record: Record) -> bool {
        match record {
            Record::Statement(id) => self.statements[id].past.is_subset(known.statements),
            Record::Change(id) => {
                let change = &self.changes[id];
                change.cites.is_subset(known.statements)
                    && change.past.is_subset(known.changes)
                    && change.answers.is_subset(self.proofs_seen(known))
            }
            Record::Proof(_) => true,
        }
    }

    /// Proofs held, and those a node can make from two changes it holds.
    #[must_use]
    pub fn proofs_seen(&self, known: &Known) -> Set {
        let made = (0..self.proofs.len()).filter(|&id| {
            known.changes.contains(self.proofs[id].one) && known.changes.contains(self.proofs[id].other)
        });
        made.collect::<Set>().union(known.proofs)
    }

    /// The members of `changes` that no other member depends on.
    #[must_use]
    pub fn heads(&self, changes: Set) -> Set {
        changes.iter().fold(changes, |heads, id| heads.minus(self.changes[id].past))
    }

    /// Returns true if two distinct changes have the same actor, document and sequence number.
    #[must_use]
    pub fn are_siblings(&self, one: ChangeId, other: ChangeId) -> bool {
        let a = &self.changes[one];
        let b = &self.changes[other];
        one != other && a.actor == b.actor && a.document == b.document && a.sequence == b.sequence
    }

    /// Adds a change and the proofs its arrival makes possible; returns its number.
    pub fn add_change(&mut self, change: Change) -> ChangeId {
        let id = self.changes.len();
        self.changes.push(change);
        let siblings = (0..id).filter(|&other| self.are_siblings(other, id));
        let proofs: Vec<_> = siblings.map(|one| Proof { one, other: id }).collect();
        self.proofs.extend(proofs);
        id
    }

    /// Adds a statement; returns its number.
    pub fn add_statement(&mut self, statement: Statement) -> StatementId {
        self.statements.push(statement);
        self.statements.len() - 1
    }

    /// Changes of one document.
    #[must_use]
    pub fn of_document(&self, document: Document) -> Set {
        (0..self.changes.len()).filter(|&id| self.changes[id].document == document).collect()
    }

    /// The changes an author signed.
    #[must_use]
    pub fn of_author(&self, author: Key) -> Set {
        (0..self.changes.len()).filter(|&id| self.changes[id].author == author).collect()
    }

    /// The records that a node must hold to admit `changes`.
    #[must_use]
    pub fn needs(&self, changes: Set) -> Known {
        let all = changes.iter().fold(changes, |all, id| all.union(self.changes[id].past));
        all.iter().fold(Known::default(), |needs, id| {
            let change = &self.changes[id];
            let own =
                Known { statements: change.cites, changes: change.past.with(id), proofs: change.answers };
            needs.union(&own)
        })
    }
}
