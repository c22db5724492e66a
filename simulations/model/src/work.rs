//! The charter model's properties about changes: a removed author gains nothing, and accepted work stays.
//!
//! They state which changes must be in the clean set, and which must not.
//!
//! A change is *outcast* if its author was removed or never validly admitted, and it was not accepted. A key's
//! *admissions* are the grants, joins and successions that gave it rights. In messages, `c3` is change 3 and `s3` is
//! statement 3.

use super::properties::Evaluated;
use super::records::{ChangeId, History, Key, Kind, Prefix, Role, StatementId};
use super::set::Set;

/// An outcast change (see `is_outcast`) is clean only if a clean change that is not outcast depends on it. That change
/// may be by another author, or by the same one after readmission.
pub(super) fn removed_gain_nothing(evaluated: &Evaluated<'_, '_>) -> Result<(), String> {
    let changes = &evaluated.history.changes;
    for id in evaluated.judgement.clean.iter().filter(|&id| is_outcast(evaluated, id)) {
        let author = changes[id].author;
        let endorses = |&other: &ChangeId| changes[other].past.contains(id) && !is_outcast(evaluated, other);
        if !evaluated.judgement.clean.iter().any(|other| endorses(&other)) {
            return Err(format!(
                "c{id} counts although its author {author} is out and nobody in good standing built on it"
            ));
        }
    }
    Ok(())
}

/// Every clean change is covered by a right given to its author, and every standing grant by a right given to its
/// issuer.
pub(super) fn rights_never_widen(evaluated: &Evaluated<'_, '_>) -> Result<(), String> {
    let statements = &evaluated.history.statements;
    let gives = |id: StatementId, role: Role, prefix: Prefix| match statements[id].kind {
        Kind::Grant { role: given, prefix: over, .. } => given >= role && over.covers(prefix),
        Kind::Join { invite, .. } => {
            let (given, over) = evaluated.charter.invite(invite);
            given >= role && over.covers(prefix)
        }
        _ => true,
    };
    let holds = |key: Key, cited: Set, role: Role, prefix: Prefix| {
        evaluated.history.founders.contains(key)
            || admissions(evaluated.history, cited, key).iter().any(|id| gives(id, role, prefix))
    };
    for id in evaluated.judgement.clean.iter() {
        let change = &evaluated.history.changes[id];
        if !holds(change.author, change.cites, Role::Writer, Prefix::Only(change.document)) {
            return Err(format!("c{id} was written without a right to its document"));
        }
    }
    for id in evaluated.verdict.links.union(evaluated.verdict.removals).iter() {
        let statement = &statements[id];
        let (Kind::Grant { prefix, .. } | Kind::Invite { prefix, .. } | Kind::Revoke { scope: prefix, .. }) =
            statement.kind
        else {
            continue;
        };
        if !holds(statement.issuer, statement.past, Role::Admin, prefix) {
            return Err(format!("s{id} was issued without a right to all it speaks of"));
        }
    }
    Ok(())
}

/// Returns true if a change's author was removed or never validly admitted, and the change was not accepted.
fn is_outcast(evaluated: &Evaluated<'_, '_>, id: ChangeId) -> bool {
    let change = &evaluated.history.changes[id];
    let statements = &evaluated.history.statements;
    let accepted =
        evaluated.verdict.removals.iter().any(|removal| evaluated.charter.frontier(removal).contains(id));
    let admissions = admissions(evaluated.history, change.cites, change.author);
    let is_member = !evaluated.history.founders.contains(change.author)
        && admissions.iter().all(|id| gives_less_than_admin(evaluated, id));
    let never_admitted = !evaluated.history.founders.contains(change.author)
        && admissions.intersection(evaluated.verdict.links).is_empty();
    // An admin is immune to revocations from higher levels than its own, so only those of level 0 count against one
    // here.
    let removed = evaluated.verdict.removals.iter().any(|removal| {
        let names = matches!(statements[removal].kind, Kind::Revoke { of, scope: Prefix::All, .. } if of == change.author);
        let knew = change.cites.contains(removal) || admissions.iter().any(|id| statements[id].past.contains(removal));
        let leaves_out = !evaluated.charter.frontier(removal).contains(id);
        names && !knew && leaves_out && (is_member || evaluated.verdict.level.get(&removal) == Some(&0))
    });
    removed || never_admitted && !accepted
}

