//! Resolves a space by name, ID or ID prefix.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use starling_api::{Code, Problem, fleet};
use starling_crdt::base::id::SpaceId;
use starling_crdt::base::locks::lock;
use starling_crdt::store::{StoreError, StoreRead};
use starling_crdt::view::Reader;

use crate::service::error::ServiceError;
use crate::storage::store_summary;

/// Minimum number of digits in an ID prefix.
const PREFIX_DIGITS_MIN: usize = 4;

type Names = Arc<BTreeMap<SpaceId, String>>;

/// A cache of space names, with the revision at which they were read. A name is part of a space's genesis, so it never
/// changes.
#[derive(Default)]
pub(in crate::service) struct SpaceNames(Mutex<(Option<u64>, Names)>);

impl SpaceNames {
    /// Returns the spaces that are in the store. `revision` must change whenever they may have.
    pub(in crate::service) fn present(
        &self,
        store: &dyn StoreRead,
        revision: u64,
    ) -> Result<Names, StoreError> {
        let mut known = lock(&self.0);
        if known.0 != Some(revision) {
            *known = (Some(revision), Arc::new(store_summary::space_names(store, &known.1)?));
        }
        Ok(known.1.clone())
    }
}

/// The names of the spaces in a store.
pub fn space_names(reader: &Reader) -> Result<BTreeMap<SpaceId, String>, ServiceError> {
    Ok(store_summary::space_names(reader.store(), &BTreeMap::new())?)
}

/// Finds a space by its full ID, else by its exact name, else by at least four digits of its ID.
pub fn find_space(spaces: &BTreeMap<SpaceId, String>, text: &str) -> Result<SpaceId, ServiceError> {
    if let Ok(id) = text.parse() {
        return Ok(id);
    }
    let named: Vec<_> = spaces.iter().filter(|(_, name)| *name == text).collect();
    let found = if named.is_empty() && text.len() >= PREFIX_DIGITS_MIN {
        let digits = text.to_ascii_lowercase();
        spaces.iter().filter(|(id, _)| id.to_string().starts_with(&digits)).collect()
    } else {
        named
    };
    match found.as_slice() {
        [(id, _)] => Ok(**id),
        [] => Err(Problem::new(Code::UnknownSpace, format!("this node has no space {text:?}"))
            .with_hint(if fleet::is_pattern(text) {
                "this request takes one space, not a pattern"
            } else {
                "`starling space list` shows the spaces of this node"
            })
            .into()),
        several => {
            let candidates = several.iter().map(|(id, name)| format!("{name} {id}")).collect();
            Err(Problem::new(Code::AmbiguousSpace, format!("{} spaces match {text:?}", several.len()))
                .with_hint("use the space ID, or more digits of it")
                .with_candidates(candidates)
                .into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_space_is_found_by_name_or_prefix_and_an_ambiguous_one_lists_candidates() {
        let ids = [SpaceId([0xaa; 32]), SpaceId([0xab; 32]), SpaceId([0xbb; 32]), SpaceId([0xbc; 32])];
        let names = ["shop", "shop", "aaaa", "ship"].map(str::to_owned);
        let spaces: BTreeMap<_, _> = ids.into_iter().zip(names).collect();
        let find = |text: &str| find_space(&spaces, text).map_err(|refused| refused.0.code);
        assert_eq!(find("ship"), Ok(ids[3]));
        assert_eq!(find("aaaa"), Ok(ids[2]), "a whole name goes first");
        assert_eq!(find("AAAAA"), Ok(ids[0]));
        assert_eq!(find("aaa"), Err(Code::UnknownSpace), "too short");
        assert_eq!(find("nope"), Err(Code::UnknownSpace));
        let problem = find_space(&spaces, "shop").expect_err("two").0;
        assert_eq!(problem.code, Code::AmbiguousSpace);
        assert_eq!(problem.candidates, [format!("shop {}", ids[0]), format!("shop {}", ids[1])]);
    }
}
