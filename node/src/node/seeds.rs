//! The `join` setting: its tickets and addresses, and the dialling of the hosts behind them.

use starling_crdt::base::address::Address;
use starling_crdt::charter::Ticket;

use super::error::StartError;
use crate::network;
use crate::network::NetworkHandle;
use crate::service::Service;

/// Splits the `--join` values into tickets and seed addresses.
pub(crate) fn seeds(join: &[String]) -> Result<(Vec<Ticket>, Vec<Address>), StartError> {
    let mut tickets = Vec::new();
    let mut addresses = Vec::new();
    for text in join {
        if text.contains("starling-ticket") {
            tickets.push(Ticket::parse(text)?);
            continue;
        }
        let shown = if network::address::has_credentials(text) { "(hidden)" } else { text };
        let wrong = |reason: String| StartError::Seed { text: shown.to_owned(), reason };
        network::address::parse(text).map_err(|error| wrong(error.to_string()))?;
        addresses.push(Address::new(text.clone()).map_err(|error| wrong(error.to_string()))?);
    }
    Ok((tickets, addresses))
}

/// Checks that a `join` entry is a valid ticket or address.
///
/// # Errors
/// The reason, without the entry's text, which may be a secret.
pub(crate) fn check_join_value(text: &str) -> Result<(), String> {
    seeds(std::slice::from_ref(&text.to_owned())).map(drop).map_err(|error| match error {
        StartError::Seed { reason, .. } => reason,
        other => other.to_string(),
    })
}

/// Dials hosts behind the seed names that are not known members of the largest space, until the node stops.
pub(super) async fn dial_seed_hosts(service: Service, network: NetworkHandle, seeds: Vec<String>) {
    let member_addresses = || async {
        let spaces = service.spaces().await.unwrap_or_default().items;
        let Some(space) = spaces.iter().max_by_key(|space| space.members) else { return Vec::new() };
        let members = service.expected_members(&space.id).await.unwrap_or_default();
        members.items.into_iter().flat_map(|member| member.addresses).collect()
    };
    let mut stopping = service.stopping();
    tokio::select! {
            () = network::sweep_seeds(&network, &seeds, member_addresses) => {}
            () = stopping.requested() => {}
    }
}
