//! Plans the writes that undo changes or revert documents, and compares many documents, one page at a time.
//!
//! An undo reverses selected changes and keeps later and concurrent ones, whereas a revert restores an earlier version.

use std::collections::BTreeSet;
use std::time::Instant;

use starling_api::{
    Code, Problem,
    undo::{DiffPage, DocumentDiff, Effect, KeptValue, Revert, SpaceDiffQuery, Undo},
};
use starling_crdt::base::id::{AuthorKey, ChangeHash, DocumentName};
use starling_crdt::document::{Annotation, Edit, EditError, Json};
use starling_crdt::replica::WriteOptions;
use starling_crdt::replica::{Condition, Write};
use starling_crdt::view::ChangeFilter;

use super::{
    Inspected, Inspector, PAGE_BYTES_MAX, PAGE_DOCUMENTS_MAX,
    differences::{document_diff, summary},
    load_problem, moment, problem, read_problem, store_problem,
};

/// Maximum writes of one page, which are all in flight at once.
const PAGE_WRITES_MAX: usize = 256;

/// One page of results, and the writes that bring them about.
#[derive(Default)]
pub(crate) struct Plan {
    pub(crate) page: DiffPage,
    pub(crate) writes: Vec<PlannedWrite>,
}

pub(crate) struct PlannedWrite {
    /// Position of the document in the page.
    pub(crate) item: usize,
    pub(crate) write: Write,
    pub(crate) options: WriteOptions,
    /// Set if the document needs another write after this one: the cursor that visits it again.
    pub(crate) repeat_after: Option<String>,
}

/// The documents that a request selects.
struct Documents<'a> {
    doc: Option<&'a str>,
    prefix: Option<&'a str>,
    after: Option<&'a str>,
    dry_run: bool,
}

/// The current and the wanted value of one document.
#[derive(Default)]
struct Target {
    /// The heads that `current` was read at.
    heads: Vec<ChangeHash>,
    current: Option<Json>,
    wanted: Option<Json>,
    /// The remarks for the document's item.
    remarks: DocumentDiff,
    options: WriteOptions,
    /// True if one write cannot reverse all the selected changes, so that the older ones need another.
    is_partial: bool,
    /// True if it is written even if the value stays the same.
    needs_record: bool,
}