fn gives_less_than_admin(evaluated: &Evaluated<'_, '_>, admission: StatementId) -> bool {
    match evaluated.history.statements[admission].kind {
        Kind::Grant { role, .. } => role < Role::Admin,
        Kind::Join { invite, .. } => evaluated.charter.invite(invite).0 < Role::Admin,
        _ => false,
    }
}

/// The statements that gave a key rights.
pub(super) fn admissions(history: &History, statements: Set, key: Key) -> Set {
    let admits = |&id: &StatementId| match history.statements[id].kind {
        Kind::Grant { to, .. } | Kind::Succession { to, .. } => to == key,
        Kind::Join { .. } => history.statements[id].issuer == key,
        _ => false,
    };
    statements.iter().filter(admits).collect()
}

/// Changes that an honest admin accepted in a revocation stay clean as more records arrive, unless another removal
/// excludes them.
pub(super) fn accepted_work_stays(evaluated: &Evaluated<'_, '_>) -> Result<(), String> {
    let statements = &evaluated.history.statements;
    let revocations = evaluated.verdict.removals.iter().filter(|&id| {
        evaluated.honest.contains(statements[id].issuer)
            && matches!(statements[id].kind, Kind::Revoke { scope: Prefix::All, .. })
    });
    for revocation in revocations {
        let accepted = evaluated.charter.frontier(revocation).intersection(evaluated.known.changes);
        for id in accepted.iter().filter(|&id| is_accepted_by_all(evaluated, id)) {
            if !evaluated.judgement.clean.contains(id) {
                return Err(format!("s{revocation} accepted c{id}, which no longer counts"));
            }
        }
    }
    Ok(())
}

/// Returns true if nothing else may exclude a change: no close stands, and every removal accepts it or is cited by it.
/// Neither it nor an ancestor may be replaced in fork recovery, or be on a fork whose other branch is accepted.
fn is_accepted_by_all(evaluated: &Evaluated<'_, '_>, id: ChangeId) -> bool {
    let changes = &evaluated.history.changes;
    let statements = &evaluated.history.statements;
    let run = changes[id].past.with(id);
    let removals = evaluated.verdict.removals.iter().all(|removal| {
        let closes = matches!(statements[removal].kind, Kind::Close { .. });
        !closes && (evaluated.charter.frontier(removal).contains(id) || changes[id].cites.contains(removal))
    });
    let standing = evaluated.verdict.removals.union(evaluated.verdict.links);
    let disputed = standing.iter().any(|other| {
        let named = evaluated.charter.frontier(other);
        named.iter().any(|other| run.iter().any(|mine| evaluated.history.are_siblings(mine, other)))
    });
    let given_up =
        evaluated.known.changes.iter().any(|other| !changes[other].gives_up.intersection(run).is_empty());
    removals && !disputed && !given_up
}

/// In a document without forks, an honest author's changes are always clean if a founder admitted it and no removal
/// names either of them.
pub(super) fn untouched_work_stays(evaluated: &Evaluated<'_, '_>) -> Result<(), String> {
    let changes = &evaluated.history.changes;
    let statements = &evaluated.history.statements;
    let forked = |document| {
        let proofs = evaluated.history.proofs_seen(&evaluated.known);
        proofs.iter().any(|proof| changes[evaluated.history.proofs[proof].one].document == document)
    };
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
    let untouched = |author: Key| {
        let granted = |id: StatementId| {
            let issuer = statements[id].issuer;
            matches!(statements[id].kind, Kind::Grant { .. })
                && evaluated.history.founders.contains(issuer)
                && !named.contains(issuer)
        };
        evaluated.honest.contains(author)
            && !named.contains(author)
            && (evaluated.history.founders.contains(author)
                || admissions(evaluated.history, evaluated.known.statements, author).iter().any(granted))
    };
    let missing = evaluated.known.changes.minus(evaluated.judgement.clean);
    match missing.iter().find(|&id| untouched(changes[id].author) && !forked(changes[id].document)) {
        Some(id) => Err(format!("c{id} by {} does not count", changes[id].author)),
        None => Ok(()),
    }
}
