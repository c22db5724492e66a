//! The charter model's properties about membership alone: the outcomes that removals and joins must have.
//!
//! Each property takes one evaluated set of records and describes the first violation, in which `s3` means statement 3.
//! Removals that strike each other in a cycle all stand. An *overrun* is an invite that admitted more keys than it
//! allows.
//!
//! A title's `line` is the chain of keys that have held it.

use super::charter::MEMBER_LEVEL;
use super::properties::Evaluated;
use super::records::{Key, Kind, Known, Prefix, Record, Role, StatementId};
use super::set::Set;
use super::work::admissions;

/// An authorised removal is voided only by a standing removal. If one standing removal strikes another, both are on the
/// same cycle.
pub(super) fn removals_end_as_stated(evaluated: &Evaluated<'_, '_>) -> Result<(), String> {
    let standing = evaluated.verdict.removals;
    for id in evaluated.known.statements.iter().filter(|&id| is_revocation(evaluated, id)) {
        let authorised = !evaluated.charter.support(id).own.is_empty();
        if authorised && !standing.contains(id) && !is_validly_voided(evaluated, id) {
            return Err(format!("s{id} is void and no standing removal strikes it"));
        }
        if !standing.contains(id) || rests_on_several(evaluated, id) {
            continue;
        }
        for other in standing.iter().filter(|&other| strikes(evaluated, other, id)) {
            if !reaches(evaluated, id, other) {
                return Err(format!("s{id} stands although s{other} stands and strikes it"));
            }
        }
    }
    Ok(())
}

fn is_revocation(evaluated: &Evaluated<'_, '_>, id: StatementId) -> bool {
    matches!(evaluated.history.statements[id].kind, Kind::Revoke { .. })
}

fn is_validly_voided(evaluated: &Evaluated<'_, '_>, id: StatementId) -> bool {
    let statement = &evaluated.history.statements[id];
    let lines = predecessors(evaluated, id);
    let admitted = lines
        .iter()
        .fold(Set::EMPTY, |all, key| all.union(admissions(evaluated.history, statement.past, key)));
    evaluated.verdict.removals.iter().any(|other| strikes(evaluated, other, id))
        || !admitted.is_subset(evaluated.verdict.links)
}

/// A statement with several titles can stand although a removal ends one of them, so it need not be on a cycle.
fn rests_on_several(evaluated: &Evaluated<'_, '_>, id: StatementId) -> bool {
    evaluated.charter.support(id).own.len() != 1
}

/// The issuer of a statement and its predecessor keys.
fn predecessors(evaluated: &Evaluated<'_, '_>, id: StatementId) -> Set {
    let statements = &evaluated.history.statements;
    let mut keys = Set::one(statements[id].issuer);
    for past in statements[id].past.iter().collect::<Vec<_>>().into_iter().rev() {
        if matches!(statements[past].kind, Kind::Succession { to, .. } if keys.contains(to)) {
            keys = keys.with(statements[past].issuer);
        }
    }
    keys
}

/// Returns true if `removal` strikes `act`: it names a key in a title that authorises `act`, is not cited by `act`,
/// does not accept it, and comes from the same or a more senior level.
fn strikes(evaluated: &Evaluated<'_, '_>, removal: StatementId, act: StatementId) -> bool {
    let statements = &evaluated.history.statements;
    let (target, scope) = match statements[removal].kind {
        Kind::Revoke { of, scope, .. } => (of, scope),
        Kind::Succession { .. } => (statements[removal].issuer, Prefix::All),
        _ => return false,
    };
    let level = |id| evaluated.verdict.level.get(&id).copied().unwrap_or(MEMBER_LEVEL);
    removal != act
        && evaluated
            .charter
            .support(act)
            .own
            .iter()
            .any(|title| title.keys().contains(target) && scope.covers(title.prefix))
        && !statements[act].past.contains(removal)
        && !evaluated.charter.accepts(removal).contains(act)
        && level(removal) <= level(act)
}

