//! Decides which rights remain after removals, including concurrent ones: rules 2 to 5 of
//! `docs/internals/charter-rules.md`.
//!
//! - A *title* is one source of a key's rights: being a founder, a grant or a join. Successions (key rotations) pass it
//!   along a *chain* of keys. The statements that added those keys are its *links*.
//! - A *removal* is a revocation, the close of an invite, or a succession as it affects the old key.
//! - A statement's *support* is the set of titles that authorised it. The statement is *struck* if each of them has a
//!   struck link or is ended by a standing removal concurrent with the statement. Otherwise it *stands*.
//! - A title is *live* if its links stand and no standing removal ends it.
//! - A *level* is a distance from the founders, who act at level 0. An admin appointed at level n acts at n + 1. A
//!   revocation ends an admin's title only if it comes from the same level or a lower (more senior) one.
//!
//! For example, a founder revokes admin A while A grants a right to B. The revocation stands and strikes the grant, so
//! B has no live title. Had the revocation cited the grant, B would keep the right.
//!
//! Statements are identified by their position in the graph, a `usize` usually named `at`. The outcome for the whole
//! charter is kept up to date. The outcome for an earlier past is computed on demand, from only the statements that can
//! affect the query.

mod carry;
mod seniority;
mod strata;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::graph::{Bits, Closure, Graph};
use super::shared::{SharedMap, SharedVec};
use super::{Prefix, Right, Role};
use crate::base::id::{AuthorKey, StatementId};
use crate::base::limits::SUPPORT_TITLES_MAX;

/// Distance from the founders, who act at level 0.
type Level = u32;
/// The level of members who are not admins.
const MEMBER_LEVEL: Level = Level::MAX;

/// Index of a title. Like a position, it differs between nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct TitleId(usize);

/// A key in a title's chain, and the statement that added it; none for a founder.
#[derive(Clone, Copy, Debug)]
pub(super) struct Holder {
    pub(super) key: AuthorKey,
    pub(super) link: Option<usize>,
}

/// One source of a key's rights.
#[derive(Clone, Debug)]
pub(super) struct Title {
    /// The keys that held the title, in order. Never empty; the last key holds the right.
    pub(super) chain: Vec<Holder>,
    pub(super) right: Right,
    /// The level at which the holder acts if nothing is removed.
    level_min: Level,
    /// The sort key (`Graph::rank`) of the title's last link, which is the same on every node.
    pub(super) rank: Option<(u32, StatementId)>,
}

impl Title {
    pub(super) fn links(&self) -> impl DoubleEndedIterator<Item = usize> {
        self.chain.iter().filter_map(|holder| holder.link)
    }
}

/// The effect of a statement.
#[derive(Clone, Debug)]
pub(super) enum Act {
    Grant {
        member: AuthorKey,
        right: Right,
    },
    Invite {
        role: Role,
    },
    Join {
        member: AuthorKey,
        right: Right,
        invite: usize,
        witness: Vec<TitleId>,
    },
    Close {
        invite: usize,
    },
    Revoke {
        member: AuthorKey,
        scope: Option<Prefix>,
        /// If the member is a bootstrap secret's key, the joins by that secret that end with it.
        joins: Vec<usize>,
    },
    Succession {
        from: AuthorKey,
        to: AuthorKey,
    },
    /// A statement that changes no right: a frontier part, or one about retention.
    Record,
}

/// A statement that its own past authorises.
#[derive(Clone, Debug)]
pub(super) struct Authorised {
    pub(super) act: Act,
    /// The issuer's supporting titles, at least one of which must be valid. For a join, those of the invite's issuer.
    pub(super) support: Vec<TitleId>,
}

impl Authorised {
    /// Every title on which the statement depends: its support and, for a join, the witness's titles.
    fn titles(&self) -> impl Iterator<Item = TitleId> {
        let witness = match &self.act {
            Act::Join { witness, .. } => witness.as_slice(),
            _ => &[],
        };
        self.support.iter().chain(witness).copied()
    }
}

/// The standing statements of a set, each with the level at which it was decided. A succession can be in both maps.
#[derive(Clone, Debug, Default)]
struct Outcome {
    /// Statements that stand as removals.
    removals: BTreeMap<usize, Level>,
    /// Statements that stand in any other capacity: links of titles, invites and frontier parts.
    links: SharedMap<usize, Level>,
    /// One past the highest admin level at which anything stands.
    depth: Level,
}

