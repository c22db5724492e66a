//! Routes for history, blame, diffs, conflicts, quarantine and forks.

use starling_api::{
    document::ConflictList,
    evidence::{ForksPage, ForksQuery, QuarantinePage, QuarantineQuery},
    past::{
        BlamePage, BlameQuery, ConflictsPage, ConflictsQuery, Diff, DiffQuery, HistoryPage, HistoryQuery,
    },
};

use super::answer::{Answered, Asked, Names, ok};
use crate::service::Service;

pub(super) async fn history(
    service: Service,
    Names((space, name)): Names<(String, String)>,
    Asked(query): Asked<HistoryQuery>,
) -> Answered<HistoryPage> {
    service.history(&space, &name, query).await.map(ok)
}

pub(super) async fn blame(
    service: Service,
    Names((space, name)): Names<(String, String)>,
    Asked(query): Asked<BlameQuery>,
) -> Answered<BlamePage> {
    service.blame(&space, &name, query).await.map(ok)
}

pub(super) async fn diff(
    service: Service,
    Names((space, name)): Names<(String, String)>,
    Asked(query): Asked<DiffQuery>,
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
    Asked(query): Asked<HistoryQuery>,
) -> Answered<HistoryPage> {
    service.space_history(&space, query).await.map(ok)
}

pub(super) async fn space_conflicts(
    service: Service,
    Names(space): Names<String>,
    Asked(query): Asked<ConflictsQuery>,
) -> Answered<ConflictsPage> {
    service.space_conflicts(&space, query).await.map(ok)
}

pub(super) async fn quarantine(
    service: Service,
    Names(space): Names<String>,
    Asked(query): Asked<QuarantineQuery>,
) -> Answered<QuarantinePage> {
    service.quarantine(&space, query).await.map(ok)
}

pub(super) async fn forks(
    service: Service,
    Names(space): Names<String>,
    Asked(query): Asked<ForksQuery>,
) -> Answered<ForksPage> {
    service.forks(&space, query).await.map(ok)
}
