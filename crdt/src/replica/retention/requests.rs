//! Follows the requests for erasure on any node: it prepares documents for one, applies the keeper's answer, and reports
//! what holds a request up. `rounds` is the keeper's part.

pub(super) mod rounds;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::other_keepers::has_departed;
use super::{Context, Overdue, Progress, Retention};
use crate::base::id::{AuthorKey, DocumentName, StatementId};
use crate::base::planted::is_planted;
use crate::charter::{Charter, Right, Role};
use crate::document::Pointer;
use crate::protocol::membership::Presence;
use crate::replica::documents::loads::WriteError;
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::refusal::Refusal;
use crate::replica::interface::retention::PendingErasure;
use crate::replica::state::step::Step;
use crate::store::StoreError;
use crate::store::retention::OverdueRecord;
use crate::store::tables::SpaceIndex;
use crate::view::retention::{Header, Page, Request, Requests, document_key, name_of, short_id};

/// The state of the members, for one request.
struct Answers<'a> {
    has_confirmed: &'a dyn Fn(AuthorKey) -> bool,
    is_past_grace: &'a dyn Fn(AuthorKey) -> bool,
    /// True once the keeper holds all that the writers made before they knew of the request.
    has_all_changes: bool,
}

impl Retention {
    pub(super) fn index_requests(&mut self, charter: &Charter) {
        let is_open = |id| self.state.requests.as_ref().is_some_and(|open| open.contains_key(&id));
        self.terms.requests = Arc::new(Requests::of(charter, self.ledger.as_deref(), is_open));
    }

    /// Handles a change of the standing requests or of the installed ledger, which decides which of them are answered.
    pub(super) fn on_requests(&mut self, step: &mut Step<'_>, index: SpaceIndex, charter: &Charter) {
        let known = BTreeSet::from_iter(self.terms.requests.all.iter().copied());
        let open = self.state.requests.get_or_insert_default();
        open.retain(|id, _| charter.stands(*id));
        let mut has_missed_answer = false;
        for (id, ..) in charter.erasure_requests() {
            let is_answered = self.ledger.as_ref().map(|ledger| ledger.answered.contains(&id));
            if !known.contains(&id) {
                open.insert(id, step.commit);
                has_missed_answer |= is_answered == Some(true);
            } else if is_answered == Some(false) {
                // A withdrawal or a merge has reopened it. The overdue edits from before it are gone already.
                open.entry(id).or_insert(0);
            }
        }
        self.state.must_rewrite |= has_missed_answer;
        self.save(step, index);
        self.index_requests(charter);
        if has_missed_answer {
            self.reinstall();
        }
    }

    /// The open requests whose answers are installed. A rival baseline may still hold what they erase.
    pub(super) fn answered_requests(&self) -> BTreeSet<StatementId> {
        let is_installed = self.progress == Progress::Complete && self.rivals.is_empty();
        let answered = self.terms.requests.open.iter().filter(|it| it.is_answered && is_installed);
        answered.filter(|it| self.undecided(it).is_empty()).map(|it| it.id).collect()
    }

    /// The documents with changes that a request covers, and that have become overdue since. They may hold an erased value,
    /// but also a present one, so they must be readmitted or discarded first.
    fn undecided(&self, request: &Request) -> Vec<DocumentName> {
        let requests = &self.terms.requests;
        let mut names = self.overdue.names();
        names.retain(|name| {
            let arrivals = requests.naming(name).filter_map(|it| self.state.requests.as_ref()?.get(&it.id));
            let since = arrivals.max().copied().unwrap_or(0);
            // The request lists a change by its actor and number, so it cannot tell which one a re-issue repeats.
            let is_covered =
                |edit: &Overdue| edit.is_reissue || edit.id.is_none_or(|id| request.lists(name, id));
            request.documents.contains(&document_key(name))
                && self.overdue.of(Some(name)).any(|edit| edit.commit >= since && is_covered(edit))
        });
        names
    }

