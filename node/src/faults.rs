//! Which values of a configuration cannot work, as the parts of the node that would use them say.
//!
//! Promises: a fault names the place of the value to change, and holds no secret. Leaves out what only a start can
//! find out, such as a port that is taken.

use crate::bootstrap::Bootstrap;
use crate::config::{ConfigFault, Explained};
use crate::http::{Exposure, socket_group_exists};
use crate::network::address;
use crate::node::join_is_readable;
use crate::telemetry;

impl Explained {
    /// What of it cannot work, as far as can be told without starting.
    #[must_use]
    pub fn faults(&self) -> Vec<ConfigFault> {
        let config = &self.config;
        let mut faults = Vec::new();
        let mut fault = |key, message: Option<String>| {
            let origin = self.origin(key);
            faults.extend(message.map(|message| ConfigFault { key, origin, message }));
        };
        for text in &config.listen {
            fault("listen", address::listen_fault(text));
        }
        for text in &config.advertise {
            let wrong = address::parse(text).err();
            fault("advertise", wrong.map(|error| format!("cannot advertise {text:?}: {error}")));
        }
        for text in &config.join {
            // The text may be a ticket, which is a secret, so only the reason is said.
            fault("join", join_is_readable(text).err());
        }
        let group = config.api_socket_group.as_deref();
        fault("api_socket_group", group.and_then(|group| socket_group_exists(group).err()));
        fault("log_level", telemetry::check(&config.log_level).err().map(|error| error.to_string()));
        let extras = self.parse_extras(|key, message| fault(key, Some(message)));
        if let Err((key, message)) = Exposure::of(config, &extras) {
            fault(key, Some(message));
        }
        let secret = extras.bootstrap.as_deref().map(Bootstrap::read);
        fault("bootstrap", secret.and_then(Result::err));
        faults
    }
}
