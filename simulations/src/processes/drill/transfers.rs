//! The transactions of a drill: transfers between two counters, under a rule, while their node is killed.
//! A follower on another host reads them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use starling_api::client::WriteOptions;
use starling_api::document::BatchLine;
use starling_api::feed::{FeedQuery, HOLD_DEFAULT, Update};
use starling_api::{Client, ClientError};
use tokio::task::spawn_local;

use super::Halt;
use super::agreement::Agreement;
use super::effects::Outcome;
use super::secrets::SHARED;
use super::site::Site;
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::processes::SPACE;
use crate::processes::fleet::Outage;

const ACCOUNTS: [&str; 2] = ["transfer/to", "transfer/from"];
const RULES: &str = r#"{"transfer/": "@.n > -1000000"}"#;
/// An amount whose second part fails the rule.
const OVERDRAFT: i64 = 1_000_000;
/// The node is killed after about this many transfers.
const TRANSFERS_MIN: i64 = 5;

/// Every member must show each transfer once, including the interrupted one, which is retried.
pub(super) async fn run(site: &mut Site<'_>, agreement: &Agreement) -> Result<(), Halt> {
    let hosts = agreement.hosts(site, SHARED, 0);
    let Some(&host) = hosts.first() else { return Ok(()) };
    site.run_in(host, SHARED, &["put", ".starling-rules", RULES]).await?;
    let client = site.fleet.client(host);
    let reader = hosts.iter().copied().find(|other| *other != host);
    let reader = reader.map(|reader| (reader, spawn_local(wrong_total(site.fleet.user_client(reader)))));
    let stored = Cell::new(0);
    let transfers = async {
        while transfer(&client, stored.get(), 1).await.is_ok() {
            stored.set(stored.get() + 1);
            agreement.count(Outcome::TransferStored);
            match transfer(&client, stored.get(), OVERDRAFT).await {
                Err(ClientError::Refused(problem)) if problem.line == Some(2) && problem.rule.is_some() => {
                    agreement.count(Outcome::TransferRefused)
                }
                _ => break,
            }
        }
    };
    let kill = async {
        let ran = agreement
            .until(host, "does not store valid transfers and refuse the others", async || {
                stored.get() >= TRANSFERS_MIN
            })
            .await;
        site.stop(host, Outage::Kill).await.and(ran)
    };
    tokio::join!(transfers, kill).1?;
    site.start(host).await?;
    let stored = stored.get();
    let is_whole = shows(&client, stored).await || shows(&client, stored + 1).await;
    agreement.check(
        Property::ConfirmedWritesStay,
        (!is_whole).then(|| {
            Finding::at(Property::ConfirmedWritesStay, host, "has lost a part of a transaction in a crash")
        }),
    );
    transfer(&client, stored, 1).await?;
    for host in hosts {
        agreement
            .until(host, "does not show each transfer once", async || {
                shows(&site.fleet.client(host), stored + 1).await
            })
            .await?;
    }
    if let Some((host, task)) = reader {
        task.abort();
        let words = |total| {
            format!("showed a follower transfers with a total of {total}, and did not mark them as partial")
        };
        agreement.check(
            Property::FollowersKeepDocuments,
            task.await
                .ok()
                .flatten()
                .map(|total| Finding::at(Property::FollowersKeepDocuments, host, words(total))),
        );
    }
    Ok(())
}

/// Follows the accounts until a state that is not marked as partial has a total other than zero.
async fn wrong_total(client: Rc<Client>) -> Option<i64> {
    let mut query = FeedQuery::default();
    query.prefix = Some("transfer/".to_owned());
    query.initial = true;
    query.set_hold(HOLD_DEFAULT);
    let mut watch = client.follow(SPACE, query).await.ok()?;
    let mut accounts = BTreeMap::new();
    loop {
        match watch.next_update().await.ok()? {
            Update::Change(change) => {
                accounts.insert(
                    change.name.clone(),
                    change.value.and_then(|value| value["n"]["$counter"].as_i64()),
                );
            }
            Update::State(state) => match accounts.values().flatten().sum() {
                total if total != 0 && !state.partial => return Some(total),
                _ => {}
            },
            _ => {}
        }
    }
}

async fn transfer(client: &Client, number: i64, amount: i64) -> Result<(), ClientError> {
    let parts = ACCOUNTS.into_iter().zip([amount, -amount]);
    let lines =
        Vec::from_iter(parts.map(|(doc, by)| {
            BatchLine::Increment { doc: doc.to_owned(), pointer: "/n".to_owned(), by }.into()
        }));
    let options = WriteOptions { request_id: Some(format!("transfer-{number}")), ..WriteOptions::default() };
    client.transact(SPACE, &lines, &options).await.map(drop)
}

async fn shows(client: &Client, total: i64) -> bool {
    let has =
        async |doc, n: i64| client.document(SPACE, doc).await.is_ok_and(|it| it.value["n"]["$counter"] == n);
    has(ACCOUNTS[0], total).await && has(ACCOUNTS[1], -total).await
}
