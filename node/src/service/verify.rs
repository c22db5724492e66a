//! Online verification and repair of the store.
//!
//! Both read snapshots on a separate thread. The replica repairs one damaged part per step, so reads and writes
//! continue in between. Rows are saved to a file before they are removed from the store.

use std::collections::BTreeSet;

use starling_api::{
    Code,
    keep::{Finding, Loss, Repaired, Verification, Verified, Verify},
    space::Role,
};
use starling_crdt::admin::verify::{self, AsideDigest, Damage, Report, Running, repair_running};
use starling_crdt::base::id::{AuthorKey, SpaceId};
use starling_crdt::store::StoreError;
use tokio::{runtime::Handle, task::spawn_blocking};

use super::{
    Service, ServiceError,
    access::Target,
    backend::{Backend, RepairError, allowance::Resource},
    error, refused,
};
use crate::storage::damaged_rows::DamagedRowsFile;

impl Service {
    /// Checks the store against its history, after a repair if one is requested.
    pub async fn verify(&self, request: Verify) -> Result<Verification, ServiceError> {
        let node = self.authorize(Role::Admin, Target::Node)?.clone();
        let slot = node.take(Resource::Inspections)?;
        let own = node.key();
        let spaces = node.status().await?.spaces.iter().map(|space| space.id).collect::<Vec<_>>();
        // A repair that has started continues even if the caller disconnects.
        let worked = spawn_blocking(move || {
            let _slot = slot;
            let repair = request.repair.then(|| repair(&node, &spaces)).transpose()?;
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

/// Repairs everything that can be repaired.
fn repair(node: &Backend, spaces: &[SpaceId]) -> Result<Repaired, ServiceError> {
    let mut aside = DamagedRowsFile::in_directory(&node.host.data_dir);
    let mut refusal = None;
    let repaired = repair_running(
        spaces,
        Running {
            snapshot: &|| node.store().snapshot(),
            keep: &mut |rows| aside.keep(rows),
            repairer: &mut |damage, kept| ask(node, damage, kept, &mut refusal),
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

/// Sends one repair to the replica. An error that is not a store failure is saved in `refusal`.
fn ask(
    node: &Backend,
    damage: Damage,
    kept: BTreeSet<AsideDigest>,
    refusal: &mut Option<ServiceError>,
) -> Result<verify::Repaired, StoreError> {
    Handle::current().block_on(node.repair_store(damage, kept)).map_err(|fault| match fault {
        RepairError::Store(error) => error,
        RepairError::Refused(refused) => {
            let what = refused.0.detail.clone();
            *refusal = Some(refused);
            StoreError::Io(what)
        }
    })
}

/// Converts an error from scanning the store, adding a hint for corruption.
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

/// Converts a verification report to the API type. `own` is the key of the node that owns the store.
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
