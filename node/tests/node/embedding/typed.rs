//! Typed writes, transactions and confirmations.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use starling_node::testing::{Fleet, FleetError};
use starling_node::{Counter, Nodes, SpaceError, Text};

use super::{Number, Outcome, TIMEOUT};

#[tokio::test]
async fn an_older_struct_keeps_unknown_fields_and_merges_with_other_writers() -> Outcome {
    #[derive(Serialize, Deserialize)]
    struct Page {
        views: Counter,
        body: Text,
        parts: Vec<Number>,
        ratio: f32,
    }
    let page = |views, body, n, ratio| json!({"views": {"$counter": views}, "body": {"$text": body}, "parts": [{"n": n, "new": u64::MAX}], "ratio": ratio, "new": {"$counter": views}});
    let fleet = Fleet::start(2).await?;
    fleet.space(0).put("page", &page(1, "a\nb\n", 1, 0.5)).await?;
    fleet.converged().await?;
    fleet.partition(&[&[0]]).await?;
    let edit = |page: &mut Page| {
        page.body.push_str("c\n");
        page.parts[0].n = 2;
        page.ratio = 0.1;
    };
    fleet.space(0).update("page", edit).await?;
    fleet.space(1).update("page", |page: &mut Page| page.body = "x\nb\n".into()).await?;
    for pointer in ["/views", "/new"] {
        fleet.space(1).increment("page", pointer, 4).await?;
    }
    fleet.heal().await?;
    fleet.converged().await?;
    assert_eq!(fleet.space(1).get("page").await?, Some(page(5, "x\nb\nc\n", 2, 0.1)));
    fleet.space(0).update("page", |page: &mut Page| page.parts[0].n = 3).await?;
    assert_eq!(fleet.space(0).get("page").await?, Some(page(5, "x\nb\nc\n", 3, 0.1)));
    Ok(())
}

#[tokio::test]
async fn concurrent_updates_and_increments_on_one_node_all_count() -> Outcome {
    let fleet = tokio::spawn(Fleet::start(1)).await??;
    let shop = fleet.space(0);
    assert!(matches!(shop.update("a", |a: &mut Number| a.n = 1).await, Err(SpaceError::NotFound { .. })));
    shop.put("a", &Number { n: 0 }).await?;
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..20 {
        let shop = fleet.node(0).open_or_create("test").await?;
        tasks.spawn(async move {
            shop.update("a", |a: &mut Number| a.n += 1).await?;
            shop.increment("a", "/count", 1).await
        });
    }
    tasks.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?;
    assert_eq!(shop.get("a").await?, Some(json!({"n": 20, "count": {"$counter": 20}})));
    assert!(shop.delete("a").await?.is_some());
    assert_eq!(shop.get::<Number>("a").await?, None);
    assert_eq!(shop.delete("a").await?, None);
    assert_eq!(shop.delete("never").await?, None);
    Ok(())
}

#[tokio::test]
async fn a_transaction_is_stored_whole_or_not_at_all() -> Outcome {
    let fleet = Fleet::start(2).await?;
    let sale = || fleet.space(0).transaction().increment("stock", "/n", -1).create("order", &Number { n: 1 });
    sale().confirm(Nodes::All, TIMEOUT).commit().await?;
    assert_eq!(fleet.space(1).get("order").await?, Some(Number { n: 1 }));
    let refused = sale().commit().await.expect_err("the order exists");
    assert_eq!(refused.problem().and_then(|problem| problem.line), Some(2));
    assert_eq!(fleet.space(0).get("stock").await?, Some(json!({"n": {"$counter": -1}})));
    Ok(())
}

#[tokio::test]
async fn only_the_same_side_of_a_partition_confirms() -> Outcome {
    let fleet = Fleet::start(3).await?;
    fleet.partition(&[&[0], &[1, 2]]).await?;
    assert!(matches!(fleet.converged().await, Err(FleetError::Partitioned)));
    let shop = fleet.space(1);
    let written = shop.put("a", &Number { n: 1 }).await?;
    assert_eq!(shop.confirm("a", &written, Nodes::AtLeast(1), TIMEOUT).await?.holders[0].name, "node-2");
    let short = Duration::from_millis(300);
    assert!(matches!(
        shop.confirm("a", &written, Nodes::AtLeast(2), short).await,
        Err(SpaceError::Unconfirmed(_))
    ));
    let alone = fleet.space(0).transaction().put("b", &Number { n: 2 }).confirm(Nodes::All, short);
    assert!(matches!(alone.commit().await, Err(SpaceError::Unconfirmed(_))));
    assert_eq!(fleet.space(0).get::<Number>("a").await?, None);

    fleet.heal().await?;
    let writing = async { while fleet.space(2).increment("busy", "/n", 1).await.is_ok() {} };
    tokio::select! {
        converged = fleet.converged() => converged?,
        () = writing => panic!("a write failed"),
    }
    assert_eq!(fleet.space(0).get("a").await?, Some(Number { n: 1 }));
    assert_eq!(fleet.space(2).get("b").await?, Some(Number { n: 2 }));
    Ok(())
}
