//! Store verification and repair.
//!
//! Verification checks every delta's signature, encoding and chain, then checks all other rows against the resulting
//! history: frontiers, document records, quarantine, the change feed, statements, incarnations and fork proofs.
//! Applying a [`Repair`] for each fault makes the store consistent with its history. Invalid rows are *set aside* (saved
//! elsewhere and removed), never rewritten. Frontiers are lowered to the remaining changes, so that anti-entropy
//! fetches the rest.
//!
//! Memory is bounded: one document is checked at a time, and the lists of findings are capped. On a running node
//! [`repair_running`] finds the damage and the replica repairs it.
//!
//! The store checks its own disk pages. Only a build can check whether a quarantined change is really invalid.

mod authors;
mod document;
mod rows;
mod running;
mod space;

use std::collections::BTreeSet;

pub(crate) use authors::Authors;
pub(crate) use document::{Checked, DocumentCheck};
pub use running::{AsideDigest, Damage, Repaired, Running, repair_running};

use crate::base::id::{Actor, AuthorKey, DocumentName, SpaceId};
use crate::store::tables::{
    LEAVING_PREFIX, META_KEY, MetaRecord, SpaceIndex, SpaceRecord, record, walk_prefix,
};
use crate::store::{StoreError, StoreRead, Table, WriteBatch};
use rows::NextDocument;
use space::SpaceCheck;

/// Most findings, and most losses, that a report lists. Further ones are only counted.
pub const NAMED_MAX: usize = 1_000;

/// Most passes over a store. One repair can reveal further damage.
const REPAIR_PASSES: usize = 3;

/// One fault found by verification.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    /// A stable short code.
    pub code: &'static str,
    /// The space, if known.
    pub space: Option<SpaceId>,
    /// The document, if the fault is in one.
    pub document: Option<DocumentName>,
    /// Human-readable description.
    pub what: String,
    /// True if the fault is repairable by a [`Repair`].
    pub mendable: bool,
}

impl Finding {
    /// A finding for a document with a row that cannot be read from the disk.
    fn unreadable(space: SpaceId, document: DocumentName, error: &StoreError) -> Self {
        let what = error.to_string();
        Self { code: "unreadable", space: Some(space), document: Some(document), what, mendable: false }
    }
}

/// Changes that were in history and can no longer be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Loss {
    /// The space.
    pub space: SpaceId,
    /// The document.
    pub document: DocumentName,
    /// The actor of the lost changes.
    pub actor: Actor,
    /// The author, if its incarnation is still readable.
    pub author: Option<AuthorKey>,
    /// The first sequence number lost.
    pub first: u64,
    /// The last sequence number lost.
    pub last: u64,
}

/// The result of a verification.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// Spaces checked.
    pub spaces: u64,
    /// Documents checked.
    pub documents: u64,
    /// Deltas checked.
    pub deltas: u64,
    /// Changes in history.
    pub changes: u64,
    /// Total number of findings.
    pub wrong: u64,
    /// The first findings, up to `NAMED_MAX`.
    pub findings: Vec<Finding>,
    /// Total number of losses, including those that are not listed.
    pub lost: u64,
    /// The first losses, up to `NAMED_MAX`.
    pub losses: Vec<Loss>,
    /// Rows set aside by repair.
    pub aside: u64,
}

impl Report {
    /// Returns true if there are no findings.
    pub fn is_sound(&self) -> bool {
        self.wrong == 0
    }

    fn add_finding(&mut self, finding: Finding) {
        self.wrong += 1;
        if self.findings.len() < NAMED_MAX {
            self.findings.push(finding);
        }
    }

    fn add_loss(&mut self, loss: Loss) {
        self.lost += 1;
        if self.losses.len() < NAMED_MAX {
            self.losses.push(loss);
        }
    }
}

/// A corrupt row that repair sets aside.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Aside {
    /// Its table.
    pub table: Table,
    /// Its key.
    pub key: Vec<u8>,
    /// Its bytes.
    pub value: Vec<u8>,
}

