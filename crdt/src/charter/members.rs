//! Membership queries on a charter: a space's current and former members, their names and rights, and how each was
//! admitted.
//!
//! A title's `chain` lists the keys that have held it, so `chain[0].link` is the index of the original grant or join,
//! or `None` for a founder. A key's *given* titles are all that it ever had, whether live or not.

use super::authority::TitleId;
use super::{Charter, Label, Right, StatementBody, covers};
use crate::base::codec::Signable;
use crate::base::id::{AuthorKey, DocumentName, StatementId};
use crate::base::time::WallTime;
use std::collections::BTreeSet;

/// The way in which a member was first admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admitted {
    /// Named in the genesis.
    Founder,
    /// By a grant.
    Granted {
        /// The grant.
        statement: StatementId,
        /// The admin who issued the grant.
        by: AuthorKey,
    },
    /// By an invite.
    Joined {
        /// The join.
        statement: StatementId,
        /// The invite.
        invite: StatementId,
        /// The admin who opened the invite.
        invited_by: AuthorKey,
        /// The member who witnessed the join.
        witness: AuthorKey,
    },
}

/// One member of a space.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The member's key.
    pub key: AuthorKey,
    /// The name in the latest statement that names it. Not unique.
    pub name: Option<Label>,
    /// The member's rights, omitting those that other rights imply.
    pub rights: Vec<Right>,
    /// The member's first admission.
    pub admitted: Admitted,
    /// Time of admission, by the clock of the statement's issuer or the space's creator.
    pub since: WallTime,
}

impl Charter {
    /// The keys that were admitted once and have no right left, sorted.
    pub fn former_members(&self) -> impl Iterator<Item = Member> + '_ {
        let removed = self.authority.keys().filter(|key| !self.is_member(*key));
        removed.filter_map(|key| member(self, key, self.authority.given(key)))
    }

    /// `key` and the keys whose titles it inherited.
    #[must_use]
    pub fn lineage(&self, key: AuthorKey) -> BTreeSet<AuthorKey> {
        let chains = self.authority.given(key).iter().flat_map(|title| &self.authority.title(*title).chain);
        chains.map(|holder| holder.key).collect()
    }

    /// Looks up a key that runs a node, or was admitted once and has no right left.
    pub(crate) fn node_or_former(&self, key: AuthorKey) -> Option<Member> {
        match self.member(key) {
            Some(member) => (!self.is_offline_key(key)).then_some(member),
            None => member(self, key, self.authority.given(key)),
        }
    }

    /// These keys, and all that any chain of successions leads to from them.
    pub(super) fn with_successors(&self, keys: impl IntoIterator<Item = AuthorKey>) -> BTreeSet<AuthorKey> {
        let mut open = Vec::from_iter(keys);
        let mut found = BTreeSet::new();
        while let Some(key) = open.pop() {
            if found.insert(key) {
                open.extend(self.authority.successors(key).map(|(_, successor)| successor));
            }
        }
        found
    }

    /// Returns true if `key`, or a key to which it has passed its rights, may write `document`.
    #[must_use]
    pub fn may_write_after_rotation(&self, key: AuthorKey, document: &DocumentName) -> bool {
        let mut heirs = self.with_successors([key]).into_iter();
        heirs.any(|heir| self.may_write(heir, document) && self.lineage(heir).contains(&key))
    }

    /// Returns true if a succession by `key` stands.
    pub(crate) fn has_rotated(&self, key: AuthorKey) -> bool {
        self.authority.successors(key).any(|(at, _)| self.authority.stands(at))
    }

    /// The members whose first admission one of `keys` granted, invited or witnessed, sorted.
    pub fn admitted_through(&self, keys: &BTreeSet<AuthorKey>) -> Vec<AuthorKey> {
        let statements = keys.iter().filter_map(|key| self.admissions.get(key)).flat_map(|own| own.iter());
        let admitted = statements.filter_map(|at| self.admitted_by(self.graph.statement(*at).id()));
        let members = self.with_successors(admitted).into_iter().filter_map(|key| self.member(key));
        let is_through = |member: &Member| match member.admitted {
            Admitted::Founder => false,
            Admitted::Granted { by, .. } => keys.contains(&by),
            Admitted::Joined { invited_by, witness, .. } => {
                keys.contains(&invited_by) || keys.contains(&witness)
            }
        };
        members.filter(is_through).map(|member| member.key).collect()
    }

    /// At least the keys that a grant or join admitted under this name, and their successors.
    pub(crate) fn keys_named(&self, name: &str) -> BTreeSet<AuthorKey> {
        let hash = name_hash(name);
        let named = self.names.keys_from((hash, 0)).take_while(|(other, _)| *other == hash);
        self.with_successors(
            named.filter_map(|(_, at)| self.admitted_by(self.graph.statement(at as usize).id())),
        )
    }

    /// The keys that were ever admitted and start with these hexadecimal digits.
    pub(crate) fn keys_starting_with(&self, digits: &str) -> impl Iterator<Item = AuthorKey> {
        let keys =
            format!("{digits:0<64}").parse().into_iter().flat_map(|first| self.authority.keys_from(first));
        keys.take_while(move |key| key.to_string().starts_with(digits))
    }

    /// The admins of the whole space, sorted.
    pub(crate) fn admins(&self) -> impl Iterator<Item = AuthorKey> {
        self.authority.admin_keys().filter(|key| self.is_admin(*key))
    }

    /// The keys that have a right here that they lack in `other`, sorted. One charter must be an extended copy of the
    /// other.
    pub(crate) fn with_more_rights_than(&self, other: &Self) -> Vec<AuthorKey> {
        let has_more = |key: &AuthorKey| {
            let others = other.rights_of(*key);
            self.rights_of(*key).iter().any(|right| !covers(&others, right.role, right.prefix.as_ref()))
        };
        self.authority.keys_changed_from(&other.authority).filter(has_more).collect()
    }

    /// Returns true if any statement that admitted `key` gave it this name, even one that was struck.
    pub fn has_had_name(&self, key: AuthorKey, name: &str) -> bool {
        self.names_of(key).any(|known| known.as_str() == name)
    }

    /// The name in each statement that admitted `key` or its predecessors.
    pub(crate) fn names_of(&self, key: AuthorKey) -> impl Iterator<Item = Label> + '_ {
        let titles = self.authority.given(key).iter();
        titles.filter_map(|title| name_in(self, self.authority.title(*title).chain[0].link?))
    }

    /// The retired keys that first held the live titles of `key`.
    pub(crate) fn original_keys(&self, key: AuthorKey) -> Vec<AuthorKey> {
        let first = self.authority.live(key).iter().map(|title| self.authority.title(*title).chain[0].key);
        first.filter(|key| !self.is_member(*key)).collect()
    }

    /// Returns the key that a grant or join in effect admits, or `None` for any other statement.
    pub(crate) fn admitted_by(&self, statement: StatementId) -> Option<AuthorKey> {
        match &self.statement(statement)?.body {
            StatementBody::Grant(grant) => Some(grant.member),
            StatementBody::Join(join) => Some(join.member),
            StatementBody::Invite(_)
            | StatementBody::CloseInvite(_)
            | StatementBody::Revoke(_)
            | StatementBody::Succession(_)
            | StatementBody::Frontier(_)
            | StatementBody::Retention(_)
            | StatementBody::Erasure(_)
            | StatementBody::ErasureRequest(_)
            | StatementBody::AcceptBaseline(_) => None,
        }
    }
}

