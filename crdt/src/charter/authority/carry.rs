//! Computes the last change of an actor that stays valid after removals (rule 10 of `docs/internals/charter-rules.md`).
//!
//! Each removal that ends a title accepts the actor's changes up to some sequence number. A change stands if, for some
//! title, every such removal accepts it. The limit is therefore a maximum over titles of a minimum over removals. If a
//! statement that conferred the title was struck, the removals that struck it limit the title too.
//!
//! For example, if two revocations of a writer accept its changes up to 5 and up to 8, changes 1 to 5 stand. If the
//! writer also has a title that neither revocation ends, all its changes stand.

use std::collections::{BTreeMap, BTreeSet};

use super::{Act, Authority, TitleId};

/// The last standing sequence number and the removal that sets it.
type Limit = (u64, Option<usize>);
const UNLIMITED: Limit = (u64::MAX, None);

/// The state of one limit computation.
struct LimitComputation<'a> {
    authority: &'a Authority,
    accepted: &'a dyn Fn(usize) -> u64,
    /// The limit for each struck statement on which the titles depend.
    struck: BTreeMap<usize, Limit>,
}

impl Authority {
    /// Returns the limit for an actor with these titles, whose incarnation cites the removals in `cited`. `accepted`
    /// gives the last sequence number in a removal's frontier.
    pub(in crate::charter) fn carry(
        &self,
        titles: &[TitleId],
        cited: &[usize],
        accepted: &dyn Fn(usize) -> u64,
    ) -> Limit {
        // Collect the struck statements on which the titles depend, directly or through other struck statements.
        let mut open: Vec<usize> = titles.iter().flat_map(|title| self.title(*title).links()).collect();
        let mut struck = BTreeSet::new();
        while let Some(link) = open.pop() {
            if !self.outcome.links.contains_key(&link) && struck.insert(link) {
                open.extend(self.statements[link].titles().flat_map(|title| self.title(title).links()));
                if let Act::Join { invite, .. } = self.statements[link].act {
                    open.push(invite);
                }
            }
        }
        // Iterate in causal order instead of recursing: a hostile chain of grants can be thousands deep.
        let mut computation = LimitComputation { authority: self, accepted, struck: BTreeMap::new() };
        for link in struck {
            computation.struck.insert(link, computation.struck_limit(link));
        }
        computation.titles_limit(titles, &|removal| cited.contains(&removal))
    }
}

impl LimitComputation<'_> {
    /// Returns the highest limit among `titles`, ignoring the removals for which `is_exempt` returns true.
    fn titles_limit(&self, titles: &[TitleId], is_exempt: &dyn Fn(usize) -> bool) -> Limit {
        let title_limit = |id: &TitleId| {
            let title = self.authority.title(*id);
            let removals_ending =
                self.authority.removals_ending(&self.authority.outcome, title).filter(|at| !is_exempt(*at));
            let limits = removals_ending.map(|removal| ((self.accepted)(removal), Some(removal)));
            limits.chain(title.links().map(|link| self.link_limit(link))).fold(UNLIMITED, Limit::min)
        };
        titles.iter().map(title_limit).max().unwrap_or((0, None))
    }

    fn link_limit(&self, link: usize) -> Limit {
        self.struck.get(&link).copied().unwrap_or(UNLIMITED)
    }

    /// Returns the limit for a struck statement. Only the removals concurrent with it count.
    fn struck_limit(&self, link: usize) -> Limit {
        let statement = &self.authority.statements[link];
        let is_exempt = |removal| self.authority.is_ordered(removal, link);
        let own = self.titles_limit(&statement.support, &is_exempt);
        let Act::Join { invite, witness, .. } = &statement.act else { return own };
        // A close has no frontier, so it accepts no changes.
        let closes = self
            .authority
            .standing_closes(&self.authority.outcome, *invite)
            .filter(|close| !is_exempt(*close));
        let limits = closes.map(|close| (0, Some(close)));
        limits.chain([self.titles_limit(witness, &is_exempt), self.link_limit(*invite)]).fold(own, Limit::min)
    }
}
