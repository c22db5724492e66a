//! The charter statements that control the pruning and erasure of history, and queries for those in force.
//!
//! The policy says how long history is kept and which members, the *keepers*, may prune it. An *erasure* drops the
//! whole history of some documents. An *acceptance* keeps a baseline valid after its signer is removed.
//!
//! Limits marked **P** are part of the protocol, so every node must use the same values.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minicbor::{Decode, Encode};

use super::{Accepted, Charter, Prefix, Role, StatementBody, covers};
use crate::base::id::DocumentName;
use crate::base::id::{AuthorKey, StatementId};

/// A policy that breaks a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RetentionError {
    /// A period is too short or too long.
    #[error("the retention, the grace period and each expiry age must be between 5 seconds and 100 years")]
    Period,
    /// There are no keepers, or too many, or one is named twice.
    #[error("a retention needs 1 to {} different keepers", RetentionPolicy::KEEPERS_MAX)]
    Keepers,
    /// There are too many expiry rules, or two for one prefix.
    #[error(
        "at most {} prefixes can expire, each named once, with {} bytes in total",
        RetentionPolicy::EXPIRY_RULES_MAX,
        RetentionPolicy::EXPIRY_PREFIX_BYTES_MAX
    )]
    Expiry,
}

/// How long a space keeps history, and which members prune it. The default keeps everything.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub struct RetentionPolicy {
    #[n(0)]
    period_seconds: u64,
    #[n(1)]
    grace_seconds: u64,
    #[n(2)]
    keepers: Vec<AuthorKey>,
    #[n(3)]
    expiry: Vec<(Prefix, u64)>,
}

impl RetentionPolicy {
    /// **P** The shortest retention, grace period and expiry age.
    pub const PERIOD_MIN: Duration = Duration::from_secs(5);
    /// **P** The longest.
    pub const PERIOD_MAX: Duration = Duration::from_secs(100 * 366 * 24 * 60 * 60);
    /// **P** Most keepers.
    pub const KEEPERS_MAX: usize = 8;
    /// **P** Most expiry rules.
    pub const EXPIRY_RULES_MAX: usize = 16;
    /// **P** Most bytes in the prefixes of all expiry rules, so that the statement fits its size limit.
    pub const EXPIRY_PREFIX_BYTES_MAX: usize = 640;
    /// The grace period of a space whose policy has none.
    pub const GRACE_DEFAULT: Duration = Duration::from_hours(90 * 24);

    /// A policy that keeps history for `period` and waits up to `grace` for an absent member. The first keeper prunes,
    /// and the others stand by. With a period of zero, they only carry out erasures. Times are rounded down to seconds.
    ///
    /// # Errors
    /// [`RetentionError`].
    pub fn new(
        period: Duration,
        grace: Duration,
        keepers: Vec<AuthorKey>,
        expiry: Vec<(Prefix, Duration)>,
    ) -> Result<Self, RetentionError> {
        let expiry = expiry.into_iter().map(|(prefix, age)| (prefix, age.as_secs())).collect();
        let policy =
            Self { period_seconds: period.as_secs(), grace_seconds: grace.as_secs(), keepers, expiry };
        policy.check_limits().map(|()| policy)
    }

    fn check_limits(&self) -> Result<(), RetentionError> {
        let period = (self.period_seconds > 0 || !self.expiry.is_empty()).then_some(self.period_seconds);
        let mut periods =
            period.into_iter().chain([self.grace_seconds]).chain(self.expiry.iter().map(|rule| rule.1));
        if !periods
            .all(|seconds| (Self::PERIOD_MIN..=Self::PERIOD_MAX).contains(&Duration::from_secs(seconds)))
        {
            return Err(RetentionError::Period);
        }
        let keepers = BTreeSet::from_iter(&self.keepers).len();
        if keepers != self.keepers.len() || !(1..=Self::KEEPERS_MAX).contains(&keepers) {
            return Err(RetentionError::Keepers);
        }
        let prefixes = BTreeSet::from_iter(self.expiry.iter().map(|(prefix, _)| prefix.as_str()));
        let fits = prefixes.len() == self.expiry.len()
            && prefixes.len() <= Self::EXPIRY_RULES_MAX
            && prefixes.iter().map(|prefix| prefix.len()).sum::<usize>() <= Self::EXPIRY_PREFIX_BYTES_MAX;
        fits.then_some(()).ok_or(RetentionError::Expiry)
    }

