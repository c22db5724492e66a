//! `starling readmit`: restores a change that a revocation quarantined.

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::charter::{LateQuery, Readmit};

use crate::args::Global;
use crate::commands::counted;
use crate::connect::Session;
use crate::failure::Outcome;
use crate::output::{Output, note};

/// Restore a change that a revocation quarantined.
///
/// This node signs an empty change on top of it, so it returns on every node, together with the changes it depends on.
/// Its author stays revoked. `starling get DOC --at CHANGE` shows beforehand what it contains.
#[derive(Debug, Args)]
pub(crate) struct ReadmitArgs {
    /// The document's name.
    doc: String,
    /// The change's hash or its first digits, from `starling quarantine`.
    change: String,
}

pub(crate) async fn run(global: &Global, args: ReadmitArgs, out: &mut Output) -> Outcome {
    let session = Session::open(global)?;
    let mut request = Readmit::default();
    (request.doc, request.change) = (args.doc, args.change);
    let (space, mut query) = (session.space().await?, LateQuery::default());
    query.doc = Some(request.doc.clone());
    let quarantined = async || session.client.late_changes(&space, &query).await.map(|late| late.quarantined);
    let before = quarantined().await?;
    let restored = session.client.readmit(&space, &request).await?;
    let others = before.saturating_sub(quarantined().await? + 1);
    if others > 0 {
        note(&format!("also restored {} that it depends on", counted(others, "change")));
    }
    if out.is_json() {
        out.json(&restored)?;
    } else {
        out.line(&format!("restored change {} in {}", out.id(&restored.change), restored.doc))?;
    }
    Ok(Exit::Done)
}
