//! Plans the charter statements that set a retention policy, erase the history of documents, or keep the pruning done
//! by a former keeper valid. Planning only reads the store: the statements take effect once they are signed and
//! submitted.
//!
//! An erasure lists its changes in a *frontier*: each actor's last change (its *tip*) in each document. The frontier is
//! a chain of statements, its *parts*, that precedes the erasure. A *draft* is an unsigned statement, and a change is
//! *shown* unless it is in quarantine.

use std::collections::BTreeSet;

use super::frontier::walk_documents;
use super::{Plan, PlanError, Planner};
use crate::charter::{
    AcceptBaseline, Accepted, Charter, Drafts, Erasure, IssuerBaseline, RetentionPolicy, Role, StatementBody,
    VerifiedStatement, covers,
};
use crate::document::repeated_by;
use crate::exchange::Signed;
use crate::history::Stream;
use crate::history::{Frontier, ItemKey, Source};
use crate::id::{Actor, AuthorKey, ChangeHash, DocumentName};
use crate::retention::Header;
use crate::retention::{check_rewrite, original_entry};
use crate::store::StoreError;
use crate::store::retention::{Kind, name_in};
use crate::view::BuiltView;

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
        }) && matches!(&last.body, StatementBody::Erasure(erasure) if Some(erasure.frontier) == previous)
    }
}

