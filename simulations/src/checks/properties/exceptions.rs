//! The outcomes that the checkers of pruning and erasure allow for: no design could avoid them, or an operator forced them.
//!
//! Each has a scenario in `regressions/exceptions` that violates nothing with the exception, and an invariant without it.
//! The file's name, up to its first dot, is the exception's.

use clap::ValueEnum;

/// A case in which an invariant is not expected to hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Exception {
    /// A host that lost its disk has created a document again, without the fields that later writes need.
    BareDocument,
    /// An erasure drops the edits that were overdue when it arrived.
    ErasedOverdue,
    /// A node that lacks a revoking node's baseline cannot tell the revoked member's late changes from the pruned ones.
    DelayedRemoval,
    /// A new host has written before its first sync, on history that a keeper who did not know of it had pruned.
    WriteWhileJoining,
    /// A member that was written off is shown as left, and keepers do not wait for it, until its next heartbeat.
    WrittenOff,
    /// Every copy of a document, an erasure, a baseline or a membership was lost with a disk.
    EveryCopyLost,
    /// An operator has discarded or dismissed the listed changes.
    GivenUp,
    /// Peers connect to only one of two processes with the same key.
    UnreachedClone,
    /// A node keeps a revoked keeper's prune, and warns of it, until a keeper is named.
    NoKeeper,
    /// A keeper has pruned a revoked member's late change while the revoking node was past its grace period, or written off.
    PrunedLateChange,
    /// A revocation also removes the nodes that its member admitted unknown to the revoking node. They must join again.
    RevokedWitness,
    /// A node that has withdrawn a revoked keeper's prune shows a deleted document, until it has fetched the deletion again.
    WithdrawnPrune,
}

/// The exceptions that a run allows for: all, or all but one.
#[derive(Clone, Copy, Default)]
pub(crate) struct Exceptions {
    pub(crate) without: Option<Exception>,
}

impl Exceptions {
    pub(crate) fn has(self, exception: Exception) -> bool {
        self.without != Some(exception)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::runner::Stage;
    use crate::scenario::load;

    #[test]
    fn a_checker_fails_without_each_of_its_exceptions() {
        let mut untested = Exception::value_variants().to_vec();
        for entry in Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions/exceptions").read_dir().unwrap()
        {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_str().unwrap();
            let exception = Exception::from_str(name.split('.').next().unwrap(), false).unwrap();
            untested.retain(|other| *other != exception);
            let loaded = load(&path).unwrap_or_else(|complaints| panic!("{name}: {complaints:?}"));
            let mut stage = Stage::load(&loaded).unwrap();
            assert_eq!(stage.run_once(loaded.scenario.seed).unwrap().violations, [], "{name}");

            stage.exceptions.without = Some(exception);
            let violations = stage.run_once(loaded.scenario.seed).unwrap().violations;
            let text = std::fs::read_to_string(&path).unwrap();
            let is_expected = |found: &String| text.starts_with(&format!("# Violates {found} without"));
            assert!(violations.iter().map(|found| &found.name).any(is_expected), "{name}: {violations:?}");
        }
        assert_eq!(untested, []);
    }
}
