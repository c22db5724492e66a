//! Online store repair: fixes the corruption that verification found, between other inputs.
//!
//! Each part is checked again against the step's transaction, so writes since the verification are taken into account.
//! Lost rows are restored from memory where possible. A row is removed only if the caller has saved it elsewhere;
//! otherwise it is left unchanged and the reply lists it. No state is kept between requests.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::Core;
use crate::admin::verify::{Aside, AsideDigest, Authors, Checked, Damage, DocumentCheck, Finding, Repaired};
use crate::base::id::{Actor, AuthorKey, DocumentName, SpaceId, StatementId};
use crate::history::incarnation::VerifiedIncarnation;
use crate::history::{ItemKey, frontier};
use crate::replica::interface::output::Reply;
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::step::Step;
use crate::store::tables::{
    DocumentRecord, META_KEY, MetaRecord, SpaceIndex, SpaceRecord, changed_key, delta_key, record,
};
use crate::store::{KeyRange, StoreError, StoreRead, Table, after_prefix, cache, retention};

impl Core {
    /// Repairs one part of the store, if it is still corrupt.
    pub(crate) fn repair_store(
        &mut self,
        step: &mut Step<'_>,
        damage: &Damage,
        saved_rows: &BTreeSet<AsideDigest>,
    ) -> Result<Reply, Refusal> {
        let outcome = match damage {
            Damage::Charter(space) => self.repair_charter(step, *space)?,
            Damage::Rows(rows) => {
                for (table, key) in rows {
                    self.repair_row(step, *table, key, saved_rows)?;
                }
                Repaired::default()
            }
            Damage::Document(space, document) => self.repair_document(step, *space, document, saved_rows)?,
        };
        Ok(Reply::Repaired(Box::new(outcome)))
    }

    /// Rewrites a space's row and statements, and the meta record, where they differ from memory.
    fn repair_charter(&self, step: &mut Step<'_>, id: SpaceId) -> Result<Repaired, StoreError> {
        let mut outcome = Repaired::default();
        let Some(space) = self.spaces.get(&id) else { return Ok(outcome) };
        let mut find = |code, what| outcome.findings.push(finding(code, id, what));
        let counters = step.transaction.value(Table::Meta, META_KEY)?;
        let counters = counters.and_then(|row| record::<MetaRecord>(&row, "meta record").ok());
        if counters.unwrap_or_default().commit != self.last_commit() {
            find("meta", "the store's counters were not those of this node".to_owned());
            // Any write makes the step store the current counters, which overwrite this placeholder.
            step.transaction.put(Table::Meta, META_KEY.to_vec(), &MetaRecord::default());
        }
        let row = step.transaction.value(Table::Spaces, &id.0)?;
        let stored = row.and_then(|row| record::<SpaceRecord>(&row, "space record").ok());
        let known = space.record();
        let agrees = |stored: SpaceRecord| {
            (stored.index, stored.epoch_key, stored.genesis) == (known.index, known.epoch_key, known.genesis)
        };
        if !stored.is_some_and(agrees) {
            find("space", format!("the row of space {id} was not what this node knows"));
            step.transaction.put(Table::Spaces, id.0.to_vec(), &space.record());
        }
        for statement in space.charter.statements() {
            let key = space.index.statement(statement.id());
            let known = statement.to_bytes();
            if step.transaction.value(Table::Statements, &key)?.as_ref() != Some(&known) {
                find("statement", format!("statement {} was not as this node knows it", statement.id()));
                step.transaction.put_bytes(Table::Statements, key, known);
            }
        }
        Ok(outcome)
    }