/// Builds the member record of `key` from `titles`. A successor inherits its predecessor's name and admission.
pub(super) fn member(charter: &Charter, key: AuthorKey, titles: &[TitleId]) -> Option<Member> {
    let mut origins: Vec<Option<usize>> =
        titles.iter().map(|title| charter.authority.title(*title).chain[0].link).collect();
    origins.sort_by_key(|origin| origin.map(|position| charter.graph.rank(position)));
    let name = origins.iter().rev().find_map(|origin| name_in(charter, (*origin)?));
    let (admitted, since) = match origins.first()? {
        Some(first) => admission(charter, *first),
        None => (Admitted::Founder, charter.genesis.time()),
    };
    Some(Member { key, name, rights: charter.rights_of(key), admitted, since })
}

pub(super) fn name_hash(name: &str) -> u32 {
    let [a, b, c, d, ..] = Signable::new("starling/name-index").bytes(name.as_bytes()).hash();
    u32::from_be_bytes([a, b, c, d])
}

pub(super) fn name_in(charter: &Charter, position: usize) -> Option<Label> {
    match &charter.graph.statement(position).body {
        StatementBody::Grant(grant) => grant.name.clone(),
        StatementBody::Join(join) => Some(join.name.clone()),
        StatementBody::Invite(_)
        | StatementBody::CloseInvite(_)
        | StatementBody::Revoke(_)
        | StatementBody::Succession(_)
        | StatementBody::Frontier(_)
        | StatementBody::Retention(_)
        | StatementBody::Erasure(_)
        | StatementBody::ErasureRequest(_)
        | StatementBody::AcceptBaseline(_) => None,
    }
}

fn admission(charter: &Charter, position: usize) -> (Admitted, WallTime) {
    let statement = charter.graph.statement(position);
    let id = statement.id();
    let by = statement.issuer;
    let invite = match &statement.body {
        StatementBody::Join(join) => charter.invite(join.invite),
        _ => None,
    };
    let admitted = match invite {
        Some(state) => Admitted::Joined {
            statement: id,
            invite: state.statement(),
            invited_by: state.issuer(),
            witness: by,
        },
        None => Admitted::Granted { statement: id, by },
    };
    (admitted, statement.time)
}

/// Returns true if `key` has no right left, and a succession by it stands.
#[must_use]
pub fn is_superseded(charter: &Charter, key: AuthorKey) -> bool {
    !charter.is_member(key) && charter.has_rotated(key)
}
