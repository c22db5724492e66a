//! Finds conflicts by comparing whole versions of a list or text, whatever the merge rules have made of their elements.

use std::collections::BTreeSet;

use automerge::ReadDoc;

use crate::document::index::{ChangeRef, OpRef};
use crate::document::json::Json;
use crate::document::merge::Scope;
use crate::document::read::{Crashed, Node, View};

impl<R: ReadDoc> View<'_, R> {
    /// The concurrent resolves that ended in different values.
    pub(super) fn opposite_resolves(&self, node: &Node, makers: &[OpRef]) -> Result<Vec<ChangeRef>, Crashed> {
        let resolves = self.scope.rival_resolves(makers);
        for pair in resolves.windows(2) {
            if self.version(node, pair[0])? != self.version(node, pair[1])? {
                return Ok(resolves);
            }
        }
        Ok(Vec::new())
    }

    /// Returns true if merging these versions of a text made a line that none of them has, and that is still shown.
    pub(super) fn is_garbled(
        &self,
        node: &Node,
        versions: &[ChangeRef],
        shown: &Json,
    ) -> Result<bool, Crashed> {
        let index = self.scope.index;
        let heads = Vec::from_iter(versions.iter().map(|version| index.node(*version).hash));
        let merged = self.within(&Scope::new(index, Some(&heads))).json(node)?;
        let mut unknown = &lines(&merged) & &lines(shown);
        for version in versions {
            let version = self.version(node, *version)?;
            let known = lines(&version);
            unknown.retain(|line| !known.contains(line));
        }
        Ok(!unknown.is_empty())
    }
}

fn lines(value: &Json) -> BTreeSet<&str> {
    let Json::Text(text) = value else { return BTreeSet::new() };
    text.lines().map(|line| line.trim_end_matches('\r')).collect()
}
