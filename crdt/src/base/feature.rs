//! The releases that replicate with this one.
//!
//! A node replicates with its own release and the one before. Each space has a *minimum release*, which users know as
//! its level: the oldest release that may take part in it. Anything that the previous release would misread is written
//! only in a space whose [minimum](crate::charter::Charter::release_min) is [`Release::CURRENT`].

use std::fmt;

/// The version of this crate: the label a node should put in its heartbeats.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A major and a minor version. Versions that differ only after those have the same formats.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Release {
    major: u32,
    minor: u32,
}

impl Release {
    /// This release.
    pub const CURRENT: Self = Self { major: 0, minor: 9 };

    /// The oldest release that this one replicates with.
    pub const PREVIOUS: Self = Self { major: 0, minor: 8 };

    /// The major version in the upper 64 bits, and the minor one in the lower.
    pub(crate) fn number(self) -> u128 {
        u128::from(self.major) << 64 | u128::from(self.minor)
    }

    /// The release of a version label such as `0.9.1`. Any other text counts as older than every release.
    pub fn of(label: &str) -> Self {
        let mut numbers = label.split('.').map(str::parse);
        match (numbers.next(), numbers.next()) {
            (Some(Ok(major)), Some(Ok(minor))) => Self { major, minor },
            _ => Self::default(),
        }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.major, self.minor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_current_release_is_that_of_the_crate() {
        assert_eq!(Release::of(VERSION), Release::CURRENT);
    }

    #[test]
    fn versions_compare_by_number_and_other_labels_are_the_oldest() {
        for label in ["0.8.0", "0.8.0+deb-1", "0.8.3"] {
            assert_eq!(Release::of(label), Release::PREVIOUS, "{label}");
        }
        for label in ["0.10.0", "1.0.0"] {
            assert!(Release::of(label) > Release::PREVIOUS, "{label}");
        }
        for label in ["0.7.99", "0", "", "test", "99999999999999999999.0.0"] {
            assert!(Release::of(label) < Release::PREVIOUS, "{label}");
        }
    }
}
