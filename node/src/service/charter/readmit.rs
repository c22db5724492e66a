//! Readmission: restores, on request, the valid changes that a removal, a fork, a prune or an erasure hides.
//!
//! Several members can hold the same overdue edit.

mod holders;

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use starling_api::{
    Code, Problem,
    charter::Readmit,
    recovery::{ReadmitAll, ReadmitPage, Readmitted},
    space::Role,
    undo::{DocumentDiff, Effect},
};
use starling_crdt::base::id::{AuthorKey, ChangeHash, DocumentName, SpaceId};
use starling_crdt::charter::Charter;
use starling_crdt::replica::LocalRequest;
use starling_crdt::replica::Need;
use starling_crdt::store::Table;
use starling_crdt::store::tables::walk_prefix;
use starling_crdt::view::{HiddenChange, Reader};

use self::holders::Holders;
use crate::service::{
    Service, ServiceError,
    access::Part,
    backend::{Backend, turns::ReadTarget},
    read,
    roster::{PREFIX_DIGITS_MIN, Roster},
};

/// Documents in one page. Their writes share commits.
const PAGE_DOCUMENTS: usize = 32;

impl Service {
    /// Restores a change that a removal or a fork hides, together with the changes it depends on.
    pub async fn readmit(&self, space: &str, mut request: Readmit) -> Result<Readmit, ServiceError> {
        let (node, space, name) = self.authorize_document(Role::Admin, space, &request.doc)?;
        let document = name.clone();
        let text = request.change.clone();
        let holders = Holders::load(node, space).await?;
        let found = node.run_blocking(move |reader| find_quarantined(reader, space, &document, &text));
        let change = found.await?.map_err(|error| holders.add_hint(error))?;
        let selection = Selection {
            node,
            space,
            name: &name,
            authors: None,
            charter: None,
            holders: &holders,
            force: request.force,
        };
        let mut hidden = selection.hidden().await?;
        let is_overdue = hidden.iter().any(|hidden| hidden.change == change && hidden.is_overdue);
        request.change = change.to_string();
        if request.discard {
            if request.force || !is_overdue {
                let detail = if is_overdue {
                    "discard excludes force"
                } else {
                    "only an overdue edit can be discarded"
                };
                let problem = Problem::new(Code::BadRequest, detail);
                return Err(problem
                    .with_hint("`starling dismiss hidden-changes` leaves other changes hidden")
                    .into());
            }
            node.request(LocalRequest::DiscardOverdue { space, document: name, change }).await?;
            return Ok(request);
        }
        selection.refuse_if_stale(&hidden).await?;

        // One command may restore only some of the changes, so it is repeated while fewer remain hidden.
        loop {
            let command = match request.force && is_overdue {
                true => {
                    LocalRequest::ReadmitForced { space, document: name.clone(), changes: [change].into() }
                }
                false => LocalRequest::Readmit { space, document: name.clone(), change },
            };
            node.request(command).await?;
            let before = std::mem::replace(&mut hidden, selection.hidden().await?).len();
            if hidden.iter().all(|hidden| hidden.change != change) {
                return Ok(request);
            }
            if hidden.len() >= before {
                return Err(selection.not_restorable(is_overdue));
            }
        }
    }

    /// Restores the selected hidden changes in one page of documents. Repeating it changes nothing more. An author that was
    /// removed, other than by a key rotation, is left out unless the request names it.
    pub async fn readmit_all(&self, space: &str, request: ReadmitAll) -> Result<ReadmitPage, ServiceError> {
        let (node, space) = self.authorize_space(Role::Admin, space, Part::of(request.prefix.as_deref()))?;
        let holders = &Holders::load(node, space).await?;
        let authors = match &request.author {
            Some(text) => Some(find_authors(node, space, &holders.roster, text).await?),
            None => None,
        };
        let authors = authors.as_ref();
        let charter = node.charter(space).await?;
        let charter = authors.is_none().then_some(&*charter);
        let after = request.after.as_deref().map(read::document_name).transpose()?;
        let prefix = request.prefix.unwrap_or_default();
        let names = node.run_blocking(move |reader| -> Result<_, ServiceError> {
            let mut names: Vec<DocumentName> = Vec::new();
            while names.len() < PAGE_DOCUMENTS
                && let Some(name) =
                    reader.next_quarantined(space, &prefix, names.last().or(after.as_ref()))?
            {
                names.push(name);
            }
            Ok(names)
        });
        let names = names.await??;
        let mut page = ReadmitPage::default();
        let selections = Vec::from_iter(names.iter().map(|name| Selection {
            node,
            space,
            name,
            authors,
            charter,
            holders,
            force: request.force,
        }));
        for (items, difference) in
            join_all(selections.iter().map(|selection| selection.report(request.dry_run))).await
        {
            page.items.extend(items);
            page.differences.extend(difference);
        }
        page.next = names.last().filter(|_| names.len() == PAGE_DOCUMENTS).map(ToString::to_string);
        Ok(page)
    }
}

