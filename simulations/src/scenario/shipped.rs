//! The built-in scenarios, each named after the failure that it rehearses.

use super::{Loaded, load_text};

/// A built-in scenario.
#[derive(Clone, Copy, Debug)]
pub struct Shipped {
    /// Its name, which is also the file's stem.
    pub name: &'static str,
    /// The contents of the file.
    pub text: &'static str,
}

/// Embeds scenario files by name.
macro_rules! embed {
    ($($name:literal),+ $(,)?) => {
        /// Every built-in scenario that runs in virtual time, the mildest first.
        pub const SHIPPED: &[Shipped] = &[$(Shipped {
            name: $name,
            text: include_str!(concat!("../../scenarios/", $name, ".toml")),
        }),+];
    };
}

embed![
    "two-datacentres-split",
    "one-way-firewall",
    "flapping-uplink",
    "lossy-wan",
    "ship-offline-for-a-week",
    "three-sites-staged-heal",
    "hub-and-shops",
    "sites",
    "rolling-restart",
    "power-cut",
    "restored-from-backup",
    "cloned-disk",
    "disk-full",
    "clock-skew",
    "slow-satellite",
    "one-liar",
    "stolen-host",
    "admins-revoke-each-other",
    "equivocating-author",
    "prune-long-absence",
    "prune-rival-keepers",
    "prune-restores",
    "expire-absent-keepers",
    "wiped-hosts",
    "autoscaling",
    "prune-revoked-keeper",
    "prune-power-cuts",
    "churning-laptops",
    "everything-at-once",
    "two-busy-sites",
    "thin-links",
];

/// The built-in drills. They are not in [`SHIPPED`], whose users may run each entry in virtual time.
const DRILLS: &[Shipped] = &[
    Shipped { name: "runbook-drill", text: include_str!("../../drills/runbook-drill.toml") },
    Shipped { name: "random-drill", text: include_str!("../../drills/random-drill.toml") },
    Shipped { name: "retention-drill", text: include_str!("../../drills/retention-drill.toml") },
    Shipped { name: "fleet-drill", text: include_str!("../../drills/fleet-drill.toml") },
    Shipped { name: "busy-drill", text: include_str!("../../drills/busy-drill.toml") },
    Shipped { name: "keepers-drill", text: include_str!("../../drills/keepers-drill.toml") },
    Shipped { name: "sites-drill", text: include_str!("../../drills/sites-drill.toml") },
];

/// The worked examples. They are not in [`SHIPPED`], whose users may expect each entry to hold.
pub(crate) const EXAMPLES: &[Shipped] = &[
    Shipped {
        name: "flag-in-two-datacentres",
        text: include_str!("../../scenarios/examples/flag-in-two-datacentres.toml"),
    },
    Shipped { name: "stock-oversells", text: include_str!("../../scenarios/examples/stock-oversells.toml") },
    Shipped { name: "kill-switch", text: include_str!("../../scenarios/examples/kill-switch.toml") },
    Shipped { name: "stock-per-site", text: include_str!("../../scenarios/examples/stock-per-site.toml") },
    Shipped {
        name: "registry-during-a-split",
        text: include_str!("../../scenarios/examples/registry-during-a-split.toml"),
    },
];

/// Every built-in scenario, with the drills last.
pub(crate) fn all() -> impl Iterator<Item = &'static Shipped> {
    SHIPPED.iter().chain(EXAMPLES).chain(DRILLS)
}

/// The built-in scenario with this name.
pub fn find(name: &str) -> Option<&'static Shipped> {
    all().find(|shipped| shipped.name == name)
}

impl Shipped {
    /// Loads the scenario.
    ///
    /// # Errors
    /// If it is invalid, which a test rules out.
    pub fn load(&self) -> Result<Loaded, Vec<super::Diagnostic>> {
        load_text(self.name, self.text, None)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_shipped_scenario_loads_and_bears_the_name_of_its_file() {
        for shipped in all() {
            let loaded = shipped.load().unwrap_or_else(|found| panic!("{}: {found:#?}", shipped.name));
            assert_eq!(loaded.scenario.name, shipped.name);
        }
    }

    #[test]
    fn every_file_of_the_directory_is_shipped() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios");
        let entries = std::fs::read_dir(directory).expect("the directory of scenarios");
        let files = entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned());
        let files: BTreeSet<String> = files.filter(|name| name != "examples").collect();
        let shipped: BTreeSet<String> =
            SHIPPED.iter().map(|shipped| format!("{}.toml", shipped.name)).collect();
        assert_eq!(files, shipped);
    }
}
