//! Markers: extra records in a charter, encoded so that older members replicate them without understanding them.
//!
//! A frontier part that no removal names has no effect, and every release since 0.2.0 replicates it. A *marker* is an
//! entry of a frontier part with sequence number 0, which accepts no change. These features use one instead of a new
//! kind of statement, on which older members would stall:
//!
//! - An *anchor* only cites. A chain of anchors lets a removal accept more tips than one statement can cite.
//! - A *dismissal* lists the IDs of incidents that an operator has reviewed.
//! - A *write-off* is an admin's statement that an absent member is not expected back. It lapses if the member is heard
//!   from again.
//! - One before a revocation says that it is meant for all of its issuer's spaces.
//! - One makes a bootstrap secret [ephemeral](super::ephemeral).
//! - One raises the space's [minimum release](super::release_min).
//! - One at the end of a removal's own frontier describes what its issuer had pruned.
//!
//! An *incident* is work that is hidden, or a decision that was reversed. It is reported until it is repaired or dismissed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::StatementBody;
use super::{Accepted, Charter, Drafts};
use crate::base::codec::Signable;
use crate::base::id::{AuthorKey, StatementId};
use crate::base::limits::TIPS_MAX;
use crate::base::time::WallTime;
use crate::history::ItemKey;

const WRITE_OFF: &str = "starling/write-off";
const EPHEMERAL: &str = "starling/ephemeral";
const ENDED_JOIN: &str = "starling/ended-join";
const ALL_SPACES: &str = "starling/all-spaces";
/// It sorts last, because a part that starts with a marker is read as a list of markers.
const ISSUER_BASELINE: ItemKey = ItemKey([0xff; 16]);

fn marker_id(domain: &'static str, member: AuthorKey) -> [u8; 16] {
    let hash = Signable::new(domain).bytes(&member.0).hash();
    std::array::from_fn(|at| hash[at])
}

/// An admin's statement that a member is gone.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteOff {
    /// The counter of the last heartbeat that the admin's node had.
    pub(crate) counter: u64,
    pub(crate) time: WallTime,
    /// True if the member is also left out of the warnings about versions and clocks.
    pub(crate) is_forced: bool,
    /// True if it ends the member's grace period, as those at the level of 0.9.0 do.
    pub(crate) ends_grace: bool,
}

/// The admins' markers by ID, each read as a write-off. An ID is a hash, so only a lookup shows which ones are.
#[derive(Debug, Default)]
pub(crate) struct WriteOffs(BTreeMap<[u8; 16], WriteOff>);

impl WriteOffs {
    /// The time in the marker of an ephemeral secret, which takes the place of the counter.
    pub(super) fn gone_after(&self, secret: AuthorKey) -> Option<Duration> {
        let marker = if self.0.is_empty() { None } else { self.0.get(&marker_id(EPHEMERAL, secret)) }?;
        Some(Duration::from_secs(marker.counter.min(u32::MAX.into())))
    }

    pub(crate) fn of(&self, member: AuthorKey) -> Option<&WriteOff> {
        if self.0.is_empty() { None } else { self.0.get(&marker_id(WRITE_OFF, member)) }
    }
}

/// A revocation from all spaces.
pub(crate) struct Revocation {
    pub(crate) member: AuthorKey,
    /// Its issuer, and the issuer's earlier keys.
    admins: Vec<AuthorKey>,
    time: WallTime,
}

/// The baseline of the node that planned a removal. The removal's frontier can omit the changes in its ledger.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IssuerBaseline {
    /// The first bytes of its keeper's key.
    pub(crate) signer: u64,
    /// The number of changes in its ledger. A baseline with fewer cannot include it.
    pub(crate) changes: u64,
}

impl IssuerBaseline {
    pub(crate) fn new(signer: AuthorKey, changes: u64) -> Self {
        Self { signer: u64::from_be_bytes(std::array::from_fn(|at| signer.0[at])), changes }
    }
}

impl Accepted {
    pub(crate) fn issuer_baseline(baseline: IssuerBaseline) -> Self {
        let hash = (u128::from(baseline.signer) << 64 | u128::from(baseline.changes)).to_be_bytes();
        Self { hash, ..Self::marker(ISSUER_BASELINE.0) }
    }

