//! Defines a search space of the charter model checker, called a *family*, and generates its histories.
//!
//! A family has a shared initial history, the moves allowed after it, and bounds on their number.
//!
//! A *history* is every statement, change and fork proof signed in one space. A *move* adds one statement or change,
//! and is tried from every past that its author could have. An honest revocation is tried twice: accepting every
//! statement that its issuer knows, and with *distrust*, which omits those of the revoked key and all that cite them.
//! `casts.rs` lists the families.

use super::behaviour::{authorised, closed_sets, floor, honest_change, honest_statement, hostile_changes};
use super::records::{Change, Document, Effect, History, Key, Kind, Known, Prefix, Record, Role, Statement};
use super::set::Set;
use std::collections::BTreeSet;

/// The kind of an edit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edit {
    /// Adds one to the counter.
    Count,
    /// Writes the register.
    Put,
    /// Deletes the document.
    Delete,
}

impl Edit {
    fn effect(self, name: usize) -> Effect {
        match self {
            Self::Count => Effect { increments: Set::one(name), ..Effect::default() },
            Self::Put => Effect { put: Some(name), ..Effect::default() },
            Self::Delete => Effect { deletes: true, ..Effect::default() },
        }
    }
}

/// An action that a participant may take at any time.
#[derive(Clone, Debug)]
pub enum Move {
    /// An honest author edits its view of a document.
    Write(Key, Document, Edit),
    /// A hostile author signs any well-formed change.
    Forge(Key, Document, Edit),
    /// An honest admin or member issues a statement.
    Issue(Key, Kind),
    /// A hostile admin or member issues a statement from any past, accepting everything it cites or nothing.
    Plot(Key, Kind),
    /// A key joins by any invite with this witness.
    Join(Key, Key),
}

/// An initial history, the moves allowed after it, and the bounds of the search.
#[derive(Clone, Debug)]
pub struct Family {
    /// The name used in messages.
    pub name: &'static str,
    /// The initial history.
    pub start: History,
    /// The records that every node holds.
    pub common: Known,
    /// Maximum number of records to add.
    pub depth: usize,
    /// Maximum number of statements to add.
    pub statements_max: usize,
    /// Maximum number of changes to add.
    pub changes_max: usize,
    /// The allowed moves.
    pub moves: Vec<Move>,
    /// Interchangeable keys: permutations under which the start and the moves are the same.
    pub permutations: Vec<Vec<Key>>,
    /// The honest keys.
    pub honest: Set,
    /// True if hostile authors also sign unauthorised records.
    pub unauthorised: bool,
    /// True if the search re-issues lost edits.
    pub recovers: bool,
    /// The two nodes that re-issue, each as the sequence of keys it has used.
    pub recovering: [Vec<Key>; 2],
}

impl Family {
    /// Creates a family with no moves. Its initial history is a chain of `grants` by the founder, key 0.
    #[must_use]
    pub fn new(name: &'static str, grants: &[(Key, Role)]) -> Self {
        let mut start = History { founders: Set::one(0), ..History::default() };
        for &(to, role) in grants {
            let past = Set::below(start.statements.len());
            start.add_statement(Statement {
                issuer: 0,
                past,
                kind: Kind::Grant { to, role, prefix: Prefix::All },
                time: 0,
            });
        }
        let common = start.all();
        Self {
            name,
            start,
            common,
            depth: 0,
            statements_max: 0,
            changes_max: 0,
            moves: Vec::new(),
            permutations: vec![Vec::new()],
            honest: Set::below(3),
            unauthorised: false,
            recovers: false,
            recovering: [vec![1], vec![2]],
        }
    }

    /// Appends a change to the initial history. It depends on all earlier changes, and every node holds it.
    ///
    /// # Panics
    ///
    /// If the initial history does not authorise the author.
    #[must_use]
    pub fn with_change(mut self, author: Key, edit: Edit) -> Self {
        let effect = edit.effect(self.start.changes.len());
        let made = honest_change(&self.start, &self.start.all(), author, 0, effect);
        self.start.add_change(made.expect("the start grants its writers their right"));
        self.common = self.start.all();
        self
    }

    /// Appends a statement to the initial history. Every node holds it.
    ///
    /// # Panics
    ///
    /// If the initial history does not authorise the issuer.
    #[must_use]
    pub fn with_statement(mut self, issuer: Key, kind: Kind) -> Self {
        let made = honest_statement(&self.start, &self.start.all(), issuer, kind);
        self.start.add_statement(made.expect("the start grants its admins their right"));
        self.common = self.start.all();
        self
    }

    /// Every extension of `history` by one record, paired with that record.
    #[must_use]
    pub fn extend(&self, history: &History) -> Vec<(History, Record)> {
        let statements_left = history.statements.len() < self.start.statements.len() + self.statements_max;
        let changes_left = history.changes.len() < self.start.changes.len() + self.changes_max;
        let mut extended = Vec::new();
        for next in &self.moves {
            match next {
                Move::Write(..) | Move::Forge(..) if changes_left => {
                    for change in self.changes(history, next) {
                        let mut longer = history.clone();
                        let id = longer.add_change(change);
                        extended.push((longer, Record::Change(id)));
                    }
                }
                Move::Issue(..) | Move::Plot(..) | Move::Join(..) if statements_left => {
                    for statement in self.statements(history, next) {
                        let mut longer = history.clone();
                        let id = longer.add_statement(statement);
                        extended.push((longer, Record::Statement(id)));
                    }
                }
                _ => {}
            }
        }
        extended
    }

