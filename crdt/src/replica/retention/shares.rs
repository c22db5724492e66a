//! Keeps the sums of transaction shares right on a node that has missed pruned changes.
//!
//! The ledger says what most actors' pruned changes add up to. The sums of the others are accepted as they are, until the
//! node has caught up.

use crate::base::id::{Actor, AuthorKey, DocumentName};
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::store::StoreRead;

/// Returns true if some of an actor's changes may be gone without a record of their shares.
fn may_lack_shares(space: &Space, store: &dyn StoreRead, actor: Actor) -> bool {
    let Space { retention, charter, .. } = space;
    let shares = retention.ledger.as_ref().map(|ledger| &ledger.shares);
    if shares.map_or(retention.installed.is_some(), |shares| !shares.knows(actor)) {
        return true;
    }
    // These concern only the actors that began before them.
    let first =
        shares.filter(|shares| !shares.knows_unnamed()).and_then(|_| charter.first_retention_statement());
    let statements =
        Vec::from_iter(retention.terms.erasures.ids().chain(retention.terms.cancelled.ids()).chain(first));
    let is_later = || {
        let incarnation = space.incarnation(store, actor).ok()??;
        Some(statements.iter().copied().all(charter.past_of(incarnation.tips())?))
    };
    !statements.is_empty() && is_later() != Some(true)
}

/// Adds the XOR of the shares of newly admitted changes.
pub(crate) fn add_shares(
    space: &mut Space,
    step: &mut Step<'_>,
    (actor, author): (Actor, AuthorKey),
    name: &DocumentName,
    shares: u32,
) {
    let is_accepted =
        space.freshness.sums.is_forgetting() && may_lack_shares(space, &step.transaction, actor);
    space.freshness.sums.add(step, (actor, author), [name.as_str(); 2], shares, is_accepted);
}

/// Accepts the sums that may lack shares for good, from now until the next complete sync.
pub(crate) fn forget_shares(space: &mut Space, step: &mut Step<'_>) {
    let incomplete = space.freshness.sums.incomplete_actors();
    let actors = incomplete.filter(|actor| may_lack_shares(space, &step.transaction, *actor)).collect();
    space.freshness.sums.forget(step, actors);
}

/// Adds the shares that this node has missed, in the step that begins an installation.
pub(super) fn add_missed_shares(space: &mut Space, step: &mut Step<'_>) {
    let Some(missed) = space.retention.schedule.missed_shares.take() else { return };
    for (actor, sum) in missed {
        // The pruned parts can have any name.
        space.freshness.sums.add(step, (actor, sum.author), ["", "\u{10ffff}"], sum.value, false);
    }
    forget_shares(space, step);
}
