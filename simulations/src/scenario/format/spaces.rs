//! The scenario format's `[[space]]` keys: additional spaces, with their members and workloads.

use super::{MIX, ROLE, SHARE};
use crate::scenario::layout::DOCUMENTS_MAX;
use crate::scenario::shape::{Shape, may, must};

pub(super) const SPACE: Shape = Shape::Table(&[
    must("name", Shape::Text, "Its name. With per, it must contain {node}."),
    may("per", Shape::Selector, "Create one space for each of these members, without the others."),
    must("members", Shape::List(&MEMBERS), "Its members. The first that may write everything founds it."),
    must("workload", WORKLOAD, "What is written in it."),
]);

const MEMBERS: Shape = Shape::Table(&[
    must("nodes", Shape::Selector, "Groups or nodes."),
    may("role", ROLE, "Their role in this space. Default writer."),
    may("prefix", Shape::Text, "Limits their writes to names with this prefix. {node} is the node's name."),
]);

const WORKLOAD: Shape = Shape::Table(&[
    may("rate", Shape::Number(0.0, 100_000.0), "Writes per second in all spaces of this table. Default 1."),
    must("documents", Shape::Whole(1, DOCUMENTS_MAX as i64), "Number of documents per space and prefix."),
    may("skew", Shape::Number(0.0, 3.0), "Zipf exponent for choosing a document; 0 is uniform."),
    may("conflicts", SHARE, "Fraction of writes that race another node's write to the same place."),
    may("value", Shape::Size, "Size of a written value. Default 100B."),
    may("writers", Shape::Selector, "The members that write. Default all."),
    may("from", Shape::Span, "When writing begins. Default 0s."),
    may("until", Shape::Span, "When it ends. Default: the end of the duration."),
    // Only the shared space has transfers.
    may(
        "mix",
        Shape::Table(MIX.split_at(MIX.len() - 1).0),
        "How often each kind of edit is chosen. Default only map.",
    ),
    may("retries", SHARE, "Fraction of writes sent a second time with the same request id."),
]);
