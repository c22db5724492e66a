//! The convergence check of `apply` and of a confirmed `import`: reads documents at a moment when other members are
//! known to hold exactly the same versions.
//!
//! `starling wait` shows only that others have this node's changes. A deployment must
//! also know that they have no other changes. So this compares with each member, between two equal listings, until
//! anti-entropy has removed the differences.
//!
//! Behind a load balancer, each request may reach another node. The listings and comparisons must all come from one, so
//! a request is repeated if its answer names another store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde_json::Value;
use starling_api::compare::{Compare, Compared, DifferenceKind, Outcome, UnaskedCode};
use starling_api::internal::follow::may_pass;
use starling_api::listing::ListingQuery;
use starling_api::member::{Holder, Member, MemberState, Nodes};
use starling_api::{Client, ClientError, Code, ExitCode as Exit, Heads, Position, fleet};

use super::members::health::is_written_off;
use super::pages::PAGE_ITEMS;
use super::write::names;
use crate::args::ConfirmArgs;
use crate::backoff::{Backoff, random};
use crate::failure::Failure;
use crate::output::note;

/// Members that are compared in one request.
const MEMBERS_PER_REQUEST: usize = 16;
/// Timeout of the first round's comparisons. It doubles with each round, so a silent member delays the others little.
const COMPARE_TIME_MIN: Duration = Duration::from_secs(1);
/// Requests for one answer from a certain node behind a load balancer.
const TRIES_MAX: usize = 8;
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// A wait is reported after this long.
const WAIT_SILENT_MAX: Duration = Duration::from_secs(5);

/// The heads and, if asked for, the value of each document.
pub(crate) type Documents = BTreeMap<String, (Heads, Option<Value>)>;

pub(crate) struct CatchUp<'a> {
    pub(crate) client: &'a Client,
    pub(crate) space: &'a str,
    pub(crate) prefix: &'a str,
    /// Selects among the documents under the prefix.
    pub(crate) selects: &'a dyn Fn(&str) -> bool,
    pub(crate) reads_values: bool,
    /// The members that must answer. Without a count or a name, all must.
    pub(crate) quorum: &'a ConfirmArgs,
    /// The start of the command. Nothing that a member said earlier counts.
    pub(crate) began: Instant,
}

#[derive(Default)]
pub(crate) struct Agreement {
    pub(crate) documents: Documents,
    /// The other members that are expected to hold the space.
    members: Vec<Member>,
    /// The keys of those that hold `documents`.
    equal: BTreeSet<String>,
    /// The keys of those that hold something else, and whether that may include changes that this node lacks.
    differing: BTreeMap<String, bool>,
    /// The node whose documents are read: its key, and the ID of its store.
    own_key: Option<String>,
    store: Option<String>,
    /// True once a comparison has succeeded. A node refuses to compare with itself, so the one that answered is taken
    /// to have `own_key`. Until then, `store` may be that of another node, and can be replaced.
    is_pinned: bool,
}

impl Agreement {
    pub(crate) fn holders(&self) -> Vec<Holder> {
        self.select(|key| self.equal.contains(key))
    }

    /// The members that are not known to hold `documents`, whether or not they have answered.
    pub(crate) fn not_asked(&self) -> Vec<Holder> {
        self.select(|key| !self.equal.contains(key))
    }

    fn silent(&self) -> Vec<Holder> {
        self.select(|key| !self.equal.contains(key) && !self.differing.contains_key(key))
    }

    fn select(&self, is_selected: impl Fn(&String) -> bool) -> Vec<Holder> {
        let selected = self.members.iter().filter(|member| is_selected(&member.key));
        selected.map(|member| Holder { key: member.key.clone(), name: member.name.clone() }).collect()
    }

    /// Returns true if the quorum is met without the `missing` members.
    fn has_quorum(&self, quorum: &ConfirmArgs, missing: &[Holder]) -> bool {
        let (absent, present): (Vec<_>, Vec<_>) =
            self.members.iter().partition(|member| missing.iter().any(|other| other.key == member.key));
        let is_away = |member: &&Member| !matches!(member.state, MemberState::Alive | MemberState::Suspect);
        let has_count = match quorum.confirm {
            Some(Nodes::AtLeast(count)) => present.len() >= count as usize,
            Some(Nodes::All) => absent.is_empty() || (!present.is_empty() && absent.iter().all(is_away)),
            None => absent.is_empty() || !quorum.confirm_from.is_empty(),
        };
        let is_matched =
            |pattern: &String| present.iter().any(|member| fleet::matches(pattern, &member.name));
        has_count && quorum.confirm_from.iter().all(is_matched)
    }