/// Resolves `text` to one key, or to all the keys of one host that has rotated its key.
async fn find_authors(
    node: &Backend,
    space: SpaceId,
    roster: &Roster,
    text: &str,
) -> Result<BTreeSet<AuthorKey>, ServiceError> {
    let charter = node.charter(space).await?;
    let error = match roster.resolve_unique(&charter, text, |_| false) {
        Ok(key) => return Ok([key].into()),
        Err(error) => error,
    };
    let earlier = |key| charter.lineage(key).into_iter().filter(move |earlier| *earlier != key);
    let rotated = BTreeSet::from_iter(roster.names().into_keys().flat_map(earlier));
    let latest = roster.resolve_unique(&charter, text, |key| rotated.contains(&key)).map_err(|_| error)?;
    Ok(earlier(latest).chain([latest]).collect())
}

/// The hidden changes of one document, by one author or by all.
struct Selection<'a> {
    node: &'a Backend,
    space: SpaceId,
    name: &'a DocumentName,
    authors: Option<&'a BTreeSet<AuthorKey>>,
    /// If set, authors that may no longer write the document are left out.
    charter: Option<&'a Charter>,
    holders: &'a Holders,
    force: bool,
}

impl Selection<'_> {
    fn leaves_out(&self, author: AuthorKey) -> bool {
        self.charter.is_some_and(|charter| !charter.may_write_after_rotation(author, self.name))
    }

    /// The changes to restore.
    async fn hidden(&self) -> Result<Vec<HiddenChange>, ServiceError> {
        let mut hidden = self.listed().await?;
        hidden.retain(|hidden| !self.leaves_out(hidden.author));
        Ok(hidden)
    }

    /// The changes to report.
    async fn listed(&self) -> Result<Vec<HiddenChange>, ServiceError> {
        let space = self.space;
        let name = self.name.clone();
        let authors = self.authors.cloned();
        let is_selected = move |hidden: &HiddenChange| {
            authors.as_ref().is_none_or(|authors| authors.contains(&hidden.author))
        };
        Ok(self.node.run_blocking(move |reader| reader.hidden(space, &name, is_selected)).await??)
    }

    async fn refuse_if_stale(&self, hidden: &[HiddenChange]) -> Result<(), ServiceError> {
        if hidden.iter().any(|hidden| hidden.is_cut || hidden.is_overdue) {
            let effect = "it could write cut or overdue edits a second time";
            self.node
                .freshness()
                .require(self.space, Need::Synced, effect, "dismiss the warning `not-synced`")
                .await?;
        }
        Ok(())
    }

    /// Restores changes until none of `hidden` is left, or no more can be.
    async fn restore(&self, hidden: &mut Vec<HiddenChange>) -> Result<(), ServiceError> {
        self.refuse_if_stale(hidden).await?;
        while !hidden.is_empty() {
            let changes = BTreeSet::from_iter(hidden.iter().map(|hidden| hidden.change));
            if self.force {
                let forced = LocalRequest::ReadmitForced {
                    space: self.space,
                    document: self.name.clone(),
                    changes: changes.clone(),
                };
                self.node.request(forced).await?;
            }
            self.node
                .request(LocalRequest::ReadmitAll { space: self.space, document: self.name.clone(), changes })
                .await?;
            // The left side is the count before this round, so the condition means that there was no progress.
            if std::mem::replace(hidden, self.hidden().await?).len() <= hidden.len() {
                return Err(self.not_restorable(hidden.iter().any(|hidden| hidden.is_overdue)));
            }
        }
        Ok(())
    }

    /// Restores the changes unless this is a dry run, and describes the result by author and cause.
    async fn report(&self, dry_run: bool) -> (Vec<Readmitted>, Option<DocumentDiff>) {
        let mut blank = Readmitted::default();
        blank.doc = self.name.to_string();
        let before = match self.listed().await {
            Ok(hidden) => hidden,
            Err(error) => {
                blank.error = Some(error.into_problem());
                return (vec![blank], None);
            }
        };
        let (mut left_out, mut remaining): (Vec<_>, Vec<_>) =
            before.iter().cloned().partition(|hidden| self.leaves_out(hidden.author));
        let outcome = match dry_run {
            _ if remaining.is_empty() => Ok(None),
            true => self.preview(&mut remaining).await,
            false => self.restore(&mut remaining).await.map(|()| None),
        };
        let (difference, error) =
            outcome.map_or_else(|error| (None, Some(error.into_problem())), |found| (found, None));
        remaining.append(&mut left_out);
        let remaining = count(&remaining);
        let item = |(group @ (author, cause), changes): ((AuthorKey, &'static str), u64)| {
            let mut item = blank.clone();
            item.left_out = self.leaves_out(author);
            let author = self.holders.roster.holder(author);
            item.author = author.key;
            item.author_name = author.name;
            item.cause = cause.to_owned();
            item.remaining = remaining.get(&group).copied().unwrap_or(0);
            item.restored = changes.saturating_sub(item.remaining);
            item.error = error.clone().filter(|_| item.remaining > 0 && !item.left_out);
            item
        };
        (count(&before).into_iter().map(item).collect(), difference)
    }

    /// Like `restore` on a copy of the document. Returns the difference, if there is one.
    async fn preview(&self, hidden: &mut Vec<HiddenChange>) -> Result<Option<DocumentDiff>, ServiceError> {
        let space = self.space;
        let name = self.name.clone();
        let selected = hidden.clone();
        let force = self.force;
        let target = ReadTarget::Historical(space, Some(name.clone()));
        let preview = self.node.inspect(target, BTreeMap::new(), move |inspector| {
            inspector.preview_readmission(&name, &selected, force)
        });
        let (difference, remaining) = preview.await?;
        hidden.retain(|hidden| remaining.contains(&hidden.change));
        Ok(Some(difference).filter(|difference| difference.effect != Effect::Unchanged))
    }

    fn not_restorable(&self, is_overdue: bool) -> ServiceError {
        let (detail, hint) = match (is_overdue, self.force) {
            (true, false) => (
                "an overdue edit clashes with the present value, follows one that does, or may count twice",
                "compare the values in `starling quarantine`; then apply the edit with `starling readmit DOC CHANGE \
                 --force`, or give it up with --discard",
            ),
            (true, true) => (
                "an overdue edit alters a list element that is gone, was erased, or does not fit in the document",
                "write what you need from `starling quarantine` by hand, then use --discard",
            ),
            (false, _) => (
                "a change alters values that are still hidden or gone, does not fit in the document, or is another \
                 member's and follows this node's own fork",
                "use `starling readmit --all` on a node that did not fork, or copy the values from \
                 `starling get DOC --at CHANGE`",
            ),
        };
        Problem::new(Code::PreconditionFailed, detail).with_hint(hint).into()
    }
}

