//! The state machine for pruning: it fetches or makes a baseline, checks it, installs it and collects the
//! garbage. A space does one kind of work at a time, and one page of it per step.
//!
//! A keeper must merge a rival with the installed baseline.
//!
//! ```text
//! a peer's header ──► Open ◄──► Fetch
//!                      │ ╰─► a rival ──► Prune (a keeper)
//!                      ▼                  │
//!                    Check ◄──────────────╯
//!                      ▼
//!                   Install ──► Collect ◄── Erase
//! ```
//!
//! The commit that starts an installation stores the header, so the new ledger applies from then on. After a kill the
//! installation starts over, and skips the documents that are done. All other work is repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::job::{Job, JobResult, Output, Read};
use super::{Progress, Retention};
use crate::base::id::{AuthorKey, StatementId};
use crate::charter::Charter;
use crate::document::Unscrubbed;
use crate::protocol::sync::Signed;
use crate::protocol::sync::retention::{BaselineId, LISTED_MAX, OFFERED_MAX, PROCESSED_MAX};
use crate::replica::state::step::Step;
use crate::store::retention::BlobId;
use crate::store::tables::SpaceIndex;
use crate::store::{StoreError, StoreRead, Table};
use crate::view::retention::{
    Baseline, Blobs, Check, Checked, Deleted, DocumentKey, Garbage, Header, Ledger, Manifest, Names,
    NewShares, Page, Prune, Rules,
};

/// A baseline whose blobs are all stored.
#[derive(Clone)]
pub(super) struct Candidate {
    pub(super) header: Signed<Header>,
    pub(super) baseline: Baseline,
}

/// A prune in progress.
pub(super) struct Pruning {
    pub(super) prune: Arc<Prune>,
    pub(super) header: Header,
    pub(super) ledger: Ledger,
    pub(super) manifest: Manifest,
    pub(super) shares: NewShares,
    pub(super) unfinished: BTreeMap<DocumentKey, Unscrubbed>,
    pub(super) is_retry: bool,
    pub(super) unwritten: Unwritten,
}

impl Pruning {
    pub(super) fn start(prune: Prune, header: Header, is_retry: bool) -> Stage {
        Stage::Prune(Box::new(Self {
            ledger: (*prune.required).clone(),
            prune: Arc::new(prune),
            header,
            manifest: Manifest::new(),
            shares: NewShares::default(),
            unfinished: BTreeMap::new(),
            is_retry,
            unwritten: Unwritten::default(),
        }))
    }
}

/// The new blobs of a prune that are not stored yet. Their keys are hashes: written as they come, they would leave the
/// store's pages a third empty, and each checkpoint would copy nearly all of those pages.
#[derive(Default)]
pub(super) struct Unwritten {
    blobs: Blobs,
    bytes: usize,
    /// The prune waits until all are written.
    pub(super) is_flushing: bool,
}

impl Unwritten {
    const BYTES_MAX: usize = 16 << 20;
    /// A step writes no further blob once it has written this much.
    const STEP_BYTES: usize = 256 << 10;

    pub(super) fn add(&mut self, blobs: Blobs, is_last: bool) {
        self.bytes += blobs.values().map(Vec::len).sum::<usize>();
        self.blobs.extend(blobs);
        self.is_flushing = is_last || self.bytes >= Self::BYTES_MAX;
    }

    /// Writes the next blobs in key order, if a flush has begun.
    pub(super) fn write(&mut self, step: &mut Step<'_>, index: SpaceIndex) {
        let mut written = 0;
        while self.is_flushing && written < Self::STEP_BYTES {
            let Some((id, bytes)) = self.blobs.pop_first() else { return *self = Self::default() };
            written += bytes.len();
            step.transaction.put_bytes(Table::Meta, id.key(index), bytes);
        }
    }
}

#[derive(Default)]
pub(super) enum Stage {
    #[default]
    Idle,
    Open(Signed<Header>),
    Fetch(Signed<Header>, BTreeSet<BlobId>),
    /// If this node made the baseline, the prune is kept for one more attempt. The flag is true during that attempt.
    Check(Candidate, Checked, Option<(Arc<Prune>, bool)>),
    Prune(Box<Pruning>),
    /// Installs the baseline, or only drops the dormant documents if the rules say [`Deleted::DropUnused`].
    Install(Arc<Rules>),
    Erase(BTreeSet<StatementId>),
    /// Removes unused rows. These erasures are complete afterwards.
    Collect(BTreeSet<StatementId>, Option<Garbage>),
}

