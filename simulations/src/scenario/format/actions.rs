//! The format of the `action` sections.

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

/// One action of the operator.
pub(super) const ACTION: Shape = Shape::Tagged {
    tag: "kind",
    common: &[must("at", Shape::Span, "Its earliest start. It also waits for the previous action.")],
    variants: &[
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
        Variant { name: "upgrade", words: "The host changes from --old-binary to --binary.", fields: &[ON] },
        Variant { name: "retain", words: "A retention of 5 s is set.", fields: &[BY] },
        Variant { name: "erase", words: "The history of a document is erased.", fields: &[BY] },
    ],
};
