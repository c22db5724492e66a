//! The source table of the OpenAPI document: the parameters, responses and problem codes of each method of each route.

mod charter;

use serde_json::json;
use starling_api::{
    Code,
    changes::AnnotationQuery,
    compare::{Compare, CompareQuery, ComparedList},
    document::{
        AUTOMERGE_MEDIA_TYPE, BatchLine, BatchQuery, BatchResult, ConflictList, JSON_PATCH_MEDIA_TYPE,
        MERGE_PATCH_MEDIA_TYPE, Operation as DocumentOperation, ReadQuery, WriteQuery, WriteResponse,
    },
    evidence::{ForksPage, ForksQuery, QuarantinePage, QuarantineQuery},
    feed::{Change, FeedQuery},
    fleet::Fleet,
    keep::{BACKUP_MEDIA_TYPE, Compacted, Verification, Verify},
    listing::{Listing, ListingQuery},
    member::{FullWait, MemberList, MemberQuery, WaitQuery, Waited},
    past::{
        BlamePage, BlameQuery, ConflictsPage, ConflictsQuery, Diff, DiffQuery, HistoryPage, HistoryQuery,
    },
    peer::{AddPeer, BlockPeer, PeerAdded, PeerList, RemovePeer},
    route,
    space::{CreateInvite, CreateSpace, Invite, Join, Joined, LeaveQuery, Space, SpaceLeft, SpaceList},
    status::{Health, LogLevel, Status},
    token::{CreateToken, Token, TokenList},
    transaction::{Committed, RuleList, WRITES_MAX},
    undo::{DiffPage, Revert, SpaceDiffQuery, Undo},
};

use super::{Media, Operation, Writer, any, json_patch, object};
use crate::http::targets::{TargetGroup, TargetsQuery};
use crate::http::transactions::{RulesQuery, TransactionQuery};

/// Errors from resolving a space.
const SPACE: &[Code] = &[Code::BadRequest, Code::UnknownSpace, Code::AmbiguousSpace];

/// Errors of a request that goes through the replica's request queue.
const INBOX: &[Code] = &[Code::Busy, Code::Stopping, Code::StoreFailed, Code::StorageFull];

/// Errors from reading a buffered body.
const BODY: &[Code] = &[Code::BadRequest, Code::BadJson, Code::BodyTooLarge, Code::RequestTimeout];

/// Errors from reading a document.
const READ: &[Code] = &[Code::BadDocumentName, Code::UnknownDocument, Code::StoreFailed, Code::Busy];

/// Errors from resolving a document version: heads, prefixes of heads, or a time.
const STATE: &[Code] = &[Code::BadHeads, Code::AmbiguousHeads, Code::UnknownHeads, Code::BadTime];

/// Errors of any write.
const WRITE: &[Code] = &[
    Code::BadDocumentName,
    Code::BadHeads,
    Code::NotAllowed,
    Code::PreconditionFailed,
    Code::RequestIdReused,
    Code::DocumentExhausted,
    Code::ChangeTooLarge,
    Code::LimitReached,
    Code::SpaceFull,
];

/// Errors in a value or an operation.
const VALUE: &[Code] = &[
    Code::RootNotObject,
    Code::BadValue,
    Code::DocumentTooDeep,
    Code::BadPointer,
    Code::UnknownPointer,
    Code::BadOperation,
];

/// Response headers that carry a document's heads.
const HEADS: &[(&str, &str)] =
    &[("ETag", "Hash of the heads, quoted."), ("Starling-Heads", "The heads, comma separated.")];

/// The only write operation that accepts a base.
const PUT: &str = "put_document";

const WRITTEN: &[u16] = &[200, 201, 202];

pub(super) fn write(to: &mut Writer) {
    node(to);
    maintenance(to);
    spaces(to);
    charter::write(to);
    documents(to);
    past(to);
    writes(to);
    transactions(to);
    undo(to);
    streams(to);
    peers(to);
    tokens(to);
}