#[derive(Default)]
pub(super) struct Work {
    pub(super) stage: Stage,
    pub(super) page: Page,
    /// The job that is running.
    pub(super) job: Option<u64>,
    pub(super) output: Option<Result<Output, StoreError>>,
}

impl From<Stage> for Work {
    fn from(stage: Stage) -> Self {
        Self { stage, ..Self::default() }
    }
}

impl Work {
    /// The baseline that is being fetched, and some of its missing blobs.
    pub(super) fn missing(&self) -> Option<(BaselineId, Vec<BlobId>)> {
        let Stage::Fetch(header, missing) = &self.stage else { return None };
        Some((header.id(), missing.iter().copied().take(LISTED_MAX).collect()))
    }

    /// The prune that this node is making or checking.
    pub(super) fn own_prune(&self) -> Option<&Prune> {
        match &self.stage {
            Stage::Prune(pruning) => Some(&pruning.prune),
            Stage::Check(_, _, Some((prune, _))) => Some(prune),
            _ => None,
        }
    }

    /// Returns true if the next step can continue.
    pub(super) fn is_ready(&self) -> bool {
        !matches!(self.stage, Stage::Idle | Stage::Fetch(..)) && self.job.is_none()
    }
}

impl Retention {
    pub(super) fn is_installed(&self, header: &Signed<Header>) -> bool {
        self.installed.as_ref().is_some_and(|installed| installed.id() == header.id())
    }

    pub(super) fn ignore(&mut self, id: BaselineId) {
        self.ignored.push_front(id);
        self.ignored.truncate(PROCESSED_MAX);
        self.schedule.wake();
    }

    /// Starts on a baseline that a peer offers, unless this node is busy. It is offered again in the next session.
    pub(super) fn on_header(
        &mut self,
        charter: &Charter,
        peer: AuthorKey,
        header: Signed<Header>,
        quota: Option<u64>,
    ) {
        let id = header.id();
        if self.is_installed(&header) || self.summary().processed.contains(&id) {
            return;
        }
        if !header.stands(charter) {
            self.on_invalid_prune(charter, header.author(), (&header).into());
            return self.ignore(id);
        } else if charter.past_of(&header.tips).is_none() {
            return self.ignore(id);
        }
        // A lower baseline is nearly always an old one. It is a rival only if the peer keeps it after seeing this node's.
        let theirs = self.links.get(&peer).and_then(|link| link.summary.as_ref());
        let has_seen =
            |own: &Signed<Header>| theirs.is_some_and(|theirs| theirs.processed.contains(&own.id()));
        if header.height < self.height() && !self.installed.as_ref().is_some_and(has_seen) {
            return;
        }
        let may_interrupt = match &self.work.stage {
            Stage::Idle => true,
            Stage::Fetch(other, _) => other.height < header.height,
            // Finishing would only make a rival.
            Stage::Prune(pruning) => pruning.header.height <= header.height && pruning.prune.rival.is_none(),
            _ => false,
        };
        if may_interrupt && self.is_over(quota) {
            // The new baseline may fit once the blobs of the old one are removed.
            self.work = Stage::Collect(BTreeSet::new(), None).into();
            self.schedule.missed_header = true;
        } else if may_interrupt {
            self.work = Stage::Open(header).into();
        } else {
            self.schedule.missed_header = true;
        }
    }

    /// Stores the blobs that a peer sent. Returns true if it should be asked for more.
    pub(super) fn on_blobs(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        peer: AuthorKey,
        blobs: Vec<(BlobId, Vec<u8>)>,
    ) -> bool {
        let Stage::Fetch(header, missing) = &mut self.work.stage else { return false };
        if blobs.is_empty() {
            // The peer has moved on to another baseline, or has erased a base that this node does not know to be void.
            let offered = self.links.get_mut(&peer).and_then(|link| link.summary.as_mut());
            offered.into_iter().for_each(|summary| summary.offered.retain(|id| *id != header.id()));
            self.schedule.wake();
            if !self.links.values().any(|link| link.offers(header.id())) {
                self.incomplete = Some(header.id());
                // No peer has the bases that a cancelled erasure took, so the members need a baseline without them.
                self.schedule.needs_repair |= self.keeper.is_some()
                    && self.installed.as_ref().is_some_and(|installed| installed.id() == header.id())
                    && self.terms.cancelled.ids().next().is_some();
            }
        }
        let before = missing.len();
        for (id, bytes) in blobs.into_iter().filter(|(id, _)| missing.remove(id)) {
            self.fetched += bytes.len() as u64;
            step.transaction.put_bytes(Table::Meta, id.key(index), bytes);
        }
        // The peer is asked again only if it sent a missing blob and others remain.
        let has_more = (1..before).contains(&missing.len());
        if missing.is_empty() {
            self.work = Stage::Open(header.clone()).into();
        }
        has_more
    }

