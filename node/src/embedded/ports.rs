//! Keeps the ports that the `local` profile chose, so that nodes which all restart find each other again.

use std::io;
use std::path::Path;

use crate::config::{Explained, Origin, Profile};
use crate::network::probe_listeners;

/// Holds the listen addresses of the last run, one on each line.
const FILE: &str = "last-listen";

/// Returns true if the profile leaves the ports to the operating system.
pub(super) fn are_automatic(settings: &Explained) -> bool {
    settings.config.profile == Profile::Local && matches!(settings.origin("listen"), Origin::Default)
}

/// Replaces each port 0 with that of the last run, if that is free.
pub(super) fn reuse(data_dir: &Path, listen: &mut [String]) {
    let last = std::fs::read_to_string(data_dir.join(FILE)).unwrap_or_default();
    for address in listen {
        let Some((before, after)) = address.split_once("/0") else { continue };
        let port =
            last.lines().find_map(|line| line.strip_prefix(before)?.split('/').nth(1)?.parse::<u16>().ok());
        if let Some(earlier) = port.map(|port| format!("{before}/{port}{after}"))
            && probe_listeners(std::slice::from_ref(&earlier)).is_ok()
        {
            *address = earlier;
        }
    }
}

pub(super) fn save(data_dir: &Path, listening: &[String]) -> io::Result<()> {
    std::fs::write(data_dir.join(FILE), listening.join("\n"))
}
