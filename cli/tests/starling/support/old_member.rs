//! A scripted member on the previous release, which keeps a fleet's level from rising.

use std::time::Duration;

use starling_crdt::base::feature::Release;
use starling_crdt::base::identity::Signature;
use starling_crdt::base::time::WallTime;
use starling_crdt::charter::{Label, Ticket};
use starling_crdt::protocol::gossip::Frame;
use starling_crdt::protocol::membership::{Heartbeat, NodeFacts, VerifiedHeartbeat};

use super::asking::items;
use super::{Node, until};
use crate::manual::examples::client;
use crate::member::Member;

/// Joins through `node`, announces the previous release in its last heartbeat, and stops.
pub fn add(node: &Node, ticket: &str) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let ticket = Ticket::parse(ticket).expect("a ticket");
    let member = runtime.block_on(Member::join_with(&ticket, &client(node), "old", 8));
    let version = Release::PREVIOUS.to_string();
    let heartbeat = Heartbeat {
        space: member.rogue.space,
        author: member.rogue.key(),
        counter: 1,
        facts: NodeFacts {
            name: Label::new("old").expect("a label"),
            version: Label::new(&version).expect("a label"),
            addresses: Vec::new(),
            statements: [0; 8],
            documents: [0; 8],
            document_count: 0,
            change_count: 0,
            commit: 1,
        },
        period_ms: 5_000,
        leaving: true,
        lost: Vec::new(),
        time: WallTime(jiff::Timestamp::now().as_millisecond()),
        signature: Signature([0; 64]),
    };
    let signed = VerifiedHeartbeat::sign(heartbeat, &member.rogue.identity).to_bytes();
    member.peer.gossip(member.rogue.topic(), Frame::Heartbeat(signed.into()).seal(&member.rogue.epoch));
    until("the node has the old member's heartbeat", Duration::from_secs(60), || {
        items(node, &["members"]).iter().any(|member| member["version"] == version)
    });
    runtime.block_on(member.leave());
}