/// A repair of one damaged part of the store. Save the `aside` rows elsewhere, then commit the batch atomically.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Repair {
    /// The writes that make the repair.
    pub batch: WriteBatch,
    /// Rows that the batch removes, kept for investigation.
    pub aside: Vec<Aside>,
}

impl Repair {
    fn put<T: minicbor::Encode<()>>(&mut self, table: Table, key: Vec<u8>, value: &T) {
        self.batch.put(table, key, crate::base::codec::encode(value));
    }

    fn set_aside(&mut self, table: Table, key: &[u8], value: &[u8]) {
        self.batch.remove(table, key.to_vec());
        self.aside.push(Aside { table, key: key.to_vec(), value: value.to_vec() });
    }
}

/// One damaged part of the store, with its repair.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Fault {
    /// The damaged document, which is repaired as a unit. If `None`, the rows are independent of each other.
    pub document: Option<(SpaceId, DocumentName)>,
    /// The faults found.
    pub findings: Vec<Finding>,
    /// The changes lost.
    pub losses: Vec<Loss>,
    /// The repair, as far as one is possible.
    pub repair: Repair,
}

impl Fault {
    /// Records a repairable finding that belongs to no space.
    fn add_finding(&mut self, code: &'static str, what: impl Into<String>) {
        let what = what.into();
        self.findings.push(Finding { code, space: None, document: None, what, mendable: true });
    }
}

/// Repair callback, called for each repairable part. The findings and losses that it leaves in its argument are
/// reported.
pub type Repairer<'m> = &'m mut dyn FnMut(&mut Fault) -> Result<(), StoreError>;

/// Repairs a store that nothing else writes to. `repairer` must commit, and `store` must show those commits. Returns the
/// first pass's report.
///
/// # Errors
/// As [`verify`]. Repairs already committed remain.
pub fn repair(store: &dyn StoreRead, repairer: Repairer<'_>) -> Result<Report, StoreError> {
    repeated(|| verify(store, Some(repairer)))
}

/// Repeats `pass` until nothing repairable is left, at most `REPAIR_PASSES` times. Returns the first report.
fn repeated(mut pass: impl FnMut() -> Result<Report, StoreError>) -> Result<Report, StoreError> {
    let first = pass()?;
    let is_sound = first.findings.is_empty();
    for _ in 1..REPAIR_PASSES {
        if is_sound || !pass()?.findings.iter().any(|finding| finding.mendable) {
            break;
        }
    }
    Ok(first)
}

/// Verifies a store. If `repairer` is given, it is called for each repairable part.
///
/// # Errors
/// [`StoreError`] if the disk or `repairer` fails. Damaged bytes are findings, not errors.
pub fn verify(store: &dyn StoreRead, repairer: Option<Repairer<'_>>) -> Result<Report, StoreError> {
    let mut verifier = Verifier { store, repairer, report: Report::default(), meta: MetaRecord::default() };
    verifier.meta()?;
    let spaces = verifier.spaces()?;
    let mut numbers = BTreeSet::new();
    for (id, stored) in spaces {
        numbers.insert(stored.index);
        verifier.space(id, &stored)?;
    }
    verifier.strays(&numbers)?;
    rows::check_independent_rows(&mut verifier)?;
    Ok(verifier.report)
}

struct Verifier<'s, 'm> {
    store: &'s dyn StoreRead,
    repairer: Option<Repairer<'m>>,
    report: Report,
    meta: MetaRecord,
}

impl Verifier<'_, '_> {
    /// Records an unrepairable finding.
    fn report_unrepairable(&mut self, code: &'static str, what: impl Into<String>) {
        self.report.add_finding(Finding {
            code,
            space: None,
            document: None,
            what: what.into(),
            mendable: false,
        });
    }

