//! Warnings about members on older releases. Each host is named once, however many spaces it shares.

use std::collections::BTreeMap;

use starling_api::status::Warning;
use starling_api::warning::OLD_VERSION;
use starling_crdt::base::feature::Release;
use starling_crdt::base::id::AuthorKey;

use super::{SpaceSnapshot, join_names, name, short_key};

pub(super) fn warnings<'a>(
    spaces: impl Iterator<Item = &'a SpaceSnapshot> + Clone,
) -> impl Iterator<Item = Warning> {
    refused(spaces.clone()).into_iter().chain(holding_back(spaces))
}

fn name_in(space: &SpaceSnapshot, key: AuthorKey) -> String {
    space.members.iter().find(|member| member.member.key == key).map_or_else(|| short_key(key), name)
}

fn refused<'a>(spaces: impl Iterator<Item = &'a SpaceSnapshot>) -> Option<Warning> {
    let hosts = BTreeMap::from_iter(spaces.flat_map(|space| {
        let too_old = space.recovery.report.too_old.iter();
        too_old.map(|(key, version)| (key, format!("{} ({version})", name_in(space, *key))))
    }));
    Some(OLD_VERSION.warn(format!(
        "refused until upgraded to {}: {}; unsent writes will then arrive",
        Release::CURRENT,
        join_names(hosts.into_values())?
    )))
}

fn holding_back<'a>(spaces: impl Iterator<Item = &'a SpaceSnapshot> + Clone) -> Option<Warning> {
    spaces.clone().find(|space| space.report.release_min < Release::CURRENT)?;
    let hosts =
        BTreeMap::from_iter(spaces.flat_map(|space| {
            space.recovery.report.holding_back.iter().map(|key| (key, name_in(space, *key)))
        }));
    Some(OLD_VERSION.warn(format!(
        "the level stays at {} until these members are upgraded: {}",
        Release::PREVIOUS,
        join_names(hosts.into_values())?
    )))
}
