//! Local requests about one space, such as submitting statements or readmitting changes.
//!
//! They extend `LocalRequest`, which cannot gain variants without breaking compatibility with release 0.1.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::check::CheckRequest;
use super::input::Nodes;
use super::recovery::AwaitedSync;
use super::selection::Selection;
use crate::charter::{Draft, Ticket, VerifiedStatement};
use crate::entry::{Put, Saved};
use crate::exchange::versions::DocumentSet;
use crate::id::{AuthorKey, ChangeHash, DocumentName};

/// A local request about one space. The reply is [`Reply::Done`](crate::replica::Reply::Done) unless stated.
#[derive(Debug)]
#[non_exhaustive]
pub enum Command {
    /// Adds signed statements, in causal order, and publishes them. Stops at the first that is refused.
    Submit(Vec<VerifiedStatement>),
    /// Signs drafts with this node's key and submits them.
    Issue(Vec<Draft>),
    /// Like [`Command::ReadmitAll`] for one change and its dependencies. Fails if the change is not hidden.
    Readmit {
        /// The document.
        document: DocumentName,
        /// The quarantined change.
        change: ChangeHash,
    },
    /// Restores valid changes that a removal or a fork hides, and ignores the others. It may restore only some, so
    /// repeat it for as long as [`Reader::hidden`](crate::view::Reader::hidden) lists fewer.
    ReadmitAll {
        /// The document.
        document: DocumentName,
        /// The quarantined changes.
        changes: BTreeSet<ChangeHash>,
    },
    /// Marks this node's copy as possibly out of date, until [`Action::Synced`](crate::replica::Action::Synced).
    AwaitSync(AwaitedSync),
    /// Declares this node's copy up to date without a sync.
    AssumeSynced,
    /// Emits [`Action::Recovery`](crate::replica::Action::Recovery) before the reply.
    Recovery,
    /// Lists the removed keys, as [`Reply::Members`](crate::replica::Reply::Members).
    FormerMembers,
    /// Creates, refreshes or removes this node's expiring entry.
    PutEntry(Put),
    /// Emits [`Action::Retention`](crate::replica::Action::Retention) before the reply.
    Retention,
    /// Joins the ticket's space with statements that admit this node. It takes one step, so no peer is asked to approve.
    Bootstrap {
        /// The ticket of a bootstrap secret.
        ticket: Box<Ticket>,
        /// As for [`Command::Submit`].
        statements: Vec<VerifiedStatement>,
        /// As for [`Command::AwaitSync`].
        awaited: Option<AwaitedSync>,
    },
    /// Emits [`Action::SavedEntries`](crate::replica::Action::SavedEntries) before the reply.
    SaveEntries,
    /// Adds the expiring entries of an earlier run. Invalid and outdated ones are ignored.
    RestoreEntries(Vec<Saved>),
    /// Like [`Command::ReadmitAll`] for overdue edits only. They replace the values that they clash with.
    ReadmitForced {
        /// The document.
        document: DocumentName,
        /// The overdue changes.
        changes: BTreeSet<ChangeHash>,
    },
    /// Gives up an overdue edit, together with its undos.
    DiscardOverdue {
        /// The document.
        document: DocumentName,
        /// The overdue change.
        change: ChangeHash,
    },
    /// Checks that the copy is fit for a step, and emits [`Action::Checked`](crate::replica::Action::Checked) before the reply.
    /// The compatibility guarantees do not cover it.
    #[doc(hidden)]
    Check(CheckRequest),
    /// Shares the charter and reports on some members, in [`Action::Charter`](crate::replica::Action::Charter).
    /// The compatibility guarantees do not cover it.
    #[doc(hidden)]
    Charter(Selection),
    /// Like [`LocalRequest::Wait`](crate::replica::LocalRequest::Wait), for any subject.
    /// The compatibility guarantees do not cover it.
    #[doc(hidden)]
    Wait(WaitRequest),
    /// [`LocalRequest::Join`](crate::replica::LocalRequest::Join) and [`Command::AwaitSync`] in one step.
    /// The compatibility guarantees do not cover it.
    #[doc(hidden)]
    Join(Box<Ticket>, AwaitedSync),
    /// Announces that this node is stopping, and waits up to this long for a member that stays to confirm the space.
    /// The compatibility guarantees do not cover it.
    #[doc(hidden)]
    Drain(Duration),
}

/// A request to wait for confirmation.
#[derive(Debug)]
pub struct WaitRequest {
    /// The fact to confirm.
    pub subject: Subject,
    /// The members that must confirm.
    pub nodes: Nodes,
    /// One member of each of these groups must be among them.
    pub groups: Vec<BTreeSet<AuthorKey>>,
    /// The time after which it fails.
    pub timeout: Duration,
}

impl WaitRequest {
    /// A wait for any members.
    #[must_use]
    pub fn new(subject: Subject, nodes: Nodes, timeout: Duration) -> Self {
        Self { subject, nodes, groups: Vec::new(), timeout }
    }
}

/// The fact that a member confirms in a wait. Without [`OwnWrites`], every overdue edit in it fails the wait.
#[derive(Debug)]
pub enum Subject {
    /// It has everything in the space.
    Space(Option<OwnWrites>),
    /// It has the current heads of all these documents.
    Documents(BTreeMap<DocumentName, Option<OwnWrites>>),
    /// It shows the same versions of these documents as this node, and has the same statements.
    Versions(DocumentSet),
    /// It has the same statements. Only these members are asked.
    Statements(BTreeSet<AuthorKey>),
}

impl Subject {
    /// One document, or the whole space.
    #[must_use]
    pub fn of(document: Option<DocumentName>, own_writes: Option<OwnWrites>) -> Self {
        document.map_or(Self::Space(own_writes), |name| Self::Documents([(name, own_writes)].into()))
    }
}

/// The writes that a caller has just made.
#[derive(Clone, Copy, Debug)]
pub struct OwnWrites {
    /// A commit that is no later than the first of them. Every edit that became overdue since may be one.
    pub since: u64,
    /// The head after a single write. If that change becomes overdue, no other edit counts.
    pub change: Option<ChangeHash>,
}
