//! Plans the charter statements that set a retention policy, erase the history of documents, or keep the pruning done
//! by a former keeper valid. Planning only reads the store: the statements take effect once they are signed and
//! submitted.
//!
//! An erasure lists its changes in a chain of frontier parts that precedes it.

mod rewrites;

use std::collections::{BTreeMap, BTreeSet};

use super::frontier::walk_documents;
use super::{Plan, PlanError, Planner};
use crate::base::feature::Release;
use crate::base::id::{Actor, AuthorKey, DocumentName};
use crate::charter::ephemeral::EphemeralSecrets;
use crate::charter::{
    AcceptBaseline, Accepted, Charter, Drafts, ErasureRequest, IssuerBaseline, RetentionPolicy, Role,
    StatementBody, VerifiedStatement, covers,
};
use crate::document::{EditError, Pointer};
use crate::history::{ItemKey, Source};
use crate::protocol::sync::Signed;
use crate::store::retention::{DormantRecord, Kind, name_in};
use crate::store::tables::{delta_key, walk_prefix};
use crate::store::{StoreError, Table};
use crate::view::retention::Header;

/// The change that a document needs before its erasure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settling {
    /// The document. Its conflicts are resolved as they are shown.
    pub document: DocumentName,
    /// The values that are written afresh. That hides concurrent edits of them, so every writer must have answered.
    pub afresh: Vec<Pointer>,
}

/// The documents whose history is erased.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Erased {
    /// One document.
    Document(DocumentName),
    /// Every document whose name starts with this text.
    Prefix(String),
}

impl Erased {
    /// Returns true if `statements` are one erasure with its whole frontier, and erase only these documents. A frontier
    /// has only hashes of names, so the node that planned it must supply the `names`.
    #[must_use]
    pub fn permits(&self, statements: &[VerifiedStatement], names: &[DocumentName]) -> bool {
        let is_asked = |name: &&DocumentName| match self {
            Self::Document(asked) => *name == asked,
            Self::Prefix(prefix) => name.as_str().starts_with(prefix),
        };
        let asked = BTreeSet::from_iter(
            names.iter().filter(is_asked).map(|name| ItemKey::range_of(name).0.document()),
        );
        let Some((last, parts)) = statements.split_last() else { return false };
        let mut previous = None;
        parts.iter().all(|statement| {
            matches!(&statement.body, StatementBody::Frontier(part)
                if part.previous == previous.replace(statement.id())
                    && part.entries.iter().all(|entry| asked.contains(&entry.item.document())))
        }) && match &last.body {
            StatementBody::ErasureRequest(request) => Some(request.frontier) == previous,
            StatementBody::Erasure(erasure) => Some(erasure.frontier) == previous,
            _ => false,
        }
    }
}