    pub(super) fn is_valid(&self) -> bool {
        *self == Self::default() || self.check_limits().is_ok()
    }

    /// The minimum time for which history is kept; `None` if nothing is pruned.
    #[must_use]
    pub fn period(&self) -> Option<Duration> {
        (self.period_seconds > 0).then(|| Duration::from_secs(self.period_seconds))
    }

    /// The time for which pruning waits for an absent member.
    #[must_use]
    pub fn grace(&self) -> Duration {
        if self.grace_seconds > 0 { Duration::from_secs(self.grace_seconds) } else { Self::GRACE_DEFAULT }
    }

    /// The keys that were named as keepers. [`Charter::keepers`] gives the current ones.
    #[must_use]
    pub fn keepers(&self) -> &[AuthorKey] {
        &self.keepers
    }

    /// The prefix of the expiry rule that covers a document: the longest that matches.
    #[must_use]
    pub fn expiry_prefix(&self, name: &DocumentName) -> Option<&str> {
        let prefixes = self.expiry.iter().map(|(prefix, _)| prefix.as_str());
        prefixes.filter(|prefix| name.as_str().starts_with(prefix)).max_by_key(|prefix| prefix.len())
    }

    /// The prefixes whose documents are deleted, each with the time without a change after which they are.
    pub fn expiry(&self) -> impl Iterator<Item = (&Prefix, Duration)> {
        self.expiry.iter().map(|(prefix, seconds)| (prefix, Duration::from_secs(*seconds)))
    }
}

/// Asks the keeper to prune the whole history of every document in a frontier. It names no document and holds no value.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct ErasureRequest {
    /// The last part of the frontier, which lists the changes that `node` had.
    #[n(0)]
    pub(crate) frontier: StatementId,
    /// The node that planned it.
    #[n(1)]
    pub(crate) node: AuthorKey,
    /// The keeper, unless the policy has one.
    #[n(2)]
    pub(crate) keeper: AuthorKey,
}

/// The erasure of releases before 0.9.0, which drops the history of every document in a frontier at once.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct Erasure {
    /// The last part of the frontier, which lists the erased changes.
    #[n(0)]
    pub(crate) frontier: StatementId,
    /// The height of the issuing node's baseline, a number that increases with each baseline. The frontier omits the
    /// changes that it had pruned.
    #[n(1)]
    pub(crate) height: u64,
    /// The node that planned it, which writes the present values again.
    #[n(2)]
    pub(crate) writer: AuthorKey,
}

/// Keeps a baseline valid after its signer stops being a keeper.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct AcceptBaseline {
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(crate) baseline: [u8; 32],
}

impl AcceptBaseline {
    /// The digest of the baseline.
    #[must_use]
    pub fn baseline(&self) -> [u8; 32] {
        self.baseline
    }
}

impl Charter {
    /// Returns true if the space has a retention policy or an erasure, or ever had. Releases before 0.3.0 cannot read it.
    #[must_use]
    pub fn has_retention_formats(&self) -> bool {
        self.retention.values().next().is_some()
    }

    /// The standing statements about retention, in the order of [`Charter::log`].
    fn retention_log(&self) -> impl DoubleEndedIterator<Item = (usize, &StatementBody)> {
        let standing = self.retention.values().filter(|at| self.authority.stands(**at));
        standing.map(|at| (*at, &self.graph.statement(*at).body))
    }

