//! One module per command, and the formatting they share.

mod announce;
pub(crate) mod batch;
pub(crate) mod bench;
pub(crate) mod blame;
mod bulk;
pub(crate) mod charter;
pub(crate) mod compare;
pub(crate) mod completions;
pub(crate) mod conflicts;
pub(crate) mod demo;
pub(crate) mod diff;
pub(crate) mod dismiss;
pub(crate) mod doctor;
pub(crate) mod edit;
pub(crate) mod erase;
pub(crate) mod export;
pub(crate) mod forks;
pub(crate) mod get;
pub(crate) mod grant;
pub(crate) mod history;
pub(crate) mod id;
pub(crate) mod import;
pub(crate) mod inc;
mod input;
pub(crate) mod insert;
pub(crate) mod invite;
pub(crate) mod join;
pub(crate) mod lab;
pub(crate) mod log_level;
pub(crate) mod ls;
pub(crate) mod man;
pub(crate) mod members;
mod moment;
pub(crate) mod offline;
pub(crate) mod pages;
pub(crate) mod patch;
pub(crate) mod peers;
pub(crate) mod put;
pub(crate) mod quarantine;
pub(crate) mod reader;
pub(crate) mod readmit;
pub(crate) mod register;
pub(crate) mod resolve;
mod retention;
pub(crate) mod revert;
pub(crate) mod revoke;
pub(crate) mod rm;
pub(crate) mod set;
pub(crate) mod sim;
pub(crate) mod space;
pub(crate) mod splice;
pub(crate) mod status;
pub(crate) mod sync;
pub(crate) mod token;
pub(crate) mod top;
pub(crate) mod ui;
pub(crate) mod undo;
mod unit;
pub(crate) mod up;
pub(crate) mod version;
pub(crate) mod wait;
pub(crate) mod watch;
mod write;

use std::time::Duration;

use starling_api::duration;

/// Formats a time span with at most two units.
fn age(ms: u64) -> String {
    duration::told(Duration::from_millis(ms))
}

/// Formats a byte count with a binary unit.
fn bytes(count: f64) -> String {
    let (mut count, mut unit) = (count, "B");
    for larger in ["KiB", "MiB", "GiB", "TiB"] {
        if count < 1024.0 {
            break;
        }
        (count, unit) = (count / 1024.0, larger);
    }
    if unit == "B" { format!("{count:.0} {unit}") } else { format!("{count:.1} {unit}") }
}

/// Formats a count with its noun in the singular or plural.
pub(crate) fn counted(count: u64, thing: &str) -> String {
    format!("{count} {thing}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::counted;

    #[test]
    fn one_thing_is_singular() {
        assert_eq!(counted(1, "document"), "1 document");
        assert_eq!(counted(0, "document"), "0 documents");
    }
}