    pub(crate) fn write_off(member: AuthorKey, counter: u64, is_forced: bool, ends_grace: bool) -> Self {
        // A marker names no change, so its hash field carries data: the counter in the low 64 bits, and the flags above.
        let hash =
            (u128::from(ends_grace) << 65 | u128::from(is_forced) << 64 | u128::from(counter)).to_be_bytes();
        Self { hash, ..Self::marker(marker_id(WRITE_OFF, member)) }
    }

    pub(super) fn ephemeral(secret: AuthorKey, gone_after: Duration) -> Self {
        Self {
            hash: u128::from(gone_after.as_secs()).to_be_bytes(),
            ..Self::marker(marker_id(EPHEMERAL, secret))
        }
    }

    /// The entry with which the revocation of a secret's key ends the joins of `member` by that secret. It is no marker,
    /// because its sequence number is 1: there can be thousands, and every marker is read after each removal.
    pub(crate) fn ended_join(member: AuthorKey) -> Self {
        Self { seq: 1, ..Self::marker(marker_id(ENDED_JOIN, member)) }
    }

    pub(crate) fn all_spaces(member: AuthorKey) -> Self {
        Self::marker(marker_id(ALL_SPACES, member))
    }

    pub(crate) fn marker(id: [u8; 16]) -> Self {
        Self { item: ItemKey(id), seq: 0, hash: [0; 16] }
    }
}

impl Charter {
    /// Starts a chain of statements that has every statement in effect in its causal past. A removal must be drafted
    /// on it, because it strikes whatever it does not cite.
    #[must_use]
    pub fn drafts_citing_all(&self, issuer: AuthorKey, time: WallTime) -> Drafts {
        let first = self.tips_for(issuer);
        let mut rest = self.graph.tips(usize::MAX);
        rest.retain(|tip| first.binary_search(tip).is_err());
        let mut drafts = Drafts::new(self.space, issuer, first, time);
        // Each iteration adds an anchor. The next statement must cite it, which leaves room for `TIPS_MAX - 1` tips.
        for tips in rest.chunks(TIPS_MAX - 1) {
            drafts.frontier(vec![Accepted::marker([0; 16])]);
            drafts.cite(tips);
        }
        drafts
    }

    /// The incidents that an admin has dismissed for every node, or that `own` has dismissed for itself.
    pub(crate) fn dismissed(&self, own: AuthorKey) -> BTreeSet<[u8; 16]> {
        let own_keys = self.lineage(own);
        let counts =
            |at: usize| self.authority.is_by_admin(at) || own_keys.contains(&self.graph.statement(at).issuer);
        self.markers().filter(|(at, _)| counts(*at)).map(|(_, entry)| entry.item.0).collect()
    }

    /// The incidents that an admin has dismissed.
    pub(crate) fn dismissed_everywhere(&self) -> BTreeSet<[u8; 16]> {
        self.markers()
            .filter(|(at, _)| self.authority.is_by_admin(*at))
            .map(|(_, entry)| entry.item.0)
            .collect()
    }

    /// The baseline that a removal's frontier describes, if any.
    pub(crate) fn issuer_baseline(&self, removal: StatementId) -> Option<IssuerBaseline> {
        let fields = u128::from_be_bytes(self.accepted(self.graph.position(removal)?, ISSUER_BASELINE)?.hash);
        Some(IssuerBaseline { signer: (fields >> 64) as u64, changes: fields as u64 })
    }

    /// The statements that mark secrets as ephemeral.
    pub(super) fn ephemeral_markers(&self) -> BTreeSet<usize> {
        let secrets =
            BTreeSet::from_iter(self.offline_keys.iter().map(|(key, _)| marker_id(EPHEMERAL, *key)));
        self.markers().filter(|(_, entry)| secrets.contains(&entry.item.0)).map(|(at, _)| at).collect()
    }

    /// The standing markers, each with the position of its statement.
    fn markers(&self) -> impl Iterator<Item = (usize, &Accepted)> {
        let standing = self.markers.iter().copied().filter(|at| self.authority.stands(*at));
        standing.flat_map(|at| self.entries(at).iter().map(move |entry| (at, entry)))
    }