    /// Returns true if this node is about to write its edits to a document again. It is not if they may wait for the edit of
    /// an author who is not expected back, directly or through another member's.
    fn is_about_to_rewrite(&self, context: Context<'_>, own: AuthorKey, name: &DocumentName) -> bool {
        let is_expected = |author: AuthorKey| {
            context.charter.is_member(author)
                && !has_departed(context.presence, author)
                && !self.absent().contains(&author.into())
        };
        let own_keys = context.charter.lineage(own);
        let authors = self.overdue.of(Some(name)).filter(|edit| edit.is_automatic).map(|edit| edit.author);
        let (own_edits, others): (Vec<_>, Vec<_>) = authors.partition(|author| own_keys.contains(author));
        let is_next = !others.is_empty() && others.into_iter().all(is_expected);
        !own_edits.is_empty() && (self.overdue.readmission.has(name) || is_next)
    }

    /// Returns false while an edit may still be written again, and so bring back a value that is to be erased.
    pub(super) fn may_confirm_erasure(&self, context: Context<'_>, own: AuthorKey) -> bool {
        let is_rewriting = |name: &DocumentName| {
            self.terms.requests.naming(name).next().is_some() && self.is_about_to_rewrite(context, own, name)
        };
        self.terms.requests.pending().all(|request| {
            self.undecided(request).is_empty() && !self.overdue.names().iter().any(is_rewriting)
        })
    }

    /// The start of a walk for a baseline that only carries out erasures, and so leaves most documents alone.
    pub(super) fn erasing_walk(&self, header: &Header) -> Page {
        let old = self.installed.as_deref().cloned().unwrap_or_default();
        let is_limited = (old.generation, old.last_merge) == (header.generation, header.last_merge)
            && self.progress == Progress::Complete
            && self.terms.requests.pending().next().is_some()
            && self.terms.erasures.ids().chain(self.terms.cancelled.ids()).next().is_none();
        let erased =
            || self.terms.requests.open.iter().flat_map(|request| &request.documents).copied().collect();
        if is_limited { Page::limited_to(erased()) } else { Page::default() }
    }

    /// The number of requests that this node has finished.
    pub(super) fn closed_requests(&self) -> u64 {
        (self.terms.requests.all.len() - self.terms.requests.open.len()) as u64
    }

    /// Finishes these requests, whose answers are installed: it discards the overdue edits that they cover.
    pub(super) fn close_requests(
        &mut self,
        step: &mut Step<'_>,
        context @ Context { index, charter, .. }: Context<'_>,
        own: AuthorKey,
        finished: &BTreeSet<StatementId>,
    ) -> Result<(), StoreError> {
        let Some(open) = &self.state.requests else { return Ok(()) };
        let requests = &self.terms.requests;
        let own_keys = charter.lineage(own);
        for name in self.overdue.names() {
            let naming = || requests.naming(&name).filter(|request| finished.contains(&request.id));
            let Some(since) = naming().filter_map(|request| open.get(&request.id)).max() else { continue };
            let is_rewriting = self.is_about_to_rewrite(context, own, &name);
            // An edit that a request lists could bring back an erased value.
            let is_spared = |edit: &OverdueRecord| {
                is_rewriting
                    && edit.is_automatic.is_some()
                    && own_keys.contains(&edit.author)
                    && !naming().any(|request| request.lists(&name, edit.id))
            };
            let is_earlier = |edit: &OverdueRecord| edit.commit.unwrap_or(0) < *since && !is_spared(edit);
            let was_hidden = |edit: &OverdueRecord| requests.was_hidden(&name, edit.id);
            self.overdue
                .discard(step, index, &name, &own_keys, |edit| is_earlier(edit) || was_hidden(edit))?;
        }
        self.state.requests.get_or_insert_default().retain(|id, _| !finished.contains(id));
        self.index_requests(charter);
        Ok(())
    }

    /// The keeper that carries out erasures: the first that has not departed.
    fn erasing_keeper(&self, presence: &Presence) -> Option<AuthorKey> {
        self.terms.keepers.iter().copied().find(|keeper| !has_departed(presence, *keeper))
    }

