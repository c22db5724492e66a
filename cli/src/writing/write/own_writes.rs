//! Waits for other nodes to confirm the writes of a command that changes many documents, such as `batch` or `import`.
//!
//! Each document is confirmed, so that other data does not delay the wait, and a token for a prefix suffices. Over HTTP
//! the wait also names their heads, because a load balancer may send each request to another node. On a socket, one
//! wait for the whole space replaces a long list.

use std::collections::BTreeMap;

use starling_api::document::{BatchResult, Confirmed};
use starling_api::member::{DocumentVersion, Nodes, WAIT_DOCUMENTS_MAX, Wait, WaitQuery};
use starling_api::{ExitCode as Exit, Heads, NodeAddress};

use super::Delivery;
use super::confirm::{few_names, note_left_out};
use crate::remote::connect::Session;
use crate::remote::pages::Pages;
use crate::terminal::args::ConfirmArgs;
use crate::terminal::failure::Failure;
use crate::terminal::output::hint;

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
        let mut own = Self::since(session, args, None);
        if args.is_given() {
            let wait = Wait { doc: None, nodes: Nodes::AtLeast(1), timeout_ms: 0 };
            match session.client.wait(space, &wait).await {
                Ok(answer) => own.query.since = answer.position,
                Err(error) => own.is_limited_to_prefix = error.exit_code() == Exit::NotAllowed,
            }
        }
        Ok(own)
    }

    /// For the writes from a position on.
    pub(crate) fn since(session: &Session, args: &ConfirmArgs, position: Option<String>) -> Self {
        let mut own = Self { args: args.clone(), ..Self::default() };
        own.query.since = position;
        if args.is_given() {
            own.is_remote = matches!(session.address, NodeAddress::Http { .. });
            own.requests.push(BTreeMap::new());
        }
        own
    }

    /// Keeps the heads so far, also if their documents are written again, perhaps on another node.
    pub(crate) fn next_request(&mut self) {
        self.requests.extend(self.is_remote.then(BTreeMap::new));
    }

    /// Empty heads stand for the node's current ones.
    pub(crate) fn record(&mut self, doc: &str, heads: Heads) {
        let Some(request) = self.requests.last_mut() else { return };
        request.insert(doc.to_owned(), if self.is_remote { heads } else { Heads::default() });
        if !self.is_remote && request.len() > WAIT_DOCUMENTS_MAX {
            self.requests.clear();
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
            note_left_out(confirmed.asked, &confirmed.not_waited_for);
            match &confirmed.holders[..] {
                [] => hint("confirmed"),
                holders => hint(&format!("confirmed by {}", few_names(holders))),
            }
        }
        Ok(())
    }

    /// Like [`Self::confirm`], but prints nothing.
    pub(crate) async fn wait(self, session: &Session, space: &str) -> Result<Option<Confirmed>, Failure> {
        if !self.args.is_given() {
            return Ok(None);
        }
        let written = self.requests.into_iter().flatten();
        let mut versions = Vec::from_iter(written.map(|(doc, heads)| DocumentVersion::new(doc, heads)));
        // A command that is repeated after a timeout writes nothing, and relies on the earlier writes.
        if versions.is_empty() && self.is_limited_to_prefix {
            let mut pages = Pages::new(&session.client, space, None, true, None);
            while let Some(items) = pages.next().await? {
                versions.extend(items.into_iter().map(|item| DocumentVersion::new(item.name, item.heads)));
            }
        }
        let whole_space = (versions.is_empty() && !self.is_limited_to_prefix).then_some(&[][..]);
        let mut all = None::<Confirmed>;
        for versions in versions.chunks(WAIT_DOCUMENTS_MAX).chain(whole_space) {
            let one =
                Delivery { session, space, versions, own: &self.query, args: &self.args }.wait().await?;
            if !one.satisfied {
                return Err(self.args.failure(&one));
            }
            let all = all.get_or_insert_with(|| one.clone());
            all.holders.retain(|holder| one.holders.contains(holder));
            all.not_waited_for.retain(|member| !one.not_waited_for.contains(member));
            all.not_waited_for.extend(one.not_waited_for);
        }
        Ok(all)
    }
}
