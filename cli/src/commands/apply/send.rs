//! Checks the writes of `starling apply` against the rules, and sends them as one transaction where that is possible.

use starling_api::client::WriteOptions;
use starling_api::document::BatchLine;
use starling_api::filter::rules::{Rules, refusal};
use starling_api::member::DocumentVersion;
use starling_api::transaction::{BYTES_MAX, WRITES_MAX};
use starling_api::{Client, ClientError};

use super::{NAMED_MAX, after_writes};
use crate::import::Packed;
use crate::terminal::failure::Failure;
use crate::terminal::output::note;
use crate::writing::batches::wrote_nothing;
use crate::writing::batches::{BATCH_RECORDS_MAX, describe_problem, send_lines};
use crate::writing::catch_up::{CatchUp, Documents};

/// Bytes of values after which a batch ends. Its lines are parsed at once.
const BATCH_BYTES_MAX: usize = 512 * 1024;

/// A [`BatchLine`] that borrows its value.
#[derive(Clone, Copy, serde::Serialize)]
#[serde(tag = "op", rename_all = "lowercase")]
pub(super) enum Line<'a> {
    Put { doc: &'a str, value: &'a Packed },
    Delete { doc: &'a str },
}

impl Line<'_> {
    fn parse(self) -> BatchLine {
        match self {
            Self::Put { doc, value } => {
                BatchLine::Put { doc: doc.to_owned(), value: value.value(), base: None }
            }
            Self::Delete { doc } => BatchLine::Delete { doc: doc.to_owned() },
        }
    }

    /// Its length in a request, with a separator.
    fn bytes(&self) -> usize {
        serde_json::to_vec(self).map_or(0, |text| text.len() + 1)
    }
}

pub(super) struct Writes<'a> {
    lines: Vec<Line<'a>>,
    /// The advice of the refusal, if the writes must not be made one by one.
    ban: Option<&'static str>,
    is_atomic: bool,
}

impl<'a> Writes<'a> {
    /// Needs only a reader's access, so a dry run finds the same faults.
    pub(super) async fn check(
        source: &CatchUp<'_>,
        lines: Vec<Line<'a>>,
        current: &Documents,
        ban: Option<&'static str>,
    ) -> Result<Self, Failure> {
        let mut writes = Self { lines, ban, is_atomic: true };
        if writes.lines.is_empty() {
            return Ok(writes);
        }
        let rules = Rules::new(source.client.rules(source.space, source.prefix).await?.rules);
        writes.check_rules(&rules, current)?;
        if writes.lines.len() > WRITES_MAX
            || r#"{"writes":[}"#.len() + writes.lines.iter().map(Line::bytes).sum::<usize>() > BYTES_MAX
        {
            writes.split(&format!("the limit is {WRITES_MAX} documents and {} MiB", BYTES_MAX >> 20))?;
        }
        Ok(writes)
    }

    fn check_rules(&self, rules: &Rules, current: &Documents) -> Result<(), Failure> {
        let mut violations = self
            .lines
            .iter()
            .filter_map(|line| match line {
                Line::Put { doc, value } if rules.covers(doc) => {
                    let before = current.get(*doc).and_then(|(_, value)| value.as_ref()).map(Packed::value);
                    rules.violation_of_write(doc, &value.value(), before.as_ref())
                }
                _ => None,
            })
            .take(NAMED_MAX);
        let Some(first) = violations.next() else { return Ok(()) };
        Err(violations.fold(refusal(first).into(), Failure::because))
    }

    /// Gives up the transaction, if that is allowed.
    fn split(&mut self, why: &str) -> Result<(), Failure> {
        if self.lines.len() > 1 {
            if let Some(advice) = self.ban {
                return Err(Failure::usage("the writes cannot be one transaction").because(why).next(advice));
            }
            note(&format!(
                "note: the writes are not one transaction, because {why}; an interruption can leave a part"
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
            match client.transact_lines(space, &self.lines, &WriteOptions::default()).await {
                Ok(done) => {
                    return Ok(done
                        .results
                        .into_iter()
                        .map(|line| DocumentVersion::new(line.doc, line.heads))
                        .collect());
                }
                Err(ClientError::NotUnderstood { status: 413, .. }) => {
                    self.split("a proxy limits the size of a request")?
                }
                Err(ClientError::Refused(problem)) if wrote_nothing(&problem) => {
                    let line = problem.line.and_then(|line| self.lines.get(line.checked_sub(1)?));
                    let cause = line
                        .map(|line| format!("{} was refused, so ", line.parse().doc()))
                        .unwrap_or_default();
                    return Err(Failure::from(*problem).because(format!("{cause}nothing was written")));
                }
                Err(error) => return Err(after_writes(error.into())),
            }
        }
        // Deletions are sent only if every put succeeded.
        let (puts, deletions): (Vec<_>, Vec<_>) =
            self.lines.into_iter().partition(|line| matches!(line, Line::Put { .. }));
        let mut written = send_singly(client, space, &puts).await.map_err(after_writes)?;
        written.extend(send_singly(client, space, &deletions).await.map_err(after_writes)?);
        Ok(written)
    }
}

async fn send_singly(
    client: &Client,
    space: &str,
    mut lines: &[Line<'_>],
) -> Result<Vec<DocumentVersion>, Failure> {
    let mut written = Vec::new();
    while !lines.is_empty() {
        let batch = &next_batch(&mut lines);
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

fn next_batch(lines: &mut &[Line<'_>]) -> Vec<BatchLine> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while batch.len() < BATCH_RECORDS_MAX
        && bytes < BATCH_BYTES_MAX
        && let Some(line) = lines.split_off_first()
    {
        bytes += line.bytes();
        batch.push(line.parse());
    }
    batch
}
