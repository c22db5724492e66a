//! Maps the core's errors to API problems, with one code for each cause.

use starling_api::filter::rules;
use starling_api::{Code, Problem};
use starling_crdt::base::address::Address;
use starling_crdt::base::limits::SPACES_MAX;
use starling_crdt::document::EditError;
use starling_crdt::protocol::entry;
use starling_crdt::replica::Refusal;
use starling_crdt::store::StoreError;
use starling_crdt::view::ReadFault;

use starling_crdt::charter::{IssueError, VoidReason};

use crate::inspect::store_problem;

/// The error of a service call: a stable code, a description and often a next step.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ServiceError(pub(crate) Box<Problem>);

impl ServiceError {
    /// The stable code, as in the HTTP API.
    #[must_use]
    pub fn code(&self) -> Code {
        self.0.code
    }

    /// The error as an RFC 9457 problem document.
    #[must_use]
    pub fn into_problem(self) -> Problem {
        *self.0
    }
}

/// An error with a code and a description.
pub(crate) fn refused(code: Code, detail: impl Into<String>) -> ServiceError {
    Problem::new(code, detail).into()
}

/// The caller has no valid token: `not-allowed`, with status 401.
pub(crate) fn unauthenticated(detail: &str) -> ServiceError {
    let hint = "create a token on the node with `starling token create`, and pass it with --token-file, \
                STARLING_TOKEN or `Authorization: Bearer`";
    Problem { status: 401, ..Problem::new(Code::NotAllowed, detail).with_hint(hint) }.into()
}

impl From<Problem> for ServiceError {
    fn from(problem: Problem) -> Self {
        Self(Box::new(problem))
    }
}

impl From<Box<Problem>> for ServiceError {
    fn from(problem: Box<Problem>) -> Self {
        Self(problem)
    }
}

impl From<StoreError> for ServiceError {
    fn from(error: StoreError) -> Self {
        store(&error).into()
    }
}

impl From<ReadFault> for ServiceError {
    fn from(fault: ReadFault) -> Self {
        match fault {
            ReadFault::UnknownSpace(space) => Refusal::UnknownSpace(space).into(),
            ReadFault::UnknownDocument(name) => Refusal::UnknownDocument(name).into(),
            ReadFault::Store(error) => error.into(),
        }
    }
}

/// Hint for a key that lacks a right.
const OTHER_ROLE: &str = "`starling members` shows the roles; for a higher one, ask an admin for a ticket (`starling invite --role ROLE`) or a `starling grant`";

