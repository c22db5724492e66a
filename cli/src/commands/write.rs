//! Output, confirmation and exit codes shared by the write commands.

use std::time::Duration;

use starling_api::ExitCode as Exit;
use starling_api::client::{Confirm, WriteOptions};
use starling_api::document::{Confirmed, Operation, WriteResponse, Written};
use starling_api::member::{Holder, Nodes, Wait};

use crate::args::{ConfirmArgs, Global, MessageArg, WriteArgs};
use crate::connect::Session;
use crate::failure::{Failure, Outcome};
use crate::output::{Output, note};

/// Default of `--timeout`.
const CONFIRM_TIME_DEFAULT: Duration = Duration::from_secs(5);

impl From<WriteArgs> for WriteOptions {
    fn from(args: WriteArgs) -> Self {
        Self {
            if_heads: args.if_heads,
            if_absent: args.if_absent,
            request_id: args.request_id,
            confirm: args.confirm.into(),
            ..Self::default()
        }
    }
}

impl From<ConfirmArgs> for Option<Confirm> {
    fn from(args: ConfirmArgs) -> Self {
        let timeout = args.timeout.unwrap_or(CONFIRM_TIME_DEFAULT);
        args.confirm.map(|nodes| Confirm { nodes, timeout })
    }
}

/// Applies one operation to a document in the selected space.
pub(crate) async fn operate(
    global: &Global,
    document: &str,
    operation: &Operation,
    args: WriteArgs,
) -> Result<Written, Failure> {
    let session = Session::open_to_write(global, &args.message)?;
    operate_in(&session, document, operation, args).await
}

/// Like [`operate`], in an open session.
pub(crate) async fn operate_in(
    session: &Session,
    document: &str,
    operation: &Operation,
    args: WriteArgs,
) -> Result<Written, Failure> {
    let space = session.space().await?;
    let written = session.client.operate(&space, document, operation, &args.clone().into()).await?;
    note_unchanged(&written, &args.message, args.confirm);
    Ok(written)
}

/// Warns if a write changed nothing although its message or confirmation suggests that a change was expected.
pub(crate) fn note_unchanged(written: &Written, message: &MessageArg, confirm: ConfirmArgs) {
    if !written.changed && (message.message.is_some() || confirm.confirm.is_some()) {
        note(
            "warning: nothing was written, because the write changes no value on this node; use `starling set --always` \
             to record a value anyway",
        );
    }
}

/// Prints a write's new heads, with a status on a terminal. Fails if the requested confirmation was not reached.
pub(crate) fn end(out: &mut Output, document: &str, written: &Written) -> Outcome {
    end_with(out, document, &written.clone().into())
}

/// Like [`end`], with the next base if the response has one.
pub(crate) fn end_with(out: &mut Output, document: &str, response: &WriteResponse) -> Outcome {
    let written = &response.written;
    print(out, document, response)?;
    if written.opened_conflict() {
        out.flush()?;
        note(&format!(
            "warning: this write conflicts with a change made since its base; see `starling conflicts {document}`"
        ));
    }
    match &written.confirmed {
        Some(confirmed) if !confirmed.satisfied => Err(too_few(confirmed)),
        Some(confirmed) => {
            note_left_out(&confirmed.not_waited_for);
            Ok(Exit::Done)
        }
        None => Ok(Exit::Done),
    }
}

fn print(out: &mut Output, document: &str, response: &WriteResponse) -> std::io::Result<()> {
    let written = &response.written;
    if out.is_json() {
        return out.json(response);
    }
    if !out.is_terminal() {
        return out.line(&written.heads.to_string());
    }
    let what = match (written.created, written.changed) {
        (true, _) => "created",
        (_, true) => "written",
        (_, false) => "unchanged",
    };
    if written.heads.is_empty() {
        return out.line(&format!("{document}: {what}"));
    }
    out.line(&format!("{document}: {what}, heads {}", written.heads))?;
    if let Some(base) = &response.base {
        out.line(&format!("base for the next put: {base}"))?;
    }
    if let Some(confirmed) = written.confirmed.as_ref().filter(|confirmed| confirmed.satisfied) {
        match confirmed.holders.as_slice() {
            [] => out.line("no other node to wait for")?,
            holders => out.line(&format!("confirmed by {}", names(holders)))?,
        }
    }
    Ok(())
}

