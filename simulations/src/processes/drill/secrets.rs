//! Tracks the spaces of a drill, their admin key, and the bootstrap secrets with which hosts join.

use std::collections::BTreeMap;

use crate::processes::SPACE;

/// The index of the space that every host is in.
pub(super) const SHARED: usize = 0;

pub(super) struct Space {
    pub(super) name: String,
    pub(super) hosts: Vec<usize>,
}

/// A space, and the site whose own secret it is. Hubs, and all hosts of a fleet without sites, share one.
pub(super) type Slot = (usize, Option<usize>);

#[derive(Clone)]
pub(super) struct Secret {
    pub(super) file: String,
    pub(super) invite: String,
}

pub(super) struct Secrets {
    pub(super) spaces: Vec<Space>,
    pub(super) admin_key: String,
    /// The secrets that hosts are given now. A new admin key leaves none.
    pub(super) current: BTreeMap<Slot, Secret>,
    pub(super) first: BTreeMap<Slot, Secret>,
    sites: Vec<usize>,
}

impl Secrets {
    /// Lays out the shared space, and one space for each of `sites` and the other hosts.
    pub(super) fn new(names: &[String], sites: Vec<usize>, admin_key: String) -> Self {
        let own = |site: &usize| Space {
            name: format!("site-{}", names[*site]),
            hosts: (0..names.len()).filter(|host| host == site || !sites.contains(host)).collect(),
        };
        let shared = Space { name: SPACE.to_owned(), hosts: (0..names.len()).collect() };
        let spaces = [shared].into_iter().chain(sites.iter().map(own)).collect();
        Self { spaces, admin_key, current: BTreeMap::new(), first: BTreeMap::new(), sites }
    }

    pub(super) fn has_sites(&self) -> bool {
        !self.sites.is_empty()
    }

    pub(super) fn spaces_of(&self, host: usize) -> Vec<usize> {
        (0..self.spaces.len()).filter(|space| self.spaces[*space].hosts.contains(&host)).collect()
    }

    pub(super) fn slots(&self, host: usize) -> Vec<Slot> {
        let site = self.sites.contains(&host).then_some(host);
        self.spaces_of(host).into_iter().map(|space| (space, site)).collect()
    }
}
