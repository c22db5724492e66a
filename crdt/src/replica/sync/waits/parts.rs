//! Divides what a wait must confirm into parts that each fit in one request. A member counts once it has confirmed all.

use std::ops::Range;

use minicbor::Encode;

use super::carriers::Carriers;
use super::difference::Direction;
use crate::base::codec;
use crate::protocol::sync::DocumentHeads;
use crate::protocol::sync::confirm::REQUEST_DOCUMENTS_MAX;
use crate::protocol::sync::versions::{DocumentSet, NAMES_MAX};

/// Maximum bytes of document names and heads per request, so that it fits in a gossip message with its targets.
pub(super) const DOCUMENTS_BYTES_MAX: usize = 36 * 1024;

pub(super) enum Part {
    /// The member has these heads.
    Heads(Vec<DocumentHeads>),
    /// It shows the same versions as this node.
    Versions(DocumentSet),
    /// An inclusion check ends.
    Space(Direction),
    /// This node has what the member had.
    Fetched(Carriers),
}

impl Part {
    pub(super) fn of_heads(documents: impl Iterator<Item = DocumentHeads>) -> Vec<Self> {
        pages(documents, REQUEST_DOCUMENTS_MAX).map(Self::Heads).collect()
    }

    pub(super) fn of_versions(documents: DocumentSet) -> Vec<Self> {
        match documents {
            DocumentSet::Named(names) => {
                pages(names.into_iter(), NAMES_MAX).map(DocumentSet::Named).map(Self::Versions).collect()
            }
            DocumentSet::Under(_) => vec![Self::Versions(documents)],
        }
    }

    pub(super) fn heads(&self) -> &[DocumentHeads] {
        match self {
            Self::Heads(documents) => documents,
            Self::Versions(_) | Self::Space(_) | Self::Fetched(_) => &[],
        }
    }

    pub(super) fn direction(&self) -> Option<Direction> {
        match self {
            Self::Space(direction) => Some(*direction),
            Self::Heads(_) | Self::Versions(_) | Self::Fetched(_) => None,
        }
    }
}

/// Adds a part's documents to a request if they fit, and returns the positions of their flags in the response.
pub(super) fn append(request: &mut Vec<DocumentHeads>, part: &[DocumentHeads]) -> Option<Range<usize>> {
    if request.len() + part.len() > REQUEST_DOCUMENTS_MAX {
        return None;
    }
    // The first flag is for the whole space.
    let first = 1 + request.len();
    request.extend_from_slice(part);
    Some(first..first + part.len())
}

pub(super) fn are_held(flags: &[bool], positions: &Range<usize>) -> bool {
    flags.get(positions.clone()).is_some_and(|flags| !flags.contains(&false))
}

pub(super) fn encoded_len(item: &impl Encode<()>) -> usize {
    codec::encode(item).len()
}

/// Returns at least one page. An item that exceeds the size limit gets one of its own.
fn pages<T: Encode<()>>(items: impl Iterator<Item = T>, count_max: usize) -> impl Iterator<Item = Vec<T>> {
    let mut full = Vec::new();
    let mut page = Vec::new();
    let mut bytes = 0;
    for item in items {
        let size = encoded_len(&item);
        if page.len() == count_max || (bytes + size > DOCUMENTS_BYTES_MAX && !page.is_empty()) {
            full.push(std::mem::take(&mut page));
            bytes = 0;
        }
        bytes += size;
        page.push(item);
    }
    full.into_iter().chain([page])
}