impl Planner<'_> {
    fn installed(&self) -> Result<Option<Signed<Header>>, StoreError> {
        Signed::installed(self.store, self.charter.space(), self.index)
    }

    /// The statement that keeps this node's baseline valid, if its signer is a keeper that `may_lose_role`.
    pub(super) fn acceptance(
        &self,
        may_lose_role: impl Fn(AuthorKey) -> bool,
    ) -> Result<Option<StatementBody>, StoreError> {
        let is_needed = |header: &Signed<Header>| {
            self.charter.keepers().contains(&header.author()) && may_lose_role(header.author())
        };
        Ok(self
            .installed()?
            .filter(is_needed)
            .map(|header| StatementBody::AcceptBaseline(AcceptBaseline { baseline: header.digest() })))
    }

    /// The frontier entry that makes other nodes wait for this node's baseline, if that is still valid in `after`.
    pub(super) fn baseline_marker(&self, after: &Charter) -> Result<Option<Accepted>, StoreError> {
        let stands = |header: &Signed<Header>| {
            after.keepers().contains(&header.author())
                || after.accepts_baseline(header.digest(), header.author())
        };
        let Some(header) = self.installed()?.filter(stands) else { return Ok(None) };
        let ledger = header.read_ledger(self.store, self.index)?;
        Ok(ledger
            .map(|ledger| Accepted::issuer_baseline(IssuerBaseline::new(header.author(), ledger.changes()))))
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
        let may_keep = |key| {
            covers(&self.charter.rights_of(key), Role::Writer, None) && !self.charter.is_offline_key(key)
        };
        let unjoined = self.charter.unjoined_keepers();
        if let Some(key) = policy.keepers().iter().find(|key| !may_keep(**key) && !unjoined.contains(key)) {
            return Err(PlanError::NotKeeper(*key));
        }
        if self.charter.retention_policy().cloned().unwrap_or_default() == policy {
            return Ok(Plan::default());
        }
        let mut drafts = self.drafts();
        self.acceptance(|signer| !policy.keepers().contains(&signer))?.map(|accepted| drafts.push(accepted));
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

    /// Plans the erasure of every change to some documents that this store holds. `node` is the key of the node that
    /// owns the store. The plan must be submitted there, because that node writes the present values again.
    ///
    /// # Errors
    /// [`PlanError::NotAdmin`], [`PlanError::NothingToErase`], [`PlanError::NotWritable`], [`PlanError::TooLarge`], or an
    /// error of the store.
    pub fn erase(&self, erased: &Erased, node: AuthorKey) -> Result<Plan, PlanError> {
        if !self.charter.is_admin(self.issuer) {
            return Err(PlanError::NotAdmin);
        }
        let mut plan = Plan::default();
        let mut entries = Vec::new();
        let mut names = Vec::new();
        let rows = match erased {
            Erased::Document(name) => self.index.document_rows(name),
            Erased::Prefix(prefix) => self.index.document(prefix),
        };
        walk_documents(self.store, &rows, |name, _| {
            names.push(name.clone());
            Ok(())
        })?;
        for name in &names {
            let source = Source { store: self.store, space: self.index, name };
            plan.changes += source.record()?.map_or(0, |record| record.changes);
            let tips = self.erased_tips(source, node)?;
            entries.extend(tips.iter().map(|(actor, tip)| Accepted::new(name, *actor, tip.seq, tip.hash)));
            entries.extend(tips.is_empty().then(|| entry_without_changes(name)));
            // A backup, or a member that is away, may still hold the originals of the edits that were written again.
            entries.extend(repeated(source, &tips)?.into_iter().map(|change| original_entry(name, change)));
        }
        // A document without rows may survive in overdue edits, and in the unused pages of a store file.
        let installed = self.installed()?;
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
        entries.extend(absent.iter().map(entry_without_changes));
        let mut drafts = self.drafts();
        let frontier = drafts.frontier(entries).ok_or(PlanError::NothingToErase)?;
        // The height increases with each baseline. It is recorded because the frontier omits what was already pruned.
        let height = installed.map_or(0, |header| header.height);
        drafts.push(StatementBody::Erasure(Erasure { frontier, height, writer: node }));
        plan.documents = names.len() as u64;
        names.extend(absent);
        Ok(Plan { drafts: drafts.finish(), erased: names, ..plan })
    }

    /// The tips that an erasure lists for a document. Checks that `node` can write its value as one change.
    fn erased_tips(&self, source: Source<'_>, node: AuthorKey) -> Result<Frontier, PlanError> {
        let name = source.name;
        let mut tips = source.frontier()?;
        if source.record()?.is_none_or(|record| record.deleted) {
            return Ok(tips);
        }
        if !self.charter.may_write(node, name) {
            return Err(PlanError::NotWritable(name.clone()));
        }
        let unreadable = || StoreError::Corrupt(format!("document {name:?} cannot be built"));
        let shown = source.shown_frontier()?;
        let document = BuiltView::valid_part(source, shown.clone())?.ok_or_else(unreadable)?;
        check_rewrite(document.read(None, None).map_err(|_| unreadable())?, self.time)
            .map_err(|_| PlanError::TooLarge(name.clone()))?;
        // Changes are validated after they are stored. One that cannot be applied is not part of the new value, so
        // listing it would drop its edit silently on the nodes that can still apply it.
        let valid = document.tips();
        for (actor, _) in shown.iter().filter(|(actor, tip)| valid.get(actor) != Some(tip)) {
            tips.remove(actor);
            tips.extend(valid.get(actor).map(|tip| (*actor, *tip)));
        }
        Ok(tips)
    }
}

/// The changes that a document's shown changes up to `tips` wrote again, and their undos. The edit of a later one is not
/// in the new value, and must become overdue.
fn repeated(source: Source<'_>, tips: &Frontier) -> Result<Vec<ChangeHash>, StoreError> {
    let mut stream = Stream::new(source, &source.pruned()?, &source.shown_frontier()?)?;
    let mut found = Vec::new();
    while let Some(group) = stream.next_group()? {
        let chunks = group.iter().map(|change| &change.chunk);
        found.extend(
            chunks
                .filter(|it| tips.get(&it.actor).is_some_and(|tip| it.seq <= tip.seq))
                .flat_map(repeated_by),
        );
    }
    Ok(found)
}

/// An entry that names a document and matches none of its changes.
fn entry_without_changes(name: &DocumentName) -> Accepted {
    // The sequence number is 1 because entries with 0 encode unrelated records, such as dismissed warnings.
    Accepted::new(name, Actor([0; 16]), 1, ChangeHash([0; 32]))
}
