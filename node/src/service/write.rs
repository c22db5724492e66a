//! The service's write call: applies an edit to one document, and can wait for other members to confirm it.

use starling_api::{Code, document::Confirmed, space::Role};
use starling_crdt::base::id::ChangeHash;
use starling_crdt::document::{Annotation, Edit};
use starling_crdt::replica::Part;
use starling_crdt::replica::WriteRequest;
use starling_crdt::replica::{Condition, Write, Written};

use super::{Confirm, Service, ServiceError, confirm, refused};

/// Options of a write. The default is unconditional and waits for no other node.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct WriteOptions {
    /// The precondition, checked on this node.
    pub condition: Condition,
    /// An idempotency key: repeating the write within 24 hours changes nothing.
    pub request_id: Option<String>,
    /// The confirmation required from other members.
    pub confirm: Option<Confirm>,
    /// The message and unit of the change. The service adds the name of the caller's token.
    pub annotation: Annotation,
    /// Records an [`Edit::Set`] even if it repeats a list, text, counter or map, and not only a scalar. Any
    /// other edit is refused.
    pub always: bool,
    /// Like `always`, and the write beats concurrent ordinary ones. Of two such writes, the later wins.
    pub wins: bool,
    /// Makes a splice or a JSON Patch count once beside an equal concurrent one. Any other edit is refused.
    pub declarative: bool,
    /// Refuses the write unless this node has applied its `request_id`.
    pub replay_only: bool,
}

/// A write that is durable on this node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WriteOutcome {
    /// The new heads and position.
    pub written: Written,
    /// The confirmation, if requested. A timeout is reported here, not as an error.
    pub confirmed: Option<Confirmed>,
    /// After a put with a base: the base for the same editor's next put, a version whose value is the body. If it is
    /// absent, read the document again first.
    pub base: Option<Vec<ChangeHash>>,
    /// After an increment: the counter's new value on this node.
    pub counter: Option<i64>,
    /// True if an earlier request with the same ID made the write.
    pub(crate) is_replay: bool,
}

impl Service {
    /// Applies an edit and returns once it is durable. Dropping the future does not undo it.
    pub async fn write(
        &self,
        space: &str,
        name: &str,
        edit: Edit,
        options: WriteOptions,
    ) -> Result<WriteOutcome, ServiceError> {
        let (node, id, document) = self.authorize_document(Role::Writer, space, name)?;
        let WriteOptions {
            condition,
            request_id,
            confirm,
            annotation,
            always,
            wins,
            declarative,
            replay_only,
        } = options;
        if declarative && !matches!(edit, Edit::Splice { .. } | Edit::Patch(_)) {
            return Err(refused(Code::BadRequest, "declarative is only valid with a splice or a JSON Patch"));
        }
        let annotation = if declarative { annotation.with_declarative(&edit) } else { annotation };
        if (always || wins) && !matches!(edit, Edit::Set { .. }) {
            let option = if wins { "wins" } else { "always" };
            return Err(refused(Code::BadRequest, format!("{option} is only valid with the set operation")));
        }
        let annotation = if always { annotation.with_always(&edit) } else { annotation };
        let annotation = if wins { annotation.with_wins(&edit) } else { annotation };
        let options = starling_crdt::replica::WriteOptions::from(self.with_token_name(annotation));
        let mut options = options.with_next_base(&edit).with_replay_only(replay_only);
        if let Edit::Revert { to } = &edit
            && let Some(value) = node.old_value(id, document.clone(), to.clone()).await
        {
            options = options.with_restored(value);
        }
        let write = Write { space: id, document, edit, condition, request_id };
        // A value that has to wait takes far less memory as text.
        let part = if node.handle.has_backlog() { Part::packed(write) } else { write.into() };
        let mut request = WriteRequest::single(part, options);
        request.confirm = confirm.map(Into::into);
        let (stored, waited) = node.write(id, request).await.map_err(|rejected| rejected.error)?;
        let starling_crdt::replica::WriteOutcome { written, next_base: base, counter, is_replay, .. } =
            stored;
        let confirmed = confirm::confirmed(node, id, confirm, waited).await;
        Ok(WriteOutcome { written, confirmed, base, counter, is_replay })
    }
}
