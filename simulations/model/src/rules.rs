//! Mutation testing for the charter model: selects the intended rules, optionally with one injected defect.
//!
//! Each defect is a rejected alternative rule or a likely implementation mistake. Tests check that the model detects
//! every one.
//!
//! The variants use the terms of `docs/internals/charter-rules.md`.

/// One rule replaced by a wrong one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Defect {
    /// A change is checked against the rights known when it arrives.
    JudgeOnReceipt,
    /// A removal affects only changes that claim a later time.
    JudgeByClock,
    /// A void grant still authorises the changes that already cite it.
    VoidGrantsKeepWriting,
    /// A void grant bars the changes that depend on it from history, even if they are endorsed.
    VoidGrantsBarHistory,
    /// A change under a void grant is not standing even if the removal accepts it.
    VoidGrantsEmptyFrontier,
    /// A change that is not standing is excluded, with all its descendants.
    EndorsementIgnored,
    /// Only authors without any removal can endorse.
    EndorsersNeverRemoved,
    /// Removals in a cycle void each other.
    CyclesCancel,
    /// A removal is spared only from a counter-removal by the key that it revokes.
    SpareOnlyOwnRemover,
    /// An admin may remove one nearer to the founders.
    FartherRemovesNearer,
    /// A right over one document applies to all.
    PrefixesIgnored,
    /// Joins past the invite's bound are void.
    OverrunJoinsVoid,
    /// An overrun is reported only if one join cites the others.
    OverrunsUnreported,
    /// A join gives a removed key its rights back.
    JoinsReadmit,
    /// A removal does not follow the key's successors.
    SuccessorsEscape,
    /// A succession ends only the rights that its key knew of.
    RetiredKeysGoOn,
    /// An author whose key changed cannot give up what the old key signed.
    ReissueByOneKeyOnly,
    /// A join does not depend on its witness staying accepted.
    WitnessesUnchecked,
    /// Tickets outlive the removal of their issuer.
    TicketsOutliveIssuer,
    /// A fork cuts what a standing frontier accepts.
    ForksCutAccepted,
    /// If two frontiers name rival branches of a fork, both are pinned.
    BranchesBothAccepted,
    /// The cut is at the latest proven fork.
    CutAtLatestFork,
    /// A re-issue does not give its originals up.
    ReissueKeepsOriginal,
    /// A re-issue builds on the equivocator's surviving changes.
    ReissueOnWholeView,
    /// A re-issue builds on every safe change, even those that the original had not seen.
    ReissueOverwritesUnseen,
    /// Changes that are merely not standing are re-issued too.
    ReissueNotStanding,
    /// A value is not re-issued when an equivocator had overwritten it.
    EquivocatorsOverwrite,
    /// One delete among the heads deletes the document.
    DeleteWins,
    /// The incremental evaluator does not re-evaluate when a statement arrives.
    NeverShrink,
}

/// Every defect, in the order of [`Defect`].
pub const DEFECTS: [Defect; 29] = [
    Defect::JudgeOnReceipt,
    Defect::JudgeByClock,
    Defect::VoidGrantsKeepWriting,
    Defect::VoidGrantsBarHistory,
    Defect::VoidGrantsEmptyFrontier,
    Defect::EndorsementIgnored,
    Defect::EndorsersNeverRemoved,
    Defect::CyclesCancel,
    Defect::SpareOnlyOwnRemover,
    Defect::FartherRemovesNearer,
    Defect::PrefixesIgnored,
    Defect::OverrunJoinsVoid,
    Defect::OverrunsUnreported,
    Defect::JoinsReadmit,
    Defect::SuccessorsEscape,
    Defect::RetiredKeysGoOn,
    Defect::ReissueByOneKeyOnly,
    Defect::WitnessesUnchecked,
    Defect::TicketsOutliveIssuer,
    Defect::ForksCutAccepted,
    Defect::BranchesBothAccepted,
    Defect::CutAtLatestFork,
    Defect::ReissueKeepsOriginal,
    Defect::ReissueOnWholeView,
    Defect::ReissueOverwritesUnseen,
    Defect::ReissueNotStanding,
    Defect::EquivocatorsOverwrite,
    Defect::DeleteWins,
    Defect::NeverShrink,
];

/// The rules to evaluate under.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// The injected defect, if any.
    pub defect: Option<Defect>,
}

impl Rules {
    /// The rules without a defect.
    pub const INTENDED: Self = Self { defect: None };

    /// The rules with `defect` injected.
    #[must_use]
    pub const fn broken(defect: Defect) -> Self {
        Self { defect: Some(defect) }
    }

    /// Returns true if `defect` is injected.
    #[must_use]
    pub fn has(self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }
}
