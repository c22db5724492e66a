//! `members --has`: says which members have this node's version of some documents.
//!
//! It never says that a member lacks them, because one that is absent may have fetched them elsewhere.

use std::time::Instant;

use starling_api::document::ListQuery;
use starling_api::member::{Member, MemberList, MemberQuery, MemberState};
use starling_api::{Client, ExitCode as Exit};

use super::MembersArgs;
use crate::fleet::table;
use crate::fleet::table::ALL_COLUMNS;
use crate::fleet::{health, lag};
use crate::remote::first_sync::or_stale;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::about;
use crate::terminal::output::Output;

pub(super) async fn run(client: &Client, space: &str, args: &MembersArgs, out: &mut Output) -> Outcome {
    let mut list = ask(client, space, args).await?;
    list.items.retain(|member| args.state.as_ref().is_none_or(|state| member.state.name() == state));
    if out.is_json() {
        out.json(&list)?;
    } else if out.is_terminal() && !args.verbose {
        list.items
            .retain(|member| member.state != MemberState::Own && (!member.gone || args.state.is_some()));
        let names = || list.items.iter().map(|member| &member.name);
        let row = |member: &Member| {
            let name = health::distinct(&member.name, &member.key, names());
            vec![
                format!("{} {name}", health::of_state(member.state).mark()),
                super::state(member),
                verdict(member),
            ]
        };
        out.rows(&["  name", "state", "has it"], Vec::from_iter(list.items.iter().map(row)))?;
        let count = |is_meant: fn(Option<u64>) -> bool| {
            list.items.iter().filter(|member| is_meant(member.held_ms)).count()
        };
        let (has, had, unknown) =
            (count(|ms| ms == Some(0)), count(|ms| ms > Some(0)), count(|ms| ms.is_none()));
        let verb = if has == 1 { "has" } else { "have" };
        out.sentence(&format!("{has} {verb} it, {had} had it, {unknown} unknown"))?;
    } else {
        let rows = Vec::from_iter(
            list.items.iter().map(|member| [table::row(member, out), vec![verdict(member)]].concat()),
        );
        out.rows(&[ALL_COLUMNS.as_slice(), &["has it"]].concat(), rows)?;
    }
    Ok(Exit::Done)
}

/// Asks the live members, and lists all. `held_ms` is 0 for exactly those that have answered since the call.
async fn ask(client: &Client, space: &str, args: &MembersArgs) -> Result<MemberList, Failure> {
    let mut query = MemberQuery::default();
    query.has.clone_from(&args.has);
    query.has_prefix.clone_from(&args.has_prefix);
    let known = client.query_members(space, &query).await?;
    let began = Instant::now();
    // A token with a prefix may wait only for a document, whose confirmation shows the members that are equal.
    if lag::ask(client, space, None, &known.items).await.is_empty() {
        let first = ListQuery {
            prefix: args.has.clone().or(args.has_prefix.clone()),
            limit: Some(1),
            ..ListQuery::default()
        };
        let listed = or_stale(client, async |client| client.documents(space, &first).await)
            .await?
            .items
            .pop()
            .map(|document| document.name);
        lag::ask(client, space, args.has.clone().or(listed), &known.items).await;
    }
    let mut list = client.query_members(space, &query).await?;
    let elapsed = began.elapsed().as_millis();
    for ms in list.items.iter_mut().filter_map(|member| member.held_ms.as_mut()) {
        if u128::from(*ms) <= elapsed {
            *ms = 0;
        }
    }
    Ok(list)
}

fn verdict(member: &Member) -> String {
    match member.held_ms {
        Some(0) => "yes".to_owned(),
        Some(ms) => format!("had it {} ago", about(ms)),
        None => "unknown".to_owned(),
    }
}
