//! API errors: RFC 9457 problem documents with a stable code and a hint.
//!
//! A code never changes its meaning, status or exit code. A client parses newer codes as [`Code::Unrecognised`] and
//! falls back on the status.

use serde::{Deserialize, Serialize};

use crate::ExitCode;

/// The media type of a problem document.
pub const PROBLEM_MEDIA_TYPE: &str = "application/problem+json";

/// Generates [`Code`] and its lookup functions from one table.
macro_rules! codes {
    ($( $(#[doc = $doc:literal])+ $variant:ident = $name:literal, $status:literal, $exit:ident, $title:literal; )+) => {
        /// A stable code for the reason a request was rejected.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code {
            $( $(#[doc = $doc])+ $variant, )+
            /// A code from a newer node that this build does not know. Use the status instead.
            Unrecognised,
        }

        impl Code {
            /// Every code that a node of this version returns.
            pub const ALL: &'static [Self] = &[ $( Self::$variant, )+ ];

            /// The value of the problem's `code` field.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $( Self::$variant => $name, )+ Self::Unrecognised => "unrecognised" }
            }

            /// The corresponding HTTP status.
            #[must_use]
            pub const fn status(self) -> u16 {
                match self { $( Self::$variant => $status, )+ Self::Unrecognised => 500 }
            }

            /// The exit code of a command that fails with this code.
            #[must_use]
            pub const fn exit_code(self) -> ExitCode {
                match self { $( Self::$variant => ExitCode::$exit, )+ Self::Unrecognised => ExitCode::Failed }
            }

            /// A short description, the same for every occurrence.
            #[must_use]
            pub const fn title(self) -> &'static str {
                match self { $( Self::$variant => $title, )+ Self::Unrecognised => "unrecognised problem" }
            }

            /// Looks up a code by name. Returns [`Code::Unrecognised`] for an unknown name.
            #[must_use]
            pub fn of_name(name: &str) -> Self {
                match name { $( $name => Self::$variant, )+ _ => Self::Unrecognised }
            }
        }
    };
}

codes! {
    /// The request cannot be understood: a missing or malformed parameter or header.
    BadRequest = "bad-request", 400, Usage, "malformed request";
    /// The body is not JSON.
    BadJson = "bad-json", 400, Usage, "body is not valid JSON";
    /// The document name breaks the rules for names.
    BadDocumentName = "bad-document-name", 400, Usage, "invalid document name";
    /// The space name breaks the rules for names.
    BadSpaceName = "bad-space-name", 400, Usage, "invalid space name";
    /// The pointer is not an RFC 6901 pointer, or is not valid for this operation.
    BadPointer = "bad-pointer", 400, Usage, "invalid pointer";
    /// The root of a document must be an object.
    RootNotObject = "root-not-object", 400, Usage, "a document's root must be an object";
    /// A value this store cannot hold: an integer out of range, a malformed special form, a duplicate key.
    BadValue = "bad-value", 400, Usage, "value cannot be stored";
    /// A document nests deeper than the protocol allows.
    DocumentTooDeep = "document-too-deep", 400, Usage, "document is nested too deeply";
    /// Heads that are not comma separated hashes in hex.
    BadHeads = "bad-heads", 400, Usage, "invalid heads";
    /// The hash prefix matches more than one change of the document.
    AmbiguousHeads = "ambiguous-heads", 400, Usage, "more than one change matches";
    /// A time that is not RFC 3339.
    BadTime = "bad-time", 400, Usage, "invalid time";
    /// The position is malformed.
    BadPosition = "bad-position", 400, Usage, "invalid position";
    /// The operation does not fit its target value, such as an increment of a string.
    BadOperation = "bad-operation", 400, Usage, "operation does not fit the value";
    /// The body is not a JSON Patch.
    BadPatch = "bad-patch", 400, Usage, "invalid JSON Patch";
    /// The name or ID prefix matches more than one space.
    AmbiguousSpace = "ambiguous-space", 400, Usage, "more than one space matches";
    /// The name or prefix matches more than one peer or member.
    AmbiguousPeer = "ambiguous-peer", 400, Usage, "more than one peer matches";
    /// The ticket cannot be read.
    BadTicket = "bad-ticket", 400, Usage, "invalid ticket";
    /// The address cannot be read.
    BadAddress = "bad-address", 400, Usage, "invalid address";
    /// The idempotency key of an earlier write was reused for a different request.
    RequestIdReused = "request-id-reused", 400, Usage, "request id belongs to another request";
    /// The document has used up its operation counters and is permanently read-only.
    DocumentExhausted = "document-exhausted", 400, Usage, "document is exhausted";
    /// The charter already contains the requested change, or permanently forbids it.
    WithoutEffect = "without-effect", 400, Usage, "would have no effect";
    /// The charter gives this key no such right.
    NotAllowed = "not-allowed", 403, NotAllowed, "not allowed";
    /// The request comes from a web page of another origin.
    ForeignOrigin = "foreign-origin", 403, NotAllowed, "request comes from a web page";
    /// The Host header names something other than this machine's loopback.
    ForeignHost = "foreign-host", 403, NotAllowed, "host is not loopback";
    /// The space refused the join: the invite is closed, expired or used up.
    JoinRefused = "join-refused", 403, NotAllowed, "join refused";
    /// No route matches the path.
    UnknownRoute = "unknown-route", 404, NotFound, "no such route";
    /// No space matches the name or ID prefix.
    UnknownSpace = "unknown-space", 404, NotFound, "no such space";
    /// The document does not exist here, or is deleted.
    UnknownDocument = "unknown-document", 404, NotFound, "no such document";
    /// The document has nothing at that pointer.
    UnknownPointer = "unknown-pointer", 404, NotFound, "nothing at that pointer";
    /// This node does not have a change named in the heads.
    UnknownHeads = "unknown-heads", 404, NotFound, "version not found";
    /// No peer matches the name, key or prefix.
    UnknownPeer = "unknown-peer", 404, NotFound, "no such peer";
    /// The route exists, but not for this method.
    MethodNotAllowed = "method-not-allowed", 405, Usage, "method not allowed here";
    /// The request did not arrive in time.
    RequestTimeout = "request-timeout", 408, TryLater, "request timed out";
    /// A position of another store, of another node or from before a restore.
    PositionOfAnotherStore = "position-of-another-store", 410, NotFound, "position of another store";
    /// If-Match, If-None-Match or if_heads did not hold; nothing was written.
    PreconditionFailed = "precondition-failed", 412, Precondition, "precondition failed";
    /// The patch tests for a value that is not there; nothing was written.
    PatchTestFailed = "patch-test-failed", 412, Precondition, "a test of the patch failed";
    /// No other node is known to have the data that would be removed.
    OnlyCopy = "only-copy", 412, Precondition, "this node may hold the only copy";
    /// The body exceeds the request size limit.
    BodyTooLarge = "body-too-large", 413, Usage, "body too large";
    /// The write would exceed the protocol's size limit for one change.
    ChangeTooLarge = "change-too-large", 413, Usage, "change too large";
    /// The body is of a media type that the route does not take.
    UnsupportedMediaType = "unsupported-media-type", 415, Usage, "unsupported media type";
    /// The node is busy; the response carries Retry-After.
    Busy = "busy", 503, TryLater, "busy";
    /// The node has not synced the space since it joined or was restored, so it cannot tell what exists.
    Joining = "joining", 503, TryLater, "not synced yet";
    /// The limit on concurrent watchers is reached.
    TooManyWatchers = "too-many-watchers", 503, TryLater, "too many watchers";
    /// The node is shutting down.
    Stopping = "stopping", 503, TryLater, "node is stopping";
    /// A limit on the data this node keeps is reached.
    LimitReached = "limit-reached", 507, TryLater, "node limit reached";
    /// The disk is full. Reads still work.
    StorageFull = "storage-full", 507, TryLater, "storage is full";
    /// The space has reached its quota on this node. Reads still work.
    SpaceFull = "space-full", 507, TryLater, "space is full";
    /// The store failed; the write is not durable.
    StoreFailed = "store-failed", 500, Failed, "store failed";
    /// A bug in this program.
    Internal = "internal", 500, Failed, "internal error";
}

impl Serialize for Code {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for Code {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = std::borrow::Cow::<'de, str>::deserialize(deserializer)?;
        Ok(Self::of_name(&name))
    }
}

impl std::fmt::Display for Code {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

// Only for 0.8.0: its Rust client parses these prefixes of a detail, in place of the fields `line` and `joining`.
const LINE_PREFIX: &str = "transaction line ";
const JOINING_PREFIX: &str = "not joined yet: ";

const CATCHING_UP: &str = "this node has not caught up since it started";

/// A failed request, described for programs (`code`) and for people (`detail`, `hint`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Problem {
    /// A URI that names the kind of problem; absent means `about:blank`.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none", default)]
    pub kind: Option<String>,
    /// A short description of the code, the same for every occurrence.
    pub title: String,
    /// The HTTP status, repeated so that a stored problem is self-contained.
    pub status: u16,
    /// A description of this occurrence and its cause.
    pub detail: String,
    /// The stable code for programs.
    pub code: Code,
    /// The recommended next step.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hint: Option<String>,
    /// The matching names, for the `ambiguous` codes.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub candidates: Vec<String>,
    // The node sends the following fields only in an error response, and not in a problem inside a result.
    /// True if the node has not finished joining, so that the request may succeed later.
    #[serde(skip_serializing, default)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub joining: bool,
    /// The refused write of a transaction, counted from 1.
    #[serde(skip_serializing, default)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub line: Option<usize>,
    /// The prefix of the validation rule that refused a write.
    #[serde(skip_serializing, default)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub rule: Option<String>,
}

impl Problem {
    /// Creates a problem from a code and a description of this occurrence.
    #[must_use]
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Self {
            kind: Some(format!("urn:starling:problem:{}", code.name())),
            title: code.title().to_owned(),
            status: code.status(),
            detail: detail.into(),
            code,
            hint: None,
            candidates: Vec::new(),
            joining: code == Code::Joining,
            line: None,
            rule: None,
        }
    }

    /// Adds the recommended next step.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Adds the names that matched an ambiguous reference.
    #[must_use]
    pub fn with_candidates(mut self, candidates: Vec<String>) -> Self {
        self.candidates = candidates;
        self
    }

    /// Marks the problem as caused by a join that has not finished.
    #[must_use]
    pub fn while_joining(mut self) -> Self {
        self.detail = format!("{JOINING_PREFIX}{}", self.detail);
        self.joining = true;
        self
    }

    /// The answer to a readiness probe that fails only because the node has just started.
    #[doc(hidden)]
    #[must_use]
    pub fn catching_up() -> Self {
        Self::new(Code::Busy, CATCHING_UP).with_hint("try again; this takes five minutes at most")
    }

    /// Returns true for [`Self::catching_up`].
    #[doc(hidden)]
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        self.detail == CATCHING_UP
    }

    /// The parameter or field that the node does not know.
    #[doc(hidden)]
    #[must_use]
    pub fn unknown_field(&self) -> Option<&str> {
        let (_, rest) =
            self.detail.split_once("unknown field `").filter(|_| self.code == Code::BadRequest)?;
        Some(rest.split_once('`')?.0)
    }

    /// Sets [`Self::line`].
    #[doc(hidden)]
    #[must_use]
    pub fn at_line(self, line: usize) -> Self {
        Self { detail: format!("{LINE_PREFIX}{line}: {}", self.detail), line: Some(line), ..self }
    }

    /// Takes back [`Self::at_line`], for a caller that made no transaction.
    pub(crate) fn without_line(self) -> Self {
        let detail = self.detail.replacen(&format!("{LINE_PREFIX}1: "), "", 1);
        Self { detail, line: None, ..self }
    }

    /// The exit code of a command that fails with this problem.
    #[must_use]
    pub const fn exit_code(&self) -> ExitCode {
        match self.code {
            Code::Unrecognised => ExitCode::of_status(self.status),
            code => code.exit_code(),
        }
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.title, self.detail)
    }
}

