//! Seeds: addresses that are dialled without expecting a particular node. They come from the configuration, the
//! operator and tickets.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};

use super::Peers;
use crate::base::address::Address;
use crate::base::codec::Signable;
use crate::base::id::AuthorKey;
use crate::base::limits::SEEDS_MAX;
use crate::base::time::Moment;
use crate::replica::interface::output::Reply;
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::store::tables::record;
use crate::store::{StoreError, StoreRead, Table};

/// Key in [`Table::Meta`] of the addresses the operator added.
const ADDED_KEY: &[u8] = b"seeds";
/// Maximum number of operator-added addresses that survive a restart. The oldest are dropped first, so a restart frees
/// slots for new seeds.
const ADDED_MAX: usize = SEEDS_MAX / 2;

#[derive(Encode, Decode)]
#[cbor(map)]
struct AddedRecord {
    /// Most recently added first.
    #[n(0)]
    addresses: Vec<Address>,
}

/// The configured seeds that differ only in their transport.
#[derive(Clone, Debug, Default)]
pub struct SeedHost {
    /// As in [`Options::seeds`](crate::replica::Options::seeds).
    pub addresses: Vec<Address>,
    /// True if this node advertises one of them.
    pub is_own: bool,
}

/// The seeds, and the peers that were reached at them.
#[derive(Clone, Default)]
pub(crate) struct Seeds {
    /// Each configured host other than this node: an address, and the peers that were last reached there.
    pub(crate) configured: Vec<(Address, Vec<AuthorKey>)>,
    /// Equal on nodes with the same configured seeds.
    pub(crate) digest: [u8; 6],
    /// The peers that were reached at any seed.
    pub(crate) reached: BTreeSet<AuthorKey>,
    pub(crate) has_own: bool,
    pub(crate) has_other: bool,
}

impl Peers {
    pub(crate) fn set_seed_hosts(&mut self, hosts: Vec<SeedHost>) {
        self.seed_hosts = hosts;
    }

    pub(crate) fn seeds(&self, own: AuthorKey) -> Seeds {
        let mut all = BTreeMap::from_iter(self.connect.seeds());
        let mut configured = Vec::new();
        let mut names = BTreeSet::new();
        for host in &self.seed_hosts {
            // The operator may have removed some.
            let addresses = Vec::from_iter(host.addresses.iter().filter(|address| all.contains_key(address)));
            let keys = Vec::from_iter(addresses.iter().filter_map(|address| all[address]));
            names.extend(addresses.iter().map(|address| address.as_str()));
            if host.is_own || keys.contains(&own) {
                all.extend(addresses.into_iter().map(|address| (address, Some(own))));
            } else if let Some(&first) = addresses.first() {
                configured.push((first.clone(), keys));
            }
        }
        let hash = names
            .into_iter()
            .map(str::as_bytes)
            .fold(Signable::new("starling/seeds"), Signable::bytes)
            .hash();
        Seeds {
            configured,
            digest: std::array::from_fn(|at| hash[at]),
            reached: all.values().flatten().copied().collect(),
            has_own: all.values().any(|peer| *peer == Some(own)),
            has_other: all.values().any(|peer| *peer != Some(own)),
        }
    }

    /// Restores the seeds at startup. Configured seeds take priority if the list fills up.
    pub(super) fn load_seeds(
        &mut self,
        store: &dyn StoreRead,
        now: Moment,
        configured: &[Address],
        spaces: &Spaces,
    ) -> Result<(), StoreError> {
        self.seed_hosts = configured
            .iter()
            .map(|address| SeedHost { addresses: vec![address.clone()], is_own: false })
            .collect();
        let mut seeds = configured.to_vec();
        // Until a join is witnessed, its ticket may be the only source of addresses.
        let tickets = spaces.values().filter_map(|space| space.ticket.as_deref());
        seeds.extend(tickets.flat_map(|ticket| ticket.addresses.iter().cloned()));
        seeds.extend(added(store)?);
        self.add_seeds(now, seeds);
        Ok(())
    }

    /// Adds seeds without storing them. Seeds beyond the list's limit are dropped.
    pub(crate) fn add_seeds(&mut self, now: Moment, seeds: Vec<Address>) {
        for seed in seeds {
            self.connect.add_seed(now, seed).ok();
        }
    }

    pub(crate) fn reset_backoff(&mut self, now: Moment) {
        self.connect.reset_backoff(now);
    }

    /// Adds and stores a seed, which is dialled immediately and redialled indefinitely.
    pub(crate) fn add_peer(&mut self, step: &mut Step<'_>, address: Address) -> Result<Reply, Refusal> {
        let mut addresses = added(&step.transaction)?;
        self.connect
            .add_seed(step.now.monotonic, address.clone())
            .map_err(|_| Refusal::TooMany { what: "seed addresses" })?;
        addresses.retain(|known| *known != address);
        addresses.insert(0, address);
        addresses.truncate(ADDED_MAX);
        step.transaction.put(Table::Meta, ADDED_KEY.to_vec(), &AddedRecord { addresses });
        Ok(Reply::Done)
    }

    /// Removes seeds. Those in the configuration or in the ticket of a pending join return after a restart.
    pub(crate) fn remove_peer(&mut self, step: &mut Step<'_>, gone: &[Address]) -> Result<Reply, Refusal> {
        let mut addresses = added(&step.transaction)?;
        let before = addresses.len();
        addresses.retain(|address| !gone.contains(address));
        let was_added = addresses.len() < before;
        let mut was_seed = false;
        for address in gone {
            was_seed |= self.connect.remove_seed(address);
        }
        if was_added {
            step.transaction.put(Table::Meta, ADDED_KEY.to_vec(), &AddedRecord { addresses });
        } else if !was_seed {
            let seeds = self.connect.seeds().map(|(address, _)| address.clone()).collect();
            return Err(Refusal::UnknownAddress { seeds });
        }
        Ok(Reply::Done)
    }
}

/// Reads the operator-added addresses. A corrupt row is treated as empty, so that the node still starts.
pub(crate) fn added(store: &dyn StoreRead) -> Result<Vec<Address>, StoreError> {
    let row = store.value(Table::Meta, ADDED_KEY)?;
    let added = row.and_then(|row| record::<AddedRecord>(&row, "record of seeds").ok());
    Ok(added.map(|added| added.addresses).unwrap_or_default())
}
