//! Compares this node with other members over existing connections.

use std::{collections::BTreeMap, time::Duration};

use futures::future::try_join_all;
use starling_api::{
    Code, Problem,
    compare::{
        Compare, Compared, ComparedList, DifferenceKind, DifferingRun, Outcome, Span, Told, UnaskedCode,
    },
    duration,
    space::Role,
};
use starling_crdt::base::id::{AuthorKey, DocumentName, SpaceId};
use starling_crdt::replica::{self, Comparison, ComparisonError, MemberReport};

use super::{
    Service, ServiceError,
    access::Part,
    backend::Backend,
    limits::{COMPARE_TIME_DEFAULT, COMPARE_TIME_MAX, COMPARED_NODES_MAX},
    peers::resolve_key,
    read, refused, report,
    roster::live_member,
};

impl Service {
    /// Compares this node's copy of a space, a prefix or a document with other members' copies.
    pub async fn compare(
        &self,
        space: &str,
        prefix: Option<&str>,
        request: Compare,
    ) -> Result<ComparedList, ServiceError> {
        let (node, space) =
            self.authorize_space(Role::Reader, space, Part::of(request.doc.as_deref().or(prefix)))?;
        super::read::check_prefix(node.reader(), space, prefix.unwrap_or_default())?;
        if prefix.is_some() && request.doc.is_some() {
            return Err(refused(Code::BadRequest, "give doc or prefix, not both"));
        }
        let document = request.doc.as_deref().map(read::document_name).transpose()?;
        if request.nodes.is_empty() || request.nodes.len() > COMPARED_NODES_MAX {
            let detail = format!("nodes must list 1 to {COMPARED_NODES_MAX} members");
            return Err(refused(Code::BadRequest, detail));
        }
        let timeout =
            request.timeout_ms.map_or(COMPARE_TIME_DEFAULT, Duration::from_millis).min(COMPARE_TIME_MAX);
        let members = node.members(space).await?;
        let named = members.iter().map(|found| (found.member.key, Some(report::member(found).name)));
        let named: BTreeMap<AuthorKey, Option<String>> = named.collect();
        // A live member wins among members with the same name. Unlike in `block_peer`, even a full key must belong to a
        // member.
        let keys: Vec<AuthorKey> = request
            .nodes
            .iter()
            .map(|text| live_member(&members, text).map_or_else(|| resolve_key(&named, text), Ok))
            .collect::<Result<_, _>>()?;
        let comparisons = keys.iter().map(|key| node.compare(space, document.clone(), *key, timeout));
        let compared = try_join_all(comparisons).await?;
        let items: Vec<Compared> = keys
            .iter()
            .zip(compared)
            .map(|(key, compared)| to_api(*key, compared, prefix, &members))
            .collect();
        if let Some(name) = document {
            check_document_exists(node, space, name, &items).await?;
        }
        Ok(ComparedList { items })
    }
}

/// Fails if neither this node nor any compared node has the document, which would otherwise be reported as equal.
async fn check_document_exists(
    node: &Backend,
    space: SpaceId,
    name: DocumentName,
    items: &[Compared],
) -> Result<(), ServiceError> {
    let all_equal = items.iter().all(|item| matches!(item.outcome, Outcome::Equal(_)));
    let known = node.run_blocking(move |reader| reader.document(space, &name).map(drop)).await?;
    match known.map_err(ServiceError::from) {
        Err(ServiceError(problem)) if problem.code == Code::UnknownDocument && all_equal => Err(
            Problem::new(Code::UnknownDocument, problem.detail + "; the other nodes do not have it either")
                .into(),
        ),
        Err(ServiceError(problem)) if problem.code == Code::UnknownDocument => Ok(()),
        other => other,
    }
}

fn to_api(
    key: AuthorKey,
    compared: replica::ComparisonOutcome,
    prefix: Option<&str>,
    members: &[MemberReport],
) -> Compared {
    let outcome = match compared {
        replica::ComparisonOutcome::Unasked(why) => {
            failed_comparison(&why, members.iter().find(|found| found.member.key == key))
        }
        replica::ComparisonOutcome::With(found) => {
            let mut found = comparison_report(&found, members);
            if let Some(prefix) = prefix {
                found.differences.retain(|run| run.doc.as_ref().is_none_or(|doc| doc.starts_with(prefix)));
                found.differing = found.differences.len() as u64;
            }
            if found.differing == 0 && found.complete {
                Outcome::Equal(found)
            } else {
                Outcome::Differs(found)
            }
        }
    };
    let holder = report::holder(key, members);
    Compared { name: holder.name, key: holder.key, outcome }
}

fn failed_comparison(why: &ComparisonError, member: Option<&MemberReport>) -> Outcome {
    let state_note = member.map_or(String::new(), |member| {
        let known = report::member(member);
        let since = known
            .since_ms
            .map_or(String::new(), |ms| format!(" for {}", duration::format(Duration::from_millis(ms))));
        format!("; it is {}{since}", known.state)
    });
    let (code, why) = match why {
        ComparisonError::NotConnected => {
            (UnaskedCode::NotConnected, format!("this node has no connection with it{state_note}"))
        }
        ComparisonError::Lost => (
            UnaskedCode::ConnectionLost,
            format!("the connection was lost during the comparison{state_note}"),
        ),
        ComparisonError::TimedOut => (UnaskedCode::TimedOut, "it did not answer in time".to_owned()),
        ComparisonError::Refused(reason) => (UnaskedCode::Refused, format!("it refused: {reason}")),
    };
    Outcome::Unasked { code, why }
}

fn comparison_report(found: &Comparison, members: &[MemberReport]) -> Told {
    let span = |from: replica::ComparedState, to: replica::ComparedState| Span {
        from: report::position(from.position),
        to: report::position(to.position),
    };
    let settled = found.ours.fingerprint == found.ours_after.fingerprint
        && found.theirs.fingerprint == found.theirs_after.fingerprint;
    Told {
        ours: span(found.ours, found.ours_after),
        theirs: span(found.theirs, found.theirs_after),
        settled,
        charters_equal: found.charters_equal,
        differing: found.differing,
        complete: found.complete,
        differences: found.differences.iter().map(|one| difference(one, members)).collect(),
        bytes: found.sent + found.received,
        round_trips: found.round_trips,
        took_ms: u64::try_from(found.took.as_millis()).unwrap_or(u64::MAX),
    }
}

fn difference(found: &replica::Difference, members: &[MemberReport]) -> DifferingRun {
    let author = found.author.map(|author| report::holder(author, members));
    DifferingRun {
        doc: found.document.as_ref().map(ToString::to_string),
        actor: found.actor.map(|actor| actor.to_string()),
        author_name: author.as_ref().map(|author| author.name.clone()),
        author: author.map(|author| author.key),
        kind: match (found.forked, found.ours < found.theirs) {
            (true, _) => DifferenceKind::Forked,
            (false, true) => DifferenceKind::LackedHere,
            (false, false) => DifferenceKind::LackedThere,
        },
        ours: found.ours,
        theirs: found.theirs,
    }
}