impl Inspector<'_> {
    /// Plans an undo. `own` is this node's key.
    pub(crate) fn plan_undo(
        &mut self,
        request: &Undo,
        own: AuthorKey,
        annotation: &Annotation,
    ) -> Inspected<Plan> {
        let Undo { unit, changes, author, since, doc, prefix, after, dry_run, .. } = request;
        if unit.is_none() && changes.is_empty() && (author.is_none() || since.is_none()) {
            return Err(problem(
                Code::BadRequest,
                "select changes with unit, changes, or both author and since",
            ));
        }
        let mut filter = self.change_filter(author.as_deref(), since.as_deref(), unit.as_deref())?;
        if !changes.is_empty() {
            let name = doc.as_deref().ok_or_else(|| problem(Code::BadRequest, "changes needs doc"))?;
            let hashes = moment::hash_prefixes(&changes.join(","))?.join(",");
            filter.hashes =
                self.heads(&document_name(name)?, &hashes)?.iter().map(ToString::to_string).collect();
        }
        if after.is_none() {
            self.check_none_overdue(request, &filter, own)?;
        }
        let mut witness = self.reader.witness(self.space).map_err(|fault| load_problem(&fault))?;
        let documents = Documents {
            doc: doc.as_deref(),
            prefix: prefix.as_deref(),
            after: after.as_deref(),
            dry_run: *dry_run,
        };
        self.plan(&documents, |inspector, name| {
            let selected = inspector.reader.undoable(inspector.space, name, (&filter, own), &mut witness);
            let selected = selected.map_err(|fault| load_problem(&fault))?;
            // The undo fails if it needs a version before `oldest`, the start of a pruned or erased history.
            if filter.unit.is_none()
                && let Some(oldest) = inspector.oldest(name)?
                && oldest.is_reached_by(&filter, selected.is_some())
            {
                return Err(oldest.problem(name));
            }
            let Some(selected) = selected else { return Ok(None) };
            let mut target = Target::default();
            if selected.is_empty() {
                target.remarks.effect = Effect::AlreadyUndone;
                target.remarks.skipped = selected.skipped_earlier().map(str::to_owned).collect();
            }
            let (undo, current, heads) = inspector.with_document(name, |document, _| {
                let undo = document.undo(&selected, (!dry_run).then_some(annotation));
                let read = undo.and_then(|undo| Ok((undo, document.existing_value(None)?, document.heads())));
                read.map_err(|error| read_problem(&error))
            })??;
            let options = WriteOptions::for_undo(&undo);
            if let Some(error) = undo.error {
                let is_bug = matches!(error, EditError::Crash | EditError::Damaged);
                return Err(problem(
                    if is_bug { Code::Internal } else { Code::ChangeTooLarge },
                    error.to_string(),
                ));
            }
            target.remarks.skipped.extend(undo.skipped.iter().map(ToString::to_string));
            // `skipped` lists the kept values too.
            let pointers = BTreeSet::from_iter(undo.kept.iter().map(|kept| &kept.pointer));
            target.remarks.skipped.extend(pointers.into_iter().map(ToString::to_string));
            for kept in undo.kept {
                let author = witness.author(kept.by.actor).map_err(|error| store_problem(&error))?;
                target.remarks.kept.push(KeptValue::new(
                    kept.pointer.to_string(),
                    inspector.writer(&kept.by, author),
                    kept.unit,
                ));
            }
            target.remarks.ended_conflicts = undo.ended_conflicts.iter().map(ToString::to_string).collect();
            target.needs_record = undo.needs_record;
            let wanted = undo.value;
            let is_partial = undo.is_partial;
            Ok(Some(Target { heads, current, wanted, options, is_partial, ..target }))
        })
    }

    /// An undo cannot reverse an overdue edit, which would take effect later.
    fn check_none_overdue(&self, request: &Undo, filter: &ChangeFilter, own: AuthorKey) -> Inspected<()> {
        let names =
            self.reader.matching_overdue(self.space, filter, own).map_err(|fault| load_problem(&fault))?;
        let is_selected = |name: &&str| {
            request.doc.as_deref().is_none_or(|doc| doc == *name)
                && name.starts_with(request.prefix.as_deref().unwrap_or_default())
        };
        let Some(name) = names.iter().map(DocumentName::as_str).find(is_selected) else { return Ok(()) };
        let detail = format!("a selected edit of {name:?} is overdue, so nothing was undone");
        let hint = "`starling quarantine` lists such edits; readmit or discard them, and undo again";
        Err(Box::new(Problem::new(Code::PreconditionFailed, detail).with_hint(hint)))
    }

    /// Plans a revert. `own` is this node's key.
    pub(crate) fn plan_revert(
        &mut self,
        request: &Revert,
        own: AuthorKey,
        annotation: &Annotation,
    ) -> Inspected<Plan> {
        let Revert { to, doc, prefix, after, dry_run, .. } = request;
        if doc.is_some() { moment::check(to) } else { moment::time(to).map(drop) }?;
        let mut witness = self.reader.witness(self.space).map_err(|fault| load_problem(&fault))?;
        let documents = Documents {
            doc: doc.as_deref(),
            prefix: prefix.as_deref(),
            after: after.as_deref(),
            dry_run: *dry_run,
        };
        self.plan(&documents, |inspector, name| {
            if let Some(seconds) = moment::seconds(to)
                && inspector.is_unchanged_after(name, seconds - 1)?
            {
                return Ok(None);
            }
            let (version, keeps_same_second) = inspector.version_to_restore(name, to)?;
            let (current, heads) = inspector.value_at(name, None)?;
            let (wanted, also_undoes) = inspector.restored(name, &version, own, &mut witness)?;
            let mut target = Target { heads, current, wanted, ..Target::default() };
            target.remarks.keeps_same_second = keeps_same_second;
            if target.current == target.wanted {
                return Ok(keeps_same_second.then_some(target));
            }
            target.remarks.also_undoes = also_undoes;
            Ok(Some(Target { options: annotation.clone().into(), ..target }))
        })
    }

    /// Returns one page of the documents that differ between two times.
    pub(crate) fn space_diff(&mut self, query: &SpaceDiffQuery) -> Inspected<DiffPage> {
        let from = moment::time_or_now(&query.from)?;
        let to = moment::time_or_now(query.to.as_deref().unwrap_or(moment::NOW))?;
        let documents = Documents {
            doc: None,
            prefix: query.prefix.as_deref(),
            after: query.after.as_deref(),
            dry_run: true,
        };
        let plan = self.plan(&documents, |inspector, name| {
            if let Some(earlier) = from.into_iter().chain(to).min()
                && inspector.is_unchanged_after(name, earlier)?
            {
                return Ok(None);
            }
            let current = inspector.value_at(name, from)?.0;
            let wanted = inspector.value_at(name, to)?.0;
            Ok((current != wanted).then(|| Target { current, wanted, ..Target::default() }))
        })?;
        Ok(plan.page)
    }

    /// Calls `target` on each document of a page, deleted ones included. A failure affects only that document, unless
    /// the request names it.
    fn plan(
        &mut self,
        documents: &Documents<'_>,
        mut target: impl FnMut(&mut Self, &DocumentName) -> Inspected<Option<Target>>,
    ) -> Inspected<Plan> {
        let mut plan = Plan::default();
        let mut bytes = 0;
        let began = Instant::now();
        let names = match documents.doc {
            Some(doc) => {
                let name = document_name(doc)?;
                self.reader.document(self.space, &name).map_err(|fault| load_problem(&fault))?;
                vec![name]
            }
            None => {
                let prefix = documents.prefix.unwrap_or_default();
                let listed = self.reader.list(self.space, prefix, documents.after, PAGE_DOCUMENTS_MAX, true);
                let listed = listed.map_err(|fault| load_problem(&fault))?;
                plan.page.next = listed.next;
                listed.documents.into_iter().map(|(name, _)| name).collect()
            }
        };
        let mut previous = documents.after.unwrap_or_default();
        for name in &names {
            let is_full = plan.writes.len() >= PAGE_WRITES_MAX || bytes >= PAGE_BYTES_MAX;
            let is_repeated = plan.writes.last().is_some_and(|planned| planned.repeat_after.is_some());
            if is_full || is_repeated || (plan.page.examined > 0 && began.elapsed() >= self.page_time_max) {
                plan.page.next = Some(previous.to_owned());
                break;
            }
            plan.page.examined += 1;
            match self.if_still_listed(name, |this| target(this, name)) {
                Ok(None) => {}
                Ok(Some(target)) => {
                    bytes +=
                        target.current.iter().chain(&target.wanted).map(Json::estimated_size).sum::<usize>();
                    self.add(&mut plan, name, target, documents.dry_run, previous)?;
                }
                Err(problem) if documents.doc.is_some() => return Err(problem),
                Err(problem) => {
                    let mut item = summary(name.as_str(), None, None);
                    item.error = Some(*problem);
                    plan.page.items.push(item);
                }
            }
            previous = name.as_str();
        }
        Ok(plan)
    }

    /// Adds a document's item and its write to the plan. `previous` is the cursor before the document.
    fn add(
        &self,
        plan: &mut Plan,
        name: &DocumentName,
        target: Target,
        dry_run: bool,
        previous: &str,
    ) -> Inspected<()> {
        let Target { heads, current, wanted, remarks: mut item, options, is_partial, needs_record } = target;
        let doc = name.as_str();
        let before = current.as_ref();
        let after = wanted.as_ref();
        let diff = if dry_run { document_diff(doc, before, after)? } else { summary(doc, before, after) };
        item.doc = diff.doc;
        item.patch = diff.patch;
        if current != wanted {
            item.effect = diff.effect;
        }
        if (current != wanted || needs_record) && !dry_run {
            let (edit, condition) = match wanted {
                Some(value) => (Edit::Put { value, base: Some(heads) }, Condition::default()),
                None => (Edit::Remove, Condition { heads: Some(heads), ..Condition::default() }),
            };
            plan.writes.push(PlannedWrite {
                item: plan.page.items.len(),
                write: Write { space: self.space, document: name.clone(), edit, condition, request_id: None },
                options,
                repeat_after: is_partial.then(|| previous.to_owned()),
            });
        }
        plan.page.items.push(item);
        Ok(())
    }
}

fn document_name(text: &str) -> Inspected<DocumentName> {
    DocumentName::new(text).map_err(|error| problem(Code::BadDocumentName, error.to_string()))
}
