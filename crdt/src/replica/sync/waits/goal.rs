//! The data that one wait must get confirmed, kept up to date while pruning or erasure makes edits overdue.

use std::collections::{BTreeMap, BTreeSet};

use super::difference::Direction;
use super::parts::Part;
use super::scope::Scope;
use crate::base::id::{AuthorKey, ChangeHash, DocumentName};
use crate::history::Source;
use crate::protocol::sync::DocumentHeads;
use crate::protocol::sync::versions::DocumentSet;
use crate::replica::documents::cache::Documents;
use crate::replica::interface::refusal::Refusal;
use crate::replica::interface::request::{OwnWrites, Subject};
use crate::replica::retention::{Fate, OverdueEvents};
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::store::StoreError;

/// A [`Subject`] with this node's state.
pub(super) enum Goal {
    Space(Direction, Scope),
    Documents(BTreeMap<DocumentName, Version>),
    Versions(DocumentSet),
    Statements(BTreeSet<AuthorKey>),
}

pub(super) struct Version {
    heads: Vec<ChangeHash>,
    scope: Scope,
}

impl Goal {
    /// The goal of a node that stops or leaves.
    pub(super) const HANDOVER: Self = Self::Space(Direction::Deliver, Scope::Everything);

    pub(super) fn new(
        step: &Step<'_>,
        space: &Space,
        documents: &mut Documents,
        own: AuthorKey,
        subject: Subject,
    ) -> Result<Self, Refusal> {
        Ok(match subject {
            Subject::Space(None) => Self::Space(Direction::Both, Scope::Everything),
            Subject::Space(Some(writes)) => Self::Space(Direction::Deliver, Scope::Own(writes)),
            Subject::Versions(compared) => Self::Versions(compared),
            Subject::Statements(members) => Self::Statements(members),
            Subject::Documents(named) => {
                let is_single = named.len() == 1;
                let mut versions = BTreeMap::new();
                for (name, writes) in named {
                    let version = Version::new(step, space, documents, own, &name, writes)?;
                    // Among the caller's own writes, one that changed nothing may have left no document.
                    let is_unknown = version.heads.is_empty()
                        && space.retention.overdue_edits(Some(&name)).next().is_none();
                    if is_unknown && (writes.is_none() || is_single) {
                        return Err(Refusal::UnknownDocument(name));
                    }
                    versions.insert(name, version);
                }
                Self::Documents(versions)
            }
        })
    }

    /// The goal for a document that this node lacks, of which every member therefore has enough.
    pub(super) fn of_absent(name: DocumentName) -> Self {
        Self::Documents([(name, Version { heads: Vec::new(), scope: Scope::Everything })].into())
    }

    pub(super) fn parts(&self) -> Vec<Part> {
        match self {
            Self::Space(direction, _) => vec![Part::Space(*direction)],
            Self::Statements(_) => vec![Part::Space(Direction::Statements)],
            Self::Versions(compared) => Part::of_versions(compared.clone()),
            Self::Documents(versions) => Part::of_heads(versions.iter().map(|(name, version)| {
                DocumentHeads { document: name.clone(), heads: version.heads.clone() }
            })),
        }
    }

    /// The document, if the goal has exactly one.
    pub(super) fn document(&self) -> Option<&DocumentName> {
        match self {
            Self::Documents(versions) if versions.len() == 1 => versions.keys().next(),
            _ => None,
        }
    }

    pub(super) fn asks(&self, member: AuthorKey) -> bool {
        !matches!(self, Self::Statements(asked) if !asked.contains(&member))
    }

    /// Applies the overdue edits that this step has saved or ended. Returns true if any is part of the goal.
    pub(super) fn follow_overdue(
        &mut self,
        step: &Step<'_>,
        space: &Space,
        documents: &mut Documents,
        events: &OverdueEvents,
    ) -> Result<bool, StoreError> {
        let mut has_changed = false;
        for (name, events) in events.get(&space.index).into_iter().flatten() {
            let scope = match self {
                Self::Space(_, scope) => scope,
                Self::Documents(versions) => {
                    let Some(version) = versions.get_mut(name) else { continue };
                    version.heads = current_heads(step, space, documents, name)?;
                    &mut version.scope
                }
                Self::Versions(_) | Self::Statements(_) => break,
            };
            events.iter().for_each(|(edit, fate)| scope.follow(edit, *fate, step.commit));
            has_changed = true;
        }
        Ok(has_changed)
    }

    /// The reason why an overdue edit keeps every member from confirming, if one does.
    pub(super) fn undelivered(&self, space: &Space) -> Option<Refusal> {
        let cause = |name, scope| match scope {
            Scope::GivenUp => Some(Refusal::OverdueGivenUp),
            _ => space.retention.undelivered(name, |edit| scope.includes(edit)),
        };
        match self {
            Self::Space(_, scope) => cause(None, *scope),
            Self::Documents(versions) if space.retention.is_enabled() => {
                versions.iter().find_map(|(name, version)| cause(Some(name), version.scope))
            }
            Self::Documents(_) | Self::Versions(_) | Self::Statements(_) => None,
        }
    }
}

impl Version {
    fn new(
        step: &Step<'_>,
        space: &Space,
        documents: &mut Documents,
        own: AuthorKey,
        name: &DocumentName,
        writes: Option<OwnWrites>,
    ) -> Result<Self, Refusal> {
        let mut scope = writes.map_or(Scope::Everything, Scope::Own);
        let heads = current_heads(step, space, documents, name)?;
        let history = documents.history(&(space.index, name.clone()));
        // A repeated request ID returns the heads of an old write.
        if let Some(change) = writes.and_then(|writes| writes.change)
            && !heads.contains(&change)
            && history.is_none_or(|history| !history.shows(&change))
        {
            if space.retention.is_discarded(
                space.index,
                &space.charter,
                &step.transaction,
                own,
                name,
                change,
            )? {
                return Err(Refusal::OverdueGivenUp);
            } else if space.retention.is_rewritten(space.index, &step.transaction, name, change)? {
                scope = Scope::Own(OwnWrites { since: step.commit, change: None });
            }
        }
        for edit in space.retention.overdue_edits(Some(name)) {
            scope.follow(edit, Fate::Saved, step.commit);
        }
        Ok(Self { heads, scope })
    }
}

fn current_heads(
    step: &Step<'_>,
    space: &Space,
    documents: &mut Documents,
    name: &DocumentName,
) -> Result<Vec<ChangeHash>, StoreError> {
    if let Some(history) = documents.history(&(space.index, name.clone())) {
        return Ok(history.view_heads());
    }
    let record = Source { store: &step.transaction, space: space.index, name }.record()?;
    Ok(record.map(|record| record.heads).unwrap_or_default())
}
