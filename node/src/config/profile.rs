//! Network profiles and the defaults that they set.

use std::str::FromStr;

use serde::Deserialize;

use super::UnknownWord;
use crate::network::Patience;

/// Default listen addresses for peer connections.
pub const LISTEN_DEFAULT: [&str; 4] = [
    "/ip4/0.0.0.0/tcp/4710",
    "/ip6/::/tcp/4710",
    "/ip4/0.0.0.0/udp/4710/quic-v1",
    "/ip6/::/udp/4710/quic-v1",
];

/// Listen addresses of the `local` profile: loopback, on free ports.
pub const LISTEN_LOCAL: [&str; 2] = ["/ip4/127.0.0.1/tcp/0", "/ip4/127.0.0.1/udp/0/quic-v1"];

/// The name of the profile for a leaf on a metered link. It is [`Profile::Wan`] with [`Extras::is_metered`].
///
/// [`Extras::is_metered`]: super::Extras::is_metered
pub const PROFILE_METERED: &str = "metered";

/// The name of the profile for a node that connects to its hubs only. It is [`Profile::Wan`] with [`Extras::is_leaf`].
///
/// [`Extras::is_leaf`]: super::Extras::is_leaf
pub(super) const PROFILE_LEAF: &str = "leaf";
/// The profiles that [`Profile`] reports as `Wan`.
pub(super) const LEAF_PROFILES: [&str; 2] = [PROFILE_LEAF, PROFILE_METERED];

/// A network profile. It sets the default listen addresses, mDNS discovery and the liveness timeouts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Profile {
    /// Hosts in one building. A failed host is suspected within seconds.
    #[default]
    Lan,
    /// Distant hosts or slow links. Tolerates half a minute of silence.
    #[serde(alias = "leaf", alias = "metered")]
    Wan,
    /// Processes on one machine, for tests and the demo. Uses the same timeouts as `lan`.
    Local,
}

impl Profile {
    /// Every profile.
    pub const ALL: [Self; 3] = [Self::Lan, Self::Wan, Self::Local];

    /// The profile's name in the configuration.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Lan => "lan",
            Self::Wan => "wan",
            Self::Local => "local",
        }
    }

    /// Default listen addresses.
    pub(super) fn listen(self) -> Vec<String> {
        match self {
            Self::Lan | Self::Wan => LISTEN_DEFAULT.map(str::to_owned).to_vec(),
            Self::Local => LISTEN_LOCAL.map(str::to_owned).to_vec(),
        }
    }

    /// Returns true if mDNS is on by default.
    pub(super) fn mdns(self) -> bool {
        self == Self::Lan
    }

    /// The ping interval and connection timeout.
    pub(crate) fn timeouts(self) -> Patience {
        match self {
            Self::Lan | Self::Local => Patience::SHORT,
            Self::Wan => Patience::LONG,
        }
    }
}

impl FromStr for Profile {
    type Err = UnknownWord;

    fn from_str(text: &str) -> Result<Self, UnknownWord> {
        let named = Self::ALL.into_iter().find(|profile| profile.name() == text);
        let named = named.or(LEAF_PROFILES.contains(&text).then_some(Self::Wan));
        named.ok_or_else(|| UnknownWord { found: text.to_owned(), known: "lan, wan, local, leaf, metered" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Formats a row of the guide's table: a setting and its value in each profile.
    fn row(what: &str, value: impl Fn(Profile) -> String, [leaf, metered]: [&str; 2]) -> String {
        format!("| {what} | {} | {leaf} | {metered} |\n", Profile::ALL.map(value).join(" | "))
    }

    #[test]
    fn the_guide_has_the_table_of_what_each_profile_sets() {
        let seconds = |time: std::time::Duration| format!("{} s", time.as_secs_f64());
        let table = [
            row("Setting", |profile| format!("`{}`", profile.name()), ["`leaf`", "`metered`"]),
            row("---", |_| "---".to_owned(), ["---"; 2]),
            row(
                "Listen addresses (`listen`)",
                |profile| {
                    profile
                        .listen()
                        .iter()
                        .map(|address| format!("`{address}`"))
                        .collect::<Vec<_>>()
                        .join(", ")
                },
                ["none"; 2],
            ),
            row(
                "Local discovery (`mdns`)",
                |profile| if profile.mdns() { "yes" } else { "no" }.to_owned(),
                ["no"; 2],
            ),
            row(
                "Ping interval",
                |profile| seconds(profile.timeouts().ping_period),
                [
                    &seconds(Profile::Wan.timeouts().ping_period),
                    &seconds(Patience::TOWARDS_METERED.ping_period),
                ],
            ),
            row(
                "Connection timeout",
                |profile| seconds(profile.timeouts().silence_max),
                [
                    &seconds(Profile::Wan.timeouts().silence_max),
                    &seconds(Patience::TOWARDS_METERED.silence_max),
                ],
            ),
        ]
        .concat();
        assert!(
            include_str!("../../../docs/reference/configuration.md").contains(&table),
            "the guide lacks\n{table}"
        );
        for profile in Profile::ALL {
            assert_eq!(profile.name().parse(), Ok(profile));
        }
    }
}