impl From<Refusal> for ServiceError {
    fn from(refusal: Refusal) -> Self {
        let detail = refusal.to_string();
        let new = |code| Problem::new(code, detail.clone());
        let problem = match refusal {
            Refusal::UnknownSpace(_) => {
                new(Code::UnknownSpace).with_hint("`starling space list` shows the spaces of this node")
            }
            Refusal::Revoked => new(Code::NotAllowed)
                .with_hint("`starling charter` shows by whom; an admin can readmit it with `starling grant`"),
            Refusal::NotAllowed { .. } => new(Code::NotAllowed).with_hint(OTHER_ROLE),
            Refusal::Issue(IssueError::Void(VoidReason::NotAdmin)) => {
                Problem::new(Code::NotAllowed, "only an admin of the space may invite others").with_hint(
                    "run this on an admin's node (see `starling members`), or pass --admin-key FILE",
                )
            }
            Refusal::KnownSpace(_) | Refusal::Issue(_) | Refusal::ThisNode => new(Code::WithoutEffect),
            Refusal::Leaving => {
                Problem::new(Code::Busy, "this node is leaving the space, so nothing was written")
                    .with_hint("write on another member")
            }
            Refusal::AtWrite { refusal, .. } => return (*refusal).into(),
            Refusal::FailsRule(violation) => return rules::refusal(violation).into(),
            Refusal::WinInList => Problem::new(
                Code::BadRequest,
                "a write to a list position cannot win, so nothing was written",
            )
            .with_hint("set the whole list, or a field of a record that has an ID"),
            Refusal::NothingToReplay => Problem::new(
                Code::PreconditionFailed,
                "the request has replay_only, and this node has applied no write with its Idempotency-Key",
            )
            .with_hint("another node may have applied it; read the document before you write again"),
            Refusal::OverdueHeld => Problem::new(
                Code::OnlyCopy,
                "overdue edits are held in this node's quarantine, and no other node shows them",
            )
            .with_hint("`starling quarantine` lists them; apply or discard them with `starling readmit`"),
            Refusal::OverduePending => Problem::new(
                Code::OnlyCopy,
                "overdue edits in this node's quarantine are not written again yet; their author needs a sync, free \
                 quota and the right to write",
            )
            .with_hint("`starling quarantine` lists them; wait longer, or apply them with `starling readmit --all`"),
            Refusal::OverdueGivenUp => {
                Problem::new(Code::OnlyCopy, "the write became overdue, and was discarded or erased")
                    .with_hint("read the document, and write again if you still want the change")
            }
            Refusal::Precondition { heads } => precondition(&detail, &heads),
            Refusal::UnknownAddress { seeds } => new(Code::UnknownPeer).with_hint(removable(&seeds)),
            Refusal::HeldNowhereElse => new(Code::OnlyCopy).with_hint(
                "wait for another member to catch up (`starling wait`), or, if its data may be lost, leave with --force",
            ),
            Refusal::OnlyCopyIsEphemeral => new(Code::OnlyCopy),
            Refusal::UnknownDocument(_) => new(Code::UnknownDocument),
            Refusal::Edit(error) => edit(&error),
            Refusal::RequestIdReused(_) => {
                new(Code::RequestIdReused).with_hint("use a new id for every write")
            }
            Refusal::Join(_) => new(Code::JoinRefused).with_hint("ask for a new ticket"),
            Refusal::SpaceFull { .. } => new(Code::SpaceFull).with_hint(
                "restart this node with a larger --space-quota, or write on another node; reads still work",
            ),
            Refusal::CharterFull => new(Code::LimitReached).with_hint(
                "each admin has its own reserve for revocations, so another admin may still revoke; for anything else, \
                 move the documents to a new space with `starling export` and `starling import`",
            ),
            Refusal::TooManySpaces => Problem::new(
                Code::LimitReached,
                format!("this node has reached its limit of {SPACES_MAX} spaces"),
            )
            .with_hint("use another node, or leave a space that this one no longer needs (`starling space leave`)"),
            Refusal::TooManyEntries => Problem::new(
                Code::LimitReached,
                format!(
                    "this node has reached its limit of {} expiring entries in the space",
                    entry::NAMES_PER_AUTHOR_MAX
                ),
            )
            .with_hint(
                "reuse names or put entries on other nodes; a name counts until 30 s after its TTL ends",
            ),
            Refusal::TooManyEntryPuts => Problem::new(
                Code::Busy,
                format!(
                    "this node may put {} expiring entries per second in the space",
                    entry::PUTS_PER_AUTHOR.per_second
                ),
            )
            .with_hint("refresh less often, with a longer TTL"),
            Refusal::TooMany { .. } | Refusal::OutdatedErasure => new(Code::Busy),
            Refusal::Store(error) => store(&error),
            Refusal::Internal => new(Code::Internal),
        };
        problem.into()
    }
}

/// Lists the addresses that can be removed. An added address that never connects is shown nowhere else.
fn removable(seeds: &[Address]) -> String {
    let seeds: Vec<&str> = seeds.iter().map(Address::as_str).collect();
    match seeds.as_slice() {
        [] => "no addresses have been added".to_owned(),
        seeds => format!("name one of {}", seeds.join(", ")),
    }
}

/// The refusal of a write with `if_absent`.
pub(super) fn already_exists(heads: &[starling_crdt::base::id::ChangeHash]) -> Problem {
    precondition("the document already exists", heads)
        .with_hint("choose another name; only if you mean to change this document, omit the condition")
}

