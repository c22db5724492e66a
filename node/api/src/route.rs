//! Paths of the API: the router's patterns, and functions that fill them in.
//!
//! Every variable part is percent-encoded; the `/` of a document name stays, because the router reads
//! the name as the rest of the path.

use std::fmt::Write as _;

/// Pattern of the status route.
pub const STATUS: &str = "/v1/status";
/// Pattern of the overview of all spaces and hosts.
pub const FLEET: &str = "/v1/fleet";
/// Pattern of the spaces route.
pub const SPACES: &str = "/v1/spaces";
/// Pattern of one space.
pub const SPACE: &str = "/v1/spaces/{space}";
/// Pattern of a space's listing.
pub const DOCUMENTS: &str = "/v1/spaces/{space}/docs";
/// Pattern of one document.
pub const DOCUMENT: &str = "/v1/spaces/{space}/docs/{*name}";
/// Pattern of the operations on one document.
pub const OPERATIONS: &str = "/v1/spaces/{space}/ops/{*name}";
/// Pattern of the conflicts of one document.
pub const CONFLICTS: &str = "/v1/spaces/{space}/conflicts/{*name}";
/// Pattern of the conflicts of a space.
pub const SPACE_CONFLICTS: &str = "/v1/spaces/{space}/conflicts";
/// Pattern of the history of one document.
pub const HISTORY: &str = "/v1/spaces/{space}/history/{*name}";
/// Pattern of the history of a space.
pub const SPACE_HISTORY: &str = "/v1/spaces/{space}/history";
/// Pattern of the blame of one document.
pub const BLAME: &str = "/v1/spaces/{space}/blame/{*name}";
/// Pattern of the diff between two versions of one document.
pub const DIFF: &str = "/v1/spaces/{space}/diff/{*name}";
/// Pattern of the diff of a space between two times.
pub const SPACE_DIFF: &str = "/v1/spaces/{space}/diff";
/// Pattern of a space's targets for Prometheus's HTTP service discovery.
pub const TARGETS: &str = "/v1/spaces/{space}/targets";
/// Pattern of the route that undoes changes.
pub const UNDO: &str = "/v1/spaces/{space}/undo";
/// Pattern of the route that reverts many documents.
pub const REVERT: &str = "/v1/spaces/{space}/revert";
/// Pattern of the batch route.
pub const BATCH: &str = "/v1/spaces/{space}/batch";
/// Pattern of the route that stores several writes together.
pub const TRANSACTIONS: &str = "/v1/spaces/{space}/transactions";
/// Pattern of a space's validation rules.
pub const RULES: &str = "/v1/spaces/{space}/rules";
/// Pattern of the watch route.
pub const WATCH: &str = "/v1/spaces/{space}/watch";
/// Pattern of a space's members.
pub const MEMBERS: &str = "/v1/spaces/{space}/members";
/// Pattern of a space's invites.
pub const INVITES: &str = "/v1/spaces/{space}/invites";
/// Pattern of a space's membership log.
pub const CHARTER: &str = "/v1/spaces/{space}/charter";
/// Pattern of the route that revokes members and closes invites.
pub const REVOCATIONS: &str = "/v1/spaces/{space}/revocations";
/// Pattern of the route that gives a right.
pub const GRANTS: &str = "/v1/spaces/{space}/grants";
/// Pattern of the route that takes signed statements.
pub const STATEMENTS: &str = "/v1/spaces/{space}/statements";
/// Pattern of the changes that removals did not accept.
pub const LATE_CHANGES: &str = "/v1/spaces/{space}/late-changes";
/// Pattern of the route that restores a quarantined change.
pub const READMIT: &str = "/v1/spaces/{space}/readmit";
/// Pattern of the route that restores the hidden changes of many documents.
pub const READMISSIONS: &str = "/v1/spaces/{space}/readmissions";
/// Pattern of the route that dismisses a warning.
pub const DISMISSALS: &str = "/v1/spaces/{space}/dismissals";
/// Pattern of a space's retention policy and the progress of pruning.
pub const RETENTION: &str = "/v1/spaces/{space}/retention";
/// Pattern of the route that erases the history of documents.
pub const ERASURES: &str = "/v1/spaces/{space}/erasures";
/// Pattern of the route that waits for replication.
pub const WAIT: &str = "/v1/spaces/{space}/wait";
/// Pattern of the route that compares this node with others.
pub const COMPARE: &str = "/v1/spaces/{space}/compare";
/// Pattern of a space's quarantined changes.
pub const QUARANTINE: &str = "/v1/spaces/{space}/quarantine";
/// Pattern of the proven forks of a space.
pub const FORKS: &str = "/v1/spaces/{space}/forks";
/// Pattern of the join route.
pub const JOIN: &str = "/v1/join";
/// Pattern of the peers route.
pub const PEERS: &str = "/v1/peers";
/// Pattern of one peer's block.
pub const PEER_BLOCK: &str = "/v1/peers/{id}/block";
/// Pattern of the backup route.
pub const BACKUP: &str = "/v1/backup";
/// Pattern of the route that checks the store.
pub const VERIFY: &str = "/v1/verify";
/// Pattern of the route that merges deltas.
pub const COMPACT: &str = "/v1/compact";
/// Pattern of the log's filter.
pub const LOG_LEVEL: &str = "/v1/log-level";
/// Pattern of the API tokens.
pub const TOKENS: &str = "/v1/tokens";
/// Pattern of one API token.
pub const TOKEN: &str = "/v1/tokens/{token}";
/// The liveness probe.
pub const HEALTH: &str = "/healthz";
/// The readiness probe.
pub const READY: &str = "/readyz";

