//! Answers and forwards confirmation requests of members that are not neighbours.
//!
//! A request is gossiped. Each member that it names signs an acknowledgement, which goes back along the path of the
//! request, so nodes on the way can drop it but not forge it. The asking side is in [`super::wait`].

pub(crate) mod routes;

use crate::exchange::Response;
use crate::exchange::confirm::{Ack, ConfirmRequest, Signed};
use crate::id::{AuthorKey, SpaceId};
use crate::replica::core::Core;
use crate::replica::effect::{Note, Verdict};
use crate::replica::step::Step;
use crate::store::StoreError;
use crate::time::Moment;

impl Core {
    pub(crate) fn take_confirm_request(
        &mut self,
        now: Moment,
        from: AuthorKey,
        space: Option<SpaceId>,
        request: Signed<ConfirmRequest>,
    ) -> Verdict {
        let Some(space) = space.and_then(|space| self.spaces.get_mut(&space)) else { return Verdict::Ignore };
        let are_members = [from, request.author()].iter().all(|key| space.presence.member(*key).is_some());
        if !are_members || !space.routes.learn(now, from, &request) {
            return Verdict::Ignore;
        }
        if request.targets.contains(&self.identity.key().into()) {
            space.routes.answer_later(request);
        }
        Verdict::Accept
    }

    /// Answers the requests of the previous step. Called before any input is handled, so that an acknowledgement
    /// describes committed state whichever step sends it.
    pub(crate) fn acknowledge_requests(&mut self, step: &mut Step<'_>) {
        while let Some(space) = self.spaces.values_mut().find(|space| space.routes.has_unanswered()) {
            let id = space.id;
            for request in space.routes.take_unanswered() {
                if let Err(error) = self.acknowledge(step, id, &request) {
                    step.note(Note::StoreFault { error });
                }
            }
        }
    }

    fn acknowledge(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        request: &Signed<ConfirmRequest>,
    ) -> Result<(), StoreError> {
        let to = request.author();
        let Response::Confirmed(held) = self.confirm(step, to, id, &request.documents, request.items)? else {
            return Ok(());
        };
        let Some(space) = self.spaces.get(&id) else { return Ok(()) };
        let Some(via) = space.routes.next_hop(to) else { return Ok(()) };
        let progress = space.progress();
        if held.contains(&false) {
            self.sessions().repair_soon(step.now.monotonic, via);
        }
        let ack = Signed::sign(&self.identity, id, Ack { to, request: request.digest(), held, progress });
        self.notices.push_ack(via, id, ack.into_envelope(), 0);
        Ok(())
    }

    pub(crate) fn take_acks(&mut self, now: Moment, id: SpaceId, acks: Vec<(Signed<Ack>, u8)>) {
        for (ack, hops) in acks {
            let Some(space) = self.spaces.shared_with(ack.author(), id) else { continue };
            if ack.to == self.identity.key() {
                self.acknowledged(now, id, &ack);
            } else if let Some((via, hops)) = space.routes.next_hop(ack.to).zip(hops.checked_add(1)) {
                self.notices.push_ack(via, id, ack.into_envelope(), hops);
            }
        }
    }
}