    /// Removes a corrupt row, or rewrites it from memory.
    fn repair_row(
        &mut self,
        step: &mut Step<'_>,
        table: Table,
        key: &[u8],
        saved_rows: &BTreeSet<AsideDigest>,
    ) -> Result<(), StoreError> {
        let Some(value) = step.transaction.value(table, key)? else { return Ok(()) };
        // Skip a row that was not saved elsewhere, or was rewritten since verification.
        if !saved_rows.contains(&AsideDigest::of(table, key, &value)) {
            return Ok(());
        }
        let index = key.first_chunk::<4>().map(|number| SpaceIndex(u32::from_be_bytes(*number)));
        let space = self.spaces.values().find(|space| Some(space.index) == index).map(|space| space.id);
        let name = key.get(4..).unwrap_or_default();
        let is_valid = match (table, space) {
            (Table::Incarnations, Some(space)) => Actor::from_slice(name)
                .is_some_and(|actor| self.restore_incarnation(step, space, actor).is_some()),
            (Table::Statements, Some(space)) => {
                let statement = StatementId::from_slice(name);
                statement.is_some_and(|id| self.spaces[&space].charter.statement(id).is_some())
            }
            (Table::Changed, Some(_)) => is_last_change(step, key)?,
            (Table::Peers, _) => match AuthorKey::from_slice(key) {
                Some(peer) => {
                    self.peers.store_peer(step, peer);
                    true
                }
                None => false,
            },
            _ => false,
        };
        if !is_valid {
            step.transaction.remove(table, key.to_vec());
        }
        Ok(())
    }

    /// Restores an actor's incarnation row from memory. Returns `None` if it is not cached.
    fn restore_incarnation(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        actor: Actor,
    ) -> Option<VerifiedIncarnation> {
        let space = self.spaces.get_mut(&id)?;
        let own = space.own.as_ref().map(|own| own.incarnation.clone());
        let known = own.filter(|own| own.actor() == actor).or_else(|| self.validator.incarnation(actor));
        let Some(known) = known.filter(|known| known.space() == id) else {
            // Forget the writer, so that its incarnation is stored again when a peer next sends it.
            space.forget_writer(actor);
            return None;
        };
        let key = space.index.incarnation(actor);
        step.transaction.put(Table::Incarnations, key, known.certificate());
        Some(known)
    }

    /// Returns a document's authors, and findings for the incarnation rows that had to be restored.
    fn authors_of(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        index: SpaceIndex,
        document: &DocumentName,
    ) -> Result<(Authors, Vec<Finding>), Refusal> {
        let mut authors = Authors::new(id, index);
        let mut findings = Vec::new();
        for actor in actors(&step.transaction, index, document)? {
            let stored = self.space(id)?.stored_incarnation(&step.transaction, actor).ok().flatten();
            let known = match stored {
                Some(stored) => Some(stored),
                None => self.restore_incarnation(step, id, actor).inspect(|_| {
                    let what = format!("the incarnation of actor {actor} was missing");
                    findings.push(finding("incarnation", id, what));
                }),
            };
            if let Some(known) = known {
                authors.learn(&self.space(id)?.charter, known);
            }
        }
        Ok((authors, findings))
    }

    /// Verifies and repairs a document's deltas and derived rows.
    fn repair_document(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        document: &DocumentName,
        saved_rows: &BTreeSet<AsideDigest>,
    ) -> Result<Repaired, Refusal> {
        let Some(index) = self.spaces.get(&id).map(|space| space.index) else {
            return Ok(Repaired::default());
        };
        // Flush this step's changes to the document, so that they are verified too.
        self.sign_pending(step, id, document)?;
        if let Some(touch) = step.touched.remove(&(id, document.clone())) {
            self.write_record(step, id, document, touch)?;
        }
        let (authors, mut findings) = self.authors_of(step, id, index, document)?;
        let meta = MetaRecord { commit: step.commit, arrival: self.arrival, checked: 0 };
        let checked = DocumentCheck::new(&authors, document.clone()).run(&step.transaction, meta)?;
        let is_missing = |row: &&Aside| !saved_rows.contains(&row.digest());
        let keep: Vec<Aside> = checked.wrong.repair.aside.iter().filter(is_missing).cloned().collect();
        if !keep.is_empty() || checked.wrong.repair.batch.is_empty() {
            return Ok(Repaired { findings, losses: Vec::new(), keep });
        }
        findings.extend_from_slice(&checked.wrong.findings);
        let losses = checked.wrong.losses.clone();
        self.apply_repairs(step, id, document, checked)?;
        Ok(Repaired { findings, losses, keep })
    }

