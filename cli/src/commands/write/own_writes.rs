//! Waits for other nodes to confirm the writes of a command that changes many documents, such as `batch` or `import`.
//!
//! On a socket, one wait for the whole space covers them. Over HTTP, each document's heads are confirmed: the token may
//! be limited to a prefix, and a load balancer may send each request to another node.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_api::document::{BatchResult, Confirmed};
use starling_api::member::{Nodes, Wait, WaitQuery};
use starling_api::{ExitCode as Exit, Heads, NodeAddress};

use super::confirm::{await_holders, few_names, note_left_out};
use crate::args::ConfirmArgs;
use crate::commands::pages::Pages;
use crate::connect::Session;
use crate::failure::Failure;
use crate::output::hint;

/// Most waits in progress at once.
const WAITS_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct OwnWrites {
    args: ConfirmArgs,
    /// Without a position in it, every overdue edit counts.
    query: WaitQuery,
    is_remote: bool,
    is_limited_to_prefix: bool,
    /// The heads that each request left, by document.
    requests: Vec<BTreeMap<String, Heads>>,
}

impl OwnWrites {
    /// Call it before writing. It refuses a `--confirm-from` that no member could satisfy.
    pub(crate) async fn begin(session: &Session, space: &str, args: &ConfirmArgs) -> Result<Self, Failure> {
        args.check(session, space).await?;
        let mut own = Self { args: args.clone(), ..Self::default() };
        if args.is_given() {
            own.is_remote = matches!(session.address, NodeAddress::Http { .. });
            let wait = Wait { doc: None, nodes: Nodes::AtLeast(1), timeout_ms: 0 };
            match session.client.full_wait(space, &wait, &own.query).await {
                Ok(answer) => own.query.since = answer.position,
                Err(error) => own.is_limited_to_prefix = error.exit_code() == Exit::NotAllowed,
            }
        }
        own.next_request();
        Ok(own)
    }

    /// Keeps the heads so far, also if their documents are written again, perhaps on another node.
    pub(crate) fn next_request(&mut self) {
        self.requests.extend(self.is_remote.then(BTreeMap::new));
    }

    /// Empty heads stand for the node's current ones.
    pub(crate) fn record(&mut self, doc: &str, heads: Heads) {
        if let Some(request) = self.requests.last_mut() {
            request.insert(doc.to_owned(), heads);
        }
    }

    pub(crate) fn record_result(&mut self, result: &BatchResult) {
        if let (Some(doc), Ok(heads)) = (&result.doc, &result.outcome)
            && !heads.is_empty()
        {
            self.record(doc, heads.clone());
        }
    }

    /// Waits as the arguments ask, and names the members that have every write.
    pub(crate) async fn confirm(self, session: &Session, space: &str) -> Result<(), Failure> {
        if let Some(confirmed) = self.wait(session, space).await? {
            note_left_out(&confirmed.not_waited_for);
            match &confirmed.holders[..] {
                [] => hint("confirmed"),
                holders => hint(&format!("confirmed by {}", few_names(holders))),
            }
        }
        Ok(())
    }

    /// Like [`Self::confirm`], but prints nothing.
    pub(crate) async fn wait(self, session: &Session, space: &str) -> Result<Option<Confirmed>, Failure> {
        let mut versions = Vec::from_iter(self.requests.into_iter().flatten());
        // A command that is repeated after a timeout writes nothing, and relies on the earlier writes.
        if versions.is_empty() && self.is_limited_to_prefix {
            let mut pages = Pages::new(&session.client, space, None, true, None);
            while let Some(items) = pages.next().await? {
                versions.extend(items.into_iter().map(|item| (item.name, item.heads)));
            }
        } else if versions.is_empty() {
            return await_holders(session, space, None, &self.args, &self.query).await;
        }
        let waits = stream::iter(versions).map(async |(doc, heads)| {
            let mut query = self.query.clone();
            query.heads = (!heads.is_empty()).then(|| heads.to_string());
            let confirmed = await_holders(session, space, Some(&doc), &self.args, &query).await;
            confirmed.map_err(|failure| failure.because(format!("while waiting for {doc}")))
        });
        let mut waits = waits.buffer_unordered(WAITS_MAX);
        let mut all = None::<Confirmed>;
        while let Some(Some(one)) = waits.try_next().await? {
            let all = all.get_or_insert_with(|| one.clone());
            all.holders.retain(|holder| one.holders.contains(holder));
            all.not_waited_for.retain(|member| !one.not_waited_for.contains(member));
            all.not_waited_for.extend(one.not_waited_for);
        }
        Ok(all)
    }
}
