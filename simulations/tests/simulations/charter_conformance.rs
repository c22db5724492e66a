//! Differential test of the production charter against the model, on random histories and arrival orders.

use std::collections::BTreeMap;

use starling_charter_model::charter::Charter;
use starling_charter_model::clean;
use starling_charter_model::records::{Change, Effect, History, Kind, Prefix, Role, Statement};
use starling_charter_model::rules::Rules;
use starling_charter_model::set::Set;
use starling_crdt::base::id::{Actor, ChangeHash, DocumentName, StatementId};
use starling_crdt::base::identity::Identity;
use starling_crdt::base::time::WallTime;
use starling_crdt::charter::{self as real, Inserted, StatementBody, VerifiedStatement};
use starling_crdt::history::ItemKey;

use crate::charter_model_random::Dice;

const KEYS: usize = 8;
const STATEMENTS: usize = 20;
const ROLES: [(Role, real::Role); 3] = [
    (Role::Reader, real::Role::Reader),
    (Role::Writer, real::Role::Writer),
    (Role::Admin, real::Role::Admin),
];

/// One history, in both the model's and the production representation.
struct Twin {
    dice: Dice,
    /// The last key is the secret of every invite.
    keys: Vec<Identity>,
    history: History,
    charter: real::Charter,
    /// For each statement of the model: the parts of its frontier, then itself.
    signed: Vec<Vec<VerifiedStatement>>,
}

fn name(document: usize) -> DocumentName {
    DocumentName::new(format!("d{document}")).unwrap()
}

fn prefix(prefix: Prefix) -> Option<real::Prefix> {
    let Prefix::Only(document) = prefix else { return None };
    Some(real::Prefix::new(name(document).as_str()).unwrap())
}

fn actor(change: usize) -> Actor {
    Actor([change as u8; 16])
}

impl Twin {
    fn new(seed: u64) -> Self {
        let keys: Vec<Identity> = (0..=KEYS).map(|key| Identity::from_seed(&[key as u8; 32])).collect();
        let founders = Set::below(1 + seed as usize % 3);
        let founding = founders.iter().map(|key| keys[key].key()).collect();
        let genesis = real::Genesis::new(real::Label::new("twin").unwrap(), WallTime(0), [0; 16], founding);
        let history = History { founders, ..History::default() };
        let charter = real::Charter::new(genesis.unwrap());
        Self { dice: Dice(seed), keys, history, charter, signed: Vec::new() }
    }

    fn id(&self, statement: usize) -> StatementId {
        self.signed[statement].last().unwrap().id()
    }

    fn tips(&self, past: Set) -> Vec<StatementId> {
        past.iter().map(|statement| self.id(statement)).collect()
    }

    fn random_past(&mut self) -> Set {
        let count = self.signed.len();
        let percent = [15, 50, 100][self.dice.below(3)];
        let cited = (0..count).filter(|id| *id < 3 || self.dice.below(100) < percent);
        cited.fold(Set::EMPTY, |past, id| past.union(self.history.statements[id].past).with(id))
    }

    fn random_kind(&mut self, past: Set) -> Kind {
        let dice = &mut self.dice;
        let other = dice.below(KEYS);
        let prefix = if dice.below(5) == 0 { Prefix::Only(dice.below(2)) } else { Prefix::All };
        let role = ROLES[dice.below(5).min(2)].0;
        let frontier = (0..self.history.changes.len()).filter(|_| dice.below(2) == 0).collect();
        let is_invite = |id: &usize| matches!(self.history.statements[*id].kind, Kind::Invite { .. });
        let invite = past.iter().filter(is_invite).max_by_key(|_| dice.below(100));
        match (dice.below(if past.len() < 3 { 3 } else { 12 }), invite) {
            (0..=1, _) => Kind::Grant { to: other, role, prefix },
            (3..=5, _) => Kind::Revoke { of: other, scope: prefix, accepts: past, frontier },
            (6..=7, _) => Kind::Succession { to: other, accepts: past, frontier },
            (8, Some(invite)) => Kind::Close { invite, accepts: past },
            (9.., Some(invite)) => Kind::Join { invite, witness: other },
            _ => Kind::Invite { role, prefix, uses: KEYS },
        }
    }