/// Counts changes by author and cause.
fn count(changes: &[HiddenChange]) -> BTreeMap<(AuthorKey, &'static str), u64> {
    let cause = |hidden: &HiddenChange| match hidden {
        HiddenChange { is_overdue: true, .. } => "overdue",
        HiddenChange { is_cut: true, .. } => "fork",
        _ => "removal",
    };
    let mut counts = BTreeMap::new();
    changes.iter().for_each(|hidden| *counts.entry((hidden.author, cause(hidden))).or_default() += 1);
    counts
}

fn find_quarantined(
    reader: &Reader,
    space: SpaceId,
    name: &DocumentName,
    text: &str,
) -> Result<ChangeHash, ServiceError> {
    let overdue = reader.hidden(space, name, |hidden| hidden.is_overdue)?;
    // An overdue edit can outlive its document.
    if overdue.is_empty() {
        reader.document(space, name)?;
    }
    let prefix = reader.space(space)?.index.document_rows(name);
    let mut found = BTreeSet::from_iter(overdue.into_iter().map(|hidden| hidden.change));
    walk_prefix(reader.store(), Table::Quarantine, &prefix, |key, _| {
        found.extend(ChangeHash::from_slice(&key[prefix.len()..]));
        Ok(())
    })?;
    found.retain(|hash| text.len() >= PREFIX_DIGITS_MIN && hash.to_string().starts_with(text));
    let (code, count) = match Vec::from_iter(found)[..] {
        [one] => return Ok(one),
        [] => (Code::UnknownHeads, "no"),
        _ => (Code::AmbiguousHeads, "more than one"),
    };
    let problem = Problem::new(code, format!("{count} quarantined change of {name:?} matches {text:?}"));
    Err(problem.with_hint("`starling quarantine` lists them").into())
}