/// The titles of all keys and the set of standing statements.
#[derive(Clone, Debug, Default)]
pub(super) struct Authority {
    statements: SharedVec<Authorised>,
    titles: SharedVec<Title>,
    /// Every title that a key was ever given.
    given: SharedMap<AuthorKey, Vec<TitleId>>,
    /// The live titles of each key.
    live: SharedMap<AuthorKey, Vec<TitleId>>,
    /// The keys that were ever given a title as an admin.
    admins: SharedMap<AuthorKey, ()>,
    /// The revocations and successions that name a key.
    removals_naming: SharedMap<AuthorKey, Vec<usize>>,
    /// The closes of each invite.
    closes: SharedMap<usize, Vec<usize>>,
    /// The revocations of a bootstrap secret's key that end each join.
    join_endings: SharedMap<usize, Vec<usize>>,
    /// For each removal, the statements that are neither its ancestors nor its descendants.
    concurrent: BTreeMap<usize, Bits>,
    /// The statements that can retroactively change whether another stands: removals, and the links of every title
    /// given to a key that has issued a succession.
    pivots: BTreeSet<usize>,
    outcome: Outcome,
    /// Number of times that the outcome was computed from scratch.
    evaluations: usize,
}

impl Authority {
    pub(super) fn new(founders: &[AuthorKey]) -> Self {
        let mut authority = Self::default();
        for &key in founders {
            let chain = vec![Holder { key, link: None }];
            authority.add_title(key, Title { chain, right: Right::FOUNDER, level_min: 0, rank: None });
            authority.update_live(key);
        }
        authority
    }

    /// Adds the statement most recently pushed to `graph`.
    pub(super) fn push(&mut self, graph: &Graph, statement: Authorised) {
        let at = self.statements.len();
        let revision = self.revision();
        let act = statement.act.clone();
        self.statements.push(statement);
        if !graph.cites_all(at) {
            // The new statement descends from a removal if it cites the removal or one of its descendants.
            for (removal, concurrent) in &mut self.concurrent {
                let descends = |parent: &usize| parent >= removal && !concurrent.contains(*parent);
                if !graph.parents(at).iter().any(descends) {
                    concurrent.insert(at);
                }
            }
        }
        let removals = match act {
            Act::Close { invite } => Some(self.closes.get_or_default(invite)),
            Act::Revoke { member: key, .. } | Act::Succession { from: key, .. } => {
                Some(self.removals_naming.get_or_default(key))
            }
            _ => None,
        };
        if let Some(removals) = removals {
            removals.push(at);
            self.concurrent.insert(at, graph.closure_bits(&[at]).complement(at));
            self.pivots.insert(at);
        }
        if let Act::Revoke { joins, .. } = &act {
            joins.iter().for_each(|join| self.join_endings.get_or_default(*join).push(at));
        }
        self.give_titles(at, graph.rank(at), act);
        // A removal that cites everything strikes nothing. Unless its key was rotated or it lists joins, it ends no
        // other key's title.
        let keeps_outcome = match &self.statements[at].act {
            Act::Close { .. } => graph.cites_all(at),
            Act::Revoke { member, joins, .. } => {
                graph.cites_all(at) && self.successions_of(*member) == 0 && joins.is_empty()
            }
            _ => self.revision() == revision,
        };
        if keeps_outcome { self.extend(at) } else { self.evaluate() }
    }

    /// Decides a statement that affects no earlier one, and updates the live titles of the key that it names.
    fn extend(&mut self, at: usize) {
        let outcome = std::mem::take(&mut self.outcome);
        self.outcome = strata::decide(self, outcome, [at]);
        match self.statements[at].act {
            Act::Revoke { member, .. } => self.update_live(member),
            Act::Grant { member, .. } | Act::Join { member, .. } => {
                let newest = self.given(member).last().copied().filter(|id| self.is_live(&self.outcome, *id));
                self.live.get_or_default(member).extend(newest);
            }
            _ => {}
        }
    }

    fn update_live(&mut self, key: AuthorKey) {
        let live =
            Vec::from_iter(self.given(key).iter().copied().filter(|id| self.is_live(&self.outcome, *id)));
        if live != self.live(key) {
            self.live.insert(key, live);
        }
    }

