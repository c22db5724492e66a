//! Write confirmation from members that are not directly connected. A *poll* is a gossiped request for the waits of one
//! space. This file builds polls, limits their rate and matches each acknowledgement to its waits.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use super::due_parts;
use super::evidence::Evidence;
use super::inclusion::Target;
use super::parts::{DOCUMENTS_BYTES_MAX, Part, append, are_held, encoded_len};
use super::waiter::Waiter;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::identity::Identity;
use crate::base::time::Moment;
use crate::protocol::gossip::Frame;
use crate::protocol::gossip::router::Routing;
use crate::protocol::sync::confirm::{Ack, ConfirmRequest, Question, RequestNumber, Signed};
use crate::protocol::sync::versions::{DocumentSet, Versions};
use crate::replica::interface::output::LogEvent;
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::replica::sync::sessions::Connected;

/// Minimum interval between polls. Waits that start in between share the next one.
const SPACING: Duration = Duration::from_millis(50);
/// Number of recent polls whose acknowledgements are accepted: about 12 seconds' worth at the highest rate.
const OPEN_MAX: usize = 256;
/// If more members are missing, a request asks everyone. Each member receives it, so their names would cost more than the
/// needless acknowledgements, and would make the traffic quadratic.
const NAMED_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Polls {
    open: VecDeque<Poll>,
    serial: u64,
    next_at: Moment,
}

/// A poll's waits, by the IDs of their evidence.
#[derive(Default)]
struct Poll {
    digest: [u8; 32],
    number: RequestNumber,
    /// Each with the positions of its flags.
    documents: Vec<(u64, Range<usize>)>,
    versions: Option<u64>,
    fetch: Option<u64>,
    whole_space: Vec<u64>,
    /// The state that its question is about.
    asked: Option<Target>,
}

impl Polls {
    /// Returns the time and the space of the next poll.
    pub(super) fn next(&self, waiters: &[Waiter], peers: &Connected) -> Option<(Moment, SpaceId)> {
        let parts =
            waiters.iter().flat_map(|waiter| waiter.evidence().iter().map(move |part| (waiter, part)));
        let due = parts.filter_map(|(waiter, part)| Some((poll_due(waiter, part, peers)?, waiter.space())));
        due.min().map(|(at, space)| (at.max(self.next_at), space))
    }

