//! Resolves concurrent removals in order of seniority (rule 4 of `docs/internals/charter-rules.md`).
//!
//! A statement stands if the statements that gave its issuer the right stand, and the concurrent removals that would
//! end that right do not. Evaluation goes by level. Each level decides what it can, breaks a dependency cycle if it is
//! stuck, and repeats. A statement that does not stand at one level is tried again at the next.
//!
//! For example, if a founder and an admin that it appointed revoke each other concurrently, the founder's revocation
//! stands at level 0 and strikes the other. If two founders do so, each revocation depends on the other, and both
//! stand.
//!
//! Members that are not admins act at the last level, `MEMBER_LEVEL`.
//!
//! An `Outcome` maps each standing statement to the level at which it was decided: in `removals` if it removes rights,
//! and in `links` for any other effect. Its `depth` is one past the highest admin level at which anything stands.

use std::collections::{BTreeMap, BTreeSet};

use super::{Act, Authority, Level, MEMBER_LEVEL, Outcome, TitleId};
use crate::charter::Role;

/// Evaluates `statements` and adds them to `outcome`. They must not affect any statement that is already decided.
pub(super) fn decide(
    authority: &Authority,
    mut outcome: Outcome,
    statements: impl IntoIterator<Item = usize>,
) -> Outcome {
    // A statement waits in `later` for the first level at which it can stand, and then in `pending` until it does.
    let mut later: BTreeSet<(Level, usize)> =
        statements.into_iter().map(|at| (authority.level_min(at), at)).collect();
    let mut level = later.first().map_or(MEMBER_LEVEL, |(level_min, _)| *level_min);
    let mut pending = Vec::new();
    loop {
        // No admin acts beyond `depth`, so skip to the last level.
        if level > outcome.depth {
            level = MEMBER_LEVEL;
        }
        while later.first().is_some_and(|(level_min, _)| *level_min <= level) {
            pending.extend(later.pop_first().map(|(_, at)| at));
        }
        let facets =
            |&at: &usize| Facet::of(&authority.statements[at].act).iter().map(move |facet| (at, *facet));
        let open = pending.iter().flat_map(facets).collect();
        Stratum { authority, level, outcome: &mut outcome, open }.decide();
        pending.retain(|at| !outcome.links.contains_key(at) && !outcome.removals.contains_key(at));
        if level == MEMBER_LEVEL || (pending.is_empty() && later.is_empty()) {
            return outcome;
        }
        level += 1;
    }
}

/// One effect of a statement: removing rights or granting them. A succession has both, and in a cycle its removal can
/// stand alone.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Facet {
    Removes,
    Gives,
}

impl Facet {
    fn of(act: &Act) -> &'static [Self] {
        match act {
            Act::Succession { .. } => &[Self::Removes, Self::Gives],
            Act::Revoke { .. } | Act::Close { .. } => &[Self::Removes],
            _ => &[Self::Gives],
        }
    }
}

/// One facet of the statement at a position, to be decided as standing or not.
type Question = (usize, Facet);
type Edges = BTreeMap<Question, Vec<Question>>;

/// A result in three-valued logic.
enum Answer {
    Yes,
    No,
    /// Undecided until these are decided.
    DependsOn(Vec<Question>),
}

impl Answer {
    fn all(answers: impl IntoIterator<Item = Self>) -> Self {
        Self::any(answers.into_iter().map(Self::negated)).negated()
    }

    fn any(answers: impl IntoIterator<Item = Self>) -> Self {
        let mut waits = Vec::new();
        for answer in answers {
            match answer {
                Self::Yes => return Self::Yes,
                Self::No => {}
                Self::DependsOn(on) => waits.extend(on),
            }
        }
        if waits.is_empty() { Self::No } else { Self::DependsOn(waits) }
    }

    fn negated(self) -> Self {
        match self {
            Self::Yes => Self::No,
            Self::No => Self::Yes,
            waits => waits,
        }
    }
}

/// The evaluation of one level.
struct Stratum<'a> {
    authority: &'a Authority,
    level: Level,
    outcome: &'a mut Outcome,
    /// The facets that are not yet decided on this level.
    open: BTreeSet<Question>,
}