    /// Creates the title of a grant or join, or a copy of each supporting title for the new key of a succession.
    fn give_titles(&mut self, at: usize, rank: (u32, StatementId), act: Act) {
        let link = Some(at);
        let rank = Some(rank);
        match act {
            Act::Grant { member: key, right } | Act::Join { member: key, right, .. } => {
                let is_admin = right.role == Role::Admin;
                let level_min = if is_admin { self.level_min(at).saturating_add(1) } else { MEMBER_LEVEL };
                self.add_title(key, Title { chain: vec![Holder { key, link }], right, level_min, rank });
            }
            Act::Succession { from, to } => {
                let links: Vec<usize> = self.links_of(from).collect();
                self.pivots.extend(links);
                for title in self.statements[at].support.clone() {
                    let mut title = Title { rank, ..self.title(title).clone() };
                    title.chain.push(Holder { key: to, link });
                    self.add_title(to, title);
                }
            }
            _ => {}
        }
    }

    fn add_title(&mut self, key: AuthorKey, title: Title) {
        let id = TitleId(self.titles.len());
        if self.successions_of(key) > 0 {
            self.pivots.extend(title.links());
        }
        if title.right.role == Role::Admin {
            self.admins.insert(key, ());
        }
        self.titles.push(title);
        self.given.get_or_default(key).push(id);
    }

    /// Recomputes the outcome and the live titles from scratch.
    fn evaluate(&mut self) {
        self.outcome = strata::decide(self, Outcome::default(), 0..self.statements.len());
        self.given.clone().keys().for_each(|key| self.update_live(key));
        self.evaluations += 1;
    }

    /// A counter that increases unless the new statements affected only the keys and invites that they name.
    pub(super) fn evaluations(&self) -> usize {
        self.evaluations
    }

    /// A counter that increases whenever the set of standing statements may have changed retroactively. Zero until the
    /// first removal.
    pub(super) fn revision(&self) -> usize {
        self.pivots.len()
    }

    pub(super) fn title(&self, id: TitleId) -> &Title {
        &self.titles[id.0]
    }

    pub(super) fn given(&self, key: AuthorKey) -> &[TitleId] {
        self.given.get(&key).map_or(&[], Vec::as_slice)
    }

    pub(super) fn live(&self, key: AuthorKey) -> &[TitleId] {
        self.live.get(&key).map_or(&[], Vec::as_slice)
    }

    /// Every key that was ever given a title, sorted.
    pub(super) fn keys(&self) -> impl Iterator<Item = AuthorKey> {
        self.given.keys()
    }

    /// Like [`Self::keys`], from `first` on.
    pub(super) fn keys_from(&self, first: AuthorKey) -> impl Iterator<Item = AuthorKey> {
        self.given.keys_from(first)
    }

    /// Every key that was ever given a title as an admin, sorted.
    pub(super) fn admin_keys(&self) -> impl Iterator<Item = AuthorKey> {
        self.admins.keys()
    }

    pub(super) fn was_admin(&self, key: AuthorKey) -> bool {
        self.admins.contains_key(&key)
    }

    /// The keys with live titles that differ from those in `other`, sorted. One must be a copy of the other.
    pub(super) fn keys_changed_from(&self, other: &Self) -> impl Iterator<Item = AuthorKey> {
        self.live.unshared(&other.live).filter(|(key, live)| *live != other.live(**key)).map(|(key, _)| *key)
    }

    /// The successions by `key`, standing or not, each with its new key.
    pub(super) fn successors(&self, key: AuthorKey) -> impl Iterator<Item = (usize, AuthorKey)> {
        self.removals_naming(key).filter_map(|at| match self.statements[at].act {
            Act::Succession { to, .. } => Some((at, to)),
            _ => None,
        })
    }

    pub(super) fn stands(&self, at: usize) -> bool {
        self.outcome.links.contains_key(&at) || self.outcome.removals.contains_key(&at)
    }

    /// Returns true if all statements of one of the key's titles stand, even if a removal has ended the title.
    pub(super) fn has_standing_admission(&self, key: AuthorKey) -> bool {
        self.given(key)
            .iter()
            .any(|id| self.title(*id).links().all(|link| self.outcome.links.contains_key(&link)))
    }

    /// Approximate number of struck statements.
    pub(super) fn struck(&self) -> usize {
        self.statements.len().saturating_sub(self.outcome.links.len() + self.outcome.removals.len())
    }