/// The query parameter with which a request reads a space before its first sync.
pub const ALLOW_STALE: &str = "allow_stale";
/// Metrics in the Prometheus text format.
pub const METRICS: &str = "/metrics";
/// The OpenAPI document.
pub const OPENAPI: &str = "/openapi.json";

/// Every pattern, for tests that compare the router, the client and the documentation.
pub const ALL: &[&str] = &[
    STATUS,
    FLEET,
    SPACES,
    SPACE,
    DOCUMENTS,
    DOCUMENT,
    OPERATIONS,
    CONFLICTS,
    SPACE_CONFLICTS,
    HISTORY,
    SPACE_HISTORY,
    BLAME,
    DIFF,
    SPACE_DIFF,
    TARGETS,
    UNDO,
    REVERT,
    BATCH,
    TRANSACTIONS,
    RULES,
    WATCH,
    MEMBERS,
    INVITES,
    CHARTER,
    REVOCATIONS,
    GRANTS,
    STATEMENTS,
    LATE_CHANGES,
    READMIT,
    READMISSIONS,
    DISMISSALS,
    RETENTION,
    ERASURES,
    WAIT,
    COMPARE,
    QUARANTINE,
    FORKS,
    JOIN,
    PEERS,
    PEER_BLOCK,
    BACKUP,
    VERIFY,
    COMPACT,
    LOG_LEVEL,
    TOKENS,
    TOKEN,
    HEALTH,
    READY,
    METRICS,
    OPENAPI,
];

/// Path of one space, by name, ID or ID prefix.
#[must_use]
pub fn space(space: &str) -> String {
    format!("{SPACES}/{}", encode_segment(space))
}

/// Fills in a pattern whose only variable is the space.
#[must_use]
pub fn of_space(pattern: &str, space: &str) -> String {
    pattern.replace("{space}", &encode_segment(space))
}

/// Path of a space's listing.
#[must_use]
pub fn documents(space_name: &str) -> String {
    space(space_name) + "/docs"
}

/// Path of one document.
#[must_use]
pub fn document(space_name: &str, name: &str) -> String {
    format!("{}/docs/{}", space(space_name), encode_name(name))
}

/// Path of the operations on one document.
#[must_use]
pub fn operations(space_name: &str, name: &str) -> String {
    format!("{}/ops/{}", space(space_name), encode_name(name))
}

/// Path of the conflicts of one document.
#[must_use]
pub fn conflicts(space_name: &str, name: &str) -> String {
    format!("{}/conflicts/{}", space(space_name), encode_name(name))
}

/// Path of the conflicts of a space.
#[must_use]
pub fn space_conflicts(space_name: &str) -> String {
    space(space_name) + "/conflicts"
}

/// Path of the history of one document.
#[must_use]
pub fn history(space_name: &str, name: &str) -> String {
    format!("{}/history/{}", space(space_name), encode_name(name))
}

/// Path of the history of a space.
#[must_use]
pub fn space_history(space_name: &str) -> String {
    space(space_name) + "/history"
}

/// Path of the blame of one document.
#[must_use]
pub fn blame(space_name: &str, name: &str) -> String {
    format!("{}/blame/{}", space(space_name), encode_name(name))
}

