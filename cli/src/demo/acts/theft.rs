//! Demo act 8: a stolen node is revoked, and the others quarantine the write that it made afterwards.

use serde_json::json;
use starling_api::charter::Revoke;
use starling_api::evidence::QuarantineQuery;
use starling_api::peer::BlockPeer;

use crate::demo::claim::{Checking, Refuted};
use crate::demo::world::{VICTIM, World};

const PRICE: &str = "demo/price";
/// The number of nodes on the admin's side of the partition.
const NEAR: usize = 2;
const REMAINING: [usize; 4] = [0, 1, 2, 3];

pub(super) fn revoked(world: &mut World) -> Checking<'_> {
    Box::pin(async move {
        world.put(VICTIM, PRICE, &json!({ "eur": 5 })).await?;
        world.equal_heads(&world.running(), 1).await?;
        let (near, far) = world.cluster.nodes.split_at(NEAR);
        for node in near {
            for other in far {
                node.client.block_peer(&other.key, &BlockPeer { for_s: None }).await?;
            }
            while node.client.peers().await?.items.iter().filter(|peer| peer.connected).count() != NEAR - 1 {
                world.pause().await;
            }
        }
        let admin = &world.node(0).client;
        let mut request = Revoke::default();
        request.members.push(world.node(VICTIM).key.clone());
        let accepted = admin.revoke(&world.space, &request).await?.accepted_changes;
        world.put(VICTIM, PRICE, &json!({ "eur": 0 })).await?;
        world.agree_on(&REMAINING[NEAR..], PRICE, |price| price["eur"] == 0).await?;
        Ok(format!(
            "{accepted} changes by {} are accepted; it then lowers a price from 5 to 0",
            world.node(VICTIM).name
        ))
    })
}

pub(super) fn undone(world: &mut World) -> Checking<'_> {
    Box::pin(async move {
        super::heal::lift_blocks(world).await?;
        world.agree_on(&REMAINING, PRICE, |price| price["eur"] == 5).await?;
        for index in REMAINING {
            let node = world.node(index);
            while node.client.quarantine(&world.space, &QuarantineQuery::default()).await?.items.is_empty() {
                world.pause().await;
            }
            if node.client.members(&world.space).await?.items.len() != REMAINING.len() {
                return Err(Refuted::because(format!("{} still lists the revoked node", node.name)));
            }
        }
        Ok(format!("the price is 5 again on {}", world.names(&REMAINING)))
    })
}
