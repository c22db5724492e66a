//! Finds conflicts by comparing whole versions of a list or text, whatever the merge rules have made of their elements.

use std::collections::BTreeSet;

use automerge::ReadDoc;

use crate::document::index::{ChangeRef, OpRef};
use crate::document::json::Json;
use crate::document::merge::{Guess, Overlap, Scope};
use crate::document::read::{Crashed, Node, View};
use crate::document::record;

/// Number of latest guesses in one list that are checked. Each reads up to three versions of a record or of the list.
const CHECKED_GUESSES_MAX: usize = 256;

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

    /// The two versions of the first guess whose merge may be what neither writer meant.
    pub(super) fn doubtful_guess(
        &self,
        list: &Node,
        guesses: &[Guess],
    ) -> Result<Option<[ChangeRef; 2]>, Crashed> {
        for guess in guesses.iter().take(CHECKED_GUESSES_MAX) {
            let node = match guess.overlap {
                Overlap::Record(maker) => Node::made_by(self.scope, &[maker]),
                Overlap::Scalars | Overlap::Removal => Some(list.clone()),
            };
            let Some(node) = node else { continue };
            let sides = [self.version(&node, guess.changes[0])?, self.version(&node, guess.changes[1])?];
            let is_doubtful = sides[0] != sides[1]
                && match guess.overlap {
                    Overlap::Removal => true,
                    Overlap::Scalars => !sides.contains(&self.merged(&node, &guess.changes)?),
                    // The change may have guessed about another record.
                    Overlap::Record(_) => {
                        sides.iter().any(record::is_unnamed)
                            && !sides.contains(&self.merged(&node, &guess.changes)?)
                    }
                };
            if is_doubtful {
                return Ok(Some(guess.changes));
            }
        }
        Ok(None)
    }

    /// A value as of the merge of these versions.
    fn merged(&self, node: &Node, versions: &[ChangeRef]) -> Result<Json, Crashed> {
        let index = self.scope.index;
        let heads = Vec::from_iter(versions.iter().map(|version| index.node(*version).hash));
        self.within(&Scope::new(index, Some(&heads))).json(node)
    }

    /// Returns true if merging these versions of a text made a line that none of them has, and that is still shown.
    pub(super) fn is_garbled(
        &self,
        node: &Node,
        versions: &[ChangeRef],
        shown: &Json,
    ) -> Result<bool, Crashed> {
        let merged = self.merged(node, versions)?;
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
