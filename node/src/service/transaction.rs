//! Transactions: several writes that this node stores together or not at all.

use std::collections::BTreeSet;

use serde_json::value::RawValue;
use starling_api::internal::json::masked;
use starling_api::space::Role;
use starling_api::transaction::{Committed, LineResult, WRITES_MAX};
use starling_api::{Code, Problem};
use starling_crdt::base::limits::{CHANGE_OPS_MAX, HEADS_NAMED_MAX};
use starling_crdt::document::EditError;
use starling_crdt::document::body::TransactionLine;
use starling_crdt::document::count_values;
use starling_crdt::replica::{self, Condition, Refusal, Write, WriteOutcome, WriteRequest};

use super::access::{Part, Target};
use super::backend::random;
use super::backend::writes::Rejected;
use super::{Service, ServiceError, WriteOptions, confirm, refused, report};

impl ServiceError {
    /// Names the write of a transaction that caused this error.
    pub(crate) fn at_index(self, index: usize) -> Self {
        self.into_problem().at_line(index + 1).into()
    }
}

/// The part of a line that can be read without building its value.
#[derive(serde::Deserialize)]
struct Envelope<'a> {
    doc: String,
    #[serde(borrow)]
    patch: Option<&'a RawValue>,
}

impl Service {
    /// Refuses a line with more new values than one change may hold, before it is parsed.
    pub(crate) async fn check_line_size(&self, space: &str, line: &str) -> Result<(), ServiceError> {
        let excess_of =
            |text| count_values(text).saturating_sub(CHANGE_OPS_MAX as usize + 2 * HEADS_NAMED_MAX);
        if excess_of(line) == 0 {
            return Ok(());
        }
        let line = &*masked(line);
        let Envelope { doc, patch } =
            serde_json::from_str(line).map_err(|error| refused(Code::BadRequest, error.to_string()))?;
        // A step of a JSON Patch costs nothing if it tests or repeats another, so only the largest counts.
        let steps = patch.and_then(|patch| serde_json::from_str::<Vec<&RawValue>>(patch.get()).ok());
        let excess = match steps {
            Some(steps) => steps.iter().map(|step| excess_of(step.get())).max().unwrap_or(0),
            None => excess_of(line),
        };
        let (node, space, name) = self.authorize_document(Role::Writer, space, &doc)?;
        let present = match node.allow_stale().current_text(space, name).await {
            Err(error) if error.code() == Code::UnknownDocument => 0,
            document => count_values(&document?.text),
        };
        if excess > present { Err(Refusal::Edit(EditError::TooLarge).into()) } else { Ok(()) }
    }

    /// Applies all writes or none, and returns once they are durable. Dropping the future does not undo them. The flag
    /// is true for a replay.
    pub(crate) async fn transact(
        &self,
        space: &str,
        lines: impl ExactSizeIterator<Item = Result<TransactionLine, ServiceError>>,
        options: WriteOptions,
    ) -> Result<(Committed, bool), ServiceError> {
        let (node, space) = self.authorize_space(Role::Writer, space, Part::Summary)?;
        let WriteOptions { condition, mut request_id, confirm, annotation, replay_only, .. } = options;
        if condition != Condition::default() {
            return Err(refused(
                Code::BadRequest,
                "a transaction's conditions go in its lines, as if_heads or if_absent",
            ));
        }
        if !(1..=WRITES_MAX).contains(&lines.len()) {
            return Err(refused(
                Code::BadRequest,
                format!("a transaction must have 1 to {WRITES_MAX} writes, not {}", lines.len()),
            ));
        }
        let mut seen = BTreeSet::new();
        let mut admit = |TransactionLine { document, edit, if_heads, if_absent }| {
            self.authorize(Role::Writer, Target::Space(space, Part::Named(document.as_str())))?;
            if !seen.insert(document.clone()) {
                let problem = Problem::new(Code::BadRequest, format!("{document:?} is written twice"));
                return Err(problem.with_hint("combine its writes, for example in one patch").into());
            }
            let condition = Condition { heads: if_heads, absent: if_absent, ..Condition::default() };
            Ok(Write { space, document, edit, condition, request_id: request_id.take() })
        };
        let mut writes = Vec::new();
        for (index, line) in lines.enumerate() {
            writes.push(
                line.and_then(&mut admit)
                    .map(starling_crdt::replica::Part::packed)
                    .map_err(|error| error.at_index(index))?,
            );
            // Parsing megabytes must not hold up the other requests on this thread.
            tokio::task::consume_budget().await;
        }
        let names = Vec::from_iter(writes.iter().map(|write| write.outline.document.clone()));
        let unit = annotation.unit().map_or_else(new_unit, |unit| Ok(unit.to_owned()))?;
        let annotation =
            annotation.with_unit(&unit).map_err(|error| refused(Code::Internal, error.to_string()))?;
        let options =
            replica::WriteOptions::from(self.with_token_name(annotation)).with_replay_only(replay_only);
        let mut request = WriteRequest::transaction(writes, options);
        request.confirm = confirm.map(Into::into);
        let (WriteOutcome { written: first, others, unit: first_unit, is_replay, .. }, waited) = node
            .write(space, request)
            .await
            .map_err(|Rejected { error, index }| index.into_iter().fold(error, ServiceError::at_index))?;
        let all = std::iter::once(&first).chain(&others);
        let latest = all.clone().max_by_key(|written| written.position.commit).unwrap_or(&first);
        let mut committed =
            Committed::new(first_unit.unwrap_or(unit), report::position(latest.position), Vec::new());
        for (name, written) in names.iter().zip(all) {
            let mut result = LineResult::default();
            result.doc = name.as_str().to_owned();
            result.heads = report::heads(&written.heads);
            result.changed = written.changed;
            committed.results.push(result);
        }
        committed.confirmed = confirm::confirmed(node, space, confirm, waited).await;
        Ok((committed, is_replay))
    }
}

fn new_unit() -> Result<String, ServiceError> {
    let mut bytes = [0; 8];
    random(&mut bytes)?;
    Ok(format!("u{:016x}", u64::from_be_bytes(bytes)))
}
