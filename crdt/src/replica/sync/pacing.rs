//! Paces the gossip of this node's deltas, so that a burst of writes costs each receiver few commits.
//!
//! A write after a pause is published at once, and later ones are collected until [`PAUSE`] has passed. Only committed
//! deltas get here, and they go before any other message: one that overtook them would start a needless sync.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::base::id::SpaceId;
use crate::base::time::Moment;
use crate::protocol::gossip::outgoing::Outgoing;
use crate::protocol::gossip::router::Routing;
use crate::replica::interface::output::Output;

const PAUSE: Duration = Duration::from_millis(5);

/// The spaces that have published within the last [`PAUSE`].
#[derive(Default)]
pub(crate) struct Pacing(BTreeMap<SpaceId, Paused>);

#[derive(Default)]
struct Paused {
    until: Moment,
    queue: Vec<Outgoing>,
}

impl Pacing {
    /// Takes the deltas of a committed step.
    pub(crate) fn add(&mut self, committed: Vec<Outgoing>) {
        for outgoing in committed {
            let paused = self.0.entry(outgoing.space).or_default();
            outgoing.append_to(&mut paused.queue);
        }
    }

    /// Puts the frames that are due before a step's outputs. All are due if `is_urgent`.
    pub(crate) fn publish(&mut self, now: Moment, is_urgent: bool, outputs: &mut Vec<Output>) {
        self.0.retain(|_, paused| now < paused.until || !paused.queue.is_empty());
        let is_urgent = is_urgent || (self.wakeup().is_some() && outputs.iter().any(must_follow));
        let mut frames = Vec::new();
        for paused in self.0.values_mut() {
            let is_due = |first: &Outgoing| {
                is_urgent || paused.until <= now || paused.queue.len() > 1 || first.is_full()
            };
            if !paused.queue.first().is_some_and(is_due) {
                continue;
            }
            paused.until = now + PAUSE;
            for outgoing in paused.queue.drain(..) {
                let topic = outgoing.topic;
                let publish =
                    |payload| Output::Publish { topic, payload, routing: Routing::BULK, except: Vec::new() };
                frames.extend(outgoing.into_payloads().into_iter().map(publish));
            }
        }
        outputs.splice(..0, frames);
    }

    pub(crate) fn wakeup(&self) -> Option<Moment> {
        self.0.values().filter(|paused| !paused.queue.is_empty()).map(|paused| paused.until).min()
    }
}

fn must_follow(output: &Output) -> bool {
    matches!(
        output,
        Output::Publish { .. }
            | Output::SendRequest { .. }
            | Output::SendResponse { .. }
            | Output::Unsubscribe(_)
    )
}
