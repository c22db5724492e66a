//! The convergence check of `apply` and of a confirmed `import`: reads documents at a moment when other members are
//! known to hold exactly the same versions.
//!
//! `starling wait` shows only that others have this node's changes. A deployment must
//! also know that they have no other changes. So, between two equal listings, this waits until the members show the
//! same versions. It then compares with the remaining ones, which may be ahead.
//!
//! Behind a load balancer, each request may reach another node. The listings and comparisons must all come from one, so
//! a request is repeated if its answer names another store.

mod agreement;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_api::compare::{Compare, Compared, DifferenceKind, Outcome, UnaskedCode};
use starling_api::internal::follow::may_pass;
use starling_api::listing::ListingQuery;
use starling_api::member::{
    DocumentSet, DocumentVersion, FullWait, Holder, Member, MemberState, Nodes, WAIT_DOCUMENTS_MAX, Wait,
    WaitQuery, Waited,
};
use starling_api::{Client, ClientError, Code, Heads, Position, fleet};

use self::agreement::holder;
use super::write::{is_final, names};
use crate::fleet::health::is_written_off;
use crate::import::Packed;
use crate::remote::backoff::{Backoff, random};
use crate::remote::first_sync::or_stale;
use crate::remote::pages::PAGE_ITEMS;
use crate::terminal::args::ConfirmArgs;
use crate::terminal::failure::Failure;
use crate::terminal::output::note;

pub(crate) use self::agreement::Agreement;

/// Members that are compared in one request.
const MEMBERS_PER_REQUEST: usize = 16;
/// Timeout of the first round's comparisons. It doubles with each round, so a silent member delays the others little.
const COMPARE_TIME_MIN: Duration = Duration::from_secs(1);
/// Round trips that a comparison gets at least.
const COMPARE_ROUND_TRIPS: u64 = 10;
/// Longest wait of a round, so that no proxy times out. Members that have agreed are not needed again.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(20);
/// Most waits in progress at once, each for a page of names.
const WAITS_MAX: usize = 16;
/// Documents in a page with values, which are all parsed at once.
const VALUES_PER_PAGE: u32 = 250;
/// Requests for one answer from a certain node behind a load balancer.
const TRIES_MAX: usize = 8;
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(3));
/// A wait is reported after this long.
const WAIT_SILENT_MAX: Duration = Duration::from_secs(5);

/// The heads and, if asked for, the value of each document.
pub(crate) type Documents = BTreeMap<String, (Heads, Option<Packed>)>;

pub(crate) struct CatchUp<'a> {
    pub(crate) client: &'a Client,
    pub(crate) space: &'a str,
    pub(crate) prefix: &'a str,
    /// Sorted names under the prefix, or `None` for all documents there.
    pub(crate) names: Option<Vec<&'a str>>,
    pub(crate) reads_values: bool,
    /// The members that must answer. Without a count or a name, all must.
    pub(crate) quorum: &'a ConfirmArgs,
    /// The start of the command. Nothing that a member said earlier counts.
    pub(crate) began: Instant,
}