fn node(to: &mut Writer) {
    let status = to.schema::<Status>();
    let operation = Operation::new("status", "Get the node's identity, spaces, store and warnings.")
        .answers(200, "The status.", status)
        .refuses(&[INBOX]);
    to.operation(route::STATUS, "get", operation);
    let fleet = to.schema::<Fleet>();
    let operation = Operation::new("fleet", "List the state of every space and host.")
        .answers(200, "Worst first.", fleet)
        .refuses(&[INBOX]);
    to.operation(route::FLEET, "get", operation);
    let health = to.schema::<Health>();
    let operation =
        Operation::new("health", "Liveness probe.").answers(200, "The check passed.", health.clone());
    to.operation(route::HEALTH, "get", operation);
    // Clients that were generated for 0.8.0 send these.
    let ignored = ["joined", "synced", "confirmed", "fresh"].map(|name| {
        json!({
            "name": name, "in": "query", "required": false, "schema": { "type": "boolean" },
            "deprecated": true, "description": "Ignored.",
        })
    });
    let operation = Operation::new("ready", "Readiness probe.")
        .parameters(ignored.into())
        .answers(200, "The check passed.", health)
        .refuses(&[INBOX]);
    to.operation(route::READY, "get", operation);
    let operation = Operation::new("metrics", "Get Prometheus metrics.").answers_as(
        200,
        "OpenMetrics text.",
        Media::Text.name(),
        json!({ "type": "string" }),
    );
    to.operation(route::METRICS, "get", operation);
    let operation = Operation::new("openapi", "This document.")
        .answers(200, "OpenAPI 3.1.", object())
        .refuses(&[&[Code::Busy]]);
    to.operation(route::OPENAPI, "get", operation);
}

fn maintenance(to: &mut Writer) {
    let operation = Operation::new("backup", "Download a consistent backup, without the node's private key.")
        .answers_as(200, "The backup. It contains the spaces' secret keys.", BACKUP_MEDIA_TYPE, json!({}))
        .refuses(&[INBOX]);
    to.operation(route::BACKUP, "get", operation);
    let body = to.schema::<Verify>();
    let verification = to.schema::<Verification>();
    let operation = Operation::new("verify", "Verify the store, and optionally repair it.")
        .optional_body(body)
        .answers(200, "The remaining problems, and any that were repaired.", verification)
        .refuses(&[BODY, INBOX]);
    to.operation(route::VERIFY, "post", operation);
    let compacted = to.schema::<Compacted>();
    let operation = Operation::new("compact", "Compact the store by merging signed deltas.")
        .answers(200, "Sizes before and after.", compacted)
        .refuses(&[INBOX]);
    to.operation(route::COMPACT, "post", operation);
    let level = to.schema::<LogLevel>();
    let operation = Operation::new("log_level", "Get the log filter.")
        .answers(200, "The current filter.", level.clone())
        .refuses(&[&[Code::Busy]]);
    to.operation(route::LOG_LEVEL, "get", operation);
    let operation = Operation::new("set_log_level", "Set the log filter until the next restart.")
        .body(level.clone())
        .answers(200, "The current filter.", level)
        .refuses(&[BODY, &[Code::Busy]]);
    to.operation(route::LOG_LEVEL, "put", operation);
}

fn tokens(to: &mut Writer) {
    let body = to.schema::<CreateToken>();
    let token = to.schema::<Token>();
    let list = to.schema::<TokenList>();
    let operation = Operation::new("list_tokens", "List API tokens.")
        .answers(200, "The tokens, without secrets.", list)
        .refuses(&[INBOX]);
    to.operation(route::TOKENS, "get", operation);
    let operation = Operation::new("create_token", "Create an API token.")
        .body(body)
        .answers(201, "The token, with its secret.", token.clone())
        .refuses(&[SPACE, BODY, INBOX, &[Code::PreconditionFailed, Code::LimitReached]]);
    to.operation(route::TOKENS, "post", operation);
    let operation = Operation::new("revoke_token", "Revoke an API token.")
        .answers(200, "The revoked token.", token)
        .refuses(&[INBOX, &[Code::BadRequest, Code::WithoutEffect]]);
    to.operation(route::TOKEN, "delete", operation);
}

