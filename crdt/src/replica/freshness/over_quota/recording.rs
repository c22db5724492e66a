//! Records the changes that the quota has kept out of a space, and forgets those that have arrived or are gone.

use std::collections::BTreeSet;

use super::{Missing, lacks};
use crate::base::id::AuthorKey;
use crate::base::time::Moment;
use crate::history::ItemKey;
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::store::Table;
use crate::store::retention::Kind;

impl Space {
    /// Records that the quota kept out a change that `holder` has.
    pub(crate) fn keep_out(&mut self, step: &mut Step<'_>, holder: AuthorKey, (item, seq): (ItemKey, u64)) {
        let document = item.document();
        let first = self.items.range(item.first_of_document(), None).next();
        if first.is_some_and(|(key, _)| key.document() == document)
            && lacks(&self.items, (item, seq))
            && self
                .over_quota
                .0
                .get(&document)
                .is_none_or(|known| !lacks(&self.items, (known.item, known.seq)))
        {
            let missing = Missing { item, seq, holder, since: step.now.monotonic };
            step.transaction.put(Table::Meta, Kind::OverQuota.key(self.index, &document), &missing);
            self.over_quota.0.insert(document, missing);
        }
    }

    /// Forgets the changes that have arrived, or that nobody offers any more. In a comparison that `began` then, `peer`
    /// was `ahead` in these documents.
    pub(in crate::replica::freshness) fn review_over_quota(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        began: Moment,
        ahead: &BTreeSet<[u8; 8]>,
    ) {
        self.over_quota.0.retain(|document, missing| {
            let is_settled = !lacks(&self.items, (missing.item, missing.seq))
                || (missing.holder == peer && missing.since <= began && !ahead.contains(document))
                || !self.charter.is_member(missing.holder)
                || self.presence.write_off(missing.holder).is_some();
            if is_settled {
                step.transaction.remove(Table::Meta, Kind::OverQuota.key(self.index, document));
            }
            !is_settled
        });
    }
}
