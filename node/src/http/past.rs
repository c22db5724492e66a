//! Routes for history, blame, diffs, conflicts, quarantine and forks.

use starling_api::{
    changes::{ChangesPage, ChangesQuery},
    document::ConflictList,
    evidence::{ForksPage, ForksQuery, QuarantinePage, QuarantineQuery},
    past::{BlameQuery, ConflictsPage, ConflictsQuery, Diff, DiffQuery, FullBlamePage, WithWins},
};

use super::answer::{JsonResult, PathParams, QueryParams, ok};
use crate::service::Service;

pub(super) async fn history(
    service: Service,
    PathParams((space, name)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<ChangesQuery>,
) -> JsonResult<ChangesPage> {
    service.changes(&space, Some(&name), query).await.map(ok)
}

pub(super) async fn blame(
    service: Service,
    PathParams((space, name)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<BlameQuery>,
) -> JsonResult<FullBlamePage> {
    service.full_blame(&space, &name, query).await.map(ok)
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
) -> JsonResult<WithWins<ConflictList>> {
    service.full_conflicts(&space, &name).await.map(ok)
}

pub(super) async fn space_history(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<ChangesQuery>,
) -> JsonResult<ChangesPage> {
    service.changes(&space, None, query).await.map(ok)
}

pub(super) async fn space_conflicts(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<ConflictsQuery>,
) -> JsonResult<WithWins<ConflictsPage>> {
    service.full_space_conflicts(&space, query).await.map(ok)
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