impl Planner<'_> {
    fn installed(&self) -> Result<Option<Signed<Header>>, StoreError> {
        Signed::installed(self.store, self.charter.space(), self.index)
    }

    /// The statement that keeps this node's baseline valid, if its signer is a keeper that `may_lose_role`.
    pub(super) fn acceptance(
        &self,
        may_lose_role: impl Fn(&Signed<Header>) -> bool,
    ) -> Result<Option<StatementBody>, StoreError> {
        let is_needed = |header: &Signed<Header>| header.is_by_keeper(&self.charter) && may_lose_role(header);
        Ok(self
            .installed()?
            .filter(is_needed)
            .map(|header| StatementBody::AcceptBaseline(AcceptBaseline { baseline: header.digest() })))
    }

    /// The frontier entry that makes other nodes wait for this node's baseline, if that is still valid in `after`.
    pub(super) fn baseline_marker(&self, after: &Charter) -> Result<Option<Accepted>, StoreError> {
        let Some(header) = self.installed()?.filter(|header| header.stands(after)) else { return Ok(None) };
        let ledger = header.read_ledger(self.store, self.index)?;
        Ok(ledger
            .map(|ledger| Accepted::issuer_baseline(IssuerBaseline::new(header.author(), ledger.changes()))))
    }

    /// Returns true for a node that may write the whole space.
    fn may_keep(&self, key: AuthorKey) -> bool {
        covers(&self.charter.rights_of(key), Role::Writer, None) && !self.charter.is_offline_key(key)
    }

    pub(super) fn drafts(&self) -> Drafts {
        Drafts::new(self.charter.space(), self.issuer, self.charter.tips_for(self.issuer), self.time)
    }

    /// Plans a retention policy. The default policy stops pruning. The plan is empty if the policy is in force.
    ///
    /// # Errors
    /// [`PlanError::NotAdmin`], [`PlanError::NotKeeper`], or an error of the store.
    pub fn retention(&self, policy: RetentionPolicy) -> Result<Plan, PlanError> {
        if !self.charter.is_admin(self.issuer) {
            return Err(PlanError::NotAdmin);
        }
        if policy.period().is_none() && !policy.keepers().is_empty() {
            self.check_erasure()?;
        }
        let unjoined = self.charter.unjoined_keepers();
        if let Some(key) =
            policy.keepers().iter().find(|key| !self.may_keep(**key) && !unjoined.contains(key))
        {
            return Err(PlanError::NotKeeper(*key));
        }
        if self.charter.retention_policy().cloned().unwrap_or_default() == policy {
            return Ok(Plan::default());
        }
        let mut drafts = self.drafts();
        let is_withdrawn =
            |header: &Signed<Header>| !header.is_lasting() && !policy.keepers().contains(&header.author());
        self.acceptance(is_withdrawn)?.map(|accepted| drafts.push(accepted));
        drafts.push(StatementBody::Retention(policy));
        Ok(Plan { drafts: drafts.finish(), ..Plan::default() })
    }

    /// Plans the statement that makes a former keeper's baseline valid again. See
    /// [`RetentionStatus::invalid_prune`](crate::replica::RetentionStatus::invalid_prune).
    ///
    /// # Errors
    /// [`PlanError::NotAdmin`].
    pub fn accept_baseline(&self, baseline: [u8; 32]) -> Result<Plan, PlanError> {
        if !self.charter.is_admin(self.issuer) {
            return Err(PlanError::NotAdmin);
        }
        let mut drafts = self.drafts();
        drafts.push(StatementBody::AcceptBaseline(AcceptBaseline { baseline }));
        Ok(Plan { drafts: drafts.finish(), ..Plan::default() })
    }

    /// The documents that this store has, and those that may survive only in overdue edits or in unused pages of the file.
    fn erased_names(
        &self,
        erased: &Erased,
    ) -> Result<(Vec<DocumentName>, BTreeSet<DocumentName>), StoreError> {
        let mut names = Vec::new();
        let rows = match erased {
            Erased::Document(name) => self.index.document_rows(name),
            Erased::Prefix(prefix) => self.index.document(prefix),
        };
        walk_documents(self.store, &rows, |name, _| {
            names.push(name.clone());
            Ok(())
        })?;
        let mut absent = BTreeSet::new();
        match erased {
            Erased::Document(name) => {
                absent.extend(self.charter.has_retention_formats().then(|| name.clone()))
            }
            Erased::Prefix(prefix) => Kind::Overdue.each(self.store, self.index, |key, _| {
                absent.extend(name_in(key).filter(|name| name.as_str().starts_with(prefix)));
                Ok(())
            })?,
        }
        absent.retain(|name| names.binary_search(name).is_err());
        Ok((names, absent))
    }

    /// Finds the documents that `node`, which owns the store, must settle before they can be erased.
    ///
    /// # Errors
    /// [`PlanError::NotAdmin`], [`PlanError::NotWritable`], [`PlanError::TooLarge`], or an error of the store.
    pub fn settling(&self, erased: &Erased, node: AuthorKey) -> Result<Vec<Settling>, PlanError> {
        self.check_erasure()?;
        let mut found = Vec::new();
        for document in self.erased_names(erased)?.0 {
            let source = Source { store: self.store, space: self.index, name: &document };
            let (shown, pruned) = (source.shown_frontier()?, source.pruned()?);
            // One actor alone makes no conflict.
            if (shown.len() < 2 && pruned.is_empty()) || source.record()?.is_none_or(|record| record.deleted)
            {
                continue;
            }
            let base = source.base()?.map(|base| base.snapshot);
            let afresh =
                match source.replay_on(base.as_ref(), [&pruned, &shown], &[])?.snapshot.plan_settling() {
                    Ok(Some(afresh)) => afresh,
                    Err(EditError::TooLarge) => return Err(PlanError::TooLarge(document)),
                    // The keeper reports a document that it cannot erase.
                    Ok(None) | Err(_) => continue,
                };
            if !self.charter.may_write(node, &document) {
                return Err(PlanError::NotWritable(document));
            }
            found.push(Settling { document, afresh });
        }
        Ok(found)
    }

    fn check_erasure(&self) -> Result<(), PlanError> {
        if !self.charter.is_admin(self.issuer) {
            return Err(PlanError::NotAdmin);
        }
        if self.charter.release_min() > Release::PREVIOUS { Ok(()) } else { Err(PlanError::BelowLevel) }
    }

    /// Chooses the keeper for an erasure: the first current one that has not `departed`, or else the first of the
    /// `candidates` that is a permanent host and may write the whole space.
    ///
    /// # Errors
    /// [`PlanError::NoKeeper`], also if all keepers of the policy have departed: only a new policy replaces those.
    pub fn erasing_keeper(
        &self,
        departed: &[AuthorKey],
        candidates: &[AuthorKey],
    ) -> Result<AuthorKey, PlanError> {
        let ephemeral = EphemeralSecrets::of(&self.charter);
        let may_appoint = self.charter.named_keepers().is_empty();
        let is_fit = |key: &AuthorKey| {
            may_appoint && self.may_keep(*key) && ephemeral.terms(&self.charter, *key).is_none()
        };
        let mut keepers = self.charter.keepers().into_iter().chain(candidates.iter().copied().filter(is_fit));
        keepers.find(|keeper| !departed.contains(keeper)).ok_or(PlanError::NoKeeper)
    }

    /// Plans the request to erase the history of some documents. `node` owns the store, and `keeper` carries the request
    /// out unless the policy has a keeper.
    ///
    /// # Errors
    /// [`PlanError::NotAdmin`], [`PlanError::BelowLevel`], [`PlanError::NotKeeper`], [`PlanError::NothingToErase`], or an
    /// error of the store.
    pub fn erase(&self, erased: &Erased, node: AuthorKey, keeper: AuthorKey) -> Result<Plan, PlanError> {
        self.check_erasure()?;
        if !self.may_keep(keeper) {
            return Err(PlanError::NotKeeper(keeper));
        }
        let (mut names, absent) = self.erased_names(erased)?;
        let mut plan = Plan { documents: names.len() as u64, ..Plan::default() };
        let mut entries = Vec::from_iter(absent.iter().map(entry_without_changes));
        for name in &names {
            let source = Source { store: self.store, space: self.index, name };
            plan.changes += source.record()?.map_or(0, |record| record.changes);
            let listed = unpruned_tips(source)?;
            entries.extend(listed.is_empty().then(|| entry_without_changes(name)));
            entries.extend(listed);
        }
        let mut drafts = self.drafts();
        let frontier = drafts.frontier(entries).ok_or(PlanError::NothingToErase)?;
        drafts.push(StatementBody::ErasureRequest(ErasureRequest { frontier, node, keeper }));
        names.extend(absent);
        Ok(Plan { drafts: drafts.finish(), erased: names, ..plan })
    }
}

