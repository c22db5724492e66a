//! One typed client among many tasks and runtimes, with cancelled calls and lost answers.

use std::path::Path;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::try_join_all;
use serde_json::json;
use starling_node::api::{Client, ClientError, Code, NodeAddress};
use starling_node::testing::Fleet;
use starling_node::{Nodes, SpaceClient, SpaceError};
use tokio::io::{AsyncReadExt as _, copy, copy_bidirectional};
use tokio::net::{UnixListener, UnixStream};

use super::{Number, Outcome, TIMEOUT};

/// A client whose connections the test accepts and forwards itself.
fn proxied(directory: &Path) -> Outcome<(SpaceClient, UnixListener)> {
    let path = directory.join("proxy");
    Ok((SpaceClient::new(Client::new(NodeAddress::Unix(path.clone())), "test"), UnixListener::bind(path)?))
}

async fn connect(fleet: &Fleet) -> Outcome<UnixStream> {
    let NodeAddress::Unix(path) = fleet.node(0).client().address() else { return Err("no socket".into()) };
    Ok(UnixStream::connect(path).await?)
}

#[tokio::test]
async fn writes_take_effect_in_the_order_of_their_calls() -> Outcome {
    let fleet = Fleet::start(1).await?;
    let shop = fleet.space(0);
    let append = |name, digit| shop.update(name, move |number: &mut Number| number.n = 10 * number.n + digit);
    tokio::try_join!(
        shop.put("a", &Number { n: 1 }),
        append("a", 2),
        shop.transaction().put("b", &Number { n: 3 }).put("a", &Number { n: 4 }).commit(),
        append("b", 5),
        append("a", 6),
        shop.delete("a"),
    )?;
    assert_eq!(shop.list("").await?, [("b".to_owned(), Number { n: 35 })].into());
    Ok(())
}

#[tokio::test]
async fn a_write_waits_for_a_cancelled_one_that_is_in_flight() -> Outcome {
    let (fleet, home) = (Fleet::start(1).await?, tempfile::tempdir()?);
    let (shop, proxy) = proxied(home.path())?;
    assert!(shop.put("a", &Number { n: 1 }).now_or_never().is_none());
    let ((mut first, _), mut node) = (proxy.accept().await?, connect(&fleet).await?);
    tokio::select! {
        biased;
        written = shop.put("a", &Number { n: 2 }) => drop(written?),
        _ = proxy.accept() => panic!("the second write did not wait for the first one's connection"),
        _ = copy_bidirectional(&mut first, &mut node) => panic!("the first write was abandoned"),
    }
    assert_eq!(fleet.space(0).get("a").await?, Some(Number { n: 2 }));
    Ok(())
}

#[tokio::test]
async fn a_write_whose_answer_is_lost_is_uncertain_and_safe_to_repeat() -> Outcome {
    let (fleet, home) = (Fleet::start(1).await?, tempfile::tempdir()?);
    let (remote, proxy) = proxied(home.path())?;
    let mut node = connect(&fleet).await?;
    tokio::spawn(async move {
        let (mut caller, _) = proxy.accept().await?;
        drop(proxy);
        let (mut answers, mut requests) = node.split();
        tokio::select! {
            copied = copy(&mut caller, &mut requests) => copied.map(drop),
            answered = answers.read_u8() => answered.map(drop),
        }
    });
    let remote = remote.with_retry_timeout(Duration::from_secs(1));
    let outcome = remote.with_request_id("sale").increment("tea", "/n", 1).await;
    assert!(
        matches!(outcome, Err(SpaceError::PossiblyApplied { source: ClientError::Lost { .. }, .. })),
        "{outcome:?}"
    );
    fleet.space(0).with_request_id("sale").increment("tea", "/n", 1).await?;
    assert_eq!(fleet.space(0).get("tea").await?, Some(json!({"n": {"$counter": 1}})));
    Ok(())
}

#[tokio::test]
async fn an_update_that_fails_or_is_repeated_writes_nothing() -> Outcome {
    let fleet = Fleet::start(1).await?;
    let shop = fleet.space(0);
    shop.put("a", &Number { n: 5 }).await?;
    let sell = || shop.with_request_id("sale").update("a", |a: &mut Number| a.n -= 1);
    sell().await?;
    let repeated = sell().await.expect_err("applied before");
    assert_eq!(repeated.problem().map(|problem| problem.code), Some(Code::RequestIdReused));
    let fail = |a: &mut Number| -> Outcome {
        a.n = 0;
        Err("sold out".into())
    };
    assert_eq!(shop.try_update("a", fail).await.expect_err("the closure failed").to_string(), "sold out");
    assert_eq!(shop.get("a").await?, Some(Number { n: 4 }));
    Ok(())
}

#[tokio::test]
async fn many_tasks_queue_and_waiting_confirmations_hold_up_no_write() -> Outcome {
    let fleet = Fleet::start(2).await?;
    fleet.partition(&[&[0]]).await?;
    let shop = fleet.space(0);
    let confirmed = (0..200).map(|n| {
        shop.transaction().put(&n.to_string(), &Number { n }).confirm(Nodes::AtLeast(1), TIMEOUT).commit()
    });
    let plain = async {
        let put = |n: u64| {
            let shop = shop.clone();
            tokio::spawn(async move { shop.put(&n.to_string(), &Number { n }).await })
        };
        try_join_all((0..1_200).map(put)).await?.into_iter().collect::<Result<Vec<_>, _>>()?;
        Outcome::Ok(fleet.heal().await?)
    };
    tokio::try_join!(async { Ok(try_join_all(confirmed).await?) }, plain)?;
    assert_eq!(shop.list::<Number>("").await?.len(), 1_200);
    Ok(())
}

#[test]
fn a_client_and_its_follower_work_while_their_first_runtime_is_idle() -> Outcome {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    let (first, second) = (runtime()?, runtime()?);
    let fleet = first.block_on(Fleet::start(1))?;
    let shop = fleet.space(0).clone().with_retry_timeout(Duration::ZERO);
    let numbers = first.block_on(shop.follow_local::<Number>(""))?;
    first.block_on(async { shop.put("a", &Number { n: 0 }).now_or_never() });
    let count = async move {
        for n in 1..50 {
            shop.update("a", |a: &mut Number| a.n += 1).await?;
            numbers.catch_up().await?;
            assert_eq!(numbers.get("a"), Some(Number { n }));
        }
        shop.transaction().delete("a").confirm(Nodes::AtLeast(0), TIMEOUT).commit().await?;
        numbers.catch_up().await?;
        assert_eq!(numbers.snapshot(), shop.list("").await?);
        Ok::<_, SpaceError>(())
    };
    Ok(second.block_on(second.spawn(count))??)
}
