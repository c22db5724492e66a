//! Parses a document's heads on the command line, and asks the node to expand abbreviated hashes.

use std::str::FromStr;

use starling_api::past::DiffQuery;
use starling_api::{Client, ClientError, Code, ExitCode as Exit, Heads, HeadsError};

use crate::terminal::failure::Failure;

/// Hex digits in a full hash, and in the shortest accepted prefix.
pub(crate) const HASH_DIGITS: usize = 64;
pub(crate) const HASH_DIGITS_MIN: usize = 4;

/// Returns true for comma-separated hashes or their prefixes.
pub(crate) fn are_hashes(text: &str) -> bool {
    text.split(',').map(str::trim).all(|part| {
        (HASH_DIGITS_MIN..=HASH_DIGITS).contains(&part.len())
            && part.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

#[derive(Clone, Debug)]
pub(crate) enum HeadsArg {
    Full(Heads),
    Short(String),
}

impl FromStr for HeadsArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse() {
            Ok(heads) => Ok(Self::Full(heads)),
            Err(HeadsError::NotAHash(_)) if are_hashes(text) => Ok(Self::Short(text.to_owned())),
            Err(HeadsError::NotAHash(part)) => {
                Err(format!("{part:?} is not a change hash of {HASH_DIGITS_MIN} to {HASH_DIGITS} hex digits"))
            }
            Err(error) => Err(error.to_string()),
        }
    }
}

impl HeadsArg {
    /// Asks the node for the full hashes, if necessary.
    pub(crate) async fn resolve(
        &self,
        client: &Client,
        space: &str,
        doc: &str,
    ) -> Result<Heads, ClientError> {
        match self {
            Self::Full(heads) => Ok(heads.clone()),
            Self::Short(text) => Ok(client
                .diff(space, doc, &DiffQuery { from: text.clone(), to: Some(text.clone()) })
                .await?
                .from),
        }
    }

    /// Like [`Self::resolve`], but an unknown hash fails the precondition, as a full one would.
    pub(crate) async fn resolve_precondition(
        &self,
        client: &Client,
        space: &str,
        doc: &str,
    ) -> Result<Heads, Failure> {
        self.resolve(client, space, doc).await.map_err(|error| match error.problem() {
            Some(problem) if [Code::UnknownHeads, Code::UnknownDocument].contains(&problem.code) => {
                Failure::new(
                    Exit::Precondition,
                    Code::PreconditionFailed.name(),
                    "the document does not have these heads",
                )
                .because(&problem.detail)
            }
            _ => error.into(),
        })
    }
}