    /// A member that may have changes which this node lacks blocks the agreement, even if the quorum is met without it.
    fn is_reached(&self, quorum: &ConfirmArgs) -> bool {
        self.own_key.is_some()
            && !self.differing.values().any(|is_ahead| *is_ahead)
            && self.has_quorum(quorum, &self.not_asked())
    }

    fn failure(&self, quorum: &ConfirmArgs) -> Failure {
        let silent = self.silent();
        if self.has_quorum(quorum, &silent) {
            let differing = self.select(|key| self.differing.contains_key(key));
            let why = match (&self.own_key, &differing[..]) {
                (None, _) => "this node is not a member".to_owned(),
                (_, []) => "the documents keep changing".to_owned(),
                _ => format!("still different: {}", names(&differing)),
            };
            return Failure::new(
                Exit::TryLater,
                "not-caught-up",
                "this node has not caught up with the others",
            )
            .because(why)
            .next("try again with a longer --timeout; `starling status` shows the state of replication");
        }
        let why = match &silent[..] {
            [] => "there are no more members to ask".to_owned(),
            _ => format!("no answer from {}", names(&silent)),
        };
        Failure::new(Exit::Unconfirmed, "unconfirmed", "too few members answered")
            .because(why)
            .next("check `starling members`; --confirm N or --confirm-from NAME accepts fewer members")
    }
}

