//! Loads a space and its components from the store.

use std::sync::Arc;

use crate::base::id::{AuthorKey, DocumentName};
use crate::base::seal::EpochKey;
use crate::base::time::Now;
use crate::charter::{Charter, Genesis};
use crate::history::{Source, Summary};
use crate::replica::authority::forks::state::cuts;
use crate::replica::freshness::over_quota::OverQuota;
use crate::replica::freshness::sums::Sums;
use crate::replica::members::stored;
use crate::replica::retention::{Retention, withdraw_dormant};
use crate::replica::state::space::Space;
use crate::store::catalog::Catalog;
use crate::store::tables::{
    SpaceRecord, delta_key, document_record, frontier_key, named_key, record, walk_prefix,
};
use crate::store::{StoreError, StoreRead, Table, cache};

/// Maximum number of corrupt records reported when a space is loaded.
const FAULTS_REPORTED_MAX: usize = 16;

impl Space {
    /// Loads a space from the store.
    pub(crate) fn load(
        store: &dyn StoreRead,
        stored: &SpaceRecord,
        own: AuthorKey,
        now: Now,
    ) -> Result<Self, StoreError> {
        let genesis: Genesis = record(&stored.genesis, "genesis")?;
        let ticket = stored.ticket.as_deref().map(|ticket| record(ticket, "ticket")).transpose()?;
        let key = EpochKey::from_bytes(stored.epoch_key);
        let mut space = Self::new(genesis, stored.index, key, ticket.map(Box::new), own, now);
        space.charter = Arc::new(Charter::load(store, stored)?);
        space.key.load(store, space.index, &space.charter)?;
        space.load_items(store)?;
        space.over_quota = OverQuota::load(store, space.index)?;
        space.freshness.sums = Sums::load(store, space.index)?;

        walk_prefix(store, Table::Documents, &space.index.all(), |key, value| {
            // A corrupt record is reported and does not affect other documents. It is derived from history, and the
            // document's next change rewrites it.
            let name = key.get(space.index.all().len()..).unwrap_or_default();
            let known = std::str::from_utf8(name)
                .ok()
                .and_then(|name| DocumentName::new(name).ok())
                .ok_or_else(|| StoreError::Corrupt("a document's key is malformed".into()))
                .and_then(|name| Ok((document_record(&name, value)?, name)));
            match known {
                Ok((known, name)) => {
                    if known.changes >= cache::interval()
                        && Summary::of(Source { store, space: space.index, name: &name })?.is_none()
                    {
                        space.unsummarised_documents.push(name);
                    }
                    space.usage.update(None, Some(&known));
                    space.totals.update(None, Some(&known));
                }
                Err(error) if space.faults.len() < FAULTS_REPORTED_MAX => space.faults.push(error),
                Err(_) => {}
            }
            Ok(())
        })?;
        space.has_catalog = Catalog(space.index).is_current(store, space.totals)?;
        walk_prefix(store, Table::Forks, &space.index.all(), |key, value| {
            space.proof_bytes += value.len() as u64;
            let document = named_key(key).and_then(|(name, _)| DocumentName::new(name).ok());
            if let Some((document, (actor, seq @ 1..))) = document.zip(delta_key(key))
                && cuts(value)
            {
                space.forks.set_cut(document, actor, seq);
            }
            Ok(())
        })?;
        space.retention =
            Retention::load(store, space.index, &space.charter, own, now.monotonic, &mut space.faults)?;
        if space.retention.is_enabled() {
            // `load_items` has also read the rows of dormant documents, whose pruned changes must stay out of anti-entropy.
            withdraw_dormant(&mut space, store)?;
        }
        if space.charter.revision() > 0 || !space.forks.is_empty() {
            space.review.restart();
        }
        space.members_changed(now);
        stored::load(&mut space.presence, store, space.index, now)?;
        Ok(space)
    }

    fn load_items(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        walk_prefix(store, Table::Frontiers, &self.index.all(), |key, value| {
            let (document, actor) =
                frontier_key(key).ok_or_else(|| StoreError::Corrupt("a frontier key is malformed".into()))?;
            self.items.raise(&document, actor, record(value, "frontier record")?);
            Ok(())
        })
    }
}