impl std::error::Error for Problem {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_code_has_its_own_name_and_finds_itself_by_it() {
        let names: BTreeSet<_> = Code::ALL.iter().map(|code| code.name()).collect();
        assert_eq!(names.len(), Code::ALL.len());
        for code in Code::ALL {
            assert_eq!(Code::of_name(code.name()), *code);
            assert!(code.name().bytes().all(|b| b.is_ascii_lowercase() || b == b'-'), "{code}");
        }
    }

    #[test]
    fn status_and_exit_code_agree_with_the_documented_table() {
        let table = [
            (400, ExitCode::Usage),
            (403, ExitCode::NotAllowed),
            (404, ExitCode::NotFound),
            (405, ExitCode::Usage),
            (408, ExitCode::TryLater),
            (410, ExitCode::NotFound),
            (412, ExitCode::Precondition),
            (413, ExitCode::Usage),
            (415, ExitCode::Usage),
            (500, ExitCode::Failed),
            (503, ExitCode::TryLater),
            (507, ExitCode::TryLater),
        ];
        for code in Code::ALL {
            let row = table.iter().find(|(status, _)| *status == code.status());
            assert_eq!(row.map(|(_, exit)| *exit), Some(code.exit_code()), "{code}");
            assert_eq!(ExitCode::of_status(code.status()), code.exit_code(), "{code}");
        }
    }

    #[test]
    fn an_unknown_code_falls_back_on_its_status() {
        let problem: Problem =
            serde_json::from_str(r#"{"title":"t","status":412,"detail":"d","code":"made-next-year"}"#)
                .expect("a problem");
        assert_eq!(problem.code, Code::Unrecognised);
        assert_eq!(problem.exit_code(), ExitCode::Precondition);
    }

    #[test]
    fn a_problem_omits_absent_fields() {
        let problem = Problem::new(Code::UnknownSpace, "no space matches \"x\"");
        let json = serde_json::to_value(&problem).expect("json");
        assert_eq!(
            json,
            serde_json::json!({"type": "urn:starling:problem:unknown-space", "title": "no such space", "status": 404,
                "detail": "no space matches \"x\"", "code": "unknown-space"})
        );
        let hinted = problem.with_hint("run `starling space list`").with_candidates(vec!["a".into()]);
        let json = serde_json::to_string(&hinted).expect("json");
        assert_eq!(serde_json::from_str::<Problem>(&json).expect("round trip"), hinted);
    }
}