/// Returns true if a chain of standing removals, each striking the next, leads from `from` to `to`.
fn reaches(evaluated: &Evaluated<'_, '_>, from: StatementId, to: StatementId) -> bool {
    let mut reached = Set::one(from);
    loop {
        let standing = evaluated.verdict.removals.iter();
        let wider = standing.filter(|&next| reached.iter().any(|id| strikes(evaluated, id, next)));
        let wider = wider.collect::<Set>().union(reached);
        if wider.contains(to) || wider == reached {
            return wider.contains(to);
        }
        reached = wider;
    }
}

/// A founder stays an admin unless a founder removes it. An admin appointed by a founder stays one unless it is removed
/// from level 0 or 1.
pub(super) fn nearer_outlast_farther(evaluated: &Evaluated<'_, '_>) -> Result<(), String> {
    let statements = &evaluated.history.statements;
    let removed_within = |key: Key, level: usize| {
        evaluated.verdict.removals.iter().any(|removal| {
            let names = match statements[removal].kind {
                Kind::Revoke { of, .. } => of == key,
                Kind::Succession { .. } => statements[removal].issuer == key,
                _ => false,
            };
            let retires = matches!(statements[removal].kind, Kind::Succession { .. });
            names && (retires || evaluated.verdict.level.get(&removal).is_none_or(|&at| at <= level))
        })
    };
    let is_admin = |key| evaluated.verdict.may(key, Role::Admin, Prefix::All);
    if let Some(key) =
        evaluated.history.founders.iter().find(|&key| !is_admin(key) && !removed_within(key, 0))
    {
        return Err(format!("founder {key} is no admin any more and no founder removed it"));
    }
    for grant in evaluated.verdict.links.iter() {
        let Kind::Grant { to, role: Role::Admin, prefix: Prefix::All } = statements[grant].kind else {
            continue;
        };
        let by_founder = evaluated.verdict.level.get(&grant) == Some(&0);
        if by_founder && !is_admin(to) && !removed_within(to, 1) {
            return Err(format!("admin {to} was removed only by someone farther from the founders"));
        }
    }
    Ok(())
}

/// After a removal by a founder, or of a non-admin, only a grant that cites the removal readmits the key. The key's
/// grants, successions, tickets and witnessed joins stay in effect only if the removal accepts them.
pub(super) fn removed_keys_stay_out(evaluated: &Evaluated<'_, '_>) -> Result<(), String> {
    let statements = &evaluated.history.statements;
    for removal in evaluated.verdict.removals.iter() {
        let Kind::Revoke { of, scope: Prefix::All, accepts, .. } = statements[removal].kind else {
            continue;
        };
        let near = evaluated.verdict.level.get(&removal) == Some(&0);
        for title in evaluated.verdict.titles.iter().filter(|title| near || title.role < Role::Admin) {
            let granted_knowing = |link: StatementId| {
                statements[link].past.contains(removal) && !matches!(statements[link].kind, Kind::Join { .. })
            };
            let entries = title.line.iter().filter(|holder| holder.key == of);
            if let Some(entry) = entries.into_iter().find(|entry| !entry.link.is_some_and(granted_knowing)) {
                return Err(format!("{} holds a right through {entry:?} after s{removal}", title.holder()));
            }
            let used = title.links().filter(|&link| near && relies_on(evaluated, link, of));
            let mut unaccepted =
                used.filter(|&link| !accepts.contains(link) && !is_new_start(evaluated, removal, link, of));
            if let Some(link) = unaccepted.next() {
                return Err(format!(
                    "{} holds a right by s{link} of {of}, which s{removal} does not accept",
                    title.holder()
                ));
            }
        }
    }
    Ok(())
}

