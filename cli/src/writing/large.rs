//! Writes a document that may be too large for one change, for `import` and `batch`.
//!
//! One atomic write is tried first. Otherwise the document is filled in steps, unless it already has the value. One that
//! exists is emptied first, which needs the user's consent.

use serde_json::Value;
use sha2::{Digest as _, Sha256};
use starling_api::client::{ClientError, PatchKind, WriteOptions};
use starling_api::document::{BatchResult, Operation};
use starling_api::{Client, Code, Heads, Problem};

use crate::import::steps::{self, BODY_BYTES_MAX, Step};
use crate::remote::first_sync::or_stale;
use crate::terminal::output::note;
use crate::writing::batches::{BUSY_PAUSE, BUSY_TRIES_MAX};

/// The destination of a large value.
pub(crate) struct LargePut<'a> {
    pub(crate) client: &'a Client,
    pub(crate) space: &'a str,
    pub(crate) doc: &'a str,
    /// Makes the write safe to repeat. Each step gets an id derived from it.
    pub(crate) request_id: Option<String>,
    /// True if an existing document may change in steps.
    pub(crate) in_steps: bool,
}

impl LargePut<'_> {
    /// Writes the value. A rejection by the node is returned as a `BatchResult`, as for a batch line.
    pub(crate) async fn write(&self, value: &Value) -> Result<BatchResult, ClientError> {
        let outcome = match self.at_once_or_in_steps(value).await {
            Ok(heads) => Ok(heads),
            Err(ClientError::Refused(problem)) => Err(*problem),
            Err(error) => return Err(error),
        };
        Ok(BatchResult { doc: Some(self.doc.to_owned()), outcome, replayed: false })
    }

    async fn at_once_or_in_steps(&self, value: &Value) -> Result<Heads, ClientError> {
        let json = value.to_string();
        let digest = Sha256::new_with_prefix(&json);
        if json.len() <= BODY_BYTES_MAX {
            match self.send(&Step::Put(json), self.request_id.clone()).await {
                Err(error) if has_code(&error, &Code::ChangeTooLarge) => {}
                done => return done,
            }
        }
        let steps = steps::plan(value).map_err(ClientError::Refused)?;
        match or_stale(self.client, async |client| client.document(self.space, self.doc).await).await {
            Ok(current) if current.value == *value => return Ok(current.heads),
            // An expiring entry has no entity tag.
            Ok(current) if current.etag.is_some() && !self.in_steps => {
                let detail = "too large for one write, so readers would see the existing document incomplete";
                let hint = "pass --in-steps to accept that, write only the difference with `starling patch`, or split the document";
                return Err(Problem::new(Code::ChangeTooLarge, detail).with_hint(hint).into());
            }
            Err(error) if !has_code(&error, &Code::UnknownDocument) => return Err(error),
            _ => {}
        }
        self.check_no_rule().await?;
        // The value is part of each id: steps of two different values must never mix.
        let id = self.request_id.as_ref().map(|id| {
            digest.chain_update(id).finalize().iter().map(|byte| format!("{byte:02x}")).collect::<String>()
        });
        let doc = self.doc;
        let count = steps.len();
        let mut heads = Heads::default();
        note(&format!("{doc}: too large for one write; writing it in {count} steps"));
        for (done, step) in steps.iter().enumerate() {
            heads = self.send(step, id.as_ref().map(|id| format!("{id}:{done}"))).await.inspect_err(|_| {
                if done > 0 {
                    note(&format!(
                        "{doc}: incomplete after {done} of {count} steps; load it again with --in-steps, or use `starling revert`"
                    ));
                }
            })?;
        }
        Ok(heads)
    }

    /// A rule could refuse any of the steps, and leave the document incomplete.
    async fn check_no_rule(&self) -> Result<(), ClientError> {
        let rules = self.client.rules(self.space, self.doc).await?.rules;
        let Some(prefix) = rules.keys().find(|prefix| self.doc.starts_with(*prefix)) else { return Ok(()) };
        let detail = format!("too large for one write, which the rule for {prefix:?} requires");
        Err(Problem::new(Code::ChangeTooLarge, detail).with_hint("split the document").into())
    }

    async fn send(&self, step: &Step, request_id: Option<String>) -> Result<Heads, ClientError> {
        let client = self.client.clone().with_declarative_edits();
        let Self { space, doc, .. } = self;
        let options = WriteOptions { request_id, ..WriteOptions::default() };
        let mut tries = 0;
        loop {
            let written = match step {
                Step::Put(json) => client.put(space, doc, json.clone(), &options).await,
                Step::Patch(operations) => {
                    client
                        .patch(space, doc, format!("[{}]", operations.join(",")), PatchKind::Json, &options)
                        .await
                }
                Step::Append { pointer, at, text } => {
                    let splice = Operation::Splice {
                        pointer: pointer.clone(),
                        at: *at,
                        delete: 0,
                        insert: text.clone(),
                    };
                    client.operate(space, doc, &splice, &options).await
                }
            };
            match written {
                Err(error) if has_code(&error, &Code::Busy) && tries < BUSY_TRIES_MAX => tries += 1,
                written => return written.map(|written| written.heads),
            }
            tokio::time::sleep(BUSY_PAUSE).await;
        }
    }
}

fn has_code(error: &ClientError, code: &Code) -> bool {
    error.problem().is_some_and(|problem| problem.code == *code)
}
