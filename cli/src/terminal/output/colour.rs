//! Colours, and the marks that show a state without them.

/// A text colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Colour {
    /// Added or current content.
    Green,
    /// Removed or lost content.
    Red,
    /// Identifiers and warnings.
    Yellow,
    /// Secondary details.
    Dim,
    /// Headings.
    Bold,
}

impl Colour {
    pub(super) const fn code(self) -> &'static str {
        match self {
            Self::Green => "\u{1b}[32m",
            Self::Red => "\u{1b}[31m",
            Self::Yellow => "\u{1b}[33m",
            Self::Dim => "\u{1b}[2m",
            Self::Bold => "\u{1b}[1m",
        }
    }
}

/// How well something is. The worst sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    Bad,
    Doubtful,
    Good,
}

impl Health {
    pub(super) const ALL: [Self; 3] = [Self::Bad, Self::Doubtful, Self::Good];

    pub(crate) fn mark(self) -> &'static str {
        match self {
            Self::Good => "●",
            Self::Doubtful => "◐",
            Self::Bad => "○",
        }
    }

    pub(crate) fn colour(self) -> Colour {
        match self {
            Self::Good => Colour::Green,
            Self::Doubtful => Colour::Yellow,
            Self::Bad => Colour::Red,
        }
    }
}
