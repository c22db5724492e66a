//! Reverse-path routing for write confirmations: records which neighbour delivered each member's gossiped request, so
//! that acknowledgements can return the same way. It also queues the requests that this node has yet to acknowledge.

use std::collections::BTreeMap;

use crate::base::bucket::{Bucket, Rate};
use crate::base::id::AuthorKey;
use crate::base::time::Moment;
use crate::protocol::sync::confirm::{ConfirmRequest, Signed};

/// Per-member rate limit on requests answered and forwarded. It is slightly above the rate at which a member sends.
const REQUESTS: Rate = Rate { per_second: 25, burst: 100 };

/// Holds at most one route per member, and one step's unanswered requests.
#[derive(Default)]
pub(crate) struct Routes {
    routes: BTreeMap<AuthorKey, Route>,
    unanswered: Vec<Signed<ConfirmRequest>>,
}

struct Route {
    via: AuthorKey,
    number: (u64, u64),
    allowance: Bucket,
}

impl Routes {
    /// Records the neighbour that delivered a request. Returns false if the request is stale or exceeds its author's
    /// rate limit. Only a newer request changes a route, which prevents loops.
    pub(crate) fn learn(&mut self, now: Moment, via: AuthorKey, request: &Signed<ConfirmRequest>) -> bool {
        let first = Route { via, number: (0, 0), allowance: Bucket::full(now, REQUESTS) };
        let route = self.routes.entry(request.author()).or_insert(first);
        let is_taken = request.number > route.number && route.allowance.take(now, REQUESTS, 1).is_ok();
        if is_taken {
            route.via = via;
            route.number = request.number;
        }
        is_taken
    }

    pub(crate) fn next_hop(&self, to: AuthorKey) -> Option<AuthorKey> {
        self.routes.get(&to).map(|route| route.via)
    }

    pub(crate) fn answer_later(&mut self, request: Signed<ConfirmRequest>) {
        self.unanswered.push(request);
    }

    pub(crate) fn take_unanswered(&mut self) -> Vec<Signed<ConfirmRequest>> {
        std::mem::take(&mut self.unanswered)
    }

    pub(crate) fn has_unanswered(&self) -> bool {
        !self.unanswered.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::SpaceId;
    use crate::base::identity::Identity;

    #[test]
    fn replayed_and_excess_requests_change_no_route() {
        let author = Identity::from_seed(&[1; 32]);
        let mut routes = Routes::default();
        let mut learn = |via, serial| {
            let request = ConfirmRequest {
                number: (1, serial),
                targets: vec![],
                documents: vec![],
                items: None,
                everyone: None,
                question: None,
                versions: None,
                fetch: None,
            };
            routes.learn(Moment(0), AuthorKey([via; 32]), &Signed::sign(&author, SpaceId([1; 32]), request))
        };
        assert!(learn(1, 1) && !learn(2, 1));
        assert!((2..=REQUESTS.burst).all(|serial| learn(1, serial)));
        assert!(!learn(2, 1_000));
        assert_eq!(routes.next_hop(author.key()), Some(AuthorKey([1; 32])));
    }
}
