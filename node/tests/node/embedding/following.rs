//! The typed follower, through values that do not fit, restarts and a failover.

use std::os::unix::fs::symlink;

use futures::FutureExt as _;
use serde::{Deserialize, Serialize};
use starling_node::api::{Client, NodeAddress, peer::BlockPeer};
use starling_node::testing::Fleet;
use starling_node::{Follower, SpaceClient, SpaceError};
use tokio::time::timeout;

use super::{Number, Outcome, TIMEOUT, local, ticket, until};

fn shown(numbers: &Follower<Number>) -> String {
    Vec::from_iter(numbers.snapshot().iter().map(|(name, number)| format!("{name}={}", number.n))).join(" ")
}

#[tokio::test]
async fn an_enum_that_merges_into_two_variants_is_an_error_for_its_document_only() -> Outcome {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Rollout {
        Percent(u8),
        Users(u8),
    }
    let fleet = Fleet::start(2).await?;
    let shop = fleet.space(0);
    fleet.partition(&[&[0]]).await?;
    shop.put("flags/a", &Rollout::Percent(5)).await?;
    fleet.space(1).put("flags/a", &Rollout::Users(2)).await?;
    let mut flags = shop.follow::<Rollout>("flags/").await?;
    assert!(flags.is_current() && flags.changed().now_or_never().is_none());
    fleet.heal().await?;
    timeout(TIMEOUT, flags.changed()).await??;
    assert_eq!(Vec::from_iter(flags.errors().into_keys()), ["flags/a"]);
    assert_eq!(flags.get("flags/a"), Some(Rollout::Percent(5)));
    assert!(matches!(shop.get::<Rollout>("flags/a").await, Err(SpaceError::Decode { .. })));
    assert_eq!(shop.follow::<Rollout>("flags/").await?.errors().len(), 1);

    for name in ["flags/b", "flags/a"] {
        shop.put(name, &Rollout::Users(3)).await?;
        timeout(TIMEOUT, flags.changed()).await??;
        assert_eq!(flags.get(name), Some(Rollout::Users(3)));
    }
    assert!(flags.errors().is_empty());
    Ok(())
}

#[tokio::test]
async fn a_follower_outlasts_a_restart_and_does_not_go_back_in_time_at_a_failover() -> Outcome {
    let home = tempfile::tempdir()?;
    let path = |name: &str| home.path().join(name);
    let start = |name| local(path(name)).set("drain_timeout", 0).start();
    let first = start("first").await?;
    let shop = first.open_or_create("shop").await?;
    for name in ["changed", "deleted"] {
        shop.put(name, &Number { n: 0 }).await?;
    }
    let second = start("second").await?;
    let behind = second.join(&ticket(&shop).await?).await?;
    let key = first.client().status().await?.key;
    second.client().block_peer(&key, &BlockPeer::default()).await?;
    symlink(path("first/api.sock"), path("node"))?;
    let numbers = SpaceClient::new(Client::new(NodeAddress::Unix(path("node"))), "shop").follow("").await?;

    first.stop().await?;
    until(|| !numbers.is_current()).await?;
    assert_eq!(shown(&numbers), "changed=0 deleted=0");
    let first = start("first").await?;
    shop.delete("deleted").await?;
    for name in ["changed", "new"] {
        shop.put(name, &Number { n: 1 }).await?;
    }
    until(|| numbers.is_current() && shown(&numbers) == "changed=1 new=1").await?;

    behind.put("other", &Number { n: 2 }).await?;
    std::fs::remove_file(path("node"))?;
    symlink(path("second/api.sock"), path("node"))?;
    first.stop().await?;
    until(|| numbers.get("other").is_some()).await?;
    assert_eq!(shown(&numbers), "changed=1 new=1 other=2");
    assert!(!numbers.is_current());

    second.client().unblock_peer(&key).await?;
    let first = start("first").await?;
    first.client().add_peer(&second.client().status().await?.listen[0]).await?;
    shop.delete("new").await?;
    until(|| numbers.is_current() && shown(&numbers) == "changed=1 other=2").await
}
