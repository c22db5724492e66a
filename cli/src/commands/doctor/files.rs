//! The `doctor` checks of files: the data directory, identity, store and configuration.
//!
//! They write nothing and never touch a store that is in use.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rustix::fs::{Access, access};
use starling_node::config::{ConfigOverrides, Explained, Origin};
use starling_node::identity::{self, IDENTITY_FILE, IdentityError};
use starling_node::network::Egress;

use super::check::{CLOCK, CONFIGURATION, Check, DIRECTORY, IDENTITY, STORE};
use super::online::{charter, free_space};
use crate::fleet::targets::Target;
use crate::fleet::targets::join_targets;
use crate::stopped::node::StoppedNode;
use crate::stopped::{id, store_path};
use crate::terminal::format::counted;

/// Tolerance for a modification time in the future, since a file server has its own clock.
const CLOCK_LEEWAY: Duration = Duration::from_secs(60);

/// A node's data directory.
pub(crate) struct Directory<'a> {
    path: &'a Path,
}

/// The settings that other checks need.
#[derive(Default)]
pub(crate) struct Configured {
    /// Addresses from `join`.
    pub(crate) seeds: Vec<Target>,
    /// Listen addresses.
    pub(crate) listen: Vec<String>,
    /// True if mDNS is enabled.
    pub(crate) mdns: bool,
    pub(crate) egress: Egress,
    /// Warnings about the TLS certificate. A running node reports its own.
    pub(crate) warnings: Vec<starling_api::status::Warning>,
}

/// Returns true if the directory holds an identity or a store.
pub(crate) fn is_data_directory(directory: &Path) -> bool {
    directory.join(IDENTITY_FILE).exists() || store_path(directory).exists()
}

impl<'a> Directory<'a> {
    pub(crate) const fn new(path: &'a Path) -> Self {
        Self { path }
    }

    /// Checks the directory, the identity and the clock. `running` is the running node's key, if any.
    pub(crate) fn files(&self, running: Option<&str>) -> Vec<Check> {
        let mut checks = vec![self.directory(), self.identity(running)];
        checks.extend(self.clock());
        checks
    }

    fn directory(&self) -> Check {
        let shown = self.path.display();
        let look = format!("ls -ld {shown}");
        let owner = match fs::metadata(self.path) {
            Ok(metadata) if metadata.is_dir() => metadata.uid(),
            Ok(_) => return DIRECTORY.failed(format!("{shown} is not a directory")).with_fix(look),
            Err(error) => return DIRECTORY.failed(format!("{shown}: {error}")).with_fix(look),
        };
        let own = rustix::process::geteuid();
        let writable = access(self.path, Access::WRITE_OK | Access::EXEC_OK);
        if writable.is_err() && owner != own.as_raw() && !own.is_root() {
            let message = format!("{shown} belongs to user {owner}, so its contents cannot be checked");
            return DIRECTORY.warning(message).with_fix("run this as that user, or with sudo");
        }
        match writable {
            Ok(()) => DIRECTORY.ok(format!("{shown} is writable")),
            Err(error) => {
                DIRECTORY.failed(format!("{shown} is not writable: {}", io::Error::from(error))).with_fix(
                    format!("chmod u+rwx {shown}, and check that the file system is not mounted read-only"),
                )
            }
        }
    }

    fn identity(&self, running: Option<&str>) -> Check {
        let file = self.path.join(IDENTITY_FILE);
        let key = match identity::load(self.path) {
            Ok(Some(identity)) => identity.key(),
            Ok(None) if running.is_some() || store_path(self.path).exists() => {
                return IDENTITY
                    .failed(format!(
                        "{} is missing: the next start would create a new identity",
                        file.display()
                    ))
                    .with_fix("restore identity.pem from a backup before the next start");
            }
            Ok(None) => {
                return IDENTITY
                    .warning("not created yet; the first start creates it")
                    .with_fix("starling up");
            }
            Err(error @ IdentityError::OpenToOthers { .. }) => {
                return IDENTITY.failed(error.to_string()).with_fix(format!("chmod 600 {}", file.display()));
            }
            Err(IdentityError::Io { source, .. }) if source.kind() == io::ErrorKind::PermissionDenied => {
                return IDENTITY
                    .warning(format!("no permission to read {}", file.display()))
                    .with_fix("run this as the node's user, or with sudo");
            }
            Err(error) => {
                return IDENTITY
                    .failed(error.to_string())
                    .with_fix("put back a copy of identity.pem; without one, use starling restore FILE");
            }
        };
        match running {
            Some(running) if *running != key.to_string() => IDENTITY
                .failed(format!("the file contains {key}, but the running node is {running}"))
                .on_terminal(format!("{} holds another key than the running node's", file.display()))
                .with_fix(
                    "keep the node running, because its key may exist only in memory; restore its \
                     identity.pem, or first add another admin with starling invite --role admin",
                ),
            _ if fs::metadata(&file).is_ok_and(|found| found.mode() & 0o070 != 0) => {
                IDENTITY.ok(format!("{key}; the next start removes the access of the volume's group"))
            }
            _ => IDENTITY
                .ok(format!("{key}, readable by its owner only"))
                .on_terminal("valid, and readable by its owner only"),
        }
    }

