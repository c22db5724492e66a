//! The entries of the OpenAPI table for the routes that administer membership and retention.

use starling_api::{
    Code,
    charter::{
        CharterChange, CharterExport, CharterPage, CharterQuery, Grant, InviteList, LateChanges, LateQuery,
        Readmit, Revoke, Statements, Submitted,
    },
    recovery::{Dismiss, Dismissed, ReadmitAll, ReadmitPage},
    retention::{Erase, Erasure, Retention, RetentionChange, SetRetention},
    route,
};

use super::{BODY, INBOX, Operation, READ, SPACE, Writer};

const ISSUE: &[Code] = &[Code::NotAllowed, Code::WithoutEffect, Code::LimitReached];
const MEMBER: &[Code] = &[Code::UnknownPeer, Code::AmbiguousPeer];

pub(super) fn write(to: &mut Writer) {
    let operation = Operation::new("charter", "Read the membership log.")
        .parameters(to.query::<CharterQuery>())
        .answers(200, "Oldest first; pass `next` as `after`.", to.schema::<CharterPage>())
        .refuses(&[SPACE, INBOX]);
    to.operation(route::CHARTER, "get", operation);
    let operation = Operation::new("list_invites", "List invites, without their secrets.")
        .answers(200, "Oldest first.", to.schema::<InviteList>())
        .refuses(&[SPACE, INBOX]);
    to.operation(route::INVITES, "get", operation);
    let operation = Operation::new("revoke", "Revoke members and close invites.")
        .body(to.schema::<Revoke>())
        .answers(200, "The effect.", to.schema::<CharterChange>())
        .refuses(&[SPACE, BODY, INBOX, ISSUE, MEMBER, &[Code::PreconditionFailed]]);
    to.operation(route::REVOCATIONS, "post", operation);
    let operation = Operation::new("grant", "Give a key a right.")
        .body(to.schema::<Grant>())
        .answers(200, "The effect.", to.schema::<CharterChange>())
        .refuses(&[SPACE, BODY, INBOX, ISSUE, MEMBER, &[Code::PreconditionFailed]]);
    to.operation(route::GRANTS, "post", operation);
    let operation = Operation::new("submit_statements", "Submit statements that were signed elsewhere.")
        .body(to.schema::<Statements>())
        .answers(200, "Durable on this node.", to.schema::<Submitted>())
        .refuses(&[SPACE, BODY, INBOX, ISSUE]);
    to.operation(route::STATEMENTS, "post", operation);
    let operation = Operation::new("export_charter", "Get what an admin key needs to issue tickets.")
        .answers(200, "The signed statements and a ticket template.", to.schema::<CharterExport>())
        .parameters(vec![serde_json::json!({
            "name": "check", "in": "query", "required": false, "schema": { "type": "boolean" },
            "description": "Sync with the connected members first, and fail if the node may be out of date.",
        })])
        .refuses(&[SPACE, INBOX, &[Code::PreconditionFailed]]);
    to.operation(route::STATEMENTS, "get", operation);
    let operation = Operation::new("late_changes", "Report on the changes that removals did not accept.")
        .parameters(to.query::<LateQuery>())
        .answers(200, "Totals, and the changes that stay.", to.schema::<LateChanges>())
        .refuses(&[SPACE, READ]);
    to.operation(route::LATE_CHANGES, "get", operation);
    let operation = Operation::new("readmit", "Restore a change that a removal or a fork hides.")
        .body(to.schema::<Readmit>())
        .answers(200, "Durable on this node.", to.schema::<Readmit>())
        .refuses(&[
            SPACE,
            BODY,
            INBOX,
            READ,
            &[
                Code::NotAllowed,
                Code::UnknownHeads,
                Code::AmbiguousHeads,
                Code::SpaceFull,
                Code::PreconditionFailed,
            ],
        ]);
    to.operation(route::READMIT, "post", operation);
    let operation = Operation::new("readmit_all", "Restore the hidden changes in one page of documents.")
        .body(to.schema::<ReadmitAll>())
        .answers(200, "The effect; pass `next` as `after`.", to.schema::<ReadmitPage>())
        .refuses(&[SPACE, BODY, INBOX, READ, MEMBER, &[Code::NotAllowed]]);
    to.operation(route::READMISSIONS, "post", operation);
    let operation = Operation::new("dismiss", "Dismiss a warning about recovery.")
        .body(to.schema::<Dismiss>())
        .answers(200, "The effect.", to.schema::<Dismissed>())
        .refuses(&[SPACE, BODY, INBOX, ISSUE, &[Code::PreconditionFailed]]);
    to.operation(route::DISMISSALS, "post", operation);
    write_retention(to);
}

fn write_retention(to: &mut Writer) {
    let operation = Operation::new("retention", "Read the retention policy and the progress of pruning.")
        .answers(200, "As this node knows them.", to.schema::<Retention>())
        .refuses(&[SPACE, INBOX]);
    to.operation(route::RETENTION, "get", operation);
    let operation = Operation::new("set_retention", "Set the retention policy.")
        .body(to.schema::<SetRetention>())
        .answers(200, "The effect.", to.schema::<RetentionChange>())
        .refuses(&[SPACE, BODY, INBOX, ISSUE, MEMBER, &[Code::PreconditionFailed]]);
    to.operation(route::RETENTION, "post", operation);
    let operation = Operation::new("erase", "Erase the history of documents and keep their present values.")
        .body(to.schema::<Erase>())
        .answers(200, "The effect.", to.schema::<Erasure>())
        .refuses(&[SPACE, BODY, INBOX, ISSUE, READ, &[Code::PreconditionFailed, Code::ChangeTooLarge]]);
    to.operation(route::ERASURES, "post", operation);
}
