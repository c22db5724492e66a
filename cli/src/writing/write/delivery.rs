//! Waits until the members that `--confirm` and `--confirm-from` ask for have all of some writes.
//!
//! That takes one request. It is repeated only before a proxy would time out.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use starling_api::NodeAddress;
use starling_api::document::Confirmed;
use starling_api::member::{
    DocumentVersion, FullWait, Holder, Nodes, WAIT_TIME_MAX, Wait, WaitQuery, Waited,
};
use starling_api::{ClientError, Code, ExitCode as Exit, fleet};

use super::confirm::{UNCONFIRMED_HINT, is_final};
use crate::remote::backoff::{RECONNECT, random};
use crate::remote::connect::Session;
use crate::terminal::args::ConfirmArgs;
use crate::terminal::failure::Failure;

pub(crate) struct Delivery<'a> {
    pub(crate) session: &'a Session,
    pub(crate) space: &'a str,
    /// Empty for the whole space.
    pub(crate) versions: &'a [DocumentVersion],
    /// Identifies the command's own writes, so that older overdue edits do not fail the wait.
    pub(crate) own: &'a WaitQuery,
    pub(crate) args: &'a ConfirmArgs,
}

/// An answer, and the duration of the request.
type Timed = (Waited, Duration);

impl Delivery<'_> {
    /// A timeout is no error here; see [`ConfirmArgs::judge`].
    pub(crate) async fn wait(&self) -> Result<Confirmed, Failure> {
        self.collect_holders().await.map_err(|error| {
            let what = "written locally, but confirmation failed";
            Failure::new(Exit::Unconfirmed, "unconfirmed", what).caused_by(&error).next(UNCONFIRMED_HINT)
        })
    }

    async fn collect_holders(&self) -> Result<Confirmed, ClientError> {
        let mut left = self.args.time_max();
        let time_max = if self.args.confirm_from.is_empty() { left } else { request_time_max(self.session) };
        let mut nodes = self.args.nodes_with_own();
        let mut holders = Holders::default();
        loop {
            let time = left.min(time_max);
            let asked = Instant::now();
            let (answer, took) = self.ask(nodes, time).await?;
            let has_timed_out = !answer.satisfied;
            left = left.saturating_sub(if has_timed_out { time } else { took });
            if !has_timed_out {
                // Behind a load balancer, the node may have counted the one that answered first, so ask for one more.
                let count = if let Nodes::AtLeast(count) = nodes { count } else { 0 };
                nodes = Nodes::AtLeast(count.max(answer.holders.len() as u32) + 1);
            }
            let confirmed = holders.add(answer, self.args);
            if confirmed.satisfied || left.is_zero() || (confirmed.problem.is_some() && is_final(asked, time))
            {
                return Ok(confirmed);
            }
        }
    }

    async fn ask(&self, nodes: Nodes, time: Duration) -> Result<Timed, ClientError> {
        let wait = Wait {
            doc: None,
            nodes,
            timeout_ms: u64::try_from(time.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX),
        };
        let mut request = FullWait::from(wait);
        request.docs = Some(self.versions.to_vec()).filter(|versions| !versions.is_empty());
        request.from.clone_from(&self.args.confirm_from);
        let asked = Instant::now();
        let mut failures = 0;
        loop {
            let answer = self.session.client.wait_for(self.space, &request, self.own).await;
            match answer.as_ref().err().and_then(ClientError::problem).map(|problem| problem.code) {
                // A load balancer has chosen the named member itself.
                Some(Code::UnknownPeer) if asked.elapsed() < time => failures += 1,
                _ => return Ok((answer?, asked.elapsed())),
            }
            tokio::time::sleep(RECONNECT.pause(failures, random())).await;
        }
    }
}

/// The nodes that have confirmed in any request.
#[derive(Default)]
struct Holders {
    /// The first node that answered, which is not one of the others.
    own: Option<String>,
    others: BTreeSet<Holder>,
    has_all: bool,
}

impl Holders {
    fn add(&mut self, waited: Waited, args: &ConfirmArgs) -> Confirmed {
        for holder in waited.holders {
            if *self.own.get_or_insert_with(|| holder.key.clone()) != holder.key {
                self.others.retain(|other| other.key != holder.key);
                self.others.insert(holder);
            }
        }
        self.has_all |= waited.satisfied;
        let holders = Vec::from_iter(self.others.iter().cloned());
        let asked = args.others();
        let has_count = match asked {
            Nodes::All | Nodes::Reachable => self.has_all,
            Nodes::AtLeast(count) => holders.len() >= count as usize,
        };
        let [mut missing, mut not_waited_for] = [waited.missing, waited.not_waited_for];
        let unmet = args.unmet_pattern(&holders);
        if let Some(pattern) = unmet {
            missing.extend(not_waited_for.iter().cloned());
            missing.retain(|member| fleet::matches(pattern, &member.name));
        }
        // Members that neither option asks for are not reported.
        missing.retain(|member| !holders.contains(member) && (args.confirm.is_some() || unmet.is_some()));
        not_waited_for.retain(|member| {
            !holders.contains(member) && !missing.contains(member) && args.confirm.is_some()
        });
        let problem = waited.problem;
        let satisfied = has_count && unmet.is_none() && problem.is_none();
        Confirmed { asked, count: holders.len() as u64, satisfied, holders, missing, not_waited_for, problem }
    }
}

/// Maximum wait per request over HTTP, so that a lost connection is noticed and no proxy times out.
pub(crate) const REQUEST_TIME_MAX: Duration = Duration::from_secs(20);

/// Each request asks about the changes up to its own start, so a socket gets as few as possible.
pub(crate) fn request_time_max(session: &Session) -> Duration {
    if matches!(session.address, NodeAddress::Http { .. }) { REQUEST_TIME_MAX } else { WAIT_TIME_MAX }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terminal::args::Global;
    use crate::terminal::output::Format;

    #[tokio::test]
    async fn a_wait_that_fails_after_the_writes_is_no_refusal_of_them() {
        let global = Global {
            node: Some("unix:/nonexistent/api.sock".to_owned()),
            token_file: None,
            ca_cert: None,
            space: None,
            output: Format::Table,
            data_dir: None,
            allow_stale: false,
            given: Default::default(),
        };
        let session = Session::open(&global).unwrap();
        let args = ConfirmArgs { confirm: Some(Nodes::All), ..ConfirmArgs::default() };
        let delivery = Delivery {
            session: &session,
            space: "s",
            versions: &[],
            own: &WaitQuery::default(),
            args: &args,
        };
        let failure = delivery.wait().await.unwrap_err();
        assert_eq!(failure.exit(), Exit::Unconfirmed, "{}", failure.summary());
        assert!(failure.summary().starts_with("written locally"), "{}", failure.summary());
    }
}