fn precondition(detail: &str, heads: &[starling_crdt::base::id::ChangeHash]) -> Problem {
    let now = match heads {
        [] => "it does not exist".to_owned(),
        heads => {
            format!("its heads are {}", heads.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
        }
    };
    Problem::new(Code::PreconditionFailed, format!("{detail}: {now}"))
        .with_hint("read it again; if the write still applies, retry with the heads that you read")
}

fn edit(error: &EditError) -> Problem {
    let code = match error {
        EditError::RootNotObject => Code::RootNotObject,
        EditError::MissingParent(_) | EditError::NotFound(_) => Code::UnknownPointer,
        EditError::NoPosition(_) | EditError::TextTooShort { .. } | EditError::IntoItself(_) => {
            Code::BadPointer
        }
        EditError::WinInUnnamedRecord(list) => {
            return Problem::new(Code::BadRequest, error.to_string()).with_hint(format!(
                "give the record a unique \"id\" with an ordinary write, or set the whole list {list}"
            ));
        }
        EditError::TestFailed(_) => Code::PatchTestFailed,
        EditError::NotAContainer(_)
        | EditError::NotACounter(_)
        | EditError::NotAText(_)
        | EditError::NotAList(_) => Code::BadOperation,
        EditError::CounterOverflow | EditError::NotFinite => Code::BadValue,
        EditError::TooDeep => Code::DocumentTooDeep,
        EditError::TooLarge => Code::ChangeTooLarge,
        EditError::MessageTooLong(_) | EditError::ReservedMessage => Code::BadRequest,
        EditError::UnknownBase(_) => Code::UnknownHeads,
        EditError::Exhausted => Code::DocumentExhausted,
        EditError::Damaged | EditError::Crash => Code::Internal,
    };
    Problem::new(code, error.to_string())
}

pub(super) fn store(error: &StoreError) -> Problem {
    match error {
        StoreError::Full => Problem::new(Code::StorageFull, error.to_string())
            .with_hint("free some disk space; reads still work, and writes resume automatically"),
        StoreError::Io(_) | StoreError::Corrupt(_) => *store_problem(error),
    }
}

#[cfg(test)]
mod tests {
    use starling_crdt::base::id::ChangeHash;

    use super::*;

    #[test]
    fn each_reason_has_the_code_and_status_people_rely_on() {
        let cases = [
            (Refusal::NotAllowed { action: "write" }, Code::NotAllowed, 403),
            (Refusal::Precondition { heads: Vec::new() }, Code::PreconditionFailed, 412),
            (Refusal::Edit(EditError::RootNotObject), Code::RootNotObject, 400),
            (Refusal::Edit(EditError::TooLarge), Code::ChangeTooLarge, 413),
            (Refusal::Edit(EditError::TestFailed(Default::default())), Code::PatchTestFailed, 412),
            (Refusal::Edit(EditError::UnknownBase(ChangeHash([1; 32]))), Code::UnknownHeads, 404),
            (Refusal::RequestIdReused("a".into()), Code::RequestIdReused, 400),
            (Refusal::UnknownAddress { seeds: Vec::new() }, Code::UnknownPeer, 404),
            (Refusal::TooMany { what: "waits" }, Code::Busy, 503),
            (Refusal::TooManySpaces, Code::LimitReached, 507),
            (Refusal::Issue(IssueError::Void(VoidReason::NotAdmin)), Code::NotAllowed, 403),
            (Refusal::SpaceFull { bytes: 9, most: 8 }, Code::SpaceFull, 507),
            (Refusal::Store(StoreError::Full), Code::StorageFull, 507),
            (Refusal::Store(StoreError::Io("gone".into())), Code::StoreFailed, 500),
            (Refusal::Internal, Code::Internal, 500),
        ];
        for (refusal, code, status) in cases {
            let text = refusal.to_string();
            let problem = ServiceError::from(refusal).0;
            assert_eq!((problem.code, problem.status), (code, status), "{text}");
            assert!(!problem.detail.is_empty(), "{text}");
        }
    }

    #[test]
    fn a_failed_precondition_reports_the_current_heads() {
        let problem = ServiceError::from(Refusal::Precondition { heads: vec![ChangeHash([0xab; 32])] }).0;
        assert!(problem.detail.contains(&"ab".repeat(32)), "{}", problem.detail);
    }
}