    /// Gossips one request for a space's waits that are due. Returns the members to prompt for a heartbeat.
    pub(super) fn send(
        &mut self,
        step: &mut Step<'_>,
        identity: &Identity,
        space: &Space,
        waiters: &mut [Waiter],
        peers: &Connected,
    ) -> BTreeSet<AuthorKey> {
        let now = step.now.monotonic;
        self.next_at = now + SPACING;
        self.serial += 1;
        let mut poll = Poll { number: (space.presence.own_counter(), self.serial), ..Poll::default() };
        let mut documents = Vec::new();
        let mut whole_space: Vec<&mut Evidence> = Vec::new();
        let mut targets = BTreeSet::new();
        let mut prompted = BTreeSet::new();
        let mut versions = None;
        let mut fetch = None;
        let mut room = DOCUMENTS_BYTES_MAX;
        let due = due_parts(now, waiters, |waiter, part| poll_due(waiter, part, peers));
        for evidence in due.into_iter().filter(|evidence| evidence.target().space == space.id) {
            let bytes = match evidence.part() {
                Part::Versions(compared) => encoded_len(compared).min(DOCUMENTS_BYTES_MAX),
                part => part.heads().iter().map(encoded_len).sum(),
            };
            // A document with too many heads to list is confirmed with the whole space.
            let is_listed = evidence.part().direction().is_none() && bytes <= DOCUMENTS_BYTES_MAX;
            match evidence.part() {
                _ if !is_listed => poll.whole_space.push(evidence.id()),
                Part::Fetched(_) if fetch.is_some() => continue,
                Part::Fetched(_) => {
                    fetch = evidence.ask_carriers(poll.number).map(Box::new);
                    poll.fetch = Some(evidence.id());
                }
                _ if bytes > room => break,
                Part::Versions(_) if versions.is_some() => continue,
                Part::Versions(compared) => {
                    versions = own_versions(step, space, compared);
                    poll.versions = Some(evidence.id());
                    if versions.is_none() {
                        evidence.give_up();
                    }
                }
                part => match append(&mut documents, part.heads()) {
                    Some(flags) => poll.documents.push((evidence.id(), flags)),
                    None => break,
                },
            }
            targets.extend(evidence.polled(peers));
            prompted.extend(evidence.on_polled(now, peers));
            if is_listed {
                room -= bytes;
            } else {
                whole_space.push(evidence);
            }
        }
        // A poll has one question, so the waits take turns. The answer to a later one also serves the earlier ones.
        let asking = whole_space.into_iter().min_by_key(|it| (it.asked_at(), Reverse(it.target().at)));
        poll.asked = asking.as_ref().map(|evidence| evidence.target().clone());
        let asks_everyone = targets.len() > NAMED_MAX;
        if asks_everyone {
            targets.clear();
        }
        // The answer to a question has the fingerprint of the member's statements, which a fetch needs too.
        let question = asking
            .map(|evidence| evidence.ask(now, space))
            .or_else(|| poll.fetch.map(|id| Question { id, sources: Vec::new(), tips: Vec::new() }));
        let request = ConfirmRequest {
            everyone: asks_everyone.then_some(true),
            number: poll.number,
            targets: targets.into_iter().map(Into::into).collect(),
            documents,
            items: question.is_some().then(|| space.items.fingerprint()),
            question: question.map(Box::new),
            versions,
            fetch,
        };
        let request = Signed::sign(identity, space.id, request);
        self.open.push_front(Poll { digest: request.digest(), ..poll });
        self.open.truncate(OPEN_MAX);
        step.publish(
            Routing::BULK.flooded(),
            space.topic,
            Frame::ConfirmRequest(request.into_envelope()).seal(space.key.current()),
        );
        prompted
    }

    /// Applies a member's acknowledgement. Documents that it omits are requested again later.
    pub(super) fn on_ack(&self, now: Moment, space: &mut Space, waiters: &mut [Waiter], ack: &Signed<Ack>) {
        let Some(poll) = self.open.iter().find(|poll| poll.digest == ack.request) else { return };
        space.presence.on_progress(now, ack.author(), ack.progress);
        let id = space.id;
        for evidence in
            waiters.iter_mut().filter(|waiter| waiter.space() == id).flat_map(Waiter::evidence_mut)
        {
            if let Some((_, positions)) = poll.documents.iter().find(|(id, _)| *id == evidence.id()) {
                evidence.on_document(now, ack.author(), are_held(&ack.held, positions));
            } else if poll.versions == Some(evidence.id()) {
                evidence.on_versions(now, ack.author(), ack.is_equal);
            } else if poll.fetch == Some(evidence.id()) {
                evidence.on_carrier(now, space, poll.number, ack);
            } else if let Some(asked) =
                poll.asked.as_ref().filter(|_| poll.whole_space.contains(&evidence.id()))
            {
                evidence.on_ack(now, space, asked, ack);
            }
        }
    }
}

fn poll_due(waiter: &Waiter, part: &Evidence, peers: &Connected) -> Option<Moment> {
    part.poll_due(waiter.poll_reach(peers)?, peers)
}

/// `None` if the documents are too many, or cannot be read.
fn own_versions(step: &mut Step<'_>, space: &Space, documents: &DocumentSet) -> Option<Box<Versions>> {
    let digest = documents.digest(&step.transaction, space.index, space.charter.fingerprint(), |_| true);
    let digest = digest.map_err(|error| step.note(LogEvent::StoreFault { error })).ok()??;
    Some(Versions { documents: documents.clone(), digest }.into())
}
