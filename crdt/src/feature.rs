//! Which features a member supports, decided by the version label in its signed heartbeat.
//!
//! A feature that older nodes would misread stays off until every member supports it. A member that has never
//! been heard from, or whose label is not a version, supports nothing newer than 0.1.0.

/// The version of this crate: the label a node should put in its heartbeats.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Something that nodes understand from one release on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Feature {
    since: [u64; 3],
}

impl Feature {
    /// The features of 0.2.0: revocations, key rotation, deletion marks and long histories.
    pub const RELEASE_0_2: Self = Self { since: [0, 2, 0] };

    /// The features of 0.3.0.
    pub const RELEASE_0_3: Self = Self { since: [0, 3, 0] };

    /// The features of 0.4.0: changes that repeat or undo the same edit count once, and a confirmation request can
    /// ask everyone.
    pub const RELEASE_0_4: Self = Self { since: [0, 4, 0] };

    /// The features of 0.5.0: a node confirms only the changes that it shows, and texts merge by line.
    pub(crate) const RELEASE_0_5: Self = Self { since: [0, 5, 0] };

    /// The features of 0.6.0: a node that is leaving a space confirms nothing, and a node enforces validation rules.
    pub const RELEASE_0_6: Self = Self { since: [0, 6, 0] };

    /// The features of 0.7.0: a node compares versions with members that it is not connected to.
    pub const RELEASE_0_7: Self = Self { since: [0, 7, 0] };

    /// The same as [`Self::RELEASE_0_2`]. It does not follow later releases, because that would switch off the
    /// features of 0.2.0 during an upgrade.
    pub const ALL: Self = Self::RELEASE_0_2;

    /// Whether a node with this version label has the feature. A pre-release counts as older than its release.
    pub fn is_supported_by(self, label: &str) -> bool {
        let label = label.split_once('+').map_or(label, |(version, _build)| version);
        match label.split_once('-') {
            Some((release, _)) => parse(release).is_some_and(|version| version > self.since),
            None => parse(label).is_some_and(|version| version >= self.since),
        }
    }

    /// The first release that has the feature, such as `0.2.0`.
    pub fn since(self) -> String {
        let [major, minor, patch] = self.since;
        format!("{major}.{minor}.{patch}")
    }
}

fn parse(version: &str) -> Option<[u64; 3]> {
    let numbers: Option<Vec<u64>> = version.split('.').map(|number| number.parse().ok()).collect();
    numbers?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_compare_by_number_and_other_labels_support_nothing() {
        let feature = Feature { since: [0, 2, 0] };
        for label in ["0.2.0", "0.2.0+deb-1", "0.2.1-rc1", "0.10.0", "1.0.0"] {
            assert!(feature.is_supported_by(label), "{label}");
        }
        for label in
            ["0.1.0", "0.1.99", "0.2.0-rc1", "0.2", "0.2.0.0", "", "test", "99999999999999999999.0.0"]
        {
            assert!(!feature.is_supported_by(label), "{label}");
        }
    }

    #[test]
    fn this_release_supports_its_own_features() {
        assert!(Feature::RELEASE_0_3.is_supported_by(VERSION));
    }

    #[test]
    fn a_member_of_0_2_keeps_the_features_of_0_2() {
        let supported = [Feature::ALL, Feature::RELEASE_0_2, Feature::RELEASE_0_3]
            .map(|feature| feature.is_supported_by("0.2.0"));
        assert_eq!(supported, [true, true, false]);
    }
}
