//! The steps that all writes to one document share: preconditions, confirmation and output.

mod confirm;
pub(crate) mod delivery;
mod own_writes;

use std::io;

use starling_api::ExitCode as Exit;
use starling_api::client::{ReadOptions, WriteOptions};
use starling_api::command::{quote, suggest};
use starling_api::document::{Operation, WriteResponse};
use starling_api::member::{DocumentVersion, WaitQuery};

use crate::remote::connect::Session;
use crate::remote::similar;
use crate::terminal::args::{Global, WriteArgs};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::{Colour, Output, hint, note};
use crate::terminal::suggest::on_this_node;

pub(crate) use self::confirm::{
    few_names, is_final, left_out, names, note_left_out, unconfirmed, undelivered, warn_of_too_few,
};
pub(crate) use self::delivery::Delivery;
pub(crate) use self::own_writes::OwnWrites;

/// Most conflicts that a message names.
const POINTERS_MAX: usize = 5;

/// A write to one document, before it is sent.
pub(crate) struct Write {
    pub(crate) session: Session,
    pub(crate) space: String,
    pub(crate) doc: String,
    pub(crate) options: WriteOptions,
    args: WriteArgs,
}

/// What a write does to its document.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Whole,
    Part,
    Deletion,
}

impl Write {
    pub(crate) async fn open(global: &Global, doc: &str, args: WriteArgs) -> Result<Self, Failure> {
        let session = Session::open_to_write(global, &args.message)?;
        let space = session.space().await?;
        Self::in_space(session, space, doc, args).await
    }

    pub(crate) async fn in_space(
        session: Session,
        space: String,
        doc: &str,
        args: WriteArgs,
    ) -> Result<Self, Failure> {
        args.confirm.check(&session, &space).await?;
        let if_heads = match &args.if_heads {
            Some(heads) => Some(heads.resolve_precondition(&session.client, &space, doc).await?),
            None => None,
        };
        let options = WriteOptions {
            if_heads,
            if_absent: args.if_absent,
            request_id: args.request_id.clone(),
            confirm: args.confirm.count(),
            ..WriteOptions::default()
        };
        Ok(Self { session, space, doc: doc.to_owned(), options, args })
    }

    /// Applies one operation, and ends the write.
    pub(crate) async fn operate(self, operation: &Operation, out: &mut Output) -> Outcome {
        if let Operation::Set { pointer, .. } | Operation::Insert { pointer, .. } = operation {
            self.check_empty_names(pointer).await?;
        }
        let written = self.session.client.operate(&self.space, &self.doc, operation, &self.options).await?;
        if let Operation::Set { pointer, .. } = operation
            && !written.changed
            && self.open_conflicts().await.is_some_and(|open| open.contains(pointer))
        {
            let resolve = on_this_node(suggest("resolve").operand(&self.doc).operand(pointer));
            note(&format!("note: the conflict stays open; to keep this value, run `{resolve}`"));
        }
        self.end(Kind::Part, written.into(), out).await
    }

    /// Fails if the pointer would create a field with the empty name, as an extra slash or an unset variable does.
    pub(crate) async fn check_empty_names(&self, pointer: &str) -> Result<(), Failure> {
        let Some(last) = format!("{pointer}/").rfind("//") else { return Ok(()) };
        if self.has(&pointer[..=last]).await? {
            return Ok(());
        }
        let advice =
            if pointer == "/" { "`starling put` writes a whole document" } else { "omit the extra slash" };
        Err(Failure::usage(format!("the pointer {pointer} would create a field with the empty name \"\""))
            .next(format!("{advice}; `starling patch` can create such a field")))
    }

    /// Returns true if the document has a value at the pointer.
    pub(crate) async fn has(&self, pointer: &str) -> Result<bool, Failure> {
        let options = ReadOptions { pointer: Some(pointer.to_owned()), ..ReadOptions::default() };
        match self.session.client.clone().allow_stale().read(&self.space, &self.doc, &options).await {
            Err(error) if error.exit_code() == Exit::NotFound => Ok(false),
            read => Ok(read.map(|_| true)?),
        }
    }