impl CatchUp<'_> {
    /// Fails with exit code 6 if too few members answer in time, and with 9 if they still differ. The documents include
    /// the `written` versions.
    pub(crate) async fn run(&self, written: &[DocumentVersion]) -> Result<Agreement, Failure> {
        let deadline = Instant::now() + self.quorum.time_max();
        let mut report_at = Some(Instant::now() + WAIT_SILENT_MAX);
        let mut state = Agreement::default();
        let mut rounds = 0;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.round(&mut state, written, 2_u32.saturating_pow(rounds), deadline).await {
                Ok(true) => return Ok(state),
                Err(error) if left.is_zero() || !may_pass(&error) => return Err(error.into()),
                Ok(false) if Instant::now() >= deadline => return Err(state.failure(self.quorum)),
                _ => {}
            }
            if report_at.take_if(|at| *at <= Instant::now()).is_some() {
                note(&format!("waiting for {}", names(&state.not_asked())));
            }
            rounds += 1;
            tokio::time::sleep(
                RETRY.pause(rounds, random()).min(deadline.saturating_duration_since(Instant::now())),
            )
            .await;
        }
    }

    fn selects(&self, name: &str) -> bool {
        self.names.as_ref().is_none_or(|names| names.binary_search(&name).is_ok())
    }

    /// Asks the members, with timeouts that are `factor` times those of the first round. Returns true if enough agree.
    async fn round(
        &self,
        state: &mut Agreement,
        written: &[DocumentVersion],
        factor: u32,
        deadline: Instant,
    ) -> Result<bool, ClientError> {
        let within = |time: Duration| {
            time.saturating_mul(factor)
                .min(deadline.saturating_duration_since(Instant::now()))
                .max(COMPARE_TIME_MIN)
        };
        self.read_documents(state).await?;
        self.read_members(state).await?;
        state.differing.clear();
        state.lacks_writes = !self.has_versions(state, written).await?;
        if state.lacks_writes {
            return Ok(false);
        }
        self.await_equal(state, within(WAIT_SILENT_MAX).min(REQUEST_TIME_MAX)).await?;
        self.read_members(state).await?;
        let round_trip = state.open().filter_map(|member| member.round_trip_ms).max().unwrap_or_default();
        let is_needed = |member: &Member| !state.has_quorum(self.quorum, &[holder(member)]);
        let time = if state.open().all(|member| member.connected && is_needed(member)) {
            Duration::MAX
        } else {
            Duration::from_millis(round_trip.saturating_mul(COMPARE_ROUND_TRIPS)).max(COMPARE_TIME_MIN)
        };
        self.compare_rest(state, within(time).min(REQUEST_TIME_MAX)).await?;
        // The answers may have brought news of another member.
        self.read_members(state).await?;
        Ok(self.read_documents(state).await? && state.is_reached(self.quorum))
    }

    /// Returns false if the node that is read lacks a version. A load balancer may have sent the write to another.
    async fn has_versions(
        &self,
        state: &Agreement,
        versions: &[DocumentVersion],
    ) -> Result<bool, ClientError> {
        let is_other = |version: &&DocumentVersion| {
            state.documents.get(&version.doc).is_none_or(|(heads, _)| *heads != version.heads)
        };
        for page in Vec::from_iter(versions.iter().filter(is_other).cloned()).chunks(WAIT_DOCUMENTS_MAX) {
            let mut request = FullWait::from(Wait { doc: None, nodes: Nodes::AtLeast(1), timeout_ms: 0 });
            request.docs = Some(page.to_vec());
            if self
                .wait(&request, state.store.as_deref())
                .await?
                .is_some_and(|answer| answer.holders.is_empty())
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Waits until the quorum shows the same versions as this node. It reaches members through any number of others.
    async fn await_equal(&self, state: &mut Agreement, time: Duration) -> Result<(), ClientError> {
        let requests = self.waits(time);
        // Every member receives the names, so for very many a comparison is cheaper.
        if state.members.is_empty()
            || (requests.len() > WAITS_MAX && state.has_quorum(self.quorum, &state.unconnected()))
        {
            return Ok(());
        }
        let store = state.store.clone();
        let asked = Instant::now();
        let mut answers =
            stream::iter(&requests).map(|request| self.wait(request, store.as_deref())).buffered(WAITS_MAX);
        let mut holders = None::<Vec<Holder>>;
        while let Some(answer) = answers.try_next().await? {
            let Some(waited) = answer else {
                state.needs_connections = true;
                return Ok(());
            };
            state.own_key = waited.holders.first().map(|own| own.key.clone());
            state.is_pinned = true;
            state.needs_connections = !waited.satisfied && is_final(asked, time);
            state.away = waited.not_waited_for.into_iter().map(|member| member.key).collect();
            holders
                .get_or_insert_with(|| waited.holders.clone())
                .retain(|holder| waited.holders.contains(holder));
        }
        state.equal.extend(holders.into_iter().flatten().skip(1).map(|holder| holder.key));
        Ok(())
    }

    fn waits(&self, time: Duration) -> Vec<FullWait> {
        // The wait must not last for an absent member. `Agreement::has_quorum` decides whether one is needed.
        let is_everyone = !self.quorum.is_given() || self.quorum.confirm == Some(Nodes::All);
        let nodes = if is_everyone { Nodes::Reachable } else { self.quorum.nodes_with_own() };
        let request = |names: Option<&[&str]>| {
            let mut compared = DocumentSet::default();
            compared.names = names.map(|names| names.iter().map(|name| (*name).to_owned()).collect());
            compared.prefix = names.is_none().then(|| self.prefix.to_owned());
            let mut request = FullWait::from(Wait { doc: None, nodes, timeout_ms: time.as_millis() as u64 });
            request.from.clone_from(&self.quorum.confirm_from);
            request.equal = Some(compared);
            request
        };
        match self.names.as_deref() {
            None | Some([]) => vec![request(None)],
            Some(names) => names.chunks(WAIT_DOCUMENTS_MAX).map(Some).map(request).collect(),
        }
    }

    /// Returns `None` if the node with this store does not answer.
    async fn wait(&self, request: &FullWait, store: Option<&str>) -> Result<Option<Waited>, ClientError> {
        for _ in 0..TRIES_MAX {
            let answer = match self.client.wait_for(self.space, request, &WaitQuery::default()).await {
                // A load balancer chose one of the named members.
                Err(ClientError::Refused(problem)) if problem.code == Code::UnknownPeer => continue,
                answer => answer?,
            };
            if answer.position.clone().map(Position).as_ref().map(store_of).as_deref() == store {
                return Ok(Some(answer));
            }
        }
        Ok(None)
    }

    /// Compares with the members that have not agreed yet, over connections.
    async fn compare_rest(&self, state: &mut Agreement, time: Duration) -> Result<(), ClientError> {
        // A leaf would try to connect to a distant member for the whole time.
        let is_reached = state.is_reached(self.quorum);
        let is_spared =
            |member: &Member| member.state == MemberState::Unknown && (is_reached || state.is_away(member));
        let open =
            Vec::from_iter(state.open().filter(|member| !is_spared(member)).map(|member| member.key.clone()));
        for members in open.chunks(MEMBERS_PER_REQUEST) {
            let nodes = members.to_vec();
            let request = Compare { nodes, doc: None, timeout_ms: u64::try_from(time.as_millis()).ok() };
            for answer in self.compare(state, &request).await? {
                self.take(state, answer);
            }
            if state.is_reached(self.quorum) {
                break;
            }
        }
        Ok(())
    }

    async fn compare(&self, state: &mut Agreement, request: &Compare) -> Result<Vec<Compared>, ClientError> {
        let prefix = Some(self.prefix).filter(|prefix| !prefix.is_empty());
        for _ in 0..TRIES_MAX {
            let answers = match self.client.compare(self.space, prefix, request).await {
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
        let is_selected = |doc: &String| doc.starts_with(self.prefix) && self.selects(doc);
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
        let has_same_heads = |listed: &Documents| {
            listed.keys().eq(state.documents.keys())
                && listed.values().zip(state.documents.values()).all(|(new, old)| new.0 == old.0)
        };
        let mut query = ListingQuery::default();
        query.prefix = Some(self.prefix.to_owned());
        query.limit = Some(PAGE_ITEMS);
        let mut documents = self.list(query.clone(), &mut state.store).await?;
        let is_unchanged = documents.as_ref().is_some_and(has_same_heads);
        if self.reads_values && !is_unchanged && documents.is_some() {
            query.values = true;
            query.limit = Some(VALUES_PER_PAGE);
            documents = self.list(query, &mut state.store).await?;
        }
        if documents.is_none() {
            // The node has restarted, or another has taken over.
            *state = Agreement::default();
        }
        if !is_unchanged {
            // The members that agreed count as possibly ahead (`true`) until the next round.
            state.differing.extend(std::mem::take(&mut state.equal).into_iter().map(|key| (key, true)));
            state.documents = documents.unwrap_or_default();
        }
        Ok(is_unchanged)
    }

    /// Returns `None` if the node with this store no longer answers.
    async fn list(
        &self,
        mut query: ListingQuery,
        store: &mut Option<String>,
    ) -> Result<Option<Documents>, ClientError> {
        let mut documents = Documents::new();
        let mut misses = 0;
        while misses < TRIES_MAX {
            let page = or_stale(self.client, async |client| client.list(self.space, &query).await).await?;
            if page
                .position
                .as_ref()
                .map(store_of)
                .is_some_and(|found| *store.get_or_insert(found.clone()) != found)
            {
                misses += 1;
                continue;
            }
            let selected = page.items.into_iter().filter(|item| self.selects(&item.document.name));
            documents.extend(selected.map(|item| {
                (item.document.name, (item.document.heads, item.value.as_ref().map(Packed::of)))
            }));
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
