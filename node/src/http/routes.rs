//! The routing table. It uses the same patterns as the client.

use axum::{
    Router,
    routing::{MethodRouter, delete, get, post, put},
};
use starling_api::route;

use super::{
    batch, charter, documents, maintenance, openapi, past, peers, spaces, status, targets, tokens,
    transactions, undo, watch, writes,
};

/// Every route of the API. Handlers expect a `Service` among the request's extensions.
pub(super) fn routes() -> Router {
    table().into_iter().fold(Router::new(), |router, (path, methods)| router.route(path, methods))
}

/// The routes of the monitoring listener, which need no authentication. They reveal no names or data.
pub(super) fn monitoring() -> Router {
    Router::new()
        .route(route::HEALTH, get(status::health))
        .route(route::READY, get(status::ready))
        .route(route::METRICS, get(status::metrics))
}

/// The routes, as a list that a test can compare with the client's.
fn table() -> Vec<(&'static str, MethodRouter)> {
    vec![
        (route::STATUS, get(status::status)),
        (route::FLEET, get(status::fleet)),
        (route::SPACES, get(spaces::list).post(spaces::create)),
        (route::SPACE, get(spaces::show).delete(spaces::leave)),
        (route::DOCUMENTS, get(documents::list)),
        (route::DOCUMENT, get(documents::read).put(writes::put).patch(writes::patch).delete(writes::delete)),
        (route::OPERATIONS, post(writes::operate)),
        (route::CONFLICTS, get(past::conflicts)),
        (route::SPACE_CONFLICTS, get(past::space_conflicts)),
        (route::HISTORY, get(past::history)),
        (route::SPACE_HISTORY, get(past::space_history)),
        (route::BLAME, get(past::blame)),
        (route::DIFF, get(past::diff)),
        (route::SPACE_DIFF, get(undo::diff)),
        (route::UNDO, post(undo::undo)),
        (route::REVERT, post(undo::revert)),
        (route::QUARANTINE, get(past::quarantine)),
        (route::FORKS, get(past::forks)),
        (route::BATCH, post(batch::run)),
        (route::TRANSACTIONS, post(transactions::run)),
        (route::RULES, get(transactions::rules)),
        (route::WATCH, get(watch::watch)),
        (route::TARGETS, get(targets::list)),
        (route::MEMBERS, get(spaces::members)),
        (route::INVITES, get(charter::invites).post(spaces::invite)),
        (route::CHARTER, get(charter::log)),
        (route::REVOCATIONS, post(charter::revoke)),
        (route::GRANTS, post(charter::grant)),
        (route::STATEMENTS, get(charter::export).post(charter::submit)),
        (route::LATE_CHANGES, get(charter::late_changes)),
        (route::READMIT, post(charter::readmit)),
        (route::READMISSIONS, post(charter::readmit_all)),
        (route::DISMISSALS, post(charter::dismiss)),
        (route::RETENTION, get(charter::retention).post(charter::set_retention)),
        (route::ERASURES, post(charter::erase)),
        (route::WAIT, post(spaces::wait)),
        (route::COMPARE, post(spaces::compare)),
        (route::JOIN, post(spaces::join)),
        (route::PEERS, get(peers::list).post(peers::add).delete(peers::remove)),
        (route::PEER_BLOCK, put(peers::block).delete(peers::unblock)),
        (route::BACKUP, get(maintenance::backup)),
        (route::VERIFY, post(maintenance::verify)),
        (route::COMPACT, post(maintenance::compact)),
        (route::LOG_LEVEL, get(maintenance::log_level).put(maintenance::set_log_level)),
        (route::TOKENS, get(tokens::list).post(tokens::create)),
        (route::TOKEN, delete(tokens::revoke)),
        (route::HEALTH, get(status::health)),
        (route::READY, get(status::ready)),
        (route::METRICS, get(status::metrics)),
        (route::OPENAPI, get(openapi::serve)),
    ]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn router_and_client_have_the_same_routes() {
        let routed: BTreeSet<&str> = table().iter().map(|(path, _)| *path).collect();
        assert_eq!(routed, route::ALL.iter().copied().collect());
    }
}
