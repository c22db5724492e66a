//! Reads on a node that has not synced a space since it joined or was restored.
//!
//! The node refuses its listings and "not found" with `Code::Joining`, and holds back the marker of its feeds.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_api::listing::ListingQuery;
use starling_api::{Client, ClientError, Code};

use crate::remote::across::{self, SPACES_AT_ONCE_MAX};
use crate::remote::reader::Target;
use crate::terminal::args::Global;
use crate::terminal::failure::Failure;

/// Returns true if the node refused because it awaits the first sync.
pub(crate) fn is_awaited(error: &ClientError) -> bool {
    error.problem().is_some_and(|problem| problem.code == Code::Joining)
}

/// Fails if a selected space awaits its first sync. A command that reads once calls it, so that it neither waits for a
/// feed's marker nor stops halfway through a pattern.
pub(crate) async fn require(global: &Global) -> Result<(), Failure> {
    let Target::Running(session) = Target::find(global)? else { return Ok(()) };
    let Some(spaces) = across::matching(global).await? else {
        return Ok(probe(&session.client, &session.space().await?).await?);
    };
    let client = &session.client;
    let probes = stream::iter(&spaces).map(|space| async move {
        let in_space = |error| Failure::from(error).because(format!("in the space {}", space.text));
        probe(client, &space.id).await.map_err(in_space)
    });
    probes.buffered(SPACES_AT_ONCE_MAX).try_collect().await
}

/// Any other error is left to the command's own requests, which may retry it.
async fn probe(client: &Client, space: &str) -> Result<(), ClientError> {
    let mut query = ListingQuery::default();
    query.limit = Some(1);
    client.list(space, &query).await.err().filter(is_awaited).map_or(Ok(()), Err)
}

/// Runs a read whose result claims nothing about the space, and takes what is there if the first sync is awaited.
pub(crate) async fn or_stale<T>(
    client: &Client,
    read: impl AsyncFn(&Client) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    match read(client).await {
        Err(error) if is_awaited(&error) => read(&client.clone().allow_stale()).await,
        result => result,
    }
}
