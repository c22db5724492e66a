//! The proxy bypass list (`no_proxy`): the addresses, networks and domains that a node dials directly.

use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

/// A proxy bypass list, parsed from addresses, networks, domains and `*`, as in `NO_PROXY`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bypass(Vec<Rule>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Rule {
    All,
    Network(IpNet),
    /// A name and its subdomains, in lower case.
    Domain(String),
}

/// Error from parsing a [`Bypass`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an address, a network such as 10.1.0.0/16, or a domain such as shop.example")]
pub struct BypassError(String);

fn rules(text: &str) -> impl Iterator<Item = Result<Rule, BypassError>> {
    text.split([',', ' ', '\n']).filter(|entry| !entry.is_empty()).map(|entry| {
        let address = entry.trim_matches(['[', ']']).parse::<IpAddr>().map(IpNet::from);
        let name = entry.strip_prefix("*.").unwrap_or(entry).trim_matches('.');
        let is_name = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
            && name.chars().any(|c| c.is_ascii_alphabetic());
        match address.or_else(|_| entry.parse()) {
            Ok(network) => Ok(Rule::Network(network)),
            Err(_) if entry == "*" => Ok(Rule::All),
            Err(_) if is_name => Ok(Rule::Domain(name.to_ascii_lowercase())),
            Err(_) => Err(BypassError(entry.to_owned())),
        }
    })
}

impl FromStr for Bypass {
    type Err = BypassError;

    fn from_str(text: &str) -> Result<Self, BypassError> {
        rules(text).collect::<Result<_, _>>().map(Self)
    }
}

impl Bypass {
    /// The list in `no_proxy` or `NO_PROXY`. Other programs read it too, so entries of other forms are skipped.
    pub(crate) fn from_environment() -> Self {
        let mut lists = ["no_proxy", "NO_PROXY"].into_iter().flat_map(std::env::var);
        let text = lists.find(|text| !text.trim().is_empty()).unwrap_or_default();
        Self(rules(&text).flatten().collect())
    }

    /// Returns true if the list has this address or name. A name is not resolved.
    pub(crate) fn has(&self, host: &str) -> bool {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        self.0.iter().any(|rule| match rule {
            Rule::All => true,
            Rule::Network(network) => host.parse::<IpAddr>().is_ok_and(|ip| network.contains(&ip)),
            Rule::Domain(name) => {
                host.strip_suffix(name).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_and_domains_match_only_their_own_hosts() {
        let list: Bypass = "10.1.0.0/16, [::1],.Shop.example\nlocalhost".parse().expect("a list");
        for host in ["10.1.2.3", "::1", "shop.example", "till.SHOP.example.", "localhost"] {
            assert!(list.has(host), "{host}");
        }
        for host in ["10.2.0.1", "::2", "workshop.example", "shop.example.org"] {
            assert!(!list.has(host), "{host}");
        }
        assert!("*".parse::<Bypass>().expect("a list").has("192.0.2.1"));
        for bad in ["10.0.0.0/33", "10.1.*", "10.1", "till:4710", "."] {
            assert_eq!(bad.parse::<Bypass>(), Err(BypassError(bad.to_owned())));
        }
    }
}