impl CatchUp<'_> {
    /// Fails with exit code 6 if too few members answer in time, and with 9 if they still differ.
    pub(crate) async fn run(&self) -> Result<Agreement, Failure> {
        let deadline = Instant::now() + self.quorum.time_max();
        let mut report_at = Some(Instant::now() + WAIT_SILENT_MAX);
        let mut state = Agreement::default();
        let mut rounds = 0;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let time =
                COMPARE_TIME_MIN.saturating_mul(2_u32.saturating_pow(rounds)).min(left).max(COMPARE_TIME_MIN);
            match self.round(&mut state, time).await {
                Ok(true) => return Ok(state),
                Err(error) if left.is_zero() || !may_pass(&error) => return Err(error.into()),
                Ok(false) if Instant::now() >= deadline => return Err(state.failure(self.quorum)),
                _ => {}
            }
            if report_at.take_if(|at| *at <= Instant::now()).is_some() {
                note(&format!("waiting for {}", names(&state.not_asked())));
            }
            rounds += 1;
            tokio::time::sleep(RETRY.pause(rounds, random())).await;
        }
    }

    /// Asks the members that have not agreed yet. Returns true if enough of them have.
    async fn round(&self, state: &mut Agreement, time: Duration) -> Result<bool, ClientError> {
        self.read_documents(state).await?;
        self.read_members(state).await?;
        state.differing.clear();
        let open = state.not_asked();
        for members in open.chunks(MEMBERS_PER_REQUEST) {
            let nodes = members.iter().map(|member| member.key.clone()).collect();
            let request = Compare { nodes, doc: None, timeout_ms: u64::try_from(time.as_millis()).ok() };
            for answer in self.compare(state, &request).await? {
                self.take(state, answer);
            }
            if state.is_reached(self.quorum) {
                break;
            }
        }
        // The answers may have brought news of another member.
        self.read_members(state).await?;
        Ok(self.read_documents(state).await? && state.is_reached(self.quorum))
    }

    async fn compare(&self, state: &mut Agreement, request: &Compare) -> Result<Vec<Compared>, ClientError> {
        let prefix = Some(self.prefix).filter(|prefix| !prefix.is_empty());
        for _ in 0..TRIES_MAX {
            let answers = match self.client.compare_under(self.space, prefix, request).await {
                // A load balancer chose one of the members to compare with.
                Err(ClientError::Refused(problem)) if problem.code == Code::WithoutEffect => continue,
                answers => answers?.items,
            };
            let store = answers.iter().find_map(|answer| match &answer.outcome {
                Outcome::Equal(found) | Outcome::Differs(found) => Some(store_of(&found.ours.from)),
                Outcome::Unasked { .. } => None,
            });
            let was_pinned = state.is_pinned;
            state.is_pinned |= store.is_some();
            if store.is_none() || state.store.is_none() || store == state.store {
                return Ok(answers);
            }
            if !was_pinned {
                state.store = store;
                self.read_documents(state).await?;
            }
        }
        Ok(Vec::new())
    }

    fn take(&self, state: &mut Agreement, Compared { key, outcome, .. }: Compared) {
        let found = match outcome {
            Outcome::Equal(found) | Outcome::Differs(found) => found,
            Outcome::Unasked { code, .. } => {
                // A member that this node cannot dial still reports its state through the others.
                let reports_equal = |member: &Member| member.key == key && member.in_sync == Some(true);
                if code == UnaskedCode::NotConnected && state.members.iter().any(reports_equal) {
                    state.equal.insert(key);
                }
                return;
            }
        };
        let is_selected = |doc: &String| doc.starts_with(self.prefix) && (self.selects)(doc);
        // A run is a difference in one actor's changes to one document. One without a name may be selected too.
        let runs =
            Vec::from_iter(found.differences.iter().filter(|run| run.doc.as_ref().is_none_or(is_selected)));
        if runs.is_empty() && found.complete && found.charters_equal {
            state.equal.insert(key);
        } else {
            state.differing.insert(key, runs.iter().any(|run| run.kind != DifferenceKind::LackedThere));
        }
    }

    async fn read_members(&self, state: &mut Agreement) -> Result<(), ClientError> {
        let fresh_for = self.began.elapsed();
        let mut members = self.client.expected_members(self.space).await?.items;
        let own_key =
            members.iter().find(|member| member.state == MemberState::Own).map(|own| own.key.clone());
        state.own_key = state.own_key.take().or(own_key.clone());
        // A written-off member is one that an admin has declared lost, so no answer is expected from it.
        members.retain(|member| Some(&member.key) != state.own_key.as_ref() && !is_written_off(member));
        for member in &mut members {
            let is_fresh = member.age_ms.is_some_and(|age| Duration::from_millis(age) < fresh_for);
            // `in_sync` compares the member's last heartbeat with the node that sent this list. It counts only if the
            // heartbeat arrived during this command, and that node is the one whose documents are read.
            member.in_sync.take_if(|_| !is_fresh || own_key != state.own_key);
        }
        let is_named = |member: &Member| {
            self.quorum.confirm_from.iter().any(|pattern| fleet::matches(pattern, &member.name))
        };
        members.sort_by_key(|member| (!is_named(member), !member.connected));
        state.members = members;
        Ok(())
    }

    /// Returns true if the documents are unchanged. Otherwise the answers so far no longer count.
    async fn read_documents(&self, state: &mut Agreement) -> Result<bool, ClientError> {
        let documents = self.list(&mut state.store).await?;
        if documents.is_none() {
            // The node has restarted, or another has taken over.
            *state = Agreement::default();
        }
        let is_unchanged = documents.as_ref() == Some(&state.documents);
        if !is_unchanged {
            // The members that agreed count as possibly ahead (`true`) until the next round.
            state.differing.extend(std::mem::take(&mut state.equal).into_iter().map(|key| (key, true)));
            state.documents = documents.unwrap_or_default();
        }
        Ok(is_unchanged)
    }

    /// Returns `None` if the node with this store no longer answers.
    async fn list(&self, store: &mut Option<String>) -> Result<Option<Documents>, ClientError> {
        let mut query = ListingQuery::default();
        query.prefix = Some(self.prefix.to_owned());
        query.values = self.reads_values;
        query.limit = Some(PAGE_ITEMS);
        let mut documents = Documents::new();
        let mut misses = 0;
        while misses < TRIES_MAX {
            let page = self.client.list(self.space, &query).await?;
            if page
                .position
                .as_ref()
                .map(store_of)
                .is_some_and(|found| *store.get_or_insert(found.clone()) != found)
            {
                misses += 1;
                continue;
            }
            let selected = page.items.into_iter().filter(|item| (self.selects)(&item.document.name));
            documents.extend(selected.map(|item| (item.document.name, (item.document.heads, item.value))));
            if page.next.is_none() {
                return Ok(Some(documents));
            }
            query.after = page.next;
            misses = 0;
        }
        Ok(None)
    }
}

/// Extracts the store's ID from a change feed position, which has the form `STORE-COMMIT`.
fn store_of(position: &Position) -> String {
    position.0.split('-').next().unwrap_or_default().to_owned()
}