    /// The latest standing policy.
    #[must_use]
    pub fn retention_policy(&self) -> Option<&RetentionPolicy> {
        self.standing_policies().next_back()
    }

    fn standing_policies(&self) -> impl DoubleEndedIterator<Item = &RetentionPolicy> {
        let standing = self.policies.values().filter(|at| self.authority.stands(**at));
        standing.filter_map(|at| match &self.graph.statement(*at).body {
            StatementBody::Retention(policy) => Some(policy),
            _ => None,
        })
    }

    /// The members that may prune, in the policy's order. A keeper must be a writer of the whole space, and the role
    /// follows a key rotation. If the policy has none, the latest erasure appoints one.
    #[must_use]
    pub fn keepers(&self) -> Vec<AuthorKey> {
        let named = self.named_keepers();
        if !named.is_empty() {
            return named;
        }
        let mut appointed = self.erasure_requests().rev().flat_map(|(_, request, _)| self.appointed(request));
        Vec::from_iter(appointed.find_map(|key| self.keeper_named(key)))
    }

    /// The keepers of the policy that can prune.
    pub(crate) fn named_keepers(&self) -> Vec<AuthorKey> {
        let named = self.retention_policy().map_or(&[][..], RetentionPolicy::keepers);
        named.iter().filter_map(|named| self.keeper_named(*named)).collect()
    }

    /// The keeper that a request appoints, and then the admin that has revoked it, which takes its place.
    fn appointed(&self, request: &ErasureRequest) -> impl Iterator<Item = AuthorKey> {
        let revoker = self.removal_of(request.keeper).map(|removal| removal.issuer);
        [request.keeper].into_iter().chain(revoker.filter(|key| !self.is_offline_key(*key)))
    }

    /// The keys that have ever been named or appointed as keepers. Each is true if its baselines still count, because the
    /// statement stands and the key can write the whole space.
    pub(crate) fn past_keepers(&self) -> BTreeMap<AuthorKey, bool> {
        let mut named = BTreeMap::<AuthorKey, bool>::new();
        for &at in self.retention.values() {
            let keys = match &self.graph.statement(at).body {
                StatementBody::Retention(policy) => policy.keepers.clone(),
                StatementBody::ErasureRequest(request) => self.appointed(request).collect(),
                _ => continue,
            };
            keys.into_iter().for_each(|key| *named.entry(key).or_default() |= self.authority.stands(at));
        }
        let standing = named.iter().filter(|(_, stands)| **stands).map(|(key, _)| *key);
        let trusted = BTreeSet::from_iter(standing.filter_map(|key| self.keeper_named(key)));
        self.with_successors(named.into_keys()).into_iter().map(|key| (key, trusted.contains(&key))).collect()
    }

    /// The current key of a named keeper, if it can still prune.
    fn keeper_named(&self, named: AuthorKey) -> Option<AuthorKey> {
        let holder = if self.is_member(named) {
            named
        } else {
            let mut heirs = self.with_successors([named]).into_iter();
            heirs.find(|key| self.is_member(*key) && self.lineage(*key).contains(&named))?
        };
        covers(&self.rights_of(holder), Role::Writer, None).then_some(holder)
    }

    /// The named keepers that have neither joined nor been removed.
    pub(crate) fn unjoined_keepers(&self) -> Vec<AuthorKey> {
        let named = self.retention_policy().into_iter().flat_map(RetentionPolicy::keepers).copied();
        named
            .filter(|key| !self.is_member(*key) && !self.is_removed(*key) && !self.has_rotated(*key))
            .collect()
    }

    /// The keepers that a new policy inherits: those that can prune and those that have not joined, in the policy's order.
    pub fn expected_keepers(&self) -> Vec<AuthorKey> {
        let unjoined = self.unjoined_keepers();
        let named = self.retention_policy().into_iter().flat_map(RetentionPolicy::keepers);
        named
            .filter_map(|key| if unjoined.contains(key) { Some(*key) } else { self.keeper_named(*key) })
            .collect()
    }

