//! Configuration validation, using the parsers of the components that consume each value.
//!
//! Each fault names the origin of the value and contains no secret. Errors that only appear at startup, such as a port
//! in use, are not detected.

use starling_api::status::Warning;

use super::seeds::{check_join_value, seeds};
use crate::bootstrap::Secrets;
use crate::config::{ConfigFault, Explained};
use crate::http::{Exposure, socket_group_exists};
use crate::monitoring::logging;
use crate::network::address;
use crate::process::clock::Clock;
use crate::service::TokenStore;

impl Explained {
    /// Returns the invalid settings that can be detected without starting the node.
    #[must_use]
    pub fn faults(&self) -> Vec<ConfigFault> {
        let config = &self.config;
        let mut faults = Vec::new();
        let mut fault = |key, message: Option<String>| {
            if let Some(message) = message {
                faults.push(ConfigFault::new(key, self.origin(key), &message));
            }
        };
        for text in &config.listen {
            fault("listen", address::listen_fault(text));
        }
        for text in &config.advertise {
            let wrong = address::parse(text).err();
            fault("advertise", wrong.map(|error| format!("cannot advertise {text:?}: {error}")));
        }
        for text in &config.join {
            // The text may be a ticket, which is a secret, so report only the reason.
            fault("join", check_join_value(text).err());
        }
        let group = config.api_socket_group.as_deref();
        fault("api_socket_group", group.and_then(|group| socket_group_exists(group).err()));
        fault("log_level", logging::check(&config.log_level).err().map(|error| error.to_string()));
        for unparsable in &self.unparsable {
            fault(unparsable.key, Some(unparsable.message.clone()));
        }
        if let Err((key, message)) = Exposure::of(config) {
            fault(key, Some(message));
        }
        if config.declared_tokens.as_ref().is_some_and(|path| TokenStore::is_own_file(&config.data_dir, path))
        {
            let message = "the node keeps its own tokens in this file; give the declared ones another path";
            fault("declared_tokens", Some(message.to_owned()));
        }
        let is_blocked = config.proxy.is_some() && config.egress().dials_nothing();
        fault(
            "dial_transports",
            is_blocked.then(|| "quic cannot pass a proxy; add tcp or websocket".to_owned()),
        );
        for path in &config.bootstrap {
            fault("bootstrap", Secrets::check(path).err());
        }
        faults
    }

    /// Returns a fault if the settings allow a dial to none of the addresses in `join`. A node still starts with them,
    /// since others may dial it.
    #[must_use]
    pub fn unusable_seeds(&self) -> Option<ConfigFault> {
        let (tickets, seeds) = seeds(&self.config.join).ok()?;
        let egress = self.config.egress();
        let texts = tickets.iter().flat_map(|ticket| &ticket.addresses).chain(&seeds);
        let found = texts.filter_map(|text| address::parse(text.as_str()).ok()).flatten();
        let reasons: Vec<_> = found.map(|found| egress.refusal(&found.address)).collect::<Option<_>>()?;
        let message = format!(
            "no address can be dialled: {}; change dial_transports or the addresses",
            reasons.first()?
        );
        Some(ConfigFault { key: "join", origin: self.origin("join"), message })
    }

    /// Returns the warnings that a node would raise about the configured TLS certificate, if it started now.
    #[must_use]
    pub fn certificate_warnings(&self) -> Vec<Warning> {
        match Exposure::of(&self.config) {
            Ok(Exposure::Tls(certificate)) => certificate.status().warnings(Clock::start().now().wall),
            _ => Vec::new(),
        }
    }
}