    /// Passes the damage to the repair callback, if there is one, and adds it to the report.
    fn repair_and_report(&mut self, mut wrong: Fault) -> Result<(), StoreError> {
        if let Some(callback) = &mut self.repairer
            && !wrong.repair.batch.is_empty()
        {
            callback(&mut wrong)?;
            self.report.aside += wrong.repair.aside.len() as u64;
        }
        wrong.findings.into_iter().for_each(|finding| self.report.add_finding(finding));
        wrong.losses.into_iter().for_each(|loss| self.report.add_loss(loss));
        Ok(())
    }

    fn meta(&mut self) -> Result<(), StoreError> {
        let value = self.store.value(Table::Meta, META_KEY)?;
        let what = match value.as_deref().map(|value| record::<MetaRecord>(value, "meta record")) {
            Some(Ok(meta)) => {
                self.meta = meta;
                return Ok(());
            }
            Some(Err(error)) => error.to_string(),
            None => "they are missing".to_owned(),
        };
        // Both counters only increase, so recover them from the highest values in the rows.
        self.meta = rows::highest_counters(self.store)?;
        if value.is_none() && self.meta == MetaRecord::default() {
            // A new store has no counters yet.
            return Ok(());
        }
        let mut wrong = Fault::default();
        wrong.add_finding("meta", format!("the store's counters: {what}"));
        wrong.repair.put(Table::Meta, META_KEY.to_vec(), &self.meta);
        self.repair_and_report(wrong)
    }

    fn spaces(&mut self) -> Result<Vec<(SpaceId, SpaceRecord)>, StoreError> {
        let mut spaces = Vec::new();
        let mut damaged = Vec::new();
        let mut numbers = BTreeSet::new();
        walk_prefix(self.store, Table::Spaces, &[], |key, value| {
            match space::record_of(key, value) {
                Ok((id, stored)) if numbers.insert(stored.index) => spaces.push((id, stored)),
                Ok((id, _)) => damaged.push(format!("space {id} has the number of another space")),
                Err(what) => damaged.push(what),
            }
            Ok(())
        })?;
        for what in damaged {
            // Only this row holds the space's genesis and key. A ticket or a backup can restore them.
            self.report_unrepairable("space", what);
        }
        Ok(spaces)
    }

    fn space(&mut self, id: SpaceId, stored: &SpaceRecord) -> Result<(), StoreError> {
        self.report.spaces += 1;
        let mut check = SpaceCheck::open(self.store, id, stored)?;
        // Checking a document needs its authors, so repair statements and incarnations first.
        self.repair_and_report(check.take_wrong())?;
        let mut names = NextDocument::new(stored.index);
        let mut bases = rows::bases_without_document(self.store, stored.index)?;
        while let Some(name) = names.next(self.store, &mut check)?.or_else(|| bases.pop_first()) {
            bases.remove(&name);
            self.report.documents += 1;
            match DocumentCheck::new(&check.authors, name.clone()).run(self.store, self.meta) {
                Ok(done) => {
                    self.meta.arrival = self.meta.arrival.max(done.arrival);
                    self.report.deltas += done.deltas;
                    self.report.changes += done.changes;
                    self.repair_and_report(done.wrong)?;
                }
                Err(error) => self.report.add_finding(Finding::unreadable(id, name, &error)),
            }
        }
        check.check_change_feed(self.store)?;
        self.repair_and_report(check.take_wrong())
    }

    /// Reports rows that belong to no space, except those of a space that is being left.
    fn strays(&mut self, spaces: &BTreeSet<SpaceIndex>) -> Result<(), StoreError> {
        let mut known = spaces.clone();
        walk_prefix(self.store, Table::Meta, LEAVING_PREFIX, |key, _| {
            let number = key.get(LEAVING_PREFIX.len()..).and_then(|number| number.try_into().ok());
            known.extend(number.map(|number| SpaceIndex(u32::from_be_bytes(number))));
            Ok(())
        })?;
        for (table, number) in rows::strays(self.store, &known)? {
            let what = format!("rows in the table {} belong to no space (number {number})", table.name());
            self.report_unrepairable("stray", what);
        }
        Ok(())
    }
}
