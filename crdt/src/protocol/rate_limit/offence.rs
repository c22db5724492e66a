//! Protocol violations, their penalty points and the resulting actions.

use std::time::Duration;

use super::PenaltyScore;
use crate::base::backoff::Backoff;
use crate::base::time::Moment;

/// Score at which a peer is disconnected, in thousandths of a point.
const DISCONNECT_AT: u64 = 10_000;
/// Score at which a peer is blocked, in thousandths of a point.
const BLOCK_AT: u64 = 30_000;
/// Score decay per second, in thousandths of a point. Ten points decay in about 15 minutes.
const DECAY_PER_SECOND: u64 = 11;
/// Duration of the first block. Each further block is twice as long.
const BLOCK_FIRST: Duration = Duration::from_secs(60);
/// Maximum block duration, so that a bug cannot lock an honest node out permanently.
const BLOCK_MAX: Duration = Duration::from_secs(60 * 60);

/// A protocol violation by a peer or an author.
///
/// Unknown versions, unknown statement kinds and missing dependencies are not violations, because honest nodes cause
/// them too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Offence {
    /// Bytes that do not decode as a message.
    Garbage,
    /// An invalid signature.
    BadSignature,
    /// A frame over its size limit.
    OversizedFrame,
    /// A change whose actor does not belong to its author.
    ForeignActor,
    /// A change with a repeated or skipped sequence number, or inconsistent counters.
    SequenceViolation,
    /// A change with a structure that no honest writer produces.
    StructureViolation,
    /// Two signed changes with the same sequence number. The fork proof determines where the actor's changes are cut. A
    /// restored backup can also cause this, so the connection stays open.
    Equivocation,
    /// A statement that its issuer could have known to be void.
    VoidStatement,
    /// A change that the charter does not authorise.
    NotAllowed,
    /// Messages far in excess of the rate limit.
    Flood,
}

impl Offence {
    /// Every kind of protocol violation.
    pub const ALL: [Offence; 10] = [
        Offence::Garbage,
        Offence::BadSignature,
        Offence::OversizedFrame,
        Offence::ForeignActor,
        Offence::SequenceViolation,
        Offence::StructureViolation,
        Offence::Equivocation,
        Offence::VoidStatement,
        Offence::NotAllowed,
        Offence::Flood,
    ];

    /// Stable code.
    pub fn code(self) -> &'static str {
        match self {
            Offence::Garbage => "garbage",
            Offence::BadSignature => "bad_signature",
            Offence::OversizedFrame => "oversized_frame",
            Offence::ForeignActor => "foreign_actor",
            Offence::SequenceViolation => "sequence_violation",
            Offence::StructureViolation => "structure_violation",
            Offence::Equivocation => "equivocation",
            Offence::VoidStatement => "void_statement",
            Offence::NotAllowed => "not_allowed",
            Offence::Flood => "flood",
        }
    }

    /// Penalty points, in thousandths. Ten points disconnect. Violations that only forgery or a bug can cause
    /// disconnect immediately; those that corruption in transit or a race can cause must recur.
    pub fn weight(self) -> u64 {
        match self {
            Offence::ForeignActor => 15_000,
            Offence::BadSignature | Offence::OversizedFrame | Offence::Garbage => 10_000,
            Offence::StructureViolation | Offence::SequenceViolation | Offence::NotAllowed => 5_000,
            Offence::VoidStatement | Offence::Flood => 2_000,
            Offence::Equivocation => 1_000,
        }
    }
}

/// The action to take after a protocol violation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Penalty {
    /// Reject the message only.
    Ignore,
    /// Close the connection.
    Disconnect,
    /// Close the connection and refuse new ones for this long.
    Block(Duration),
}

/// One author's penalty score and violation counts.
#[derive(Debug, Clone, Default)]
pub(super) struct Record {
    score: u64,
    at: Moment,
    offences: u64,
    blocks: u32,
}

impl Record {
    pub(super) fn add(&mut self, now: Moment, offence: Offence) -> Penalty {
        self.score = self.decayed(now).saturating_add(offence.weight());
        self.at = now;
        self.offences = self.offences.saturating_add(1);
        if self.score >= BLOCK_AT {
            let time = Backoff::new(BLOCK_FIRST, BLOCK_MAX).delay(self.blocks);
            self.blocks = self.blocks.saturating_add(1);
            // Reset the score below the thresholds, or the first violation after the block would block the peer again.
            self.score = DISCONNECT_AT - 1;
            Penalty::Block(time)
        } else if self.score >= DISCONNECT_AT {
            Penalty::Disconnect
        } else {
            Penalty::Ignore
        }
    }

    pub(super) fn standing(&self, now: Moment) -> PenaltyScore {
        PenaltyScore { score: self.decayed(now), offences: self.offences, blocks: self.blocks }
    }

    fn decayed(&self, now: Moment) -> u64 {
        let decayed = now.since(self.at).as_millis() * u128::from(DECAY_PER_SECOND) / 1_000;
        self.score.saturating_sub(u64::try_from(decayed).unwrap_or(u64::MAX))
    }
}