fn spaces(to: &mut Writer) {
    let list = to.schema::<SpaceList>();
    let space = to.schema::<Space>();
    let operation =
        Operation::new("list_spaces", "List spaces.").answers(200, "Sorted by name.", list).refuses(&[INBOX]);
    to.operation(route::SPACES, "get", operation);
    let body = to.schema::<CreateSpace>();
    let operation = Operation::new("create_space", "Create a space with this node as its admin.")
        .body(body)
        .answers(201, "The space.", space.clone())
        .refuses(&[BODY, INBOX, &[Code::BadSpaceName, Code::LimitReached]]);
    to.operation(route::SPACES, "post", operation);
    let operation = Operation::new("show_space", "Get a space.")
        .answers(200, "The space.", space)
        .refuses(&[SPACE, INBOX]);
    to.operation(route::SPACE, "get", operation);
    let query = to.query::<LeaveQuery>();
    let left = to.schema::<SpaceLeft>();
    let operation = Operation::new("leave_space", "Leave a space and delete its data from this node.")
        .parameters(query)
        .answers(200, "The space, and the members that confirmed having a copy.", left)
        .refuses(&[SPACE, INBOX, &[Code::OnlyCopy]]);
    to.operation(route::SPACE, "delete", operation);
    let members = to.schema::<MemberList>();
    let operation = Operation::new("list_members", "List members and their state as seen by this node.")
        .parameters(to.query::<MemberQuery>())
        .answers(200, "Sorted by name.", members)
        .refuses(&[SPACE, INBOX]);
    to.operation(route::MEMBERS, "get", operation);
    let body = to.schema::<CreateInvite>();
    let invite = to.schema::<Invite>();
    let operation = Operation::new("invite", "Create an invite ticket.")
        .body(body)
        .answers(201, "The ticket, which is a secret.", invite)
        .refuses(&[SPACE, BODY, INBOX, &[Code::NotAllowed, Code::WithoutEffect, Code::LimitReached]]);
    to.operation(route::INVITES, "post", operation);
    let body = to.schema::<FullWait>();
    let waited = to.schema::<Waited>();
    let operation =
        Operation::new("wait", "Wait until enough nodes, including this one, have this node's current data.")
            .parameters(to.query::<WaitQuery>())
            .body(body)
            .answers(200, "Enough nodes have it.", waited.clone())
            .answers(202, "The timeout passed first, or overdue edits are held.", waited)
            .refuses(&[
                SPACE,
                BODY,
                INBOX,
                &[Code::BadDocumentName, Code::UnknownDocument, Code::UnknownPeer],
            ]);
    to.operation(route::WAIT, "post", operation);
    let body = to.schema::<Compare>();
    let compared = to.schema::<ComparedList>();
    let operation = Operation::new("compare", "Compare this node's data with other members'.")
        .parameters(to.query::<CompareQuery>())
        .body(body)
        .answers(200, "One result per node, including unreachable ones.", compared)
        .refuses(&[
            SPACE,
            BODY,
            INBOX,
            &[Code::BadDocumentName, Code::UnknownDocument, Code::WithoutEffect],
            &[Code::UnknownPeer, Code::AmbiguousPeer],
        ]);
    to.operation(route::COMPARE, "post", operation);
    let body = to.schema::<Join>();
    let joined = to.schema::<Joined>();
    let operation = Operation::new("join", "Join a space with a ticket.")
        .body(body)
        .answers(200, "The node is a member.", joined.clone())
        .answers(202, "No member has approved the join yet; the node keeps trying.", joined)
        .refuses(&[
            BODY,
            INBOX,
            &[Code::BadTicket, Code::JoinRefused, Code::WithoutEffect, Code::LimitReached],
        ]);
    to.operation(route::JOIN, "post", operation);
}

fn documents(to: &mut Writer) {
    let query = to.query::<ListingQuery>();
    let list = to.schema::<Listing>();
    let operation = Operation::new("list_documents", "List documents, sorted by name.")
        .parameters(query)
        .answers(200, "A page; pass `next` as `after`.", list)
        .refuses(&[SPACE, &[Code::StoreFailed, Code::Busy, Code::BadTime, Code::UnknownHeads]]);
    to.operation(route::DOCUMENTS, "get", operation);
    let query = to.query::<ReadQuery>();
    let operation = Operation::new("read_document", "Get a document or a value in it.")
        .parameters(query)
        .header("If-Match", "Only if the entity tag is one of these.")
        .header("If-None-Match", "Return 304 if the entity tag is one of these.")
        .answers(200, "The value.", any())
        .answers_as(200, "", AUTOMERGE_MEDIA_TYPE, json!({}))
        .answers_nothing(304, "Not modified.")
        .with_headers(&[200, 304], HEADS)
        .refuses(&[SPACE, READ, STATE, &[Code::BadPointer, Code::UnknownPointer, Code::PreconditionFailed]]);
    to.operation(route::DOCUMENT, "get", operation);
    let conflicts = to.schema::<ConflictList>();
    let operation = Operation::new("list_conflicts", "List the conflicts in a document.")
        .answers(200, "The winning value comes first.", conflicts)
        .refuses(&[SPACE, READ, INBOX]);
    to.operation(route::CONFLICTS, "get", operation);
    let query = to.query::<TargetsQuery>();
    let groups = to.schema::<Vec<TargetGroup>>();
    let operation = Operation::new("list_targets", "List addresses for Prometheus's HTTP service discovery.")
        .parameters(query)
        .answers(200, "One group for each document or entry that has an `address`.", groups)
        .refuses(&[
            SPACE,
            &[Code::StoreFailed, Code::Busy, Code::TooManyWatchers, Code::LimitReached, Code::Joining],
        ]);
    to.operation(route::TARGETS, "get", operation);
}

