//! Coverage counters of a drill: how often each action and each outcome took effect.
//!
//! A check proves nothing about one that never did.
//!
//! An *action* is a kind of planned step. An *outcome* is a case that a step may reach, such as a merge with a
//! conflict. An edit has *returned* if it merged by itself although the other side had pruned. An undo is *exact* if
//! the reference model predicts its result, and *bounded* if it only limits it.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::scenario::drill::{self, Kind};
use crate::scenario::word;

/// A result that the drill tells from others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Outcome {
    WriteConfirmed,
    RefusedAsStale,
    MergeExact,
    ConflictListed,
    ConflictResolved,
    HostLostWithWrites,
    UndoExact,
    UndoBounded,
    UndoRepeated,
    OrderChecked,
    EditReturned,
    UndoReturned,
    EditHeld,
    RivalListed,
    EditReadmitted,
    EditForced,
    EditDiscarded,
    EditDismissed,
    RestartAfterDecision,
    RestoreAfterDecision,
    WriteOnReturn,
    ConfirmPassed,
    ConfirmFailed,
    WaitPassed,
    WaitFailed,
    LeavePassed,
    LeaveFailed,
    RevocationConfirmed,
    LoadWritten,
    CommandsPassed,
    TransferStored,
    TransferRefused,
}

const OUTCOMES: [Outcome; 32] = [
    Outcome::WriteConfirmed,
    Outcome::RefusedAsStale,
    Outcome::MergeExact,
    Outcome::ConflictListed,
    Outcome::ConflictResolved,
    Outcome::HostLostWithWrites,
    Outcome::UndoExact,
    Outcome::UndoBounded,
    Outcome::UndoRepeated,
    Outcome::OrderChecked,
    Outcome::EditReturned,
    Outcome::UndoReturned,
    Outcome::EditHeld,
    Outcome::RivalListed,
    Outcome::EditReadmitted,
    Outcome::EditForced,
    Outcome::EditDiscarded,
    Outcome::EditDismissed,
    Outcome::RestartAfterDecision,
    Outcome::RestoreAfterDecision,
    Outcome::WriteOnReturn,
    Outcome::ConfirmPassed,
    Outcome::ConfirmFailed,
    Outcome::WaitPassed,
    Outcome::WaitFailed,
    Outcome::LeavePassed,
    Outcome::LeaveFailed,
    Outcome::RevocationConfirmed,
    Outcome::LoadWritten,
    Outcome::CommandsPassed,
    Outcome::TransferStored,
    Outcome::TransferRefused,
];

/// The count of every action and outcome, by name.
#[derive(Clone)]
pub(super) struct Effects(pub(super) BTreeMap<String, u64>);

impl Default for Effects {
    fn default() -> Self {
        Self(drill::kinds().map(str::to_owned).chain(OUTCOMES.map(word)).map(|name| (name, 0)).collect())
    }
}

impl Effects {
    pub(super) fn action(&mut self, kind: Kind) {
        *self.0.entry(word(kind)).or_default() += 1;
    }

    pub(super) fn outcome(&mut self, outcome: Outcome) {
        *self.0.entry(word(outcome)).or_default() += 1;
    }
}
