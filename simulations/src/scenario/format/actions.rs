//! The scenario format's `[[action]]` keys: the operator's steps in a drill.

use crate::scenario::shape::{Field, Shape, Variant, may, must};

const ON: Field = must("on", Shape::Selector, "The host: one node.");
const BY: Field = may(
    "by",
    Shape::Selector,
    "The member at which the operator runs the commands: one node. Default: the first other member.",
);
const ROTATE: Field = may("rotate", Shape::Flag, "Rotate the key before the first start. Default false.");
const SPARE: Field = may(
    "spare",
    Shape::Flag,
    "The new host has already run offline, with the fleet's first secret. Default false.",
);
const STATE: Field = may(
    "state",
    Shape::Choice(&["apart", "behind", "restored", "empty"]),
    "The host keeps running, restarts, is restored from its latest backup, or is replaced. Default apart.",
);
const THEN: Field = may(
    "then",
    Shape::Choice(&["nothing", "write", "confirm", "wait", "leave"]),
    "The returning host writes, confirms a write, or is destroyed after `wait` or `space leave`. Default nothing.",
);

/// One action of the operator.
pub(super) const ACTION: Shape = Shape::Tagged {
    tag: "kind",
    common: &[must("at", Shape::Span, "Its earliest start. It also waits for the previous action.")],
    variants: KINDS,
};

pub(crate) const KINDS: &[Variant] = &[
    Variant { name: "revoke", words: "The host is stolen, and revoked.", fields: &[ON, BY] },
    Variant { name: "reissue", words: "The bootstrap secret is closed and replaced.", fields: &[BY] },
    Variant { name: "rotate", words: "The host's key is replaced.", fields: &[ON] },
    Variant { name: "backup", words: "The host is backed up, with its key.", fields: &[ON] },
    Variant {
        name: "restore",
        words: "The host's disk is lost, and its latest backup is restored.",
        fields: &[ON, ROTATE],
    },
    Variant { name: "copy", words: "The host's data directory is copied.", fields: &[ON] },
    Variant {
        name: "roll-back",
        words: "The host's data directory is replaced with its latest copy.",
        fields: &[ON, ROTATE],
    },
    Variant {
        name: "clone",
        words: "A second process briefly runs on a copy of the host's data directory.",
        fields: &[ON],
    },
    Variant {
        name: "replace",
        words: "A new host with a new key takes the host's name and address.",
        fields: &[ON, BY, SPARE],
    },
    Variant {
        name: "wipe",
        words: "The host and one more lose their disks, and start cut off from the others.",
        fields: &[ON, BY],
    },
    Variant { name: "upgrade", words: "The host changes from --old-binary to --binary.", fields: &[ON] },
    Variant { name: "retain", words: "A retention of 5 s is set.", fields: &[BY] },
    Variant { name: "erase", words: "The history of a document is erased.", fields: &[BY] },
    Variant {
        name: "isolate",
        words: "The host is cut off from the others until the next heal.",
        fields: &[ON, BY, STATE],
    },
    Variant {
        name: "outlast",
        words: "The operator waits until the others have pruned without the isolated host.",
        fields: &[],
    },
    Variant {
        name: "heal",
        words: "The partition ends, and the operator repairs every warning.",
        fields: &[THEN],
    },
    Variant {
        name: "expire",
        words: "A retention and a grace period of 5 s are set, and an expiry rule.",
        fields: &[BY],
    },
    Variant { name: "rotate-admin", words: "The admin key is replaced.", fields: &[BY] },
    Variant { name: "grant", words: "The host becomes an admin.", fields: &[ON, BY] },
    Variant { name: "write-off", words: "The host is written off although it runs.", fields: &[ON, BY] },
    Variant {
        name: "invite",
        words: "A guest joins with a ticket, and an ephemeral host comes and goes. Both are revoked.",
        fields: &[BY],
    },
    Variant { name: "leave", words: "The host joins another space and leaves it.", fields: &[ON] },
    Variant { name: "maintain", words: "The host's store is repaired and compacted.", fields: &[ON] },
    Variant { name: "apply", words: "The host runs `apply` on a directory.", fields: &[ON] },
    Variant {
        name: "register",
        words: "The host keeps an expiring entry alive for a moment.",
        fields: &[ON],
    },
    Variant { name: "renew", words: "The host writes a document that expires.", fields: &[ON] },
    Variant {
        name: "undo-author",
        words: "A new document of the host is undone by author.",
        fields: &[ON, BY],
    },
    Variant { name: "put", words: "The host runs `put` on a document.", fields: &[ON] },
    Variant { name: "set", words: "The host runs `set` on a document.", fields: &[ON] },
    Variant { name: "patch", words: "The host runs `patch` on a document.", fields: &[ON] },
    Variant { name: "edit", words: "The host runs `edit` on a document.", fields: &[ON] },
    Variant { name: "inc", words: "The host runs `inc` on a document.", fields: &[ON] },
    Variant { name: "insert", words: "The host runs `insert` on a document.", fields: &[ON] },
    Variant { name: "splice", words: "The host runs `splice` on a document.", fields: &[ON] },
    Variant { name: "rm", words: "The host runs `rm` on a document.", fields: &[ON] },
    Variant { name: "batch", words: "The host runs `batch` on a document.", fields: &[ON] },
    Variant { name: "import", words: "The host runs `import` on a document.", fields: &[ON] },
    Variant { name: "resolve", words: "The host runs `resolve` on a document.", fields: &[ON] },
    Variant { name: "undo", words: "The host runs `undo` on a document.", fields: &[ON] },
    Variant { name: "revert", words: "The host runs `revert` on a document.", fields: &[ON] },
    Variant { name: "set-always", words: "The host repeats a value with `set --always`.", fields: &[ON] },
    Variant {
        name: "revert-prefix",
        words: "The host takes a put back with `revert --prefix`.",
        fields: &[ON],
    },
    Variant { name: "retention-off", words: "The retention is turned off.", fields: &[BY] },
];
