//! Runs `undo` and `revert` on the operator's writes in a drill, and updates the reference model.
//!
//! A command targets a recent write that its host's side has, by a `Handle`: a change's hash, or a unit's ID.
//!
//! A revert must restore the earlier content exactly, and an undo must give the model's result; the caller compares
//! both. Where the manual leaves an undo's result open, this file checks that it stays within the limits in
//! `model/undo.rs`, and the model adopts it. A restored host that has not synced must refuse an undo (invariant 27).

use starling_api::ExitCode as Exit;

use super::{Documents, Record, name};
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::processes::drill::Halt;
use crate::processes::drill::agreement::{Agreement, Needs};
use crate::processes::drill::effects::Outcome;
use crate::processes::drill::model::Content;
use crate::processes::drill::reading::{self, DATA};
use crate::processes::drill::site::Site;
use crate::processes::drill::writes::Handle;
use crate::scenario::drill::{Kind, Step};

/// An undo or a revert chooses among this many of the latest writes.
const RECENT: usize = 3;

impl Record {
    /// A recent write that a side has, with its handle and its result.
    fn recent(&self, step: Step, side: usize) -> Option<(usize, Handle, Option<Content>)> {
        let fits = |(number, handle, _): &&(usize, Handle, _)| {
            self.versions[side].has_seen(*number)
                && (step.kind == Kind::Undo || matches!(handle, Handle::Change(_)))
        };
        let recent = Vec::from_iter(self.writes.iter().rev().filter(fits).take(RECENT));
        step.draws().pick(&recent).map(|write| (*write).clone())
    }

    /// Notes that an erased value which a host has written again is a new value.
    pub(super) fn rewrite_erased(&mut self, shown: Option<&Content>) {
        self.erased.retain(|atom| shown.iter().all(|shown| shown.atoms().all(|other| other != atom)));
    }
}

impl Documents {
    pub(super) async fn undo(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        step: Step,
    ) -> Result<(), Halt> {
        let document = name(step.document);
        let side = agreement.side(step.on);
        let record = self.records.entry((step.space, document.clone())).or_default();
        let Some((target, handle, _)) = record.recent(step, side) else { return Ok(()) };
        let command = match &handle {
            Handle::Unit(unit) => vec!["undo", unit],
            Handle::Change(change) => vec!["undo", change, "--doc", &document],
        };
        let output = agreement.attempt_when_current(site, (step.on, step.space), &command).await?;
        agreement.check_guard(step.on, Needs::Sync, &output);
        let is_missing = self.incomplete.contains(&step.space) && output.code == Some(Exit::NotFound as i32);
        if is_missing || output.is_refused_as_stale() {
            return Ok(());
        }
        // It fails if it leaves alone a place that was written since.
        output.succeeded_or(&[Exit::Precondition])?;
        let shown = reading::list(site, step.on, step.space, DATA).await?.value(&document).map(Content::of);
        let version = &mut record.versions[side];
        if record.log.is_undone(version, target) {
            agreement.count(Outcome::UndoRepeated);
        } else if record.log.undo(version, target) {
            agreement.count(Outcome::UndoExact);
        } else {
            agreement.count(Outcome::UndoBounded);
            let fault = record.log.undo_fault(version, target, shown.as_ref());
            agreement.check(
                Property::ConfirmedWritesStay,
                fault.map(|words| {
                    Finding::at(Property::ConfirmedWritesStay, step.on, words).in_document(&document)
                }),
            );
            record.log.observe(version, shown.as_ref());
        }
        record.rewrite_erased(shown.as_ref());
        Ok(())
    }

    /// Reverts by prefix to the time and the content in `earlier`, or else to the version of a recent write.
    pub(super) async fn revert(
        &mut self,
        site: &Site<'_>,
        agreement: &Agreement,
        step: Step,
        earlier: Option<(String, Option<Content>)>,
    ) -> Result<(), Halt> {
        let document = name(step.document);
        let side = agreement.side(step.on);
        let record = self.records.entry((step.space, document.clone())).or_default();
        let recent = record.recent(step, side);
        let prefix = site.prefix(step.on, &document);
        let (command, then) = match (&earlier, &recent) {
            (Some((time, then)), _) => (vec!["revert", "--prefix", &prefix, "--to", time, "--yes"], then),
            (None, Some((_, Handle::Change(change), then))) => {
                (vec!["revert", &document, "--to", change], then)
            }
            _ => return Ok(()),
        };
        let allowed: &[Exit] = if self.incomplete.contains(&step.space) { &[Exit::NotFound] } else { &[] };
        let output = match earlier {
            Some(_) => agreement.attempt_listing(site, (step.on, step.space), &command).await?,
            None => {
                // Before its first sync, a restored host cannot tell whether a version that it lacks exists.
                let output = agreement.attempt_when_current(site, (step.on, step.space), &command).await?;
                site.repeat_if_stale((step.on, step.space), &command, output).await?
            }
        };
        if output.succeeded_or(allowed)?.is_success() {
            record.log.observe(&mut record.versions[side], then.as_ref());
            record.rewrite_erased(then.as_ref());
        }
        Ok(())
    }
}