fn past(to: &mut Writer) {
    let query = to.query::<HistoryQuery>();
    let page = to.schema::<HistoryPage>();
    let history = |id, summary| {
        Operation::new(id, summary)
            .parameters(query.clone())
            .answers(200, "Newest first; pass `next` as `after`.", page.clone())
            .refuses(&[
                SPACE,
                INBOX,
                &[Code::BadTime, Code::BadHeads, Code::UnknownPeer, Code::AmbiguousPeer],
            ])
    };
    let operation = history("document_history", "List the changes to a document.").refuses(&[READ]);
    to.operation(route::HISTORY, "get", operation);
    let operation =
        history("space_history", "List the changes to all documents.").refuses(&[&[Code::Joining]]);
    to.operation(route::SPACE_HISTORY, "get", operation);
    let query = to.query::<BlameQuery>();
    let page = to.schema::<BlamePage>();
    let operation = Operation::new("blame", "Show who wrote each value of a document.")
        .parameters(query)
        .answers(200, "In document order; pass `next` as `skip` and `heads` as `at`.", page)
        .refuses(&[SPACE, READ, INBOX, STATE, &[Code::BadPointer, Code::UnknownPointer]]);
    to.operation(route::BLAME, "get", operation);
    let query = to.query::<DiffQuery>();
    let diff = to.schema::<Diff>();
    let operation = Operation::new("diff", "Compare two versions of a document.")
        .parameters(query)
        .answers(200, "A JSON Patch that includes the previous values.", diff)
        .refuses(&[SPACE, READ, STATE]);
    to.operation(route::DIFF, "get", operation);
    let query = to.query::<ConflictsQuery>();
    let page = to.schema::<ConflictsPage>();
    let operation = Operation::new("list_space_conflicts", "List the conflicts in a space.")
        .parameters(query)
        .answers(200, "Sorted by document name; pass `next` as `after`.", page)
        .refuses(&[SPACE, INBOX, &[Code::Joining]]);
    to.operation(route::SPACE_CONFLICTS, "get", operation);
    evidence(to);
}

fn evidence(to: &mut Writer) {
    let query = to.query::<QuarantineQuery>();
    let page = to.schema::<QuarantinePage>();
    let operation = Operation::new("list_quarantine", "List quarantined changes and the reasons.")
        .parameters(query)
        .answers(200, "Sorted by document name; pass `next` as `after`.", page)
        .refuses(&[SPACE, INBOX, &[Code::BadDocumentName, Code::UnknownDocument]]);
    to.operation(route::QUARANTINE, "get", operation);
    let query = to.query::<ForksQuery>();
    let page = to.schema::<ForksPage>();
    let operation = Operation::new(
        "list_forks",
        "List forks (two changes signed with one sequence number) and their proofs.",
    )
    .parameters(query)
    .answers(200, "By document and actor; pass `next` as `after`.", page)
    .refuses(&[SPACE, INBOX, &[Code::BadDocumentName, Code::UnknownDocument]]);
    to.operation(route::FORKS, "get", operation);
}

/// Builds the parameters, responses and errors that all single-document writes share.
fn write_of(to: &mut Writer, id: &'static str, summary: &'static str) -> Operation {
    let mut query = to.query::<WriteQuery>();
    let written = to.schema::<WriteResponse>();
    query.extend(to.query::<AnnotationQuery>());
    // Only a put accepts a base.
    query.retain(|parameter| id == PUT || parameter["name"] != "base");
    Operation::new(id, summary)
        .parameters(query)
        .parameters(vec![replay_only()])
        .header("If-Match", "Only if the entity tag on this node is one of these, or `*`: if it exists.")
        .header(
            "If-None-Match",
            "`*`: only if it does not exist on this node. It loses to concurrent ordinary writes.",
        )
        .header("Idempotency-Key", "Repeating a write with the same key within 24 hours changes nothing.")
        .answers(200, "Durable on this node.", written.clone())
        .answers(201, "Durable on this node; the document or counter was created.", written.clone())
        .answers(202, "Durable on this node, but confirmation timed out.", written)
        .with_headers(WRITTEN, HEADS)
        .refuses(&[SPACE, INBOX, WRITE])
}

