//! The error type of all commands, and its text and JSON output.
//!
//! A failure has a message, its causes, an exit code and, where possible, a next step. A closed output pipe ends the
//! command quietly. Logging is separate, and only `up` does it. The message and causes lose any secret that they quote.

use std::error::Error;
use std::io::{self, Write};

use serde::Serialize;
use starling_api::client::ClientError;
use starling_api::internal::secrets::redact;
use starling_api::{Code, ExitCode as Exit, NodeAddress, Problem};

use crate::terminal::output::{Format, Stderr};
use crate::terminal::suggest;
use crate::terminal::wrap::hanging;

/// The default port for connections between nodes.
const PEER_PORT: u16 = 4710;

/// A command's error.
#[derive(Debug, Serialize)]
pub(crate) struct Failure {
    #[serde(skip)]
    exit: Exit,
    code: String,
    #[serde(rename = "exit")]
    exit_code: u8,
    what: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    why: Vec<String>,
    #[serde(rename = "next", skip_serializing_if = "Option::is_none")]
    advice: Option<String>,
    #[serde(skip)]
    quiet: bool,
}

/// A command's result: an exit code, or a failure to report.
pub(crate) type Outcome = Result<Exit, Failure>;

impl Failure {
    /// Creates a failure with a stable code, as in the HTTP API's problems, and a message.
    pub(crate) fn new(exit: Exit, code: &str, what: impl Into<String>) -> Self {
        Self {
            exit,
            code: code.to_owned(),
            exit_code: exit.number(),
            what: redact(&what.into()).into_owned(),
            why: Vec::new(),
            advice: None,
            quiet: false,
        }
    }

    /// Wrong usage or bad input.
    pub(crate) fn usage(what: impl Into<String>) -> Self {
        Self::new(Exit::Usage, "bad-usage", what)
    }

    /// A general failure in this process.
    pub(crate) fn failed(what: impl Into<String>) -> Self {
        Self::new(Exit::Failed, "failed", what)
    }

    /// A failure that prints nothing and only sets the exit code, because it was already reported.
    pub(crate) fn reported(exit: Exit) -> Self {
        Self { quiet: true, ..Self::new(exit, "reported", "") }
    }

    /// Adds one reason.
    pub(crate) fn because(mut self, why: impl Into<String>) -> Self {
        self.why.push(redact(&why.into()).into_owned());
        self
    }

    /// Adds an error and its chain of sources, one reason each.
    pub(crate) fn caused_by(mut self, error: &dyn Error) -> Self {
        let mut cause = Some(error);
        while let Some(error) = cause {
            let text = redact(&error.to_string()).into_owned();
            if self.why.last() != Some(&text) {
                self.why.push(text);
            }
            cause = error.source();
        }
        self
    }

    /// Sets the suggested next step.
    pub(crate) fn next(mut self, advice: impl Into<String>) -> Self {
        self.advice = Some(advice.into());
        self
    }

    /// Adds the selected space to the commands in the next step.
    pub(crate) fn in_selected_space(self) -> Self {
        Self { advice: self.advice.as_deref().map(suggest::message), ..self }
    }

    /// Returns the message and its reasons on one line.
    pub(crate) fn summary(&self) -> String {
        [std::slice::from_ref(&self.what), &self.why].concat().join(": ")
    }

    /// Returns the exit code.
    pub(crate) fn exit(&self) -> Exit {
        self.exit
    }

