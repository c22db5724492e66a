//! Network profiles and the defaults that they set.

use std::fmt;
use std::str::FromStr;

use serde::Deserialize;

use super::UnknownWord;
use crate::network::Timeouts;

/// Default listen addresses for peer connections.
pub const LISTEN_DEFAULT: [&str; 4] = [
    "/ip4/0.0.0.0/tcp/4710",
    "/ip6/::/tcp/4710",
    "/ip4/0.0.0.0/udp/4710/quic-v1",
    "/ip6/::/udp/4710/quic-v1",
];

/// Listen addresses of the `local` profile: loopback, on free ports.
pub const LISTEN_LOCAL: [&str; 2] = ["/ip4/127.0.0.1/tcp/0", "/ip4/127.0.0.1/udp/0/quic-v1"];

/// A network profile. It sets the default listen addresses, mDNS discovery and the liveness timeouts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Profile {
    /// Hosts in one building. A failed host is suspected within seconds.
    #[default]
    Lan,
    /// A node that connects to its hubs only, and does not listen. Uses the same timeouts as `wan`.
    Leaf,
    /// A leaf on a metered link, which saves traffic.
    Metered,
    /// Distant hosts or slow links. Tolerates half a minute of silence.
    Wan,
    /// Processes on one machine, for tests and the demo. Uses the same timeouts as `lan`.
    Local,
}

impl Profile {
    /// Every profile.
    pub const ALL: [Self; 5] = [Self::Lan, Self::Wan, Self::Local, Self::Leaf, Self::Metered];

    /// The profile's name in the configuration.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Lan => "lan",
            Self::Wan => "wan",
            Self::Local => "local",
            Self::Leaf => "leaf",
            Self::Metered => "metered",
        }
    }

    /// Returns true if the node connects to its hubs only.
    pub(crate) fn is_leaf(self) -> bool {
        matches!(self, Self::Leaf | Self::Metered)
    }

    /// Default listen addresses.
    pub(super) fn listen(self) -> Vec<String> {
        match self {
            Self::Lan | Self::Wan => LISTEN_DEFAULT.map(str::to_owned).to_vec(),
            Self::Local => LISTEN_LOCAL.map(str::to_owned).to_vec(),
            Self::Leaf | Self::Metered => Vec::new(),
        }
    }

    /// Returns true if mDNS is on by default.
    pub(super) fn mdns(self) -> bool {
        self == Self::Lan
    }

    /// The ping interval and connection timeout.
    pub(crate) fn timeouts(self) -> Timeouts {
        match self {
            Self::Lan | Self::Local => Timeouts::SHORT,
            Self::Wan | Self::Leaf => Timeouts::LONG,
            Self::Metered => Timeouts::METERED,
        }
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Profile {
    type Err = UnknownWord;

    fn from_str(text: &str) -> Result<Self, UnknownWord> {
        let named = Self::ALL.into_iter().find(|profile| profile.name() == text);
        named.ok_or_else(|| UnknownWord { found: text.to_owned(), known: "lan, wan, local, leaf, metered" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Formats a row of the guide's table: a setting and its value in each profile.
    fn row(what: &str, value: impl Fn(Profile) -> String) -> String {
        format!("| {what} | {} |\n", Profile::ALL.map(value).join(" | "))
    }

    #[test]
    fn the_guide_has_the_table_of_what_each_profile_sets() {
        let seconds = |time: std::time::Duration| format!("{} s", time.as_secs_f64());
        // A metered node leaves the pings to its hubs.
        let timeouts = |profile: Profile| match profile {
            Profile::Metered => Timeouts::TOWARDS_METERED,
            _ => profile.timeouts(),
        };
        let table = [
            row("Setting", |profile| format!("`{profile}`")),
            row("---", |_| "---".to_owned()),
            row("Listen addresses (`listen`)", |profile| match profile.listen() {
                addresses if addresses.is_empty() => "none".to_owned(),
                addresses => format!("`{}`", addresses.join("`, `")),
            }),
            row("Local discovery (`mdns`)", |profile| if profile.mdns() { "yes" } else { "no" }.to_owned()),
            row("Ping interval", |profile| seconds(timeouts(profile).ping_period)),
            row("Connection timeout", |profile| seconds(timeouts(profile).silence_max)),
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
