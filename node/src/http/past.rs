//! Routes for history, blame, diffs, conflicts, quarantine and forks.

use starling_api::{
    document::ConflictList,
    evidence::{ForksPage, ForksQuery, QuarantinePage, QuarantineQuery},
    past::{
        BlamePage, BlameQuery, ConflictsPage, ConflictsQuery, Diff, DiffQuery, HistoryPage, HistoryQuery,
    },
};

use super::answer::{JsonResult, PathParams, QueryParams, ok};
use crate::service::Service;

pub(super) async fn history(
    service: Service,
    PathParams((space, name)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<HistoryQuery>,
) -> JsonResult<HistoryPage> {
    service.history(&space, Some(&name), query).await.map(ok)
}

pub(super) async fn blame(
    service: Service,
    PathParams((space, name)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<BlameQuery>,
) -> JsonResult<BlamePage> {
    service.blame(&space, &name, query).await.map(ok)
}

pub(super) async fn diff(
    service: Service,
    PathParams((space, name)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<DiffQuery>,
) -> JsonResult<Diff> {
    service.diff(&space, &name, query).await.map(ok)
}

pub(super) async fn conflicts(
    service: Service,
    PathParams((space, name)): PathParams<(String, String)>,
) -> JsonResult<ConflictList> {
    service.conflicts(&space, &name).await.map(ok)
}

pub(super) async fn space_history(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<HistoryQuery>,
) -> JsonResult<HistoryPage> {
    service.history(&space, None, query).await.map(ok)
}

pub(super) async fn space_conflicts(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<ConflictsQuery>,
) -> JsonResult<ConflictsPage> {
    service.space_conflicts(&space, query).await.map(ok)
}

pub(super) async fn quarantine(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<QuarantineQuery>,
) -> JsonResult<QuarantinePage> {
    service.quarantine(&space, query).await.map(ok)
}

pub(super) async fn forks(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<ForksQuery>,
) -> JsonResult<ForksPage> {
    service.forks(&space, query).await.map(ok)
}
