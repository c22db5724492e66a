//! Tags all writes of one bulk command with a shared ID, the unit, so that `starling undo` can reverse them together.

use std::io::{self, IsTerminal as _};

use serde::Serialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use starling_api::changes::AnnotationQuery;
use starling_api::command::suggest;
use starling_api::listing::ListingQuery;
use starling_api::{Code, NodeAddress, Position};

use crate::remote::connect::Session;
use crate::remote::first_sync::or_stale;
use crate::terminal::args::MessageArg;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, note};
use crate::terminal::suggest::on_this_node;

const ID_BYTES: usize = 8;

/// The unit of a command. It has no ID in a dry run.
#[derive(Default, Clone)]
pub(crate) struct Unit(Option<String>);

impl From<String> for Unit {
    fn from(id: String) -> Self {
        Self(Some(id))
    }
}

impl Unit {
    /// Makes all further writes of the session part of a new unit. Commands with the same
    /// `request_id` on one day (UTC) share a unit, so that a retry continues it, but a later reuse of the ID does not.
    pub(crate) async fn start(
        session: &mut Session,
        space: &str,
        message: &MessageArg,
        request_id: Option<&str>,
    ) -> Result<Self, Failure> {
        let mut bytes = [0; ID_BYTES];
        match request_id {
            Some(id) => {
                let day = jiff::Timestamp::now().as_second().div_euclid(86_400);
                bytes.copy_from_slice(&Sha256::digest(format!("{day} {id}"))[..ID_BYTES]);
            }
            None => getrandom::fill(&mut bytes).map_err(|error| {
                Failure::failed("cannot get random bytes from the operating system")
                    .because(error.to_string())
            })?,
        }
        let id = format!("u{:016x}", u64::from_be_bytes(bytes));
        let mut annotation = AnnotationQuery::default();
        annotation.unit = Some(id.clone());
        annotation.message = message.message.clone();
        let client = session.client.clone().with_annotation(annotation);
        // An empty batch shows whether the node accepts the message. The first write reports any other error.
        if message.message.is_some()
            && let Err(error) = client.batch_all(space, [], drop).await
            && error.problem().is_some_and(|problem| problem.code == Code::BadRequest)
        {
            return Err(error.into());
        }
        session.client = client;

        Ok(Self(Some(id)))
    }

    /// Prints the ID on stderr, unless JSON output carries it.
    pub(crate) fn announce(&self, out: &Output) {
        match &self.0 {
            Some(_) if out.is_json() => {}
            Some(id) if io::stderr().is_terminal() => {
                note(&format!("to take this back: `{}`", on_this_node(suggest("undo").operand(id))));
            }
            Some(id) => note(&format!(
                "unit {id} (to take it back: {})",
                crate::terminal::suggest::command(on_this_node(suggest("undo").operand(id)))
            )),
            None => {}
        }
    }

    /// Adds the ID to a line of JSON output.
    pub(crate) fn add_to(&self, line: &impl Serialize) -> Value {
        let mut line = serde_json::to_value(line).unwrap_or_default();
        if let (Some(id), Some(members)) = (&self.0, line.as_object_mut()) {
            members.insert("unit".to_owned(), id.as_str().into());
        }
        line
    }
}

/// The node's position before a batch. A batch's results do not say whether they changed anything, but this can.
pub(crate) struct Before(Option<Position>);

impl Before {
    /// Behind a load balancer, another node than the writing one could answer, so only a socket is asked.
    pub(crate) async fn read(session: &Session, space: &str) -> Self {
        if !matches!(session.address, NodeAddress::Unix(_)) {
            return Self(None);
        }
        let mut query = ListingQuery::default();
        query.limit = Some(1);
        Self(
            or_stale(&session.client, async |client| client.list(space, &query).await)
                .await
                .ok()
                .and_then(|page| page.position),
        )
    }

    /// Says so if the node has accepted no line, or has stored nothing at all since.
    pub(crate) async fn note_if_unchanged(self, session: &Session, space: &str, accepted: u64) {
        if accepted == 0 || (self.0.is_some() && Self::read(session, space).await.0 == self.0) {
            note("nothing was changed");
        }
    }
}