    fn changes(&self, history: &History, next: &Move) -> BTreeSet<Change> {
        let name = history.changes.len();
        match *next {
            Move::Write(author, document, edit) => {
                let held = closed_sets(history, floor(history, self.common, author));
                let made = held
                    .iter()
                    .filter_map(|known| honest_change(history, known, author, document, edit.effect(name)));
                made.collect()
            }
            Move::Forge(author, document, edit) => {
                hostile_changes(history, self.common, author, document, edit.effect(name), self.unauthorised)
                    .into_iter()
                    .collect()
            }
            _ => BTreeSet::new(),
        }
    }

    fn statements(&self, history: &History, next: &Move) -> BTreeSet<Statement> {
        match *next {
            Move::Issue(issuer, ref kind) => self.issued(history, issuer, kind),
            Move::Plot(issuer, ref kind) => self.plotted(history, issuer, kind),
            Move::Join(joiner, witness) => self.joined(history, joiner, witness),
            _ => BTreeSet::new(),
        }
    }

    fn issued(&self, history: &History, issuer: Key, kind: &Kind) -> BTreeSet<Statement> {
        let mut made = BTreeSet::new();
        for known in closed_sets(history, floor(history, self.common, issuer)) {
            for kind in self.expand_invites(history, kind) {
                let statement = honest_statement(history, &known, issuer, kind);
                made.extend(statement.into_iter().flat_map(|made| with_distrust(history, made)));
            }
        }
        made
    }

    fn plotted(&self, history: &History, issuer: Key, kind: &Kind) -> BTreeSet<Statement> {
        let mut made = BTreeSet::new();
        for past in self.statement_pasts(history) {
            let kinds = self.expand_invites(history, kind);
            for kind in kinds.iter().flat_map(|kind| plots(kind, past, self.start.all().changes)) {
                let statement = Statement { issuer, past, kind, time: 0 };
                let inert = self.unauthorised.then(|| statement.clone());
                made.extend(authorised(history, statement).or(inert));
            }
        }
        made
    }

    fn joined(&self, history: &History, joiner: Key, witness: Key) -> BTreeSet<Statement> {
        let mut made = BTreeSet::new();
        for past in self.statement_pasts(history) {
            for kind in self.expand_invites(history, &Kind::Join { invite: 0, witness }) {
                let join = Statement { issuer: joiner, past, kind, time: 0 };
                let known = Known { statements: past, ..Known::default() };
                if !self.honest.contains(witness) || self.would_witness(history, &known, &join) {
                    made.extend(authorised(history, join));
                }
            }
        }
        made
    }

    /// Returns true if an honest witness would admit the join: the known joins are below the limit, and the key is not
    /// revoked.
    fn would_witness(&self, history: &History, known: &Known, join: &Statement) -> bool {
        let Kind::Join { invite, witness } = join.kind else {
            return false;
        };
        let Kind::Invite { uses, .. } = history.statements[invite].kind else {
            return false;
        };
        let witnessed_before = floor(history, self.common, witness).statements.is_subset(known.statements);
        let joiners: Set = known
            .statements
            .iter()
            .filter(
                |&id| matches!(history.statements[id].kind, Kind::Join { invite: of, .. } if of == invite),
            )
            .map(|id| history.statements[id].issuer)
            .collect();
        let removed = known
            .statements
            .iter()
            .any(|id| matches!(history.statements[id].kind, Kind::Revoke { of, .. } if of == join.issuer));
        witnessed_before && joiners.without(join.issuer).len() < uses && !removed
    }

    /// Every closed set of statements that contains the common ones.
    fn statement_pasts(&self, history: &History) -> Vec<Set> {
        let statements = History { changes: Vec::new(), proofs: Vec::new(), ..history.clone() };
        let floor = Known { statements: self.common.statements, ..Known::default() };
        closed_sets(&statements, floor).into_iter().map(|known| known.statements).collect()
    }

    /// Expands a join or close into one for each invite. Other kinds are returned unchanged.
    fn expand_invites(&self, history: &History, kind: &Kind) -> Vec<Kind> {
        let invites = (0..history.statements.len())
            .filter(|&id| matches!(history.statements[id].kind, Kind::Invite { .. }));
        match *kind {
            Kind::Join { witness, .. } => invites.map(|invite| Kind::Join { invite, witness }).collect(),
            Kind::Close { accepts, .. } => invites.map(|invite| Kind::Close { invite, accepts }).collect(),
            ref kind => vec![kind.clone()],
        }
    }
}

/// Returns the statement and, for a revocation, a variant that accepts none of the revoked key's statements.
fn with_distrust(history: &History, statement: Statement) -> Vec<Statement> {
    let Kind::Revoke { of, scope, accepts, frontier } = statement.kind else {
        return vec![statement];
    };
    let by = |id: usize| history.statements[id].issuer == of;
    let untouched = |&id: &usize| !by(id) && !history.statements[id].past.iter().any(by);
    let accepts = accepts.iter().filter(untouched).collect();
    vec![Statement { kind: Kind::Revoke { of, scope, accepts, frontier }, ..statement.clone() }, statement]
}

/// The variants that a hostile issuer may sign: accepting its whole past and all common changes, or nothing.
fn plots(kind: &Kind, past: Set, common: Set) -> Vec<Kind> {
    match *kind {
        Kind::Revoke { of, scope, .. } => vec![
            Kind::Revoke { of, scope, accepts: past, frontier: common },
            Kind::Revoke { of, scope, accepts: Set::EMPTY, frontier: Set::EMPTY },
        ],
        Kind::Succession { to, .. } => vec![Kind::Succession { to, accepts: past, frontier: common }],
        Kind::Close { invite, .. } => {
            vec![Kind::Close { invite, accepts: past }, Kind::Close { invite, accepts: Set::EMPTY }]
        }
        ref kind => vec![kind.clone()],
    }
}