    /// Writes a document's repairs and updates the in-memory state to match.
    fn apply_repairs(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        document: &DocumentName,
        checked: Checked,
    ) -> Result<(), Refusal> {
        let Checked { arrival, record, wrong, .. } = checked;
        for (table, key, value) in wrong.repair.batch.iter() {
            match (table, value) {
                (Table::Meta, None) if key.starts_with(cache::PREFIX) => {
                    step.transaction.remove(table, key.to_vec())
                }
                (Table::Meta, value) if key.starts_with(retention::PREFIX) => {
                    match value {
                        Some(value) => step.transaction.put_bytes(table, key.to_vec(), value.to_vec()),
                        None => step.transaction.remove(table, key.to_vec()),
                    }
                    self.spaces.require_mut(id)?.retention.reinstall();
                }
                // These rows are updated as after any other change.
                (Table::Documents | Table::Changed | Table::Meta, _) => {}
                (table, Some(value)) => step.transaction.put_bytes(table, key.to_vec(), value.to_vec()),
                (table, None) => step.transaction.remove(table, key.to_vec()),
            }
        }
        self.arrival = self.arrival.max(arrival);
        let record = record.map(|record| DocumentRecord { commit: step.commit, ..record });
        self.put_record(step, id, document, record)?;
        let space = self.spaces.get_mut(&id).ok_or(Refusal::UnknownSpace(id))?;
        let tips = frontier(&step.transaction, space.index, document)?;
        if let Some(own) = space.own.as_ref().map(|own| own.incarnation.actor())
            && let Some(item) = space.items.item(ItemKey::of(document, own))
            && tips.get(&own).is_none_or(|tip| tip.seq < item.tip.seq)
        {
            // Local changes were lost. Continue as a new actor, because reusing their sequence numbers would be a fork.
            space.own = None;
        }
        space.items.replace(document, &tips);
        let proofs = wrong.repair.aside.iter().filter(|row| row.table == Table::Forks);
        for (actor, _) in proofs.clone().filter_map(|row| delta_key(&row.key)) {
            space.forks.remove_cut(document, actor);
        }
        let proof_bytes = proofs.map(|row| row.value.len() as u64).sum();
        space.proof_bytes = space.proof_bytes.saturating_sub(proof_bytes);
        let key = (space.index, document.clone());
        self.documents.invalidate(&key);
        space.mark_for_review(step, document);
        self.documents.validation_queue().note(step.now.monotonic, step.commit, key);
        if !wrong.losses.is_empty() {
            self.sessions().resync_document(step.now.monotonic, id, document);
        }
        Ok(())
    }
}

fn finding(code: &'static str, space: SpaceId, what: String) -> Finding {
    Finding { code, space: Some(space), document: None, what, mendable: true }
}

/// Returns true if a change feed row refers to its document's last commit.
fn is_last_change(step: &Step<'_>, key: &[u8]) -> Result<bool, StoreError> {
    let (Some((commit, name)), Some(index)) = (changed_key(key), key.first_chunk::<4>()) else {
        return Ok(false);
    };
    let index = SpaceIndex(u32::from_be_bytes(*index));
    let row = step.transaction.value(Table::Documents, &index.document(name.as_str()))?;
    let known = row.and_then(|row| record::<DocumentRecord>(&row, "document record").ok());
    Ok(known.is_some_and(|known| known.commit == commit))
}

/// Returns every actor that occurs in a document's delta, frontier or fork rows.
fn actors(
    store: &dyn StoreRead,
    index: SpaceIndex,
    document: &DocumentName,
) -> Result<BTreeSet<Actor>, StoreError> {
    let rows = index.document_rows(document);
    let end_key = after_prefix(&rows);
    let end = end_key.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let mut actors = BTreeSet::new();
    for table in [Table::Deltas, Table::Frontiers, Table::Forks] {
        let mut start = rows.clone();
        while let Some((key, _)) =
            store.rows(table, KeyRange { start: Bound::Included(&start), end }, 1)?.pop()
        {
            let actor = key.get(rows.len()..).and_then(<[u8]>::first_chunk::<16>).map(|actor| Actor(*actor));
            actors.extend(actor);
            // Skip the actor's remaining rows, or only this row if its key is malformed.
            let next = actor.and_then(|actor| after_prefix(&index.actor_rows(document, actor)));
            start = next.unwrap_or_else(|| [key.as_slice(), &[0]].concat());
        }
    }
    Ok(actors)
}