    /// The keys that have been keepers under an expiry rule.
    pub(crate) fn expiring_keepers(&self) -> BTreeSet<AuthorKey> {
        let expiring = self.standing_policies().filter(|policy| !policy.expiry.is_empty());
        let mut keys = BTreeSet::from_iter(expiring.flat_map(|policy| &policy.keepers).copied());
        if !keys.is_empty() {
            keys.extend(self.keepers().into_iter().flat_map(|keeper| self.lineage(keeper)));
        }
        keys
    }

    /// Returns true if an admin, or the signer before it rotated its key, has accepted a baseline.
    pub(crate) fn accepts_baseline(&self, id: [u8; 32], signer: AuthorKey) -> bool {
        self.retention_log().any(|(at, body)| {
            matches!(body, StatementBody::AcceptBaseline(accepted) if accepted.baseline == id)
                && (self.authority.is_by_admin(at)
                    || (self.graph.statement(at).issuer == signer && self.was_named_keeper(signer)))
        })
    }

    /// Returns true if the policy names the key or a predecessor, and a current keeper has inherited its rights.
    fn was_named_keeper(&self, key: AuthorKey) -> bool {
        let mut keepers = self.keepers();
        if self.release_min.is_raised {
            keepers.extend(self.past_keepers().into_iter().filter(|(_, counts)| *counts).map(|(key, _)| key));
        }
        keepers.iter().any(|keeper| self.lineage(*keeper).contains(&key))
    }

    /// The first statement about retention. An incarnation that cites it numbers all its writes.
    pub(crate) fn first_retention_statement(&self) -> Option<StatementId> {
        let mut log = self.retention_log();
        let first = log
            .find(|(_, body)| matches!(body, StatementBody::Retention(_) | StatementBody::ErasureRequest(_)));
        first.map(|(at, _)| self.graph.statement(at).id())
    }

    /// The standing requests, oldest first, each with the changes that it lists.
    pub(crate) fn erasure_requests(
        &self,
    ) -> impl DoubleEndedIterator<Item = (StatementId, &ErasureRequest, impl Iterator<Item = &Accepted>)>
    {
        self.retention_log().filter_map(|(at, body)| {
            let StatementBody::ErasureRequest(request) = body else { return None };
            let entries = self.frontiers.get(&at)?.iter().flat_map(|part| self.entries(*part));
            Some((self.graph.statement(at).id(), request, entries))
        })
    }

    /// The standing erasures of the old kind, oldest first, each with the changes that it lists.
    pub(crate) fn erasures(
        &self,
    ) -> impl DoubleEndedIterator<Item = (StatementId, &Erasure, impl Iterator<Item = &Accepted>)> {
        self.erasures_that_stand(true)
    }

    /// Like [`Self::erasures`], for those that a removal of their issuer has struck.
    pub(crate) fn cancelled_erasures(
        &self,
    ) -> impl DoubleEndedIterator<Item = (StatementId, &Erasure, impl Iterator<Item = &Accepted>)> {
        self.erasures_that_stand(false)
    }

    fn erasures_that_stand(
        &self,
        stands: bool,
    ) -> impl DoubleEndedIterator<Item = (StatementId, &Erasure, impl Iterator<Item = &Accepted>)> {
        self.retention.values().filter(move |at| self.authority.stands(**at) == stands).filter_map(|&at| {
            let StatementBody::Erasure(erasure) = &self.graph.statement(at).body else { return None };
            let entries = self.frontiers.get(&at)?.iter().flat_map(|part| self.entries(*part));
            Some((self.graph.statement(at).id(), erasure, entries))
        })
    }

    /// Returns a test for the statements in the causal past of `tips`; `None` if a tip is unknown.
    pub(crate) fn past_of(&self, tips: &[StatementId]) -> Option<impl Fn(StatementId) -> bool> {
        let past = self.cited(tips).ok()?;
        Some(move |id| self.graph.position(id).is_some_and(|at| past.contains(at)))
    }
}
