//! Parses an address or a ticket, as the `join` setting takes them, into the addresses that `doctor` probes.

use starling_crdt::charter::Ticket;
use starling_node::network::address;

use super::reach::Target;

/// Resolves a `join` value, an address or a ticket, to probe targets.
pub(crate) fn join_targets(text: &str) -> Result<Vec<Target>, String> {
    let texts = if text.contains("starling-ticket") {
        let ticket = Ticket::parse(text).map_err(|error| error.to_string())?;
        ticket.addresses.iter().map(|address| address.as_str().to_owned()).collect()
    } else {
        vec![text.to_owned()]
    };
    let mut targets = Vec::new();
    for text in texts {
        let found = address::parse(&text).map_err(|error| error.to_string())?;
        targets.extend(found.into_iter().map(|found| Target {
            name: None,
            address: found.address,
            peer_id: found.peer.as_ref().map(address::peer_id_text),
        }));
    }
    Ok(targets)
}
