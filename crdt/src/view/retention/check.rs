//! Verifies a baseline before this node drops any history for it.
//!
//! Every new base must be well formed. A node that holds the changes that it replaces also replays them and compares
//! the result.

use std::sync::Arc;

use super::prefix::Prefix;
use super::{Baseline, Erasures, Ledger, Names, NewShares, Page};
use crate::base::id::{ChangeHash, DocumentName};
use crate::base::planted::is_planted;
use crate::document::Base;
use crate::history::Source;
use crate::store::retention::DormantRecord;
use crate::store::tables::SpaceIndex;
use crate::store::{StoreError, StoreRead};

#[derive(Clone, Debug)]
pub(crate) struct Check {
    pub(crate) baseline: Baseline,
    pub(crate) installed: Arc<Ledger>,
    pub(crate) erasures: Arc<Erasures>,
    pub(crate) cancelled: Arc<Erasures>,
}

/// The findings for some documents.
#[derive(Debug, Default)]
pub(crate) struct Checked {
    /// The changes in the ledger that this node holds.
    pub(crate) held: Ledger,
    /// The shares of those that the installed ledger lacks.
    pub(crate) shares: NewShares,
    /// A document whose base is malformed, or differs from its history.
    pub(crate) wrong: Option<DocumentName>,
    /// A document that the baseline would change. That is expected only if this node lacks some pruned change.
    pub(crate) changed: Option<DocumentName>,
}

impl Checked {
    pub(crate) fn merge(&mut self, page: Self) {
        self.held.merge(&page.held);
        self.shares.merge(page.shares);
        self.wrong = self.wrong.take().or(page.wrong);
        self.changed = self.changed.take().or(page.changed);
    }
}

impl Check {
    pub(crate) fn page(
        &self,
        store: &dyn StoreRead,
        space: SpaceIndex,
        page: &Page,
    ) -> Result<(Checked, Page), StoreError> {
        let mut checked = Checked::default();
        // The closure returns the number of row writes that a document needs, and a check needs none.
        let next = page.next((store, space), Names::All(&self.baseline.manifest), |source| {
            match self.document(source, &mut checked) {
                // This node's copy is damaged, so it proves nothing.
                Ok(()) | Err(StoreError::Corrupt(_)) => Ok(0),
                Err(error) => Err(error),
            }
        })?;
        Ok((checked, next))
    }

    fn document(&self, source: Source<'_>, checked: &mut Checked) -> Result<(), StoreError> {
        let name = source.name;
        let ledger = &self.baseline.ledger;
        let listed = self.baseline.manifest.get(name);
        let outline = source.outline();
        let is_same =
            outline.as_ref().is_ok_and(|outline| outline.as_ref().map(|base| &base.parts) == listed);
        // For a new base, this becomes its value, its open conflicts and (`.2`) its heads.
        let mut contents = None;
        let mut is_deleted = false;
        if let Some(parts) = listed.filter(|_| !is_same) {
            let base = source
                .read_base(parts)?
                .filter(|base| base.heads.iter().all(|id| ledger.contains(name, *id)));
            contents = base.as_ref().and_then(Base::validate);
            if contents.is_none() {
                checked.wrong = Some(name.clone());
                return Ok(());
            }
            is_deleted = base.is_some_and(|base| base.is_deleted());
        }
        let outline = outline?;
        let prefix = Prefix::select(source, outline.as_ref(), &source.frontier()?, |change, _| {
            ledger.contains(name, (&change.chunk).into())
        })?;
        checked.held.merge(&prefix.ledger);
        checked.shares.add_prefix(source, &prefix, &self.installed)?;
        if is_same && prefix.changes == 0 {
            return Ok(());
        }
        let old = source.base()?;
        let mut heads = prefix.heads();
        let dormant = DormantRecord::of(source.store, source.space, name)?;
        let is_dormant = |head: &ChangeHash| {
            dormant.iter().flat_map(|record| record.tips.values()).any(|tip| tip.hash == *head)
        };
        // The keeper has dropped a deletion that is still dormant here, and the document was created afresh.
        let has_older_life =
            contents.as_ref().is_some_and(|contents| contents.2 != heads) && heads.iter().any(is_dormant);
        let is_in_base =
            |head: &ChangeHash| contents.as_ref().is_some_and(|contents| contents.2.contains(head));
        heads.retain(|head| !has_older_life || !is_dormant(head) || is_in_base(head));
        let is_changed = match &contents {
            Some(contents) if contents.2 == heads && has_older_life => false,
            Some(contents) if contents.2 == heads => {
                let origin = old.as_ref().map(|old| &old.snapshot);
                let replayed = source.replay_on(origin, [&source.pruned()?, &prefix.tips], &[])?;
                // After a merge, the new base can include changes that do not apply to this node's old one.
                if replayed.poison.is_empty()
                    && replayed.snapshot.contents().as_ref() != Some(contents)
                    && !is_planted("lose-increments-in-base")
                {
                    checked.wrong = Some(name.clone());
                }
                false
            }
            // A keeper lists a deletion again if a member built on it. This node may have dropped it already.
            Some(_) => !(is_deleted && prefix.is_empty()),
            // Without a new base the prefix's changes are lost, unless the whole document is deleted and dropped.
            None => listed.is_some() || !prefix.is_deleted(),
        };
        // A difference is expected after an erasure, or if this node's base has changes that the ledger lacks.
        let is_replaced = old.is_some_and(|old| !old.heads.iter().all(|id| ledger.contains(name, *id)));
        if is_changed && !is_replaced && self.erasures.last(name).or(self.cancelled.last(name)).is_none() {
            checked.changed = Some(name.clone());
        }
        Ok(())
    }
}
