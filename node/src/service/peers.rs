//! Listing, dialling and blocking peers.

use std::{collections::BTreeMap, time::Duration};

use starling_api::{
    Code, Problem,
    peer::{AddPeer, BlockPeer, PeerAdded, PeerList, RemovePeer},
    space::Role,
};
use starling_crdt::base::address::Address;
use starling_crdt::base::id::AuthorKey;

use super::{Service, ServiceError, access::Target, backend::Backend, refused, report};
use crate::network::address::{author_of_peer_id, normalise, peer_id_text};

/// Minimum length of a key or PeerId prefix.
const PREFIX_DIGITS_MIN: usize = 4;

/// Maximum number of candidates listed for an ambiguous name.
const CANDIDATES_MAX: usize = 16;

impl Service {
    /// Known peers, the connected ones first.
    pub async fn peers(&self) -> Result<PeerList, ServiceError> {
        let node = self.authorize(Role::Reader, Target::Node)?;
        let reports = node.peers().await?;
        let peer = |known| report::peer(known, node.bytes_of(known.key));
        let mut items: Vec<_> = reports.iter().map(peer).collect();
        items.sort_by(|a, b| (!a.connected, &a.key).cmp(&(!b.connected, &b.key)));
        Ok(PeerList { items })
    }

    /// Adds an address that the node keeps dialling.
    pub async fn add_peer(&self, request: AddPeer) -> Result<PeerAdded, ServiceError> {
        let node = self.authorize(Role::Admin, Target::Node)?;
        let addresses = addresses(&request.address)?;
        let address = addresses.iter().map(Address::as_str).collect::<Vec<_>>().join(" ");
        for address in addresses {
            node.add_peer(address).await?;
        }
        Ok(PeerAdded { address })
    }

    /// Stops dialling an address.
    pub async fn remove_peer(&self, request: RemovePeer) -> Result<(), ServiceError> {
        let node = self.authorize(Role::Admin, Target::Node)?;
        node.remove_peer(addresses(&request.address)?).await
    }

    /// Disconnects a peer and refuses its connections.
    pub async fn block_peer(&self, peer: &str, request: BlockPeer) -> Result<(), ServiceError> {
        let node = self.authorize(Role::Admin, Target::Node)?;
        node.block(find(node, peer).await?, request.for_s.map(Duration::from_secs)).await
    }

    /// Lifts a block.
    pub async fn unblock_peer(&self, peer: &str) -> Result<(), ServiceError> {
        let node = self.authorize(Role::Admin, Target::Node)?;
        node.unblock(find(node, peer).await?).await
    }
}

/// Expands a user-supplied address to multiaddrs.
fn addresses(text: &str) -> Result<Vec<Address>, ServiceError> {
    let bad = |error: &dyn std::fmt::Display| refused(Code::BadAddress, error.to_string());
    let texts = normalise(text).map_err(|error| bad(&error))?;
    texts.into_iter().map(|text| Address::new(text).map_err(|error| bad(&error))).collect()
}

/// Resolves a name, key, PeerId or prefix to one peer or member. A full key or PeerId need not be known to this node.
async fn find(node: &Backend, text: &str) -> Result<AuthorKey, ServiceError> {
    if let Some(key) = text.parse().ok().or_else(|| author_of_peer_id(text)) {
        return Ok(key);
    }
    let mut known = BTreeMap::new();
    for peer in node.peers().await? {
        known.insert(peer.key, peer.name);
    }
    for space in node.status().await?.spaces {
        for member in node.members(space.id).await?.iter().filter(|member| !member.this_node) {
            known.insert(member.member.key, Some(report::member(member).name));
        }
    }
    resolve_key(&known, text)
}

/// Resolves `text` among the known keys. An exact name takes precedence over a key prefix.
pub(super) fn resolve_key(
    known: &BTreeMap<AuthorKey, Option<String>>,
    text: &str,
) -> Result<AuthorKey, ServiceError> {
    let by = |matches: &dyn Fn(&AuthorKey, Option<&str>) -> bool| -> Vec<AuthorKey> {
        known.iter().filter(|(key, name)| matches(key, name.as_deref())).map(|(key, _)| *key).collect()
    };
    let mut found = by(&|_, name| name == Some(text));
    if found.is_empty() && text.len() >= PREFIX_DIGITS_MIN {
        found = by(&|key, _| key.to_string().starts_with(text) || peer_id_text(key).starts_with(text));
    }
    match found.as_slice() {
        [one] => Ok(*one),
        [] => Err(Problem::new(Code::UnknownPeer, format!("no peer or member is called {text:?}"))
            .with_hint("`starling peers` and `starling members` show names and keys; a full key always works")
            .into()),
        several => {
            let candidates = several.iter().take(CANDIDATES_MAX).map(ToString::to_string).collect();
            let detail = format!("{} peers or members match {text:?}", several.len());
            Err(Problem::new(Code::AmbiguousPeer, detail).with_candidates(candidates).into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_found_by_name_by_prefix_or_not_at_all() {
        let keys = [AuthorKey([0x11; 32]), AuthorKey([0x12; 32]), AuthorKey([0x22; 32])];
        let names = [Some("harbour".to_owned()), Some("1212".to_owned()), None];
        let known: BTreeMap<_, _> = keys.into_iter().zip(names).collect();
        let find = |text: &str| resolve_key(&known, text).map_err(|refused| refused.0);
        assert_eq!(find("harbour").ok(), Some(keys[0]));
        assert_eq!(find("1212").ok(), Some(keys[1]), "a whole name goes first");
        assert_eq!(find("2222").ok(), Some(keys[2]));
        assert_eq!(find(&peer_id_text(&keys[2])).ok(), Some(keys[2]));
        assert_eq!(find("222").map_err(|problem| problem.code), Err(Code::UnknownPeer), "too short");
        let problem = find(&peer_id_text(&keys[0])[..8]).expect_err("all ed25519 PeerIds start alike");
        assert_eq!((problem.code, problem.candidates.len()), (Code::AmbiguousPeer, 3));
    }
}