    /// Every removal, standing or not.
    pub(super) fn removals(&self) -> impl ExactSizeIterator<Item = usize> {
        self.concurrent.keys().copied()
    }

    pub(super) fn successions_of(&self, key: AuthorKey) -> usize {
        self.successors(key).count()
    }

    /// Returns true if a standing removal would end this right, were `key` to gain it by a join.
    pub(super) fn bars(&self, key: AuthorKey, right: &Right) -> bool {
        self.removals_naming(key).filter(|at| self.stands(*at)).any(|at| match &self.statements[at].act {
            Act::Revoke { scope, .. } => is_within(right, scope.as_ref()),
            _ => true,
        })
    }

    /// Returns those of `titles` that are live according to the statements in `past`.
    pub(super) fn live_within(&self, titles: &[TitleId], past: &Closure) -> Vec<TitleId> {
        let is_known = |id: &TitleId| self.title(*id).links().all(|link| past.contains(link));
        let mut titles: Vec<TitleId> = titles.iter().copied().filter(is_known).collect();
        if self.removals().any(|removal| past.contains(removal)) {
            let outcome =
                self.outcome_within(titles.iter().flat_map(|title| self.statements_affecting(*title)), past);
            titles.retain(|title| self.is_live(&outcome, *title));
        }
        titles
    }

    /// Returns the titles that support a record by `key` that cites `past`: the most senior few for each right that
    /// `fits` accepts.
    pub(super) fn support(
        &self,
        key: AuthorKey,
        past: &Closure,
        fits: impl Fn(&Right) -> bool,
    ) -> Vec<TitleId> {
        let mut titles = self.live_within(self.given(key), past);
        titles.retain(|id| fits(&self.title(*id).right));
        titles.sort_by_key(|id| (self.title(*id).level_min, self.title(*id).rank));
        let mut counts: BTreeMap<&Right, usize> = BTreeMap::new();
        titles.retain(|id| {
            let count = counts.entry(&self.title(*id).right).or_default();
            *count += 1;
            *count <= SUPPORT_TITLES_MAX
        });
        titles
    }

    /// Returns the titles of an invite's issuer that support a join. Empty if the invite is closed or void in `past`.
    pub(super) fn invite_support(&self, invite: usize, past: &Closure) -> Vec<TitleId> {
        if self.removals().any(|removal| past.contains(removal)) {
            let outcome = self.outcome_within([invite], past);
            if !outcome.links.contains_key(&invite) || self.standing_closes(&outcome, invite).next().is_some()
            {
                return Vec::new();
            }
        }
        self.live_within(&self.statements[invite].support, past)
    }