impl Stratum<'_> {
    fn decide(mut self) {
        while !self.open.is_empty() {
            let before = self.open.len();
            let mut waits = Edges::new();
            for question in self.open.clone() {
                match self.answer(question.0) {
                    Answer::Yes => self.mark_standing(question),
                    Answer::No => drop(self.open.remove(&question)),
                    Answer::DependsOn(on) => drop(waits.insert(question, on)),
                }
            }
            // Every open facet waits for another. Only a cycle that waits for nothing outside itself may be broken,
            // because its result can still decide the others.
            if self.open.len() == before {
                self.break_cycle(&sink_component(&waits));
            }
        }
    }

    /// Breaks a dependency cycle. All its removals stand, and a cycle without removals grants nothing.
    fn break_cycle(&mut self, cycle: &BTreeSet<Question>) {
        let mut removals = cycle.iter().filter(|(_, facet)| *facet == Facet::Removes).peekable();
        if removals.peek().is_none() {
            self.open.retain(|question| !cycle.contains(question));
        }
        removals.for_each(|removal| self.mark_standing(*removal));
    }

    fn mark_standing(&mut self, (at, facet): Question) {
        self.open.remove(&(at, facet));
        match facet {
            Facet::Removes => drop(self.outcome.removals.insert(at, self.level)),
            Facet::Gives => self.outcome.links.insert(at, self.level),
        }
        if self.level != MEMBER_LEVEL {
            self.outcome.depth = self.outcome.depth.max(self.level + 1);
        }
    }

    /// Checks whether the statement `at` stands on this level (rule 3).
    fn answer(&self, at: usize) -> Answer {
        let statement = &self.authority.statements[at];
        let any_holds =
            |titles: &[TitleId]| Answer::any(titles.iter().map(|title| self.supports(*title, at)));
        let Act::Join { invite, witness, .. } = &statement.act else { return any_holds(&statement.support) };
        // A join needs its invite, a title of the invite's issuer (its support) and one of its witness. A concurrent
        // close strikes it, but for an admin invite only one from the invite's level or a more senior one.
        let closes = self.authority.closes_of(*invite);
        let closes =
            closes.filter(|close| self.authority.may_close(self.outcome, self.level_of(*close), *invite));
        Answer::all([
            self.stands((*invite, Facet::Gives)),
            any_holds(&statement.support),
            any_holds(witness),
            self.survives(at, closes),
        ])
    }

    /// Checks whether a title supports the statement `at` on this level: its holder acts on this level or a lower one,
    /// its links stand, and no standing removal concurrent with `at` ends it.
    fn supports(&self, title: TitleId, at: usize) -> Answer {
        let title = self.authority.title(title);
        let acting_level = self.outcome.acting_level(title);
        let acts_here = if acting_level > self.level { self.retires_here(at) } else { Answer::Yes };
        if matches!(acts_here, Answer::No) {
            return Answer::No;
        }
        let applicable_removals = self.authority.applicable_removals(title);
        let applicable_removals = applicable_removals
            .filter(|removal| self.authority.outranks(*removal, self.level_of(*removal), acting_level));
        let links = title.links().map(|link| self.stands((link, Facet::Gives)));
        Answer::all(links.chain([acts_here, self.survives(at, applicable_removals)]))
    }

    /// Checks whether `at` is a succession whose old key acts on this level through a concurrently granted right.
    ///
    /// A succession ends every title of its old key, so it is decided at the first level where that key acts. Otherwise
    /// the key's statements under the more senior right would stand before the succession could strike them.
    fn retires_here(&self, at: usize) -> Answer {
        let Act::Succession { from, .. } = self.authority.statements[at].act else { return Answer::No };
        Answer::any(self.authority.links_of(from).map(|link| {
            let is_senior = self.outcome.links.get(&link).is_some_and(|level| *level < self.level);
            match &self.authority.statements[link].act {
                Act::Grant { right, .. } | Act::Join { right, .. }
                    if right.role == Role::Admin && is_senior =>
                {
                    Answer::Yes
                }
                Act::Succession { .. } => self.stands((link, Facet::Gives)),
                _ => Answer::No,
            }
        }))
    }

    /// Checks that no standing removal in `removals` strikes the statement `at`.
    fn survives(&self, at: usize, removals: impl Iterator<Item = usize>) -> Answer {
        // A removal strikes only concurrent statements. Two are ordered if either is in the causal past of the other.
        let striking = removals.filter(|removal| *removal != at && !self.authority.is_ordered(*removal, at));
        Answer::any(striking.map(|removal| self.stands((removal, Facet::Removes)))).negated()
    }

    /// The level at which a removal stands, or the current level if it does not stand yet.
    fn level_of(&self, removal: usize) -> Level {
        self.outcome.removals.get(&removal).copied().unwrap_or(self.level)
    }

    fn stands(&self, (at, facet): Question) -> Answer {
        let decided = match facet {
            Facet::Removes => self.outcome.removals.get(&at),
            Facet::Gives => self.outcome.links.get(&at),
        };
        // An outcome that is being extended already contains decisions of higher levels, which do not count yet.
        if decided.is_some_and(|level| *level <= self.level) {
            Answer::Yes
        } else if self.open.contains(&(at, facet)) {
            Answer::DependsOn(vec![(at, facet)])
        } else {
            Answer::No
        }
    }
}

/// Returns a strongly connected component with no outgoing edges.
fn sink_component(waits: &Edges) -> BTreeSet<Question> {
    let mut awaited_by = Edges::new();
    for (question, on) in waits {
        on.iter().for_each(|other| awaited_by.entry(*other).or_default().push(*question));
    }
    // The last root of a search along reversed edges lies in such a component, as in Kosaraju's algorithm.
    let mut seen = BTreeSet::new();
    let mut root = None;
    for question in waits.keys() {
        if !seen.contains(question) {
            root = Some(*question);
            visit(&awaited_by, *question, &mut seen);
        }
    }
    let mut cycle = BTreeSet::new();
    if let Some(root) = root {
        visit(waits, root, &mut cycle);
    }
    cycle
}

fn visit(edges: &Edges, from: Question, seen: &mut BTreeSet<Question>) {
    let mut open = vec![from];
    while let Some(question) = open.pop() {
        if seen.insert(question) {
            open.extend(edges.get(&question).into_iter().flatten());
        }
    }
}