    /// The share of the quota that a download of a baseline uses. It counts at half, and apart from the documents that
    /// it replaces, so that a full space can still be pruned.
    pub(crate) fn quota_bytes(&self) -> u64 {
        if matches!(self.work.stage, Stage::Fetch(..)) { self.fetched / 2 } else { 0 }
    }

    /// Returns true if the download must stop.
    pub(super) fn is_over(&self, quota: Option<u64>) -> bool {
        quota.is_some_and(|quota| self.quota_bytes() >= quota)
    }

    pub(crate) fn on_job(&mut self, result: JobResult) {
        if self.work.job.take_if(|id| *id == result.id).is_some() {
            self.work.output = Some(result.output);
        }
    }

    /// Keeps a baseline that cannot be ordered with the installed one, for a keeper to merge. One per signer is enough.
    pub(super) fn add_rival(&mut self, rival: Candidate) {
        let replaced = self.rivals.iter().position(|other| other.header.author() == rival.header.author());
        // The installed baseline counts towards `OFFERED_MAX` too. At the limit, the oldest rival is dropped.
        if let Some(at) = replaced.or((self.rivals.len() + 1 == OFFERED_MAX).then_some(0)) {
            let old = self.rivals.remove(at);
            self.ignore(old.header.id());
        }
        self.rivals.push(rival);
    }

    /// The job for the current page; `None` if the stage has no reading to do.
    pub(super) fn next_job(&self, charter: &Charter, index: SpaceIndex, id: u64) -> Option<Job> {
        let page = self.work.page.clone();
        let read: Arc<Read> = match &self.work.stage {
            Stage::Open(header) => {
                let open = self.opening(charter, header);
                Arc::new(move |store| open.read(store, index))
            }
            Stage::Check(Candidate { baseline, .. }, ..) => {
                let (erasures, cancelled) = (self.terms.erasures.clone(), self.terms.cancelled.clone());
                let installed = self.ledger.clone().unwrap_or_default();
                let check = Check { baseline: baseline.clone(), installed, erasures, cancelled };
                Arc::new(move |store| {
                    check.page(store, index, &page).map(|(checked, next)| Output::Checked(checked, next))
                })
            }
            Stage::Prune(pruning) if pruning.unwritten.is_flushing => return None,
            Stage::Prune(pruning) => {
                let prune = pruning.prune.clone();
                Arc::new(move |store| {
                    prune.page(store, index, &page).map(|(results, next)| Output::Prune(results, next))
                })
            }
            Stage::Install(rules) => {
                let rules = rules.clone();
                Arc::new(move |store| plan_page(&rules, (store, index), &page))
            }
            Stage::Collect(_, None) => {
                let rivals =
                    self.rivals.iter().flat_map(|rival| rival.baseline.manifest.values().flatten().copied());
                let headers = self.installed.iter().chain(self.rivals.iter().map(|rival| &rival.header));
                let used = BTreeSet::from_iter(headers.flat_map(|header| header.pages()).chain(rivals));
                Arc::new(move |store| Garbage::find(store, index, used.clone()).map(Output::Garbage))
            }
            Stage::Idle | Stage::Fetch(..) | Stage::Erase(_) | Stage::Collect(_, Some(_)) => return None,
        };
        Some(Job { space: charter.space(), id, read })
    }

    pub(super) fn erasures_unseen_by(
        &self,
        charter: &Charter,
        header: &Signed<Header>,
    ) -> BTreeSet<StatementId> {
        let cites = charter.past_of(&header.tips);
        self.terms.erasures.ids().filter(|id| cites.as_ref().is_none_or(|cites| !cites(*id))).collect()
    }

    fn opening(&self, charter: &Charter, header: &Signed<Header>) -> Opening {
        let installed = self
            .installed
            .as_ref()
            .filter(|_| !self.is_installed(header) && !self.is_withdrawn_by(charter, header));
        // A cancelled erasure may have taken a base from every member. Only a keeper's next baseline replaces this one.
        let is_given_up = self.incomplete == Some(header.id())
            && self.keeper.is_some()
            && header.context != self.terms.context;
        let is_concurrent = installed.is_some_and(|old| {
            old.context != header.context
                && charter.past_of(&header.tips).is_some_and(|cites| !old.tips.iter().all(|id| cites(*id)))
        });
        Opening {
            is_concurrent,
            given_up: is_given_up.then(|| self.terms.cancelled.clone()),
            header: header.clone(),
            installed: installed
                .zip(self.ledger.clone())
                .map(|(old, ledger)| (ledger, (old.height, old.id()))),
            unseen: self.erasures_unseen_by(charter, header),
            erasures: self.terms.erasures.clone(),
            skips_missing_bases: self.is_installed(header) && self.progress == Progress::Unfinished,
        }
    }