/// Names on stderr the members that a successful confirmation did not wait for.
pub(crate) fn note_left_out(members: &[Holder]) {
    if !members.is_empty() {
        note(&format!("away, not waited for: {}", names(members)));
    }
}

fn too_few(confirmed: &Confirmed) -> Failure {
    let asked = match confirmed.asked {
        Nodes::All => (confirmed.count + confirmed.missing.len() as u64).max(1).to_string(),
        Nodes::AtLeast(count) => count.to_string(),
    };
    let what = format!("written locally, but confirmed by {} of {asked} other nodes", confirmed.count);
    if let Some(problem) = &confirmed.problem {
        let failure = Failure::new(Exit::Unconfirmed, "unconfirmed", what);
        return failure.because(format!("cannot request confirmation: {problem}")).next(UNCONFIRMED_HINT);
    }
    let failure = unconfirmed(what, &confirmed.missing, &confirmed.not_waited_for);
    if confirmed.holders.is_empty() {
        return failure;
    }
    failure.because(format!("confirmed by: {}", names(&confirmed.holders)))
}

/// The hint after an unconfirmed write.
const UNCONFIRMED_HINT: &str = "check `starling members`; the data is durable on this node and will replicate when the others are \
     reachable";

/// Returns the failure for too few confirmations, naming the missing and away members.
pub(crate) fn unconfirmed(what: String, missing: &[Holder], not_waited_for: &[Holder]) -> Failure {
    let mut failure = Failure::new(Exit::Unconfirmed, "unconfirmed", what);
    for (why, holders) in [("missing", missing), ("away, not waited for", not_waited_for)] {
        if !holders.is_empty() {
            failure = failure.because(format!("{why}: {}", names(holders)));
        }
    }
    if missing.is_empty() && not_waited_for.is_empty() {
        failure = failure.because("there are no more members to wait for");
    }
    failure.next(UNCONFIRMED_HINT)
}

/// Waits until other nodes have all of this node's changes in the space. Used by commands that write many documents.
pub(crate) async fn confirm_all(session: &Session, space: &str, args: ConfirmArgs) -> Result<(), Failure> {
    let Some(Confirm { nodes, timeout }) = args.into() else { return Ok(()) };
    // The route counts this node too.
    let counted = match nodes {
        Nodes::All => Nodes::All,
        Nodes::AtLeast(count) => Nodes::AtLeast(count.saturating_add(1)),
    };
    let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    let waited = session.client.wait(space, &Wait { doc: None, nodes: counted, timeout_ms }).await;
    let waited = waited.map_err(|error| {
        let what = "written locally, but confirmation failed";
        Failure::new(Exit::Unconfirmed, "unconfirmed", what).caused_by(&error).next(UNCONFIRMED_HINT)
    })?;
    // The first holder is this node.
    let holders: Vec<Holder> = waited.holders.into_iter().skip(1).collect();
    if waited.satisfied {
        note_left_out(&waited.not_waited_for);
        return Ok(());
    }
    Err(too_few(&Confirmed {
        asked: nodes,
        count: holders.len() as u64,
        satisfied: false,
        holders,
        missing: waited.missing,
        not_waited_for: waited.not_waited_for,
        problem: None,
    }))
}

/// Joins the holders' names with commas.
pub(crate) fn names(holders: &[Holder]) -> String {
    if holders.is_empty() {
        return "nobody".to_owned();
    }
    holders.iter().map(|holder| holder.name.as_str()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Format;

    #[tokio::test]
    async fn a_wait_that_fails_after_the_writes_is_no_refusal_of_them() {
        let global = Global {
            node: Some("unix:/nonexistent/api.sock".to_owned()),
            token_file: None,
            ca_cert: None,
            space: None,
            output: Format::Table,
            data_dir: None,
            given: Default::default(),
        };
        let session = Session::open(&global).unwrap();
        let args = ConfirmArgs { confirm: Some(Nodes::All), timeout: None };
        let failure = confirm_all(&session, "s", args).await.unwrap_err();
        assert_eq!(failure.exit(), Exit::Unconfirmed, "{}", failure.summary());
        assert!(failure.summary().starts_with("written locally"), "{}", failure.summary());
    }
}