    fn sign(&self, statement: &Statement) -> Vec<VerifiedStatement> {
        let space = self.charter.space();
        let secret = &self.keys[KEYS];
        let subject = &self.keys[statement.issuer];
        let issuer =
            if let Kind::Join { witness, .. } = statement.kind { &self.keys[witness] } else { subject };
        let time = WallTime(statement.time as i64);
        let mut drafts = real::Drafts::new(space, issuer.key(), self.tips(statement.past), time);
        let accept = |id: usize| {
            real::Accepted::new(&name(self.history.changes[id].document), actor(id), 1, ChangeHash([0; 32]))
        };
        match statement.kind {
            Kind::Grant { to, role, prefix: on } => {
                let member = self.keys[to].key();
                let role = ROLES[role as usize].1;
                drafts.push(StatementBody::Grant(real::Grant {
                    member,
                    role,
                    prefix: prefix(on),
                    name: None,
                }))
            }
            Kind::Invite { role, prefix: on, .. } => {
                let invite_key = secret.key();
                let role = ROLES[role as usize].1;
                let prefix = prefix(on);
                drafts.push(StatementBody::Invite(real::Invite {
                    invite_key,
                    role,
                    prefix,
                    uses: None,
                    expires: None,
                }))
            }
            Kind::Close { invite, .. } => {
                drafts.push(StatementBody::CloseInvite(real::CloseInvite { invite: self.id(invite) }))
            }
            Kind::Join { invite, .. } => {
                let invite = self.id(invite);
                let invite_key = secret.key();
                let member = subject.key();
                let name = real::Label::new("joiner").unwrap();
                let signable = real::Join::signable(space, invite, invite_key, member, &name);
                let invite_signature = secret.sign(&signable);
                let member_signature = subject.sign(&signable);
                let join =
                    real::Join { invite, invite_key, member, name, invite_signature, member_signature };
                drafts.push(StatementBody::Join(join))
            }
            Kind::Revoke { of, scope, frontier, .. } => {
                let frontier = drafts.frontier(frontier.iter().map(accept).collect());
                drafts.push(StatementBody::Revoke(real::Revoke {
                    member: self.keys[of].key(),
                    scope: prefix(scope),
                    frontier,
                }))
            }
            Kind::Succession { to, frontier, .. } => {
                let frontier = drafts.frontier(frontier.iter().map(accept).collect());
                drafts.push(StatementBody::Succession(real::Succession {
                    successor: self.keys[to].key(),
                    frontier,
                }))
            }
            Kind::Clear { .. } => unreachable!("nodes have no clearing"),
        };
        drafts.finish().into_iter().map(|draft| draft.sign(issuer).unwrap()).collect()
    }

    /// Tries a random statement. Both sides must agree on whether it is authorised.
    fn try_statement(&mut self, time: usize) {
        let past = self.random_past();
        let statement = Statement { issuer: self.dice.below(KEYS), past, kind: self.random_kind(past), time };
        let signed = self.sign(&statement);
        let id = self.history.add_statement(statement);
        let support = Charter::new(&self.history, Rules::INTENDED).support(id);
        let expected =
            !support.own.is_empty() && support.witness.as_ref().is_none_or(|titles| !titles.is_empty());
        for statement in &signed {
            assert!(matches!(self.charter.insert(statement.clone()), Ok(Inserted::New { .. })));
        }
        let found = self.charter.statement(signed.last().unwrap().id()).is_some();
        assert_eq!(found, expected, "authorisation of {id} in {:#?}", self.history.statements);
        if expected {
            self.signed.push(signed);
            self.add_change();
            self.add_change();
        } else {
            self.history.statements.pop();
        }
    }

