//! Parsing of `drain_timeout`: the longest time that a stopping node waits for another member to confirm its writes.

use std::str::FromStr;
use std::time::Duration;

use starling_api::{duration, member::WAIT_TIME_MAX};

/// The longest time for which a stopping node waits to hand over its writes. Zero turns that off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DrainTimeout(pub(crate) Duration);

impl Default for DrainTimeout {
    /// Five seconds, so that the whole stop fits in Docker's ten.
    fn default() -> Self {
        Self(Duration::from_secs(5))
    }
}

impl FromStr for DrainTimeout {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let time = if text == "0" {
            Duration::ZERO
        } else {
            duration::parse(text).map_err(|error| error.to_string())?
        };
        if time > WAIT_TIME_MAX {
            return Err(format!("the maximum is {} minutes", WAIT_TIME_MAX.as_secs() / 60));
        }
        Ok(Self(time))
    }
}
