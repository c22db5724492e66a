//! Demo act 4: each side of the partition writes, and sees only its own writes.

use serde_json::{Value, json};
use starling_api::document::Operation;
use starling_api::member::MemberState;

use super::{PLAN, STOCK, VISITS};
use crate::demo::claim::{Checking, Refuted};
use crate::demo::world::{SIDES, World};

/// The writes of one side.
pub(super) struct Work {
    /// The node that writes.
    pub(super) node: usize,
    /// The plan's new colour, which conflicts with the other side's.
    pub(super) colour: &'static str,
    /// Counter increments, one write each.
    pub(super) visits: &'static [i64],
    /// The stock field that only this side changes, and its new value.
    pub(super) stock: (&'static str, i64),
}

/// The work of the left and of the right side.
pub(super) const WORK: [Work; 2] = [
    Work { node: 0, colour: "red", visits: &[1, 2, 4], stock: ("apples", 7) },
    Work { node: 3, colour: "blue", visits: &[10, 20], stock: ("pears", 3) },
];

pub(super) fn written(world: &mut World) -> Checking<'_> {
    Box::pin(async move {
        let mut details = Vec::new();
        for (side, work) in SIDES.iter().zip(&WORK) {
            let colour = Operation::Set { pointer: "/colour".to_owned(), value: json!(work.colour) };
            world.operate(work.node, PLAN, colour).await?;
            for by in work.visits {
                let visit = Operation::Increment { pointer: "/count".to_owned(), by: *by };
                world.operate(work.node, VISITS, visit).await?;
            }
            let (member, amount) = work.stock;
            let stock = Operation::Set { pointer: format!("/{member}"), value: json!(amount) };
            world.operate(work.node, STOCK, stock).await?;
            details.push(format!(
                "{} ({}): colour {}, {} visits, {member} {amount}",
                side.name,
                world.node(work.node).name,
                work.colour,
                work.visits.iter().sum::<i64>()
            ));
        }
        Ok(details.join("\n"))
    })
}

pub(super) fn each_sees_its_own(world: &mut World) -> Checking<'_> {
    Box::pin(async move {
        let mut details = Vec::new();
        for (side, work) in SIDES.iter().zip(&WORK) {
            let is_own = |plan: &Value| plan["colour"] == work.colour;
            let plan = world.agree_on(side.nodes, PLAN, is_own).await?;
            let own = work.visits.iter().sum::<i64>();
            let visits =
                world.agree_on(side.nodes, VISITS, |visits| visits["count"]["$counter"] == own).await?;
            let (member, amount) = work.stock;
            let stock = world.agree_on(side.nodes, STOCK, |stock| stock[member] == amount).await?;
            details.push(format!("{}: {plan} {visits} {stock}", side.name));
        }
        Ok(details.join("\n"))
    })
}

pub(super) fn absence_noticed(world: &mut World) -> Checking<'_> {
    Box::pin(async move {
        let mut details = Vec::new();
        for (side, other) in [(&SIDES[0], &SIDES[1]), (&SIDES[1], &SIDES[0])] {
            for node in side.nodes {
                let states = absent_states(world, *node, other.nodes).await?;
                if *node == side.nodes[0] {
                    details.push(format!("{} sees {states}", world.node(*node).name));
                }
            }
        }
        Ok(details.join("\n"))
    })
}

/// Waits until `node` sees all of `others` as suspect or away, and describes their states.
async fn absent_states(world: &mut World, node: usize, others: &[usize]) -> Result<String, Refuted> {
    loop {
        let members = world.node(node).client.members(&world.space).await?.items;
        let mut states = Vec::new();
        for other in others {
            let member = members.iter().find(|member| member.key == world.node(*other).key);
            let member = member
                .ok_or_else(|| Refuted::because(format!("{} is not a member", world.node(*other).name)))?;
            states.push((world.node(*other).name, member.state));
        }
        let details: Vec<_> = states.iter().map(|(name, state)| format!("{name} as {state}")).collect();
        if states.iter().all(|(_, state)| matches!(state, MemberState::Suspect | MemberState::Away)) {
            return Ok(details.join(", "));
        }
        world.observe(format!("{} sees {}", world.node(node).name, details.join(", ")));
        world.pause().await;
    }
}