    /// Evaluates the statements in `past`. The outcome is only guaranteed to be correct for `wanted`, because only the
    /// statements on which those depend are evaluated.
    fn outcome_within(&self, wanted: impl IntoIterator<Item = usize>, past: &Closure) -> Cow<'_, Outcome> {
        if matches!(past, Closure::All) || self.pivots.iter().all(|pivot| past.contains(*pivot)) {
            return Cow::Borrowed(&self.outcome);
        }
        let mut open = Vec::from_iter(wanted);
        let mut relevant = BTreeSet::new();
        while let Some(at) = open.pop() {
            if !past.contains(at) || !relevant.insert(at) {
                continue;
            }
            open.extend(self.statements[at].titles().flat_map(|title| self.statements_affecting(title)));
            match self.statements[at].act {
                Act::Join { invite, .. } => open.push(invite),
                Act::Invite { .. } => open.extend(self.closes_of(at)),
                Act::Succession { from, .. } => open.extend(self.links_of(from)),
                _ => {}
            }
        }
        Cow::Owned(strata::decide(self, Outcome::default(), relevant))
    }

    /// The links of a title, and the revocations and successions that name one of its keys or its join.
    fn statements_affecting(&self, title: TitleId) -> impl Iterator<Item = usize> {
        let title = self.title(title);
        let chain = title.chain.iter().flat_map(|holder| self.removals_naming(holder.key).chain(holder.link));
        chain.chain(self.join_endings(title))
    }

    fn join_endings(&self, title: &Title) -> impl Iterator<Item = usize> {
        title.chain[0].link.and_then(|join| self.join_endings.get(&join)).into_iter().flatten().copied()
    }

    /// The statements that gave `key` a title.
    pub(super) fn links_of(&self, key: AuthorKey) -> impl Iterator<Item = usize> {
        self.given(key).iter().filter_map(|title| self.title(*title).links().next_back())
    }

    fn removals_naming(&self, key: AuthorKey) -> impl Iterator<Item = usize> {
        self.removals_naming.get(&key).into_iter().flatten().copied()
    }

    fn closes_of(&self, invite: usize) -> impl Iterator<Item = usize> {
        self.closes.get(&invite).into_iter().flatten().copied()
    }

    /// The first level at which a statement can stand.
    fn level_min(&self, at: usize) -> Level {
        let lowest =
            |titles: &[TitleId]| titles.iter().map(|id| self.title(*id).level_min).min().unwrap_or(0);
        let Authorised { act, support } = &self.statements[at];
        match act {
            Act::Succession { .. } => 0,
            Act::Join { right, .. } if right.role < Role::Admin => MEMBER_LEVEL,
            Act::Join { witness, .. } => lowest(support).max(lowest(witness)),
            _ => lowest(support),
        }
    }

    /// Returns true if either statement is in the causal past of the other.
    fn is_ordered(&self, removal: usize, other: usize) -> bool {
        other != removal
            && self.concurrent.get(&removal).is_some_and(|concurrent| !concurrent.contains(other))
    }

    fn is_live(&self, outcome: &Outcome, id: TitleId) -> bool {
        let title = self.title(id);
        title.links().all(|link| outcome.links.contains_key(&link))
            && self.removals_ending(outcome, title).next().is_none()
    }

    /// The standing removals that end a title.
    fn removals_ending(&self, outcome: &Outcome, title: &Title) -> impl Iterator<Item = usize> {
        let acting_level = outcome.acting_level(title);
        self.applicable_removals(title).filter(move |removal| {
            outcome.removals.get(removal).is_some_and(|level| self.outranks(*removal, *level, acting_level))
        })
    }

    /// The revocations and successions that can end a title, ignoring seniority and whether they stand (rule 2).
    fn applicable_removals(&self, title: &Title) -> impl Iterator<Item = usize> {
        let by_key = title.chain.iter().flat_map(move |holder| {
            self.removals_naming(holder.key).filter(move |&removal| {
                // A link that has the removal in its past readmits the key, unless the link is a join.
                let readmits = |link: usize| {
                    let is_join = matches!(self.statements[link].act, Act::Join { .. });
                    !is_join && link > removal && self.is_ordered(removal, link)
                };
                let applies = match &self.statements[removal].act {
                    Act::Revoke { scope, .. } => is_within(&title.right, scope.as_ref()),
                    // A succession ends the old key's titles, but not the copies that it passes on.
                    _ => title.links().all(|link| link != removal),
                };
                applies && !holder.link.is_some_and(readmits)
            })
        });
        by_key.chain(self.join_endings(title))
    }

    /// Returns true if a removal decided at `level` is senior enough to end a title whose holder acts at `acting_level`. A
    /// succession always is.
    fn outranks(&self, removal: usize, level: Level, acting_level: Level) -> bool {
        level <= acting_level || matches!(self.statements[removal].act, Act::Succession { .. })
    }

    /// The standing closes that end an invite.
    fn standing_closes(&self, outcome: &Outcome, invite: usize) -> impl Iterator<Item = usize> {
        self.closes_of(invite).filter(move |close| {
            outcome.removals.get(close).is_some_and(|level| self.may_close(outcome, *level, invite))
        })
    }

    /// Returns true if a close decided at `level` is senior enough. Only admin invites require seniority.
    fn may_close(&self, outcome: &Outcome, level: Level, invite: usize) -> bool {
        !matches!(self.statements[invite].act, Act::Invite { role: Role::Admin })
            || outcome.links.get(&invite).is_some_and(|invited| level <= *invited)
    }
}

impl Outcome {
    /// The level at which a title's holder acts.
    fn acting_level(&self, title: &Title) -> Level {
        match title.chain[0].link {
            _ if title.right.role < Role::Admin => MEMBER_LEVEL,
            None => 0,
            Some(link) => self.links.get(&link).map_or(MEMBER_LEVEL, |level| level.saturating_add(1)),
        }
    }
}

/// Returns true if `right` lies entirely within a revocation's `scope`.
fn is_within(right: &Right, scope: Option<&Prefix>) -> bool {
    scope
        .is_none_or(|scope| right.prefix.as_ref().is_some_and(|own| own.as_str().starts_with(scope.as_str())))
}
