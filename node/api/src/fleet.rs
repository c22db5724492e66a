//! Types for the overview of a node with many spaces (`GET /v1/fleet`), and the name patterns that select spaces.
//!
//! The overview has one *site* for each space, and one *host* for each other member of any space.

use serde::{Deserialize, Serialize};

use crate::member::MemberState;

/// Returns true if `text` can be a pattern. A space with exactly this name takes precedence.
#[must_use]
pub fn is_pattern(text: &str) -> bool {
    text.contains('*')
}

/// Returns true if a space's name matches a pattern, in which `*` stands for any text and nothing else is special.
#[must_use]
pub fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let between = name.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
    between
        .and_then(|text| middle.split('*').try_fold(text, |text, part| Some(text.split_once(part)?.1)))
        .is_some()
}

/// Response of `GET /v1/fleet`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Fleet {
    /// One for each space, worst first.
    pub sites: Vec<Site>,
    /// The other members of all spaces, each once, worst first.
    pub hosts: Vec<Host>,
}

/// A space, described by its other members, except those that are written off, are gone or have left it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Site {
    /// The space's ID.
    pub space: String,
    /// The space's name.
    pub name: String,
    /// The first that applies: `not-joined`, `away`, `behind`, `suspect`, `left`, `empty` (it has no host yet) or `ok`.
    pub state: String,
    /// Number of its hosts.
    pub hosts: u64,
    /// Number of those that are alive.
    pub hosts_alive: u64,
    /// The longest time since the last contact with one of its hosts, in milliseconds; 0 if all are connected.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub last_contact_ms: Option<u64>,
    /// The largest known difference in the number of changes between one of its hosts and this node.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub lag_changes: Option<u64>,
    /// The longest time for which a connected host and this node have not caught up with each other, in milliseconds.
    pub lag_ms: u64,
    /// Documents with open conflicts.
    pub conflicts: u64,
    /// True while the node is still counting them after a start, so that there may be more.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub conflicts_partial: bool,
    /// Number of documents.
    pub documents: u64,
    /// Bytes of its changes in this node's store.
    pub bytes: u64,
}

/// A member of at least one of this node's spaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Host {
    /// Its node name.
    pub name: String,
    /// Public key, hex.
    pub key: String,
    /// Its best state in any space.
    pub state: MemberState,
    /// Milliseconds since it entered this state.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub since_ms: Option<u64>,
    /// Number of this node's spaces of which it is a member. If it is alive, those in which it is away or has left do not count.
    pub spaces: u64,
    /// True if it is a member of more than two, and of more than half of them.
    pub hub: bool,
    /// Milliseconds since the last contact, or 0 if it is alive. Absent if it is written off, has left every space or
    /// is not followed by this leaf.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub silent_ms: Option<u64>,
    /// True if it is written off in every space that it has not left.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub written_off: bool,
    /// Milliseconds for which it and this node have not caught up with each other in a space, although they are
    /// connected. Absent below two minutes.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub lag_ms: Option<u64>,
}

impl Host {
    /// A host that is in no space.
    #[must_use]
    pub fn new(name: String, key: String, state: MemberState) -> Self {
        Self {
            name,
            key,
            state,
            since_ms: None,
            spaces: 0,
            hub: false,
            silent_ms: None,
            written_off: false,
            lag_ms: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_matches_any_text_and_parts_do_not_overlap() {
        for (pattern, name, expected) in [
            ("shop-*", "shop-", true),
            ("shop-*", "my-shop-7", false),
            ("*", "é", true),
            ("*-7", "shop-77", false),
            ("s*p**7", "shop-7", true),
            ("a*a", "a", false),
            ("*b*b*", "abc", false),
            ("shop-?*", "shop-7", false),
            ("shop", "shops", false),
        ] {
            assert_eq!(matches(pattern, name), expected, "{pattern} {name}");
        }
    }
}