fn always() -> serde_json::Value {
    json!({
        "name": "always", "in": "query", "required": false, "schema": { "type": "boolean" },
        "description": "Also record a `set` that repeats a list, text, counter or map. One of a field to a scalar needs no option.",
    })
}

fn wins() -> serde_json::Value {
    json!({
        "name": "wins", "in": "query", "required": false, "schema": { "type": "boolean" },
        "description": "Like `always`, and the `set` beats concurrent ordinary writes, even later ones. Of two such sets, the later wins.",
    })
}

fn replay_only() -> serde_json::Value {
    json!({
        "name": "replay_only", "in": "query", "required": false, "schema": { "type": "boolean" },
        "description": "Write nothing: answer as before if this node has applied the `Idempotency-Key`, and otherwise with 412.",
    })
}

fn declarative() -> serde_json::Value {
    json!({
        "name": "declarative", "in": "query", "required": false, "schema": { "type": "boolean" },
        "description": "Count a splice or a JSON Patch once beside an equal concurrent one, as part of a value that is written in steps.",
    })
}

fn writes(to: &mut Writer) {
    let ttl = json!({
        "name": "ttl", "in": "query", "required": false, "schema": { "type": "string" },
        "description": "Write an expiring entry with this TTL, from `1s` to `24h`. `0s` removes the entry.",
    });
    let holder = json!({
        "name": "holder", "in": "query", "required": false, "schema": { "type": "integer", "minimum": 0 },
        "description": "With `ttl`: the start time of the calling process, in microseconds. The entry of a later process is left alone.",
    });
    let put = write_of(to, PUT, "Write a document. Only the difference from the base is stored.")
        .parameters(vec![ttl, holder])
        .body(object())
        .refuses(&[BODY, VALUE, &[Code::UnknownHeads]]);
    to.operation(route::DOCUMENT, "put", put);
    let patch = write_of(to, "patch_document", "Apply a patch atomically.")
        .body_of(&[(MERGE_PATCH_MEDIA_TYPE, object()), (JSON_PATCH_MEDIA_TYPE, json_patch())])
        .refuses(&[BODY, VALUE, &[Code::BadPatch, Code::PatchTestFailed, Code::UnsupportedMediaType]]);
    to.operation(route::DOCUMENT, "patch", patch.parameters(vec![declarative()]));
    let delete = write_of(to, "delete_document", "Delete a document. Its history stays readable.")
        .refuses(&[&[Code::UnknownDocument]]);
    to.operation(route::DOCUMENT, "delete", delete);
    let body = to.schema::<DocumentOperation>();
    let operate = write_of(to, "operate", "Apply one operation to a document.")
        .parameters(vec![always(), wins(), declarative()])
        .body(body)
        .refuses(&[BODY, VALUE, STATE, &[Code::UnknownDocument]]);
    to.operation(route::OPERATIONS, "post", operate);
}

fn transactions(to: &mut Writer) {
    let mut line = object();
    line["description"] =
        "A `BatchLine` without `base`. It may have `if_heads` (a list of hashes) or `if_absent`.".into();
    let writes = json!({ "type": "array", "items": line, "minItems": 1, "maxItems": WRITES_MAX });
    let operation = Operation::new("transact", "Store several writes on this node, all or none.")
        .parameters(to.query::<TransactionQuery>())
        .header("Idempotency-Key", "Repeating the writes with the same key within 24 hours changes nothing.")
        .body(json!({ "type": "object", "required": ["writes"], "properties": { "writes": writes } }))
        .answers(200, "Durable on this node.", to.schema::<Committed>())
        .answers(202, "Durable on this node, but confirmation timed out.", to.schema::<Committed>())
        .refuses(&[
            SPACE,
            INBOX,
            BODY,
            WRITE,
            VALUE,
            &[Code::UnknownDocument, Code::BadPatch, Code::PatchTestFailed],
        ]);
    to.operation(route::TRANSACTIONS, "post", operation);

    let operation = Operation::new("rules", "List the validation rules for the caller's documents.")
        .parameters(to.query::<RulesQuery>())
        .answers(200, "The rules that this node holds.", to.schema::<RuleList>())
        .refuses(&[SPACE, &[Code::StoreFailed, Code::Busy]]);
    to.operation(route::RULES, "get", operation);
}

