//! The store checked against its history, and put right, while the node works.
//!
//! Both read snapshots on a thread of their own. What a repair finds wrong the replica mends, one place in a
//! step, so that reads and writes go on in between; what leaves the store is kept in a file before.

use std::collections::BTreeSet;

use starling_api::{
    Code,
    keep::{Finding, Loss, Repaired, Verification, Verified, Verify},
    space::Role,
};
use starling_crdt::{
    id::{AuthorKey, SpaceId},
    store::StoreError,
    verify::{self, AsideDigest, Damage, Mended, Report, Running, repair_running},
};
use tokio::{runtime::Handle, task::spawn_blocking};

use super::{
    Service, ServiceError,
    access::Target,
    backend::{Backend, MendFault},
    error, refused,
};
use crate::aside::AsideFile;

impl Service {
    /// Checks the store against its history, after a repair if one is requested.
    pub async fn verify(&self, asked: Verify) -> Result<Verification, ServiceError> {
        let node = self.authorize(Role::Admin, Target::Node)?.clone();
        let room = node.inspections.take()?;
        let own = node.key();
        let spaces = node.status().await?.spaces.iter().map(|space| space.id).collect::<Vec<_>>();
        // Whoever asked may be gone before the end: a repair that began goes on.
        let worked = spawn_blocking(move || {
            let _room = room;
            let repair = asked.repair.then(|| repair(&node, &spaces)).transpose()?;
            let report =
                node.snapshot().and_then(|now| verify::verify(now.as_ref(), None).map_err(unreadable))?;
            Ok::<_, ServiceError>((repair, report))
        });
        let (repair, report) = worked.await.map_err(|error| refused(Code::Internal, error.to_string()))??;
        if !report.is_sound() {
            tracing::error!(
                event = "store_unsound",
                wrong = report.wrong,
                lost = report.lost,
                "the store is inconsistent with its history"
            );
        }
        Ok(Verification { found: verified(&report, Some(own)), repair })
    }
}

/// Puts right what can be.
fn repair(node: &Backend, spaces: &[SpaceId]) -> Result<Repaired, ServiceError> {
    let mut aside = AsideFile::in_directory(&node.host.data_dir);
    let mut refusal = None;
    let repaired = repair_running(
        spaces,
        Running {
            snapshot: &|| node.store().snapshot(),
            keep: &mut |rows| aside.keep(rows),
            mend: &mut |damage, kept| ask(node, damage, kept, &mut refusal),
        },
    );
    let report = repaired.map_err(|error| refusal.unwrap_or_else(|| unreadable(error)))?;
    let aside = aside.path().map(|path| path.display().to_string());
    if !report.is_sound() {
        tracing::warn!(
            event = "store_repaired",
            wrong = report.wrong,
            lost = report.lost,
            aside,
            "store repair finished"
        );
    }
    Ok(Repaired { repaired: verified(&report, Some(node.key())), aside })
}

/// Has the replica mend a place. What is no fault of the store is left in `refusal`.
fn ask(
    node: &Backend,
    damage: Damage,
    kept: BTreeSet<AsideDigest>,
    refusal: &mut Option<ServiceError>,
) -> Result<Mended, StoreError> {
    Handle::current().block_on(node.mend(damage, kept)).map_err(|fault| match fault {
        MendFault::Store(error) => error,
        MendFault::Refused(refused) => {
            let what = refused.0.detail.clone();
            *refusal = Some(refused);
            StoreError::Io(what)
        }
    })
}

/// What to do about a store that cannot be gone through.
fn unreadable(error: StoreError) -> ServiceError {
    let problem = error::store(&error);
    match error {
        StoreError::Corrupt(_) => problem
            .with_hint(
                "a page of the store file is damaged; stop the node, then run `starling verify --repair`",
            )
            .into(),
        _ => problem.into(),
    }
}

/// What a verification found, as the API says it; `own` is the key of the node whose store it is.
#[must_use]
pub fn verified(report: &Report, own: Option<AuthorKey>) -> Verified {
    let finding = |finding: &verify::Finding| Finding {
        code: finding.code.to_owned(),
        space: finding.space.map(|space| space.to_string()),
        doc: finding.document.as_ref().map(ToString::to_string),
        what: finding.what.clone(),
        mendable: finding.mendable,
    };
    let loss = |loss: &verify::Loss| Loss {
        space: loss.space.to_string(),
        doc: loss.document.to_string(),
        actor: loss.actor.to_string(),
        author: loss.author.map(|author| author.to_string()),
        own: loss.author.is_some() && loss.author == own,
        first: loss.first,
        last: loss.last,
    };
    Verified {
        sound: report.is_sound(),
        spaces: report.spaces,
        documents: report.documents,
        deltas: report.deltas,
        changes: report.changes,
        wrong: report.wrong,
        findings: report.findings.iter().map(finding).collect(),
        lost: report.lost,
        losses: report.losses.iter().map(loss).collect(),
    }
}
