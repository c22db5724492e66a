//! Undo, revert and diff of many documents. The inspector plans one page, and the service then writes it.
//!
//! Each document is one write, based on the version that was planned. A write made in between is kept. If it touched a
//! place that an undo changes, or a document that is to be deleted, that document fails.

use std::collections::BTreeMap;

use starling_api::{
    Code, prefix,
    space::Role,
    undo::{DiffPage, Revert, SpaceDiffQuery, Undo},
};
use starling_crdt::base::id::{ChangeHash, SpaceId};
use starling_crdt::document::Annotation;
use starling_crdt::replica::Need;
use starling_crdt::replica::WriteOutcome;

use super::freshness::ALLOW_STALE;
use super::{
    Service, ServiceError,
    access::Part,
    backend::{Backend, turns::ReadTarget},
    batch::submit,
    limits::SUBMIT_TIME_MAX,
    refused, report,
    roster::Roster,
};
use crate::inspect::Plan;

impl Service {
    /// Undoes the selected changes in one page of documents, and keeps later and concurrent ones.
    pub async fn undo(
        &self,
        space: &str,
        mut request: Undo,
        annotation: Annotation,
    ) -> Result<DiffPage, ServiceError> {
        request.prefix = prefix::parse_optional(request.prefix.as_deref())?;
        let (node, space) =
            self.authorize_bulk(space, request.doc.as_deref(), &mut request.prefix, request.dry_run)?;
        if !request.dry_run && !request.allow_stale {
            node.freshness()
                .require(space, Need::Synced, "it may lack an earlier undo or a later edit", ALLOW_STALE)
                .await?;
        }
        let roster = Roster::load(node, space).await?;
        let own = node.key();

        let annotation = self.with_token_name(annotation);
        let plan = node.inspect(ReadTarget::Historical(space, None), roster.names(), move |inspector| {
            inspector.plan_undo(&request, own, &annotation)
        });
        Ok(self.carry_out(plan.await?).await)
    }

    /// Restores one page of documents to an earlier time. A document that did not exist then is deleted.
    pub async fn revert(
        &self,
        space: &str,
        mut request: Revert,
        annotation: Annotation,
    ) -> Result<DiffPage, ServiceError> {
        if request.doc.is_none() && request.prefix.is_none() {
            return Err(refused(
                Code::BadRequest,
                "give doc or prefix; an empty prefix selects every document",
            ));
        }
        request.prefix = prefix::parse_optional(request.prefix.as_deref())?;
        let (node, space) =
            self.authorize_bulk(space, request.doc.as_deref(), &mut request.prefix, request.dry_run)?;
        if request.doc.is_none() {
            node.freshness().require_first_sync(space).await?;
        }
        let names = Roster::load(node, space).await?.names();
        let own = node.key();
        let annotation = self.with_token_name(annotation);
        let plan = node.inspect(ReadTarget::Historical(space, None), names, move |inspector| {
            inspector.plan_revert(&request, own, &annotation)
        });
        Ok(self.carry_out(plan.await?).await)
    }

    /// One page of the documents that differ between two times.
    pub async fn space_diff(&self, space: &str, mut query: SpaceDiffQuery) -> Result<DiffPage, ServiceError> {
        let (node, space) = self.authorize_bulk(space, None, &mut query.prefix, true)?;
        node.freshness().require_first_sync(space).await?;
        let target = ReadTarget::Historical(space, None);
        node.inspect(target, BTreeMap::new(), move |inspector| inspector.space_diff(&query)).await
    }

    /// Like [`Service::heads_at`], but fails if the time does not determine the version.
    pub(crate) async fn revert_target(
        &self,
        space: &str,
        name: &str,
        to: String,
    ) -> Result<Vec<ChangeHash>, ServiceError> {
        let (node, space, name) = self.authorize_document(Role::Reader, space, name)?;
        let target = ReadTarget::Historical(space, Some(name.clone()));
        node.inspect(target, BTreeMap::new(), move |inspector| inspector.revert_target(&name, &to)).await
    }

    /// Authorizes a request on one document or under a prefix. Narrows `prefix` to the caller's own.
    fn authorize_bulk(
        &self,
        space: &str,
        doc: Option<&str>,
        prefix: &mut Option<String>,
        is_read_only: bool,
    ) -> Result<(&Backend, SpaceId), ServiceError> {
        if doc.is_some() && prefix.is_some() {
            return Err(refused(Code::BadRequest, "give doc or prefix, not both"));
        }
        if doc.is_none() {
            *prefix = Some(self.authorize_listing(space, prefix.as_deref())?.2);
        }
        let role = if is_read_only { Role::Reader } else { Role::Writer };
        self.authorize_space(role, space, Part::of(doc.or(prefix.as_deref())))
    }

    /// Submits all writes of a plan, so that they share commits, and adds their results to its page.
    async fn carry_out(&self, Plan { mut page, writes }: Plan) -> DiffPage {
        let mut pending = Vec::with_capacity(writes.len());
        for planned in writes {
            let submitted = submit(self, planned.write, planned.options, SUBMIT_TIME_MAX).await;
            pending.push((planned.item, planned.repeat_after, submitted));
        }
        for (item, repeat_after, submitted) in pending {
            match async { submitted?.await }.await {
                Ok(WriteOutcome { written, .. }) => {
                    page.items[item].heads = Some(report::heads(&written.heads));
                    page.next = repeat_after.filter(|_| written.changed).or(page.next);
                }
                Err(error) => page.items[item].error = Some(error.into_problem()),
            }
        }
        page
    }
}