fn undo(to: &mut Writer) {
    let annotation = to.query::<AnnotationQuery>();
    let page = to.schema::<DiffPage>();
    let paged = |id, summary| {
        Operation::new(id, summary)
            .answers(200, "Sorted by document name; pass `next` as `after`.", page.clone())
            .refuses(&[SPACE, INBOX, READ, STATE])
    };
    let operation = paged("undo", "Undo changes, and keep later and concurrent ones.")
        .parameters(annotation.clone())
        .body(to.schema::<Undo>())
        .refuses(&[BODY, &[Code::UnknownPeer, Code::AmbiguousPeer]]);
    to.operation(route::UNDO, "post", operation);
    let operation = paged("revert", "Restore documents to an earlier time.")
        .parameters(annotation)
        .body(to.schema::<Revert>())
        .refuses(&[BODY]);
    to.operation(route::REVERT, "post", operation);
    let operation = paged("space_diff", "Compare many documents between two times.")
        .parameters(to.query::<SpaceDiffQuery>());
    to.operation(route::SPACE_DIFF, "get", operation);
}

fn streams(to: &mut Writer) {
    let line = to.schema::<BatchLine>();
    let result = to.schema::<BatchResult>();
    let query = [to.query::<BatchQuery>(), to.query::<AnnotationQuery>(), vec![always(), wins()]].concat();
    let operation = Operation::new("batch", "Apply many independent writes, one per line.")
        .parameters(query)
        .parameters(vec![replay_only()])
        .header(
            "Idempotency-Key",
            "Repeating the same lines with the same key within 24 hours changes nothing.",
        )
        .body_of(&[(Media::Ndjson.name(), line)])
        .answers_as(200, "One result per line, in order.", Media::Ndjson.name(), result)
        .refuses(&[SPACE, &[Code::BadRequest, Code::Busy, Code::PreconditionFailed]]);
    to.operation(route::BATCH, "post", operation);
    let query = to.query::<FeedQuery>();
    let event = to.schema::<Change>();
    let operation =
        Operation::new("watch", "Watch a space, or a pattern such as `shop-*`, as Server-Sent Events; `id` is a position to resume from.")
            .parameters(query)
            .header("Last-Event-ID", "Resume after this position.")
            .answers_as(
                200,
                "The schema describes `data`. An idle stream gets keep-alive comments.",
                Media::EventStream.name(),
                event,
            )
            .with_headers(&[200], &[("Starling-Position", "Where the watch began.")])
            .refuses(&[
                SPACE,
                &[
                    Code::BadPosition,
                    Code::PositionOfAnotherStore,
                    Code::TooManyWatchers,
                    Code::StoreFailed,
                    Code::Busy,
                ],
            ]);
    to.operation(route::WATCH, "get", operation);
}

fn peers(to: &mut Writer) {
    let list = to.schema::<PeerList>();
    let operation = Operation::new("list_peers", "List connected and blocked peers.")
        .answers(200, "Connected ones first.", list)
        .refuses(&[INBOX]);
    to.operation(route::PEERS, "get", operation);
    let body = to.schema::<AddPeer>();
    let added = to.schema::<PeerAdded>();
    let operation = Operation::new("add_peer", "Add an address that the node keeps dialling.")
        .body(body)
        .answers(202, "It is being dialled.", added)
        .refuses(&[BODY, INBOX, &[Code::BadAddress]]);
    to.operation(route::PEERS, "post", operation);
    let query = to.query::<RemovePeer>();
    let operation = Operation::new("remove_peer", "Remove an added address.")
        .parameters(query)
        .answers_nothing(204, "Removed. An open connection stays open.")
        .refuses(&[INBOX, &[Code::BadRequest, Code::BadAddress, Code::UnknownPeer]]);
    to.operation(route::PEERS, "delete", operation);
    let peer = &[Code::BadRequest, Code::UnknownPeer, Code::AmbiguousPeer, Code::WithoutEffect];
    let body = to.schema::<BlockPeer>();
    let operation = Operation::new("block_peer", "Block a peer, for a time or until it is unblocked.")
        .body(body)
        .answers_nothing(204, "It is blocked.")
        .refuses(&[BODY, INBOX, peer]);
    to.operation(route::PEER_BLOCK, "put", operation);
    let operation = Operation::new("unblock_peer", "Unblock a peer.")
        .answers_nothing(204, "It is not blocked.")
        .refuses(&[INBOX, peer]);
    to.operation(route::PEER_BLOCK, "delete", operation);
}
