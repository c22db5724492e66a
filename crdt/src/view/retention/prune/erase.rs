//! The part of a prune that carries out erasures: it prunes all that the named documents had, and scrubs their bases.

use std::collections::BTreeMap;

use super::{Outcome, Prune};
use crate::base::id::DocumentName;
use crate::base::planted::is_planted;
use crate::document::{Document, ScrubKey, Unscrubbed};
use crate::history::{Frontier, ItemKey, Outline, Source};
use crate::store::StoreError;
use crate::store::retention::DormantRecord;
use crate::view::retention::prefix::Prefix;
use crate::view::retention::{DocumentKey, document_key};

#[derive(Clone, Debug)]
pub(crate) struct Erasing {
    pub(crate) documents: BTreeMap<DocumentKey, Cut>,
    /// The last change of each item that the requests list.
    pub(crate) listed: BTreeMap<ItemKey, u64>,
    pub(crate) key: ScrubKey,
}

impl Erasing {
    /// Returns true if a version of a document has every change that the requests list for it.
    fn is_covered_by(&self, name: &DocumentName, tips: &Frontier) -> bool {
        let held = BTreeMap::from_iter(tips.iter().map(|(actor, tip)| (ItemKey::of(name, *actor), tip.seq)));
        let first = ItemKey::range_of(name).0;
        let mut listed =
            self.listed.range(first..).take_while(|(item, _)| item.document() == first.document());
        listed.all(|(item, last)| held.get(item) >= Some(last))
    }
}

/// The extent of one document's erasure, by arrival numbers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cut {
    /// The last delta before the mark that the document's writers have confirmed.
    pub(crate) arrival: u64,
    /// The last delta that a writer may have made before it knew of the request.
    pub(crate) erased: u64,
    /// True if the mark is later than the installed baseline, which those writers therefore have.
    pub(crate) follows_baseline: bool,
}

impl Prune {
    /// Returns the outcome for a document that an erasure changes.
    pub(super) fn erase(
        &self,
        source: Source<'_>,
        outline: Option<&Outline>,
        unfinished: &mut BTreeMap<DocumentKey, Unscrubbed>,
    ) -> Result<Option<Outcome>, StoreError> {
        let Some(erasing) = &self.erasing else { return Ok(None) };
        let key = document_key(source.name);
        let Some(cut) = erasing.documents.get(&key) else { return Ok(None) };
        let (outcome, obstacle) = match self.erase_at(source, outline, *cut, erasing) {
            Err(StoreError::Corrupt(_)) => (None, Some(Unscrubbed::Unsettled)),
            result => result?,
        };
        unfinished.extend(obstacle.map(|obstacle| (key, obstacle)));
        Ok(outcome)
    }

    fn erase_at(
        &self,
        source: Source<'_>,
        outline: Option<&Outline>,
        cut: Cut,
        erasing: &Erasing,
    ) -> Result<(Option<Outcome>, Option<Unscrubbed>), StoreError> {
        let frontier = source.frontier()?;
        let select = |arrival| {
            Prefix::select(source, outline, &frontier, |change, follows| {
                self.required.contains(source.name, (&change.chunk).into())
                    || (follows && change.arrival() <= arrival)
            })
        };
        let (prefix, erased) = (select(cut.arrival)?, select(cut.erased)?);
        if erased.is_empty() {
            return Ok((None, None));
        } else if erased.changes > prefix.changes {
            return Ok((None, Some(Unscrubbed::Concurrent)));
        } else if prefix.is_deleted() && prefix.later.is_empty() {
            // A writer can build on the deletion until it has the baseline that drops it.
            let dormant = DormantRecord::of(source.store, source.space, source.name)?;
            let is_final = cut.follows_baseline && dormant.is_some_and(|dormant| dormant.tips == prefix.tips);
            return Ok((Some(Outcome::Dropped(prefix)), (!is_final).then_some(Unscrubbed::Concurrent)));
        }
        let (old, pruned) = (source.base()?, source.pruned()?);
        let replay = |part: &Prefix, later| {
            source.replay_on(old.as_ref().map(|old| &old.snapshot), [&pruned, &part.tips], later)
        };
        let all = replay(&prefix, &prefix.later)?;
        let earlier = (erased.changes < prefix.changes).then(|| replay(&erased, &[])).transpose()?;
        let version = &earlier.as_ref().unwrap_or(&all).snapshot;
        // The scrub spares hidden values. A listed change that was revoked or lost may have settled or replaced one.
        let has_conflicts = || Document::restore(version).is_none_or(|it| it.conflicts() != Ok(Vec::new()));
        let is_settled = erasing.is_covered_by(source.name, &erased.tips) || !has_conflicts();
        let scrubbed = match all.poison.is_empty() && is_settled {
            true if is_planted("erase-without-scrub") => Ok(all.snapshot),
            true => all.snapshot.scrub(version, &prefix.later, erasing.key),
            false => Err(Unscrubbed::Unsettled),
        };
        Ok(match scrubbed {
            Ok(base) => {
                match self.encode(source, (old, base), &prefix, &frontier, !prefix.later.is_empty())? {
                    Some(base) => (Some(Outcome::Folded(prefix, base)), None),
                    None => (None, Some(Unscrubbed::Unsettled)),
                }
            }
            Err(obstacle) => (None, Some(obstacle)),
        })
    }
}
