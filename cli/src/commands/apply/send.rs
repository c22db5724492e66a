//! Checks the writes of `starling apply` against the rules, and sends them as one transaction where that is possible.

use starling_api::client::WriteOptions;
use starling_api::document::BatchLine;
use starling_api::filter::rules::{Rules, refusal};
use starling_api::member::DocumentVersion;
use starling_api::transaction::{BYTES_MAX, Line, WRITES_MAX};
use starling_api::{Client, ClientError, Code};

use super::{NAMED_MAX, after_writes};
use crate::commands::batch::atomic::wrote_nothing;
use crate::commands::catch_up::CatchUp;
use crate::commands::import::{BATCH_RECORDS_MAX, describe_problem, send_lines};
use crate::failure::Failure;
use crate::output::note;

const OLDER_NODE: &str = "the node is older than 0.6.0";

pub(super) struct Writes {
    lines: Vec<Line>,
    must_be_atomic: bool,
    is_atomic: bool,
}

impl Writes {
    /// Needs only a reader's access, so a dry run finds the same faults.
    pub(super) async fn check(
        source: &CatchUp<'_>,
        lines: Vec<BatchLine>,
        must_be_atomic: bool,
    ) -> Result<Self, Failure> {
        let mut writes =
            Self { lines: lines.into_iter().map(Line::from).collect(), must_be_atomic, is_atomic: true };
        if writes.lines.is_empty() {
            return Ok(writes);
        }
        match source.client.rules(source.space, source.prefix).await {
            Err(ClientError::Refused(problem)) if problem.code == Code::UnknownRoute => {
                writes.split(OLDER_NODE)?
            }
            answer => {
                writes.check_rules(&Rules::new(answer?.rules))?;
                if writes.lines.len() > WRITES_MAX
                    || serde_json::json!({ "writes": writes.lines }).to_string().len() > BYTES_MAX
                {
                    writes
                        .split(&format!("the limit is {WRITES_MAX} documents and {} MiB", BYTES_MAX >> 20))?;
                }
            }
        }
        Ok(writes)
    }

    fn check_rules(&self, rules: &Rules) -> Result<(), Failure> {
        let mut violations = self
            .lines
            .iter()
            .filter_map(|line| match &line.write {
                BatchLine::Put { doc, value, .. } => rules.violation(doc, value),
                _ => None,
            })
            .take(NAMED_MAX);
        let Some(first) = violations.next() else { return Ok(()) };
        Err(violations.fold(refusal(first).into(), Failure::because))
    }

    /// Gives up the transaction, unless the user demands it.
    fn split(&mut self, why: &str) -> Result<(), Failure> {
        if self.must_be_atomic {
            return Err(Failure::usage("the writes cannot be one transaction")
                .because(why)
                .next("without --atomic, they are made one by one"));
        }
        if self.lines.len() > 1 {
            note(&format!(
                "warning: the writes are not one transaction, because {why}; an interruption can leave a part"
            ));
        }
        self.is_atomic = false;
        Ok(())
    }

    pub(super) async fn send(
        mut self,
        client: &Client,
        space: &str,
    ) -> Result<Vec<DocumentVersion>, Failure> {
        if self.is_atomic {
            match client.transact(space, &self.lines, &WriteOptions::default()).await {
                Ok(done) => {
                    return Ok(done
                        .results
                        .into_iter()
                        .map(|line| DocumentVersion::new(line.doc, line.heads))
                        .collect());
                }
                // A load balancer may have chosen another node.
                Err(ClientError::Refused(problem)) if problem.code == Code::UnknownRoute => {
                    self.split(OLDER_NODE)?
                }
                Err(ClientError::NotUnderstood { status: 413, .. }) => {
                    self.split("a proxy limits the size of a request")?
                }
                Err(ClientError::Refused(problem)) if wrote_nothing(&problem) => {
                    let line = problem.line().and_then(|line| self.lines.get(line.checked_sub(1)?));
                    let cause =
                        line.map(|line| format!("{} was refused, so ", line.write.doc())).unwrap_or_default();
                    return Err(Failure::from(*problem).because(format!("{cause}nothing was written")));
                }
                Err(error) => return Err(after_writes(error.into())),
            }
        }
        // Deletions are sent only if every put succeeded.
        let (puts, deletions): (Vec<_>, Vec<_>) = self
            .lines
            .into_iter()
            .map(|line| line.write)
            .partition(|line| matches!(line, BatchLine::Put { .. }));
        let mut written = send_singly(client, space, &puts).await.map_err(after_writes)?;
        written.extend(send_singly(client, space, &deletions).await.map_err(after_writes)?);
        Ok(written)
    }
}

async fn send_singly(
    client: &Client,
    space: &str,
    lines: &[BatchLine],
) -> Result<Vec<DocumentVersion>, Failure> {
    let mut written = Vec::new();
    for batch in lines.chunks(BATCH_RECORDS_MAX) {
        let mut refusal = None;
        let sent = send_lines(client, space, batch, |index, result| match result.outcome {
            Ok(heads) => written.push(DocumentVersion::new(batch[index].doc().to_owned(), heads)),
            Err(problem) => _ = refusal.get_or_insert((batch[index].doc(), problem)),
        });
        sent.await?;
        if let Some((name, problem)) = refusal {
            return Err(Failure::new(
                problem.exit_code(),
                "partly-refused",
                format!("{name} was not written"),
            )
            .because(describe_problem(&problem))
            .next("fix the cause and apply again, or take back the other writes with `starling undo`"));
        }
    }
    Ok(written)
}