    fn add_change(&mut self) {
        let change = Change {
            author: self.dice.below(KEYS),
            actor: self.history.changes.len(),
            cites: self.random_past(),
            document: self.dice.below(2),
            sequence: 1,
            past: Set::EMPTY,
            answers: Set::EMPTY,
            gives_up: Set::EMPTY,
            effect: Effect::default(),
            time: 0,
        };
        self.history.add_change(change);
    }

    fn compare(
        &self,
        model: &Charter<'_>,
        node: &real::Charter,
        known: Set,
        seen: &mut BTreeMap<&str, usize>,
    ) {
        let verdict = model.evaluate(known);
        let history = &self.history.statements;
        let mut count = |what, happened| *seen.entry(what).or_default() += usize::from(happened);
        for id in known.iter() {
            let stands = verdict.links.union(verdict.removals).contains(id);
            assert_eq!(node.stands(self.id(id)), stands, "statement {id} of {known:?} in {history:#?}");
            match history[id].kind {
                Kind::Revoke { .. } => count("struck revocation", !stands),
                Kind::Join { .. } => count("struck join", !stands),
                Kind::Succession { .. } => {
                    count("succession in a cycle", stands && !verdict.links.contains(id))
                }
                _ => {}
            }
        }
        for (key, identity) in self.keys[..KEYS].iter().enumerate() {
            let rights = node.rights_of(identity.key());
            for (role, real_role) in ROLES {
                for on in [Prefix::All, Prefix::Only(0), Prefix::Only(1)] {
                    let may = real::covers(&rights, real_role, prefix(on).as_ref());
                    assert_eq!(may, verdict.may(key, role, on), "key {key} by {known:?} in {history:#?}");
                }
            }
        }
        for (id, change) in self.history.changes.iter().enumerate() {
            let author = self.keys[change.author].key();
            let tips = self.tips(change.cites);
            let name = name(change.document);
            let Ok(rights) = node.rights_at(author, &tips) else { continue };
            let has_right = rights.iter().any(|right| right.allows(real::Role::Writer, &name));
            assert_eq!(has_right, clean::has_right(model, &verdict, id), "{change:?} in {history:#?}");
            let cutoff =
                node.cutoff(&node.warrant(author, &tips).unwrap(), &name, ItemKey::of(&name, actor(id)));
            let stands = has_right && cutoff.is_none_or(|cutoff| cutoff.seq > 0);
            assert_eq!(stands, clean::stands(model, &verdict, id), "{change:?} by {known:?} in {history:#?}");
            count("accepted change", stands && cutoff.is_some());
            count("late change", has_right && !stands);
        }
    }
}

/// `CHARTER_SEEDS` sets the number of histories.
#[test]
fn nodes_decide_statements_rights_and_changes_as_the_model_does() {
    let seeds = std::env::var("CHARTER_SEEDS").map_or(60, |seeds| seeds.parse().unwrap());
    let mut seen = BTreeMap::new();
    for seed in 0..seeds {
        let mut twin = Twin::new(seed);
        for time in 0..100 {
            if twin.signed.len() < STATEMENTS {
                twin.try_statement(time);
            }
        }
        let model = Charter::new(&twin.history, Rules::INTENDED);
        let mut node = real::Charter::new(twin.charter.genesis().clone());
        let mut known = Set::EMPTY;
        let all = twin.history.all().statements;
        let mut dice = Dice(seed);
        twin.compare(&model, &twin.charter, all, &mut seen);
        while known != all {
            let ready =
                all.minus(known).iter().filter(|id| twin.history.statements[*id].past.is_subset(known));
            let next = ready.max_by_key(|_| dice.below(1_000)).unwrap();
            for statement in twin.signed[next].iter().rev() {
                node.insert(VerifiedStatement::from_bytes(&statement.to_bytes()).unwrap()).unwrap();
            }
            known = known.with(next);
            twin.compare(&model, &node, known, &mut seen);
        }
    }
    assert!(
        seen.len() == 5 && seen.values().all(|count| *count > 20),
        "the generator misses cases: {seen:?}"
    );
}