    /// Checks the store's modification time. A future time means that the clock was ahead or is now behind.
    fn clock(&self) -> Option<Check> {
        let modified = fs::metadata(store_path(self.path)).and_then(|metadata| metadata.modified()).ok()?;
        let ahead = modified.duration_since(SystemTime::now()).unwrap_or_default();
        Some(if ahead > CLOCK_LEEWAY {
            let seconds = ahead.as_secs();
            CLOCK.failed(format!(
                "the store's last write is {seconds} s in the future: the system clock was set back. \
                 Data is safe, but timestamps will be wrong and invites will expire late"
            ))
        } else {
            CLOCK.ok("not behind the store's last write")
        })
    }

    /// Checks a stopped node's store, spaces and free disk space.
    pub(crate) fn store(&self) -> Vec<Check> {
        let path = store_path(self.path);
        if !path.exists() {
            return vec![
                STORE.warning("not created yet; the first start creates it").with_fix("starling up"),
            ];
        }
        let node = match StoppedNode::open_verified(self.path) {
            Ok(node) => node,
            Err(failure) => return vec![STORE.failed(failure.summary())],
        };
        // The identity check reports errors in the identity.
        let own = id::known(self.path).ok().flatten();
        let mut checks = Vec::new();
        match node.reports(own) {
            Ok(spaces) => {
                let held = counted(spaces.len() as u64, "space");
                let check = STORE.ok(format!("opens at position {}, with {held}", node.position));
                checks.push(check.on_terminal(format!("opens, with {held}")));
                // Membership cannot be checked without a key.
                checks.extend(spaces.iter().filter(|_| own.is_some()).map(charter));
            }
            Err(failure) => checks.push(STORE.failed(failure.summary()).with_fix("starling verify --repair")),
        }
        let left = rustix::fs::statvfs(&path).ok().map(|found| found.f_bavail.saturating_mul(found.f_frsize));
        checks.extend(left.map(free_space));
        checks
    }

    /// Checks the configuration that `up` would load without flags.
    pub(crate) fn configuration(&self) -> (Vec<Check>, Configured) {
        let loaded = ConfigOverrides::from_environment(|name| std::env::var_os(name)).and_then(|overrides| {
            let overrides = ConfigOverrides { data_dir: Some(self.path.to_owned()), ..overrides };
            let origin_of = |key: &str| Origin::Environment(format!("STARLING_{}", key.to_uppercase()));
            Explained::load(overrides, origin_of, |name| std::env::var_os(name))
        });
        let explained = match loaded {
            Ok(explained) => explained,
            Err(error) => return (vec![CONFIGURATION.failed(summary(&error))], Configured::default()),
        };
        let faults = Vec::from_iter(explained.faults().into_iter().chain(explained.unusable_seeds()));
        let mut checks: Vec<_> = faults.iter().map(|fault| CONFIGURATION.failed(fault.to_string())).collect();
        if checks.is_empty() {
            checks.push(CONFIGURATION.ok("all settings are valid"));
        }
        let egress = explained.config.egress();
        let warnings = explained.certificate_warnings();
        let config = explained.config;
        // Invalid addresses are already among the faults.
        let seeds = config.join.iter().filter_map(|text| join_targets(text).ok()).flatten().collect();
        (checks, Configured { seeds, listen: config.listen, mdns: config.mdns, egress, warnings })
    }
}

/// Formats an error and its sources on one line.
fn summary(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text += &format!(": {error}");
        cause = error.source();
    }
    text
}