/// After a succession, a statement by the old key that does not cite the succession stands only if it is accepted or
/// part of a cycle of removals.
pub(super) fn retired_keys_state_nothing(evaluated: &Evaluated<'_, '_>) -> Result<(), String> {
    let statements = &evaluated.history.statements;
    let standing = evaluated.verdict.links.union(evaluated.verdict.removals);
    for retired in evaluated.verdict.removals.iter() {
        let Kind::Succession { accepts, .. } = statements[retired].kind else {
            continue;
        };
        let stray = |&id: &StatementId| {
            let same = statements[id].issuer == statements[retired].issuer && id != retired;
            let signed = !matches!(statements[id].kind, Kind::Join { .. });
            same && signed
                && !statements[id].past.contains(retired)
                && !accepts.contains(id)
                && !reaches(evaluated, id, retired)
        };
        if let Some(id) = standing.iter().find(stray) {
            return Err(format!("s{id} stands although s{retired} had retired its key"));
        }
    }
    Ok(())
}

/// Returns true if `key` issued the link, or for a join witnessed it or issued its invite.
fn relies_on(evaluated: &Evaluated<'_, '_>, link: StatementId, key: Key) -> bool {
    let statements = &evaluated.history.statements;
    match statements[link].kind {
        Kind::Join { invite, witness } => witness == key || statements[invite].issuer == key,
        _ => statements[link].issuer == key,
    }
}

/// Returns true if `key` was readmitted after `removal` and before `link`.
fn is_new_start(evaluated: &Evaluated<'_, '_>, removal: StatementId, link: StatementId, key: Key) -> bool {
    let statements = &evaluated.history.statements;
    let past = statements[link].past;
    let again = |id: StatementId| statements[id].past.contains(removal);
    past.contains(removal) && admissions(evaluated.history, past, key).iter().any(again)
}

/// A new join never voids another join.
pub(super) fn joins_displace_no_joins(
    evaluated: &Evaluated<'_, '_>,
    smaller: &Known,
    last: Record,
) -> Result<(), String> {
    let statements = &evaluated.history.statements;
    let is_join = |id: &StatementId| matches!(statements[*id].kind, Kind::Join { .. });
    let Record::Statement(new) = last else {
        return Ok(());
    };
    let before: Set = evaluated.charter.evaluate(smaller.statements).links.iter().filter(is_join).collect();
    if is_join(&new) && !before.is_subset(evaluated.verdict.links) {
        return Err(format!("s{new} displaced one of {before:?}"));
    }
    Ok(())
}

/// A ticket that admits more keys than it allows is reported.
pub(super) fn overruns_are_visible(evaluated: &Evaluated<'_, '_>) -> Result<(), String> {
    let statements = &evaluated.history.statements;
    let named: Set = evaluated
        .known
        .statements
        .iter()
        .filter_map(|id| match statements[id].kind {
            Kind::Revoke { of, .. } => Some(of),
            Kind::Succession { .. } => Some(statements[id].issuer),
            _ => None,
        })
        .collect();
    let closed =
        evaluated.known.statements.iter().any(|id| matches!(statements[id].kind, Kind::Close { .. }));
    for invite in evaluated.known.statements.iter() {
        let Kind::Invite { uses, .. } = statements[invite].kind else {
            continue;
        };
        let undisturbed = |id: &StatementId| {
            matches!(statements[*id].kind, Kind::Join { invite: of, witness } if of == invite
            && !named.contains(witness) && was_witnessed_by_none_of(evaluated, *id, named))
        };
        let joiners: Set =
            evaluated.known.statements.iter().filter(undisturbed).map(|id| statements[id].issuer).collect();
        let quiet = !closed && !named.contains(statements[invite].issuer);
        let reported = evaluated.charter.overruns(&evaluated.verdict).contains_key(&invite);
        if quiet && joiners.len() > uses && !reported {
            return Err(format!("s{invite} let {joiners:?} in for {uses} and nothing reports it"));
        }
    }
    Ok(())
}

/// Returns true if a join is authorised and its witness has a title that involves none of the `named` keys.
fn was_witnessed_by_none_of(evaluated: &Evaluated<'_, '_>, join: StatementId, named: Set) -> bool {
    let support = evaluated.charter.support(join);
    let witnesses = support.witness.as_deref().unwrap_or_default();
    let undisturbed = witnesses.iter().any(|title| title.keys().intersection(named).is_empty());
    !support.own.is_empty() && undisturbed
}
