//! Verifies a document's base, and the outline that is derived from it.
//!
//! A repair rebuilds a wrong outline. If either is unreadable, it makes the node install the baseline again.

use super::DocumentCheck;
use crate::base::codec;
use crate::history::{DocumentHistory, Outline, Source};
use crate::store::retention::Kind;
use crate::store::{StoreError, StoreRead, Table};

impl DocumentCheck<'_> {
    /// Starts the history from the base, if the document has one.
    pub(super) fn base(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        let index = self.space.index;
        let name = self.name.clone();
        let source = Source { store, space: index, name: &name };
        let key = Kind::Base.of_document(index, &name);
        let Some(row) = store.value(Table::Meta, &key)? else { return Ok(()) };
        let outline = codec::decode::<Outline>(&row, "outline").ok();
        let base = outline.as_ref().map(|outline| source.read_base(&outline.parts)).transpose()?.flatten();
        match (outline, base) {
            (Some(outline), Some(base)) => {
                let derived = Outline { erasure: outline.erasure, ..base.outline(outline.parts) };
                if codec::encode(&derived) != row {
                    self.add_finding("base", "the outline of its pruned history does not match its base");
                    self.result.wrong.repair.put(Table::Meta, key, &derived);
                }
                self.history = DocumentHistory::starting_from(Some(&derived));
                return Ok(());
            }
            (Some(outline), None) => {
                self.add_finding(
                    "base",
                    "the base of its pruned history is damaged; a peer must send it again",
                );
                self.history = DocumentHistory::starting_from(Some(&outline));
            }
            (None, _) => {
                self.add_finding("base", "the outline of its pruned history cannot be read");
                self.result.wrong.repair.set_aside(Table::Meta, &key, &row);
            }
        }
        self.reinstall();
        Ok(())
    }

    fn reinstall(&mut self) {
        self.result.wrong.repair.batch.put(
            Table::Meta,
            Kind::Unfinished.key(self.space.index, &[]),
            Vec::new(),
        );
    }
}