    /// The last write-off of each member.
    pub(crate) fn write_offs(&self) -> WriteOffs {
        let mut markers = Vec::from_iter(self.markers().filter(|(at, _)| self.authority.is_by_admin(*at)));
        markers.sort_by_key(|(at, _)| self.graph.rank(*at));
        let read = |(at, entry): (usize, &Accepted)| {
            let fields = u128::from_be_bytes(entry.hash);
            let time = self.graph.statement(at).time;
            let [is_forced, ends_grace] = [64, 65].map(|bit| fields >> bit & 1 == 1);
            (entry.item.0, WriteOff { counter: fields as u64, time, is_forced, ends_grace })
        };
        WriteOffs(markers.into_iter().map(read).collect())
    }

    pub(crate) fn revocations_from_all_spaces(&self) -> Vec<Revocation> {
        // The statements of one plan have the same issuer and time.
        let plan = |at| (self.graph.statement(at).issuer, self.graph.statement(at).time);
        let marked = BTreeSet::from_iter(self.markers().map(|(at, entry)| (plan(at), entry.item.0)));
        if marked.is_empty() {
            return Vec::new();
        }
        let read = |at| {
            let StatementBody::Revoke(revoke) = &self.graph.statement(at).body else { return None };
            let (issuer, time) = plan(at);
            marked.contains(&((issuer, time), marker_id(ALL_SPACES, revoke.member))).then(|| Revocation {
                member: revoke.member,
                admins: self.lineage(issuer).into_iter().collect(),
                time,
            })
        };
        self.authority.removals().filter(|at| self.authority.stands(*at)).filter_map(read).collect()
    }

    /// Returns true if another space's revocation applies here: its issuer is an admin, and the member was not granted
    /// since. It never applies to an admin, who may be the more senior here.
    pub(crate) fn is_subject_to(&self, revocation: &Revocation) -> bool {
        let mut admins = self.admins().flat_map(|key| self.lineage(key));
        let mut later = self
            .statements()
            .filter(|statement| statement.time > revocation.time && self.stands(statement.id()));
        let is_granted = later.any(|statement| match &statement.body {
            StatementBody::Grant(grant) => grant.member == revocation.member,
            _ => false,
        });
        !is_granted && !self.is_admin(revocation.member) && admins.any(|key| revocation.admins.contains(&key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_an_ended_join_are_fixed() {
        let bytes = [
            &[0x83, 0x50][..],
            &0x33da_953d_0caa_13c6_90f2_efd3_580e_b7be_u128.to_be_bytes(),
            &[0x01, 0x50],
            &[0; 16],
        ]
        .concat();
        assert_eq!(crate::base::codec::encode(&Accepted::ended_join(AuthorKey([7; 32]))), bytes);
    }

    /// The values follow `docs/internals/protocol.md`. A difference is a protocol change: stored markers would lose
    /// their effect.
    #[test]
    fn the_bytes_of_markers_are_fixed() {
        let member = AuthorKey([7; 32]);
        let write_off = 0xc0ef_d67f_5c64_b0d4_fdbf_5c6a_a48b_d628_u128;
        let all_spaces = 0x2369_622f_f201_625e_0562_8640_d5d1_109e_u128;
        for (marker, item, hash) in [
            (Accepted::write_off(member, 0x0102, false, false), write_off, 0x0102_u128),
            (Accepted::write_off(member, 0x0102, true, false), write_off, 0x0001_0000_0000_0000_0102),
            (Accepted::write_off(member, 0x0102, false, true), write_off, 0x0002_0000_0000_0000_0102),
            (
                Accepted::issuer_baseline(IssuerBaseline::new(member, 0x0102)),
                u128::MAX,
                0x0707_0707_0707_0707_0000_0000_0000_0102,
            ),
            (Accepted::all_spaces(member), all_spaces, 0),
            (
                Accepted::ephemeral(member, Duration::from_secs(3_600)),
                0x32e1_ea36_37a4_61d9_b6ae_7e2a_c7c3_9631,
                3_600,
            ),
        ] {
            // A CBOR array of the item, the sequence number 0 and the hash.
            let bytes = [&[0x83, 0x50][..], &item.to_be_bytes(), &[0x00, 0x50], &hash.to_be_bytes()].concat();
            assert_eq!(crate::base::codec::encode(&marker), bytes);
        }
    }
}
