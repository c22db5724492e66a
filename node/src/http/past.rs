//! Routes for history, blame, diffs, conflicts, quarantine and forks.

use starling_api::{
    document::ConflictList,
    evidence::{ForksPage, ForksQuery, QuarantinePage, QuarantineQuery},
    past::{
        BlamePage, BlameQuery, ConflictsPage, ConflictsQuery, Diff, DiffQuery, HistoryPage, HistoryQuery,
    },
};

use super::answer::{Answered, Names, QueryParams, ok};
use crate::service::Service;

pub(super) async fn history(
    service: Service,
    Names((space, name)): Names<(String, String)>,
    QueryParams(query): QueryParams<HistoryQuery>,
) -> Answered<HistoryPage> {
    service.history(&space, &name, query).await.map(ok)
}

pub(super) async fn blame(
    service: Service,
    Names((space, name)): Names<(String, String)>,
    QueryParams(query): QueryParams<BlameQuery>,
) -> Answered<BlamePage> {
    service.blame(&space, &name, query).await.map(ok)
}

pub(super) async fn diff(
    service: Service,
    Names((space, name)): Names<(String, String)>,
    QueryParams(query): QueryParams<DiffQuery>,
) -> Answered<Diff> {
    service.diff(&space, &name, query).await.map(ok)
}

pub(super) async fn conflicts(
    service: Service,
    Names((space, name)): Names<(String, String)>,
) -> Answered<ConflictList> {
    service.conflicts(&space, &name).await.map(ok)
}

pub(super) async fn space_history(
    service: Service,
    Names(space): Names<String>,
    QueryParams(query): QueryParams<HistoryQuery>,
) -> Answered<HistoryPage> {
    service.space_history(&space, query).await.map(ok)
}

pub(super) async fn space_conflicts(
    service: Service,
    Names(space): Names<String>,
    QueryParams(query): QueryParams<ConflictsQuery>,
) -> Answered<ConflictsPage> {
    service.space_conflicts(&space, query).await.map(ok)
}

pub(super) async fn quarantine(
    service: Service,
    Names(space): Names<String>,
    QueryParams(query): QueryParams<QuarantineQuery>,
) -> Answered<QuarantinePage> {
    service.quarantine(&space, query).await.map(ok)
}

pub(super) async fn forks(
    service: Service,
    Names(space): Names<String>,
    QueryParams(query): QueryParams<ForksQuery>,
) -> Answered<ForksPage> {
    service.forks(&space, query).await.map(ok)
}
