//! The error responses of the `starling lab` API, and their conversion to command failures.

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use starling_api::command::suggest;
use starling_api::{ClientError, ExitCode as Exit};
use starling_simulations::processes::LabError;

use crate::terminal::failure::Failure;

const NOT_AGREED: &str = "not-agreed";
const NOT_RUNNING: &str = "not-running";

/// An error response. Its fields are those of a node's problems, so that clients decode both alike.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Refusal {
    pub(super) status: u16,
    code: String,
    pub(super) detail: String,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    hint: Option<String>,
}

impl Refusal {
    pub(super) fn new(status: StatusCode, code: &str, detail: impl ToString) -> Self {
        Self { status: status.as_u16(), code: code.to_owned(), detail: detail.to_string(), hint: None }
    }

    pub(super) fn bad_request(detail: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad-request", detail)
    }

    fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}

impl From<LabError> for Refusal {
    fn from(error: LabError) -> Self {
        let new = |status, code| Self::new(status, code, &error);
        match &error {
            LabError::MissingScenario(_) => new(StatusCode::NOT_FOUND, "unknown-scenario")
                .hint("give a scenario file, or a name from `starling sim list`"),
            LabError::InvalidScenario(_) => new(StatusCode::BAD_REQUEST, "invalid-scenario")
                .hint("change the scenario, or omit it to get five nodes"),
            LabError::UnknownName { .. } => new(StatusCode::NOT_FOUND, "unknown-node"),
            LabError::BadRequest(_) => Self::bad_request(&error),
            LabError::NotRunning { node, .. } => new(StatusCode::CONFLICT, NOT_RUNNING)
                .hint(format!("run `{}`", suggest("lab start").operand(node))),
            LabError::NotAgreed(_) => new(StatusCode::CONFLICT, NOT_AGREED)
                .hint("heal the links that are cut and start a node if none runs, or allow a longer timeout"),
            LabError::Failed(_) => new(StatusCode::INTERNAL_SERVER_ERROR, "failed"),
        }
    }
}

impl From<ClientError> for Refusal {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Refused(problem) => Self {
                status: problem.status,
                code: problem.code.name().to_owned(),
                detail: problem.detail,
                hint: problem.hint,
            },
            ClientError::BadRequest(_) => Self::bad_request(error),
            _ => Self::new(StatusCode::BAD_GATEWAY, "unreachable", error),
        }
    }
}

impl From<Refusal> for Failure {
    fn from(Refusal { status, code, detail, hint }: Refusal) -> Self {
        let exit = match code.as_str() {
            NOT_AGREED => Exit::CheckFailed,
            NOT_RUNNING => Exit::Precondition,
            _ => Exit::of_status(status),
        };
        hint.into_iter().fold(Self::new(exit, &code, detail), Self::next)
    }
}

impl From<LabError> for Failure {
    fn from(mut error: LabError) -> Self {
        let others = match &mut error {
            LabError::InvalidScenario(complaints) if complaints.len() > 1 => complaints.split_off(1),
            _ => Vec::new(),
        };
        others.into_iter().fold(Refusal::from(error).into(), Self::because)
    }
}
