//! Sends and receives notices, the one-way requests that carry acknowledgements and membership.

pub(crate) mod outbox;

use super::requests::{busy, not_admitted};
use super::sessions::Asked;
use crate::budget::Usage;
use crate::exchange::{RefusalCode, Response, encode_message};
use crate::gossip::{ScreenedAnswer, ScreenedNotice};
use crate::id::AuthorKey;
use crate::replica::core::Core;
use crate::replica::effect::Effect;
use crate::replica::step::Step;

impl Core {
    pub(crate) fn take_notice(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        id: u64,
        notice: ScreenedNotice,
    ) {
        let now = step.now.monotonic;
        let usage = match &notice {
            ScreenedNotice::Acks(_, acks) => Usage::Confirm(acks.len() as u64),
            ScreenedNotice::Heartbeats(_, heard) => Usage::Confirm(heard.len() as u64),
            _ => Usage::Request,
        };
        let response = if let Err(over) = self.peers.charge_request(step, peer, usage) {
            busy(over)
        } else if notice.space().is_some_and(|space| self.spaces.shared_with(peer, space).is_none()) {
            not_admitted()
        } else {
            match notice {
                ScreenedNotice::Acks(space, acks) => self.take_acks(now, space, acks),
                ScreenedNotice::Fetched(space, progress) => {
                    self.spaces
                        .entry(space)
                        .and_modify(|held| held.note_fingerprint(now, peer, progress.fingerprint));
                    self.sessions().on_fetched(space, peer, progress);
                }
                ScreenedNotice::EntryDigest(space, digest, is_reply) => {
                    self.take_entry_digest(space, peer, &digest, is_reply)
                }
                ScreenedNotice::Entries(space, page) => self.take_entries(step.now, space, page),
                ScreenedNotice::View(space, view) => self.membership().take_view(step, space, peer, &view),
                ScreenedNotice::Heartbeats(space, heard) => {
                    self.membership().take_hearsay(step, space, peer, heard)
                }
                ScreenedNotice::WellConnected(is) => self.peers.on_connectivity(now, peer, is),
                ScreenedNotice::GossipKey(space, covers, key) => self.take_key(space, peer, covers, key),
                ScreenedNotice::Fork(verified) => step.attempt(|step| self.take_proof(step, *verified)),
                ScreenedNotice::Refused(why) => self.peers.refuse(step, peer, why.offence(), why.code()),
            }
            Response::Done
        };
        step.effects.push(Effect::Answer { peer, id, body: encode_message(&response) });
    }

    pub(crate) fn send_notices(&mut self, step: &mut Step<'_>) {
        for (peer, notice) in self.notices.take_ready(self.peers.policy().is_well_connected()) {
            self.sessions().ask(step, peer, Asked::Notice, &notice);
        }
    }

    pub(crate) fn notice_answered(&mut self, peer: AuthorKey, answer: Option<ScreenedAnswer>) {
        match answer {
            Some(ScreenedAnswer::Plain(Response::Refused { code: RefusalCode::Unsupported, .. })) => {
                self.notices.close(peer)
            }
            answer => self.notices.settle(peer, answer.is_some()),
        }
    }
}
