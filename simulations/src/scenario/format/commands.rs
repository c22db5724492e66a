//! The scenario format's `[[command]]` keys: what an admin does during a simulated run, besides revoking and erasing.

use crate::scenario::shape::{Shape, Variant, must};

pub(super) const COMMAND: Shape = Shape::Tagged {
    tag: "kind",
    common: &[
        must("at", Shape::Span, "When. It may be during the drain."),
        must("by", Shape::Selector, "The node that runs it. Only `discard` needs no admin."),
    ],
    variants: &[
        Variant {
            name: "set-keepers",
            words: "Names other keepers, and accepts the last prune of a former one that answers.",
            fields: &[must("keepers", Shape::List(&Shape::Selector), "The nodes that prune, in order.")],
        },
        Variant { name: "accept-prune", words: "Accepts the prune of a former keeper.", fields: &[] },
        Variant {
            name: "write-off",
            words: "Declares that an absent member is gone.",
            fields: &[must("member", Shape::Selector, "The member: one node.")],
        },
        Variant { name: "discard", words: "Discards the node's overdue edits.", fields: &[] },
        Variant { name: "dismiss", words: "Dismisses the node's warnings of hidden changes.", fields: &[] },
        Variant { name: "reissue", words: "Closes the bootstrap secret, and issues another.", fields: &[] },
    ],
};