/// Path of the diff between two versions of one document.
#[must_use]
pub fn diff(space_name: &str, name: &str) -> String {
    format!("{}/diff/{}", space(space_name), encode_name(name))
}

/// Path of a space's batch route.
#[must_use]
pub fn batch(space_name: &str) -> String {
    space(space_name) + "/batch"
}

/// Path of a space's watch route.
#[must_use]
pub fn watch(space_name: &str) -> String {
    space(space_name) + "/watch"
}

/// Path of a space's members.
#[must_use]
pub fn members(space_name: &str) -> String {
    space(space_name) + "/members"
}

/// Path of a space's invites.
#[must_use]
pub fn invites(space_name: &str) -> String {
    space(space_name) + "/invites"
}

/// Path of a space's wait route.
#[must_use]
pub fn wait(space_name: &str) -> String {
    space(space_name) + "/wait"
}

/// Path of a space's compare route.
#[must_use]
pub fn compare(space_name: &str) -> String {
    space(space_name) + "/compare"
}

/// Path of a space's quarantined changes.
#[must_use]
pub fn quarantine(space_name: &str) -> String {
    space(space_name) + "/quarantine"
}

/// Path of the proven forks of a space.
#[must_use]
pub fn forks(space_name: &str) -> String {
    space(space_name) + "/forks"
}

/// Path of one peer's block, by name, key, `PeerId` or unique prefix.
#[must_use]
pub fn peer_block(peer: &str) -> String {
    format!("{PEERS}/{}/block", encode_segment(peer))
}

/// Path of one API token, by name.
#[must_use]
pub fn token(name: &str) -> String {
    format!("{TOKENS}/{}", encode_segment(name))
}

/// Appends the query parameters that have a value to `path`.
#[must_use]
pub fn with_query(path: &str, members: &[(&str, Option<&str>)]) -> String {
    let mut out = path.to_owned();
    let mut separator = if path.contains('?') { '&' } else { '?' };
    for (name, value) in members {
        if let Some(value) = value {
            out.push(separator);
            out.push_str(name);
            out.push('=');
            push_encoded(&mut out, value);
            separator = '&';
        }
    }
    out
}

pub(crate) fn encode_name(name: &str) -> String {
    name.split('/').map(encode_segment).collect::<Vec<_>>().join("/")
}

fn encode_segment(segment: &str) -> String {
    let mut out = String::with_capacity(segment.len());
    push_encoded(&mut out, segment);
    out
}

/// Keeps RFC 3986's unreserved characters and encodes every other byte.
fn push_encoded(out: &mut String, text: &str) {
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            out.push(char::from(byte));
        } else {
            write!(out, "%{byte:02X}").expect("writing to a string does not fail");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_name_keeps_its_slashes_and_encodes_the_rest() {
        assert_eq!(document("shop", "config/web prod?#%"), "/v1/spaces/shop/docs/config/web%20prod%3F%23%25");
        assert_eq!(operations("a/b", "ü"), "/v1/spaces/a%2Fb/ops/%C3%BC");
    }

    #[test]
    fn absent_members_leave_no_trace_in_a_query() {
        assert_eq!(with_query("/x", &[("a", None), ("b", None)]), "/x");
        assert_eq!(
            with_query("/x", &[("a", None), ("b", Some("1&2")), ("c", Some("+"))]),
            "/x?b=1%262&c=%2B"
        );
    }

    #[test]
    fn filled_paths_fit_their_patterns() {
        let filled = [
            (SPACE, space("s")),
            (DOCUMENTS, documents("s")),
            (DOCUMENT, document("s", "n")),
            (OPERATIONS, operations("s", "n")),
            (CONFLICTS, conflicts("s", "n")),
            (SPACE_CONFLICTS, space_conflicts("s")),
            (HISTORY, history("s", "n")),
            (SPACE_HISTORY, space_history("s")),
            (BLAME, blame("s", "n")),
            (DIFF, diff("s", "n")),
            (BATCH, batch("s")),
            (WATCH, watch("s")),
            (MEMBERS, members("s")),
            (INVITES, invites("s")),
            (WAIT, wait("s")),
            (COMPARE, compare("s")),
            (QUARANTINE, quarantine("s")),
            (FORKS, forks("s")),
            (PEER_BLOCK, peer_block("p")),
        ];
        for (pattern, path) in filled {
            let expected = pattern.replace("{space}", "s").replace("{*name}", "n").replace("{id}", "p");
            assert_eq!(path, expected);
        }
    }
}
