//! Replicates the decisions to hold or discard overdue edits, so that a host restored from a backup does not write them
//! again.
//!
//! A decision is a hash of its kind, the document's name and the change. It is recorded as a re-issue with no
//! operations and that hash as an original. The ledger and erasures therefore remember it. These re-issues are in a
//! document of their own, which is always deleted. In the edit's document, one would change the ETag and undo a
//! concurrent deletion.
//!
//! A member that may write only a prefix has that document under the prefix. One that may not write records nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Retention;
use crate::base::codec::Signable;
use crate::base::id::{AuthorKey, ChangeHash, DocumentName};
use crate::base::time::Moment;
use crate::charter::Charter;
use crate::document::{OnClash, SavedEdit};
use crate::history::Source;
use crate::replica::documents::loads::WriteError;
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::refusal::{Refusal, store_error};
use crate::replica::maintenance::background::RetryTimer;
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::store::retention::DECISIONS_SUFFIX;
use crate::store::tables::SpaceIndex;
use crate::store::{StoreError, StoreRead};
use crate::view::ShownEdits;
use crate::view::retention::{Erasures, Ledger};

/// Decisions in one change. Its message has room for 14 hashes, and gains one each time that it is written again.
const PER_CHANGE_MAX: usize = 10;

/// The numbers are part of the protocol.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    Held = 0,
    /// Held, and in need of `--force`, because its author has written the same place since.
    Superseded = 1,
    Discarded = 2,
}

impl Decision {
    fn hash(self, name: &DocumentName, original: ChangeHash) -> ChangeHash {
        let fields = Signable::new("starling/decision").bytes(&[self as u8]);
        ChangeHash(fields.bytes(name.as_str().as_bytes()).bytes(&original.0).hash())
    }
}

/// The documents with decisions that a member reads, by the prefix for which they count.
fn logs(charter: &Charter, own: AuthorKey) -> BTreeMap<String, DocumentName> {
    let rights = charter.rights_of(own);
    let prefixes = rights.iter().filter_map(|right| Some(right.prefix.as_ref()?.as_str()));
    let log = |prefix: &str| Some((prefix.to_owned(), format!("{prefix}{DECISIONS_SUFFIX}").parse().ok()?));
    prefixes.chain([""]).filter_map(log).collect()
}

/// The decisions that have reached this node.
pub(super) struct Decisions {
    logs: Vec<(String, DocumentName, ShownEdits)>,
    ledger: Arc<Ledger>,
    erasures: Arc<Erasures>,
}

impl Decisions {
    pub(super) fn read(
        store: &dyn StoreRead,
        retention: &Retention,
        index: SpaceIndex,
        charter: &Charter,
        own: AuthorKey,
    ) -> Result<Self, StoreError> {
        let read = |(prefix, name)| {
            let shown = ShownEdits::read(Source { store, space: index, name: &name })?;
            Ok((prefix, name, shown))
        };
        Ok(Self {
            logs: logs(charter, own).into_iter().map(read).collect::<Result<_, StoreError>>()?,
            ledger: retention.ledger.clone().unwrap_or_default(),
            erasures: retention.terms.erasures.clone(),
        })
    }

    /// The strongest decision about an edit.
    pub(super) fn about(&self, name: &DocumentName, original: ChangeHash) -> Option<Decision> {
        [Decision::Discarded, Decision::Superseded, Decision::Held].into_iter().find(|decision| {
            let hash = decision.hash(name, original);
            self.logs.iter().filter(|(prefix, ..)| name.as_str().starts_with(prefix)).any(
                |(_, log, shown)| {
                    shown.repeats(hash)
                        || self.ledger.has_repeated(log, hash)
                        || self.erasures.has_repeated(log, hash)
                },
            )
        })
    }
}

/// This node's decisions that are not in the space yet. They are written in the step that makes them, unless their
/// document has to be loaded first. There are at most three for each overdue edit.
#[derive(Default)]
pub(super) struct Unrecorded {
    hashes: Vec<(DocumentName, ChangeHash)>,
    retry: RetryTimer,
}

impl Unrecorded {
    pub(super) fn add(&mut self, name: &DocumentName, decisions: Vec<(Decision, ChangeHash)>) {
        self.hashes.extend(
            decisions.into_iter().map(|(decision, original)| (name.clone(), decision.hash(name, original))),
        );
    }

    pub(super) fn wakeup(&self) -> Option<Moment> {
        (!self.hashes.is_empty()).then(|| self.retry.wakeup().unwrap_or_default())
    }
}

/// Writes the unrecorded decisions. Like deletions, they need no quota.
pub(super) fn record(writer: &mut impl DocumentWriter, step: &mut Step<'_>) -> Result<(), StoreError> {
    let now = step.now.monotonic;
    let own = writer.own_key();
    let Space { retention, charter, .. } = writer.space_mut();
    let unrecorded = &mut retention.overdue.unrecorded;
    if unrecorded.wakeup().is_none_or(|due| due > now) {
        return Ok(());
    }
    unrecorded.retry.take_due(now);
    unrecorded.retry.fail(now);
    let mut logs = logs(charter, own);
    logs.retain(|_, log| charter.may_write(own, log));
    let mut by_log = BTreeMap::<_, Vec<_>>::new();
    for (name, hash) in &unrecorded.hashes {
        if let Some((_, log)) = logs.iter().find(|(prefix, _)| name.as_str().starts_with(*prefix)) {
            by_log.entry(log).or_default().push(*hash);
        }
    }
    for (log, hashes) in by_log {
        match write(writer, step, log, &hashes) {
            Err(WriteError::Loading) => return Ok(()),
            written => written.map_err(|error| store_error(error.into_refusal()))?,
        }
    }
    writer.space_mut().retention.overdue.unrecorded = Unrecorded::default();
    Ok(())
}

fn write(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    log: &DocumentName,
    hashes: &[ChangeHash],
) -> Result<(), WriteError> {
    let mut has_failed = false;
    writer.write_saved(step, log, |document, how| {
        let edits = hashes.chunks(PER_CHANGE_MAX).filter_map(SavedEdit::naming);
        let written = edits.map(|edit| document.write_saved(&edit, OnClash::Refuse, how));
        written.inspect(|changes| has_failed |= changes.is_err()).flatten().flatten().collect()
    })?;
    if has_failed { Err(Refusal::Internal.into()) } else { Ok(()) }
}