/// The last change of each actor that has any which no baseline lists. The point of a fork counts as a hidden change.
fn unpruned_tips(source: Source<'_>) -> Result<Vec<Accepted>, StoreError> {
    let frontier = source.frontier()?;
    let shown = source.shown(&frontier)?;
    let dormant = DormantRecord::of(source.store, source.space, source.name)?;
    let pruned = dormant.map_or_else(|| source.pruned(), |dormant| Ok(dormant.tips))?;
    let last_shown = |actor: &Actor| shown.get(actor).map_or(0, |tip| tip.seq);
    let mut entries = BTreeMap::new();
    for (actor, tip) in frontier.iter().filter(|(actor, tip)| pruned.get(actor) != Some(tip)) {
        let entry = match shown.get(actor) == Some(tip) {
            true => Accepted::new(source.name, *actor, tip.seq, tip.hash),
            false => Accepted::hidden(source.name, *actor, last_shown(actor), tip.seq),
        };
        entries.insert(*actor, entry);
    }
    walk_prefix(source.store, Table::Forks, &source.space.document_rows(source.name), |key, _| {
        if let Some((actor, cut)) = delta_key(key) {
            let last = frontier.get(&actor).map_or(cut, |tip| tip.seq.max(cut));
            entries.insert(
                actor,
                Accepted::hidden(source.name, actor, last_shown(&actor).min(cut.saturating_sub(1)), last),
            );
        }
        Ok(())
    })?;
    Ok(entries.into_values().collect())
}

/// An entry that names a document and matches none of its changes.
fn entry_without_changes(name: &DocumentName) -> Accepted {
    // The sequence number is 1 because entries with 0 encode unrelated records, such as dismissed warnings.
    Accepted::hidden(name, Actor([0; 16]), 0, 1)
}