    /// The other members that must still confirm the keeper's mark for a request about these documents.
    fn awaited(
        &self,
        Context { charter, presence, items, .. }: Context<'_>,
        request: &Request,
        names: &BTreeSet<&str>,
        answers: &Answers<'_>,
    ) -> BTreeSet<AuthorKey> {
        let covers = |right: &Right| {
            let prefix = right.prefix.as_ref().map(|prefix| prefix.as_str());
            let has_name = |prefix| names.range(prefix..).next().is_some_and(|name| name.starts_with(prefix));
            right.role >= Role::Writer && prefix.is_none_or(has_name)
        };
        let may_write = |key: &AuthorKey| charter.rights_of(*key).iter().any(covers);
        let is_skipped = |key: &AuthorKey| {
            has_departed(presence, *key)
                || (!self.terms.keepers.contains(key) && (answers.is_past_grace)(*key))
        };
        let unconfirmed =
            || presence.all_members().map(|(key, _)| key).filter(|key| !(answers.has_confirmed)(*key));
        let (skipped, mut awaited): (BTreeSet<_>, BTreeSet<_>) = unconfirmed().partition(is_skipped);
        // Any member may hold the last changes of a writer that is skipped.
        if !skipped.iter().any(may_write) {
            awaited.retain(|key| may_write(key) && !is_planted("erase-without-writers"));
        }
        // The node that planned it has what it lists. After that node's revocation, any member may have the only copy.
        if !answers.has_all_changes && request.lists_unknown_change(items) {
            match presence.member(request.node) {
                Some(_) => awaited.extend((!(answers.has_confirmed)(request.node)).then_some(request.node)),
                None => awaited.extend(unconfirmed().filter(|key| !has_departed(presence, *key))),
            }
        }
        awaited
    }

    /// The open requests. Only the keeper knows exactly whom it waits for.
    pub(super) fn pending_requests(&self, context: Context<'_>) -> Vec<PendingErasure> {
        let keeper = self.erasing_keeper(context.presence);
        let receipt = keeper.and_then(|keeper| self.receipts.of(keeper));
        let absent = self.absent();
        let describe = |request: &Request| {
            let mut pending = PendingErasure {
                statement: request.id,
                time: context
                    .charter
                    .statement(request.id)
                    .map(|statement| statement.time)
                    .unwrap_or_default(),
                keeper,
                is_answered: request.is_answered,
                awaited: Vec::new(),
                unsettled: Vec::new(),
                overdue: self.undecided(request),
            };
            if request.is_answered {
                return pending;
            }
            let unsettled = receipt.iter().flat_map(|receipt| receipt.unsettled.iter().flatten());
            let unsettled = unsettled.filter(|(id, _)| *id == short_id(request.id));
            pending.unsettled =
                unsettled.filter_map(|(_, document)| name_of(context.items, *document)).collect();
            let rounds = self.keeper.as_ref().and_then(|keeper| keeper.started_rounds());
            pending.awaited = rounds.and_then(|rounds| rounds.awaited(request.id)).unwrap_or_else(|| {
                let names = request.documents.iter().filter_map(|document| name_of(context.items, *document));
                let names = Vec::from_iter(names);
                let mark = receipt.and_then(|receipt| receipt.erasure_mark);
                // Without a mark, only the members that are out of reach are likely to hold it up.
                let has_confirmed = |key| match mark {
                    Some(mark) => self.receipts.has_confirmed(key, mark),
                    None => context.presence.is_connected(key),
                };
                let is_past_grace = |key: AuthorKey| absent.contains(&key.into());
                let answers = Answers {
                    has_confirmed: &has_confirmed,
                    is_past_grace: &is_past_grace,
                    has_all_changes: true,
                };
                self.awaited(context, request, &names.iter().map(DocumentName::as_str).collect(), &answers)
                    .into_iter()
                    .collect()
            });
            pending
        };
        self.terms.requests.open.iter().map(describe).collect()
    }
}

/// Prepares a document for its erasure.
pub(crate) fn settle(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    name: &DocumentName,
    afresh: &[Pointer],
) -> Result<(), Refusal> {
    let mut failure = None;
    let written = writer.write_saved(step, name, |document, how| {
        document.settle(afresh, how).map_err(|error| failure = Some(error)).unwrap_or_default()
    });
    written.map_err(WriteError::into_refusal)?;
    failure.map_or(Ok(()), |error| Err(Refusal::Edit(error)))
}
