//! Online repair: damage is located in store snapshots, and the running replica repairs it.
//!
//! The replica checks each part again in the step that repairs it, so writes made since the snapshot are respected. No
//! row is removed before it is saved elsewhere. Each step repairs one part, so other work continues.
//!
//! The caller provides the file for removed rows and the channel to the replica. Unreadable disk pages are not repaired
//! here.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Aside, Fault, Finding, Loss, Report, repeated, verify};
use crate::base::codec::Signable;
use crate::base::id::{DocumentName, SpaceId};
use crate::store::{StoreError, StoreRead, Table};

/// Independent rows repaired in one step. Each holds up to 1 MiB and is read before removal, so more would delay
/// writes.
const ROWS_REPAIRED_MAX: usize = 64;
/// Attempts to repair a document whose damaged rows change while they are being saved. After that it is left to the
/// next pass.
const REPAIR_TRIES_MAX: usize = 4;

/// The part of the store that a replica is asked to repair in one step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Damage {
    /// A space's row and statements, wherever the store differs from the replica's memory.
    Charter(SpaceId),
    /// Independent rows, by table and key.
    Rows(Vec<(Table, Vec<u8>)>),
    /// A document's deltas and all rows derived from them.
    Document(SpaceId, DocumentName),
}

/// The result of a repair request to the replica.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Repaired {
    /// The faults that were repaired.
    pub findings: Vec<Finding>,
    /// The changes lost. They are being requested from other nodes.
    pub losses: Vec<Loss>,
    /// Damaged rows that must be saved elsewhere first. While there are any, they and the rows that depend on them are
    /// unchanged.
    pub keep: Vec<Aside>,
}

/// Identifies a saved row by a hash of its table, key and value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct AsideDigest([u8; 32]);

impl AsideDigest {
    /// Computes a row's digest.
    pub fn of(table: Table, key: &[u8], value: &[u8]) -> Self {
        let row = Signable::new("starling/aside").bytes(table.name().as_bytes()).bytes(key).bytes(value);
        Self(row.hash())
    }
}

impl Aside {
    /// Its digest.
    pub fn digest(&self) -> AsideDigest {
        AsideDigest::of(self.table, &self.key, &self.value)
    }
}

/// Callback that asks the replica for a repair, given the digests of the rows already saved.
pub type RepairRequester<'r> = dyn FnMut(Damage, BTreeSet<AsideDigest>) -> Result<Repaired, StoreError> + 'r;

/// The callbacks that online repair needs from the replica's driver.
pub struct Running<'r> {
    /// Returns a snapshot of the last commit.
    pub snapshot: &'r dyn Fn() -> Result<Arc<dyn StoreRead>, StoreError>,
    /// Saves rows elsewhere. They must be durable when it returns.
    pub keep: &'r mut dyn FnMut(&[Aside]) -> Result<(), StoreError>,
    /// Sends a repair request to the replica.
    pub repairer: &'r mut RepairRequester<'r>,
}

/// Repairs the store of a running replica that holds `spaces`. Returns the first pass's report.
///
/// # Errors
/// [`StoreError`] if the store cannot be read or a callback in `running` fails. Repairs already committed remain.
pub fn repair_running(spaces: &[SpaceId], mut running: Running<'_>) -> Result<Report, StoreError> {
    // Repair charters first. Without its row a space is invisible in a snapshot, and without its statements no author
    // has write permission.
    let mut charter_findings = Vec::new();
    for space in spaces {
        charter_findings.extend((running.repairer)(Damage::Charter(*space), BTreeSet::new())?.findings);
    }
    let mut report = repeated(|| {
        let snapshot = (running.snapshot)()?;
        verify(snapshot.as_ref(), Some(&mut |wrong| running.repair(wrong)))
    })?;
    charter_findings.into_iter().for_each(|finding| report.add_finding(finding));
    Ok(report)
}

impl Running<'_> {
    fn repair(&mut self, wrong: &mut Fault) -> Result<(), StoreError> {
        match wrong.document.clone() {
            Some((space, document)) => self.document(wrong, space, document),
            None => self.rows(&wrong.repair.aside),
        }
    }

    fn rows(&mut self, rows: &[Aside]) -> Result<(), StoreError> {
        for page in rows.chunks(ROWS_REPAIRED_MAX) {
            (self.keep)(page)?;
            let names = page.iter().map(|row| (row.table, row.key.clone())).collect();
            (self.repairer)(Damage::Rows(names), page.iter().map(Aside::digest).collect())?;
        }
        Ok(())
    }

    /// Has the replica check and repair a document. Its findings replace those from the snapshot.
    fn document(
        &mut self,
        wrong: &mut Fault,
        space: SpaceId,
        document: DocumentName,
    ) -> Result<(), StoreError> {
        let mut saved_digests = BTreeSet::new();
        *wrong = Fault { document: wrong.document.take(), ..Fault::default() };
        for _ in 0..REPAIR_TRIES_MAX {
            let response = (self.repairer)(Damage::Document(space, document.clone()), saved_digests.clone());
            let Repaired { findings, losses, keep } = match response {
                Err(error @ StoreError::Corrupt(_)) => Repaired {
                    findings: vec![Finding::unreadable(space, document.clone(), &error)],
                    ..Repaired::default()
                },
                response => response?,
            };
            wrong.findings.extend(findings);
            wrong.losses.extend(losses);
            if keep.is_empty() {
                return Ok(());
            }
            (self.keep)(&keep)?;
            saved_digests.extend(keep.iter().map(Aside::digest));
            wrong.repair.aside.extend(keep);
        }
        Ok(())
    }
}