    /// Returns true if `header` replaces the installed baseline whatever its ledger, because the installed one's signer
    /// no longer counts and this signer knew that.
    pub(super) fn is_withdrawn_by(&self, charter: &Charter, header: &Signed<Header>) -> bool {
        header.context == self.terms.context
            && self.installed.as_ref().is_some_and(|old| !old.stands(charter))
    }
}

/// The inputs for reading a baseline.
struct Opening {
    header: Signed<Header>,
    /// The ledger and the rank of the baseline that it must supersede.
    installed: Option<(Arc<Ledger>, (u64, BaselineId))>,
    /// True if its signer had not seen the keepers or erasures for which that baseline was signed.
    is_concurrent: bool,
    erasures: Arc<crate::view::retention::Erasures>,
    /// The erasures that its signer had not seen. The bases of their documents are void.
    unseen: BTreeSet<StatementId>,
    /// The cancelled erasures, if their documents do without the bases that are missing.
    given_up: Option<Arc<crate::view::retention::Erasures>>,
    /// Set to resume an installation, which must not depend on a peer.
    skips_missing_bases: bool,
}

impl Opening {
    fn read(&self, store: &dyn StoreRead, index: SpaceIndex) -> Result<Output, StoreError> {
        let header = &self.header;
        let missing = |ids: &mut dyn Iterator<Item = BlobId>| {
            let found = ids.map(|id| Ok(id.read(store, index)?.is_none().then_some(id)));
            found.filter_map(Result::transpose).collect::<Result<Vec<_>, StoreError>>()
        };
        let pages = missing(&mut header.pages())?;
        if !pages.is_empty() {
            return Ok(Output::Missing(pages));
        }
        let Some((ledger, mut manifest)) =
            header.read_ledger(store, index)?.zip(header.read_manifest(store, index)?)
        else {
            return Ok(Output::Ignored);
        };
        let includes = self.installed.as_ref().is_none_or(|(old, _)| ledger.includes(old));
        // A baseline that prunes less is outdated. Between equal ledgers, the greater height and then ID wins.
        if self.installed.as_ref().is_some_and(|(old, rank)| {
            old.includes(&ledger) && (!includes || *rank > (header.height, header.id()))
        }) {
            return Ok(Output::Ignored);
        }
        // One that prunes more is then a rival too: only a merge tells the members that the heights are not comparable.
        let is_rival =
            self.is_concurrent && self.installed.as_ref().is_some_and(|(old, _)| !old.includes(&ledger));
        manifest.retain(|name, _| self.erasures.last(name).is_none_or(|id| !self.unseen.contains(&id)));
        if let Some(cancelled) = &self.given_up {
            let is_missing = |id: &BlobId| matches!(id.read(store, index), Ok(None));
            manifest.retain(|name, parts| cancelled.last(name).is_none() || !parts.iter().any(is_missing));
        }
        let bases = missing(&mut manifest.values().flatten().copied())?;
        let baseline = Baseline { ledger: Arc::new(ledger), manifest: Arc::new(manifest) };
        Ok(match bases.is_empty() {
            true => Output::Opened(baseline, includes && !is_rival),
            false if self.skips_missing_bases => Output::Damaged(baseline),
            false => Output::Missing(bases),
        })
    }
}

fn plan_page(
    rules: &Rules,
    (store, index): (&dyn StoreRead, SpaceIndex),
    page: &Page,
) -> Result<Output, StoreError> {
    let names = if rules.deleted == Deleted::DropUnused {
        Names::Dormant
    } else {
        Names::All(&rules.baseline.manifest)
    };
    let mut plans = Vec::new();
    let next = page.next((store, index), names, |source| {
        let Some(plan) = rules.install(source).transpose() else { return Ok(0) };
        let writes = match &plan {
            Ok(plan) => plan.writes(),
            // A damaged document is reported and blocks no other.
            Err(StoreError::Corrupt(_)) => 1,
            Err(error) => return Err(error.clone()),
        };
        plans.push((source.name.clone(), plan));
        Ok(writes)
    })?;
    Ok(Output::Planned(plans, next))
}
