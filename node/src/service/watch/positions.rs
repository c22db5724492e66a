//! Formats and parses the positions from which a watch resumes.
//!
//! A watch may start by sending the current state. Inside that state, a position also names the commit at which it was
//! taken: `STORE.STATE-COMMIT`. A watch that resumes there continues the state, and skips the documents that were
//! deleted before it.

use starling_api::Code;
use starling_crdt::base::id::Position;

use crate::service::{ServiceError, refused};

/// Formats the positions of one feed.
#[derive(Clone, Copy)]
pub(crate) struct Positions {
    /// The position at which the current state was taken, if the feed starts inside one.
    pub(super) state: Option<Position>,
}

impl Positions {
    /// Returns the position to resume after, and the state that it lies in.
    pub(super) fn parse(text: &str) -> Result<(Position, Option<Position>), ServiceError> {
        let parse = || {
            let Some((store, commits)) = text.split_once('.') else {
                return Some((text.parse().ok()?, None));
            };
            let store = store.parse().ok()?;
            let (state, commit) = commits.split_once('-')?;
            let state = state.parse().ok()?;
            let commit = commit.parse().ok()?;
            (commit < state).then_some((Position { store, commit }, Some(Position { store, commit: state })))
        };
        parse().ok_or_else(|| refused(Code::BadPosition, format!("invalid position {text:?}")))
    }

    pub(crate) fn text(self, position: Position) -> String {
        match self.state.filter(|state| position.commit < state.commit) {
            Some(state) => format!("{}.{}-{}", state.store, state.commit, position.commit),
            None => position.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use starling_crdt::base::id::StoreId;

    use super::*;

    #[test]
    fn only_a_position_inside_the_state_names_it() {
        let at = |commit| Position { store: StoreId([1; 16]), commit };
        let read_back = |commit| Positions::parse(&Positions { state: Some(at(7)) }.text(at(commit))).ok();
        assert_eq!([read_back(6), read_back(7)], [Some((at(6), Some(at(7)))), Some((at(7), None))]);
        for end in [".", ".7", ".7-7", ".-1", ".7-x", ".7.7-1"] {
            assert!(Positions::parse(&format!("{}{end}", at(0).store)).is_err(), "{end}");
        }
    }
}