    /// Writes the failure as `error`, `why` and `next` lines, or as one JSON object.
    pub(crate) fn write(
        &self,
        to: &mut impl Write,
        format: Format,
        Stderr { colour, columns }: Stderr,
    ) -> io::Result<()> {
        if self.quiet {
            return Ok(());
        }
        if format == Format::Json {
            let text = serde_json::to_string(&serde_json::json!({ "error": self })).unwrap_or_default();
            return writeln!(to, "{text}");
        }
        let (red, plain) = if colour { ("\u{1b}[1;31m", "\u{1b}[0m") } else { ("", "") };
        let what = hanging("error: ", &self.what, columns);
        writeln!(to, "{}", what.replacen("error:", &format!("{red}error:{plain}"), 1))?;
        for why in &self.why {
            writeln!(to, "{}", hanging("  why: ", why, columns))?;
        }
        match &self.advice {
            Some(advice) => writeln!(to, "{}", hanging("  next: ", advice, columns)),
            None => Ok(()),
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Self::reported(Exit::Done);
        }
        Self::failed("cannot write the output").caused_by(&error)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let exit = error.exit_code();
        match error {
            ClientError::Refused(problem) => Self::from(*problem),
            // TLS errors, such as an untrusted certificate, have the kind `InvalidData`.
            ClientError::Unreachable(attempts)
                if attempts.iter().any(|attempt| attempt.error.kind() == io::ErrorKind::InvalidData) =>
            {
                let start = Self::new(exit, "unreachable", "cannot open a secure connection to the node");
                let hint = attempts.iter().find_map(|attempt| attempt.hint());
                attempts
                    .iter()
                    .fold(start, |failure, attempt| failure.because(attempt.error.to_string()))
                    .next(hint.unwrap_or("check that the node serves TLS, and pass its CA with --ca-cert"))
            }
            ClientError::Unreachable(attempts) => {
                let start = Self::new(exit, "unreachable", "cannot reach the node");
                attempts
                    .iter()
                    .fold(start, |failure, attempt| {
                        failure.because(format!("{}: {}", attempt.address, attempt.error))
                    })
                    .next("start a node with `starling up`, or select one with --node or --data-dir")
            }
            ClientError::Lost { ref address, .. } | ClientError::TimedOut { ref address, .. } => {
                let retry = "if this was a write, it may have been applied, and is safe to retry only with the same --request-id on the same node";
                Self::new(exit, "connection-lost", "the node stopped responding").caused_by(&error).next(match address {
NodeAddress::Http { port: PEER_PORT, .. } => format!("{PEER_PORT} is the default peer port; --node needs the port of the node's `http` setting, such as 4711"),
NodeAddress::Http { .. } => format!("check that this is the node's `http` port, and not its peer port; {retry}"),
NodeAddress::Unix(_) => format!("run `starling doctor`; {retry}"),
})
            }
            ClientError::NotUnderstood { status: 429, .. } => {
                Self::new(exit, "not-understood", "a proxy has limited the rate of requests")
                    .caused_by(&error)
                    .next("try again later")
            }
            ClientError::NotUnderstood { .. } if error.is_from_proxy() => {
                Self::new(exit, "not-understood", "a proxy cannot reach the node")
                    .caused_by(&error)
                    .because("if this was a write, it may have been applied")
                    .next("check that the node runs, and that the proxy forwards to its `http` address")
            }
            ClientError::NotUnderstood { .. } => {
                Self::new(exit, "not-understood", "unexpected response: not a compatible Starling node")
                    .caused_by(&error)
            }
            ClientError::BadRequest(_) => Self::usage("cannot send the request").caused_by(&error),
        }
    }
}

impl From<Box<Problem>> for Failure {
    fn from(problem: Box<Problem>) -> Self {
        (*problem).into()
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        let exit = problem.exit_code();
        // This program sends only routes and parameters that a node of its own version knows.
        let is_unknown = problem.code == Code::UnknownRoute || problem.unknown_field().is_some();
        let upgrade = "the node may be older than this command, so upgrade the node first; compare `starling status` with `starling version`";
        let usual = match problem.code {
            Code::BadPointer => {
                Some("put a slash before each name, as in /limits/cpu; `starling get DOC` shows the document")
            }
            Code::BadDocumentName => {
                Some("write a name as in app/web; `starling ls PREFIX` and --prefix select several documents")
            }
            Code::BadTicket => Some(
                "`starling invite` on an admin's node prints a ticket; to read one from a file, use `starling join - < FILE`",
            ),
            _ => None,
        };
        let detail = problem.detail.trim_start_matches("invalid ticket: ");
        let mut failure = Self::new(exit, problem.code.name(), problem.title).because(detail);
        if !problem.candidates.is_empty() {
            failure = failure.because(format!("candidates: {}", problem.candidates.join(", ")));
        }
        failure.advice =
            if is_unknown { Some(upgrade.to_owned()) } else { problem.hint.or(usual.map(str::to_owned)) };
        failure
    }
}

#[cfg(test)]
mod tests {
    use super::Failure;
    use crate::terminal::output::{Format, Stderr};
    use starling_api::ExitCode as Exit;

    fn rendered(failure: &Failure, format: Format) -> String {
        let mut text = Vec::new();
        failure.write(&mut text, format, Stderr::PIPE).unwrap();
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn people_read_what_why_and_next() {
        let failure = Failure::new(Exit::NotFound, "unknown-document", "no document \u{1b}x")
            .because("nobody wrote it")
            .next("list what there is with `starling ls`");
        assert_eq!(
            rendered(&failure, Format::Table),
            "error: no document \\u{1b}x\n  why: nobody wrote it\n  next: list what there is with `starling ls`\n"
        );
    }

    #[test]
    fn programs_read_one_object_without_nulls() {
        let failure = Failure::usage("bad");
        assert_eq!(
            rendered(&failure, Format::Json),
            "{\"error\":{\"code\":\"bad-usage\",\"exit\":2,\"what\":\"bad\"}}\n"
        );
    }

    #[test]
    fn a_closed_pipe_is_quiet_and_no_failure() {
        let failure = Failure::from(std::io::Error::from(std::io::ErrorKind::BrokenPipe));
        assert_eq!(failure.exit(), Exit::Done);
        assert_eq!(rendered(&failure, Format::Table), "");
    }
}