    /// The pointers of the document's conflicts, if they can be read.
    pub(crate) async fn open_conflicts(&self) -> Option<Vec<String>> {
        let listed = self.session.client.conflicts(&self.space, &self.doc).await.ok()?;
        Some(listed.items.into_iter().map(|conflict| conflict.pointer).collect())
    }

    pub(crate) fn note_conflicts(&self, pointers: &[String]) {
        if pointers.is_empty() {
            return;
        }
        let describe = |pointer: &String| {
            if pointer.is_empty() { "'' (its deletion)".to_owned() } else { quote(pointer) }
        };
        let named = Vec::from_iter(pointers.iter().take(POINTERS_MAX).map(describe)).join(", ");
        let more = if pointers.len() > POINTERS_MAX { " and more" } else { "" };
        note(&format!(
            "note: still in conflict: {named}{more}; see `{}`",
            on_this_node(suggest("conflicts").operand(&self.doc))
        ));
    }

    /// Prints the new heads, with a status on a terminal. Fails if the requested confirmation was not reached.
    pub(crate) async fn end(self, kind: Kind, mut response: WriteResponse, out: &mut Output) -> Outcome {
        let Self { session, space, doc, args, .. } = self;
        let written = &mut response.written;
        if !written.changed
            && kind != Kind::Deletion
            && (args.message.message.is_some() || args.confirm.is_given())
        {
            note(
                "warning: nothing was written, because the write changes no value on this node; use `starling set --always` \
                 to record a value anyway",
            );
        } else if !written.changed {
            out.nothing_done(&format!("{doc}: unchanged; nothing was written"));
        }
        // This limits the wait to this write, so that older overdue edits do not fail it. The new change is known only
        // if it is the sole head; several heads are joined by commas. A node behind a load balancer first waits for
        // `heads`.
        let mut own = WaitQuery::default();
        own.since = Some(written.position.to_string());
        own.change = Some(written.heads.to_string()).filter(|heads| written.changed && !heads.contains(','));
        let mut named = Ok(());
        if !args.confirm.confirm_from.is_empty() {
            let versions = &[DocumentVersion::new(doc.clone(), written.heads.clone())];
            let delivery =
                Delivery { session: &session, space: &space, versions, own: &own, args: &args.confirm };
            named = delivery.wait().await.map(|confirmed| written.confirmed = Some(confirmed));
        }
        print(&doc, kind, &response, out)?;
        out.flush()?;
        let written = &response.written;
        if written.opened_conflict() {
            let conflicts = suggest("conflicts").operand(&doc);
            note(&format!(
                "warning: this write conflicts with a change made since its base; see `{conflicts}`"
            ));
        }
        if written.created
            && kind == Kind::Part
            && out.is_terminal()
            && let Some(other) = similar::name(&session.client, &space, &doc).await
        {
            hint(&format!(
                "note: if you meant {other}, remove the new document with `{}`",
                suggest("rm").operand(&doc)
            ));
        }
        named?;
        written.confirmed.iter().try_for_each(|confirmed| args.confirm.judge(confirmed))?;
        Ok(Exit::Done)
    }
}

fn print(doc: &str, kind: Kind, response: &WriteResponse, out: &mut Output) -> io::Result<()> {
    let written = &response.written;
    if out.is_json() {
        return out.json(response);
    }
    if !out.is_terminal() {
        return out.line(&written.heads.to_string());
    }
    let what = match (written.created, written.changed) {
        (true, _) => "created",
        (_, true) if kind == Kind::Deletion => "deleted",
        (_, true) => "written",
        (_, false) => "unchanged",
    };
    let heads = if written.heads.is_empty() {
        String::new()
    } else {
        format!(", heads {}", out.heads(&written.heads))
    };
    let value = written.value.map(|value| format!(", value {value}")).unwrap_or_default();
    out.whole_line(&[(None, &format!("{doc}: {what}{value}")), (Some(Colour::Dim), &heads)])?;
    if let Some(base) = &response.base {
        out.line(&format!("base for the next put: {}", out.heads(base)))?;
    }
    match written.confirmed.as_ref().filter(|confirmed| confirmed.satisfied).map(|it| &it.holders[..]) {
        None => Ok(()),
        Some([]) => out.line("no other node to wait for"),
        Some(holders) => out.sentence(&format!("confirmed by {}", few_names(holders))),
    }
}
