//! Makes a node measure its members' lag now. A heartbeat is usually older than the last write, and a wait's answers
//! replace it.

use starling_api::document::ListQuery;
use starling_api::member::{
    FullWait, Holder, IN_FLIGHT_MAX_MS, Member, MemberState, Nodes, WAIT_DOCUMENTS_MAX, Wait, WaitQuery,
};
use starling_api::{Client, ClientError};

use crate::remote::first_sync::or_stale;

/// Most live members that a summary compares with.
const COMPARED_MAX: usize = 32;
/// The same for a command that repeats the question.
const REPEATEDLY_COMPARED_MAX: usize = 12;
/// Members get this time to answer, and further time for each member and for the slowest link.
const TIMEOUT_MS: u64 = 1_200;
const MEMBER_TIME_MS: u64 = 10;
const ROUND_TRIPS: u64 = 8;
const TIMEOUT_MAX_MS: u64 = 5_000;

/// Measures the lag of every live member, unless all are known to be equal.
pub(crate) async fn measure(client: &Client, space: &str, members: &[Member]) {
    if alive(members).any(|member| member.in_sync != Some(true)) {
        ask(client, space, None, members).await;
    }
}

/// Lists the members that are expected back, with a lag that was measured just now unless the space is large.
pub(crate) async fn current(client: &Client, space: &str) -> Result<Vec<Member>, ClientError> {
    let mut members = client.expected_members(space).await?.items;
    if alive(&members).count() <= COMPARED_MAX {
        measure(client, space, &members).await;
        return Ok(client.expected_members(space).await?.items);
    }
    // The difference in a report that has just arrived may be writes in flight.
    for member in &mut members {
        let is_recent = member.state == MemberState::Alive && member.age_ms < Some(IN_FLIGHT_MAX_MS);
        if is_recent && member.in_sync == Some(false) {
            member.in_sync = None;
            member.lag = None;
        }
    }
    Ok(members)
}

/// Updates the node's figures for a live view. In a large space it waits for one document, whose confirmations show
/// which members are equal and cost no reconciliation.
pub(crate) async fn refresh(client: &Client, space: &str) -> Result<(), ClientError> {
    let members = client.expected_members(space).await?.items;
    if alive(&members).count() <= REPEATEDLY_COMPARED_MAX {
        measure(client, space, &members).await;
    } else if alive(&members).any(|member| member.in_sync.is_none() && !member.keeps_up) {
        let first = ListQuery { limit: Some(1), ..ListQuery::default() };
        let doc = or_stale(client, async |client| client.documents(space, &first).await)
            .await?
            .items
            .pop()
            .map(|document| document.name);
        ask(client, space, doc, &members).await;
    }
    Ok(())
}

fn alive(members: &[Member]) -> impl Iterator<Item = &Member> {
    members.iter().filter(|member| member.state == MemberState::Alive)
}

/// Waits briefly for the live members, and returns those that confirm. If the node refuses, as for a token with a
/// prefix, its last figures stand.
pub(crate) async fn ask(
    client: &Client,
    space: &str,
    doc: Option<String>,
    members: &[Member],
) -> Vec<Holder> {
    let round_trip = alive(members).filter_map(|member| member.round_trip_ms).max().unwrap_or(0);
    let count = alive(members).count() as u32;
    let base_ms = TIMEOUT_MS + MEMBER_TIME_MS * u64::from(count);
    let timeout_ms = round_trip.saturating_mul(ROUND_TRIPS).saturating_add(base_ms).min(TIMEOUT_MAX_MS);
    let mut request = FullWait::from(Wait { doc, nodes: Nodes::AtLeast(1), timeout_ms });
    request.from = alive(members).map(|member| member.key.clone()).take(WAIT_DOCUMENTS_MAX).collect();
    client
        .wait_for(space, &request, &WaitQuery::default())
        .await
        .map(|waited| waited.holders)
        .unwrap_or_default()
}
