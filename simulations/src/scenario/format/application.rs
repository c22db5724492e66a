//! The scenario format's `[[data]]`, `[[write]]` and `[[assert]]` keys: the user's own documents, writes and
//! assertions.

use crate::scenario::shape::{Shape, may, must};

pub(super) const DATA: Shape = Shape::Table(&[
    may("file", Shape::Text, "A JSON object of names and documents, or NDJSON from `export`. At most 1 MiB."),
    may("json", Shape::Text, "The contents of such a file, in place of its name."),
]);

pub(super) const WRITE: Shape = Shape::Table(&[
    may("on", Shape::Selector, "The nodes that each make this write. Default all."),
    may("at", Shape::Span, "When, or when first. Default 0s."),
    may("every", Shape::Span, "Repeat at this interval."),
    may("until", Shape::Span, "When repeating stops. Default: the end of the duration."),
    must(
        "op",
        Shape::Json,
        "A line of `starling batch`, or a list of them as one transaction. {node} and {group} are the node's name and group, and {n} counts the repetitions from 1.",
    ),
    may("if", Shape::Text, "A --where filter. A node writes only if its copy of the first document matches."),
    may("always", Shape::Flag, "Record a set even if it repeats the node's value, like --always."),
    may("wins", Shape::Flag, "Make a set beat concurrent ordinary writes, like --wins."),
    may(
        "confirm",
        Shape::CountOrAll,
        "Wait for this many other nodes before the node's next write, like --confirm.",
    ),
    may("confirm_from", Shape::Selector, "Wait for one other node of these, like --confirm-from."),
    may(
        "confirmed",
        Shape::Flag,
        "Expect that every acknowledged write is confirmed in time, or that none is.",
    ),
    may("confirm_timeout", Shape::Span, "How long to wait for confirmation. Default 5s."),
    may("ttl", Shape::Span, "Put an expiring entry, like --ttl. 0s removes it."),
    may("optional", Shape::Flag, "The run may pass without these writes."),
]);

const SUM: Shape = Shape::Number(-1e15, 1e15);
const COUNT: Shape = Shape::Whole(0, 1_000_000);

pub(super) const ASSERT: Shape = Shape::Table(&[
    must("name", Shape::Text, "What it states, in a few words."),
    may("prefix", Shape::Text, "The documents that it is about. Default all."),
    may("holds", Shape::Text, "A --where filter that each of them must match. An absent document passes."),
    may("count_min", COUNT, "Each node must have at least this many of them."),
    may("count_max", COUNT, "Each node must have at most this many of them."),
    may(
        "sum",
        Shape::Text,
        "A JSON Pointer to a number or counter, which is added up over them. An absent one is 0.",
    ),
    may("sum_min", SUM, "On each node, that sum must be at least this."),
    may("sum_max", SUM, "On each node, that sum must be at most this."),
    may("on", Shape::Selector, "The nodes that are checked while they run. Default all."),
    may("from", Shape::Span, "When checking starts. Default 0s."),
    may("until", Shape::Span, "When checking stops. Default: the end of the drain."),
    may(
        "when",
        Shape::Choice(&["always", "end"]),
        "Check every value that any node shows, or only the final ones. Default always.",
    ),
    may("entries", Shape::Flag, "Check expiring entries too."),
    may("optional", Shape::Flag, "The run may pass without anything to check."),
]);
