//! Tests of the encoding, frontiers and capacity of removals. The simulator crate checks their rules against the model.

use super::*;
use crate::base::id::{Actor, ChangeHash};
use crate::history::ItemKey;

fn entries(count: u64) -> Vec<Accepted> {
    (1..=count)
        .map(|n| Accepted::new(&name(&format!("d{n}")), Actor([1; 16]), n << 40, ChangeHash([2; 32])))
        .collect()
}

fn revocation(space: SpaceId, tips: Vec<StatementId>, accepted: u64) -> Vec<VerifiedStatement> {
    let mut drafts = Drafts::new(space, who(1).key(), tips, TIME);
    let frontier = drafts.frontier(entries(accepted));
    drafts.push(StatementBody::Revoke(Revoke { member: who(2).key(), scope: None, frontier }));
    drafts.finish().into_iter().map(|draft| draft.sign(&who(1)).unwrap()).collect()
}

#[test]
fn a_revocation_waits_for_its_whole_frontier_and_finds_every_entry() {
    let mut charter = charter();
    add(&mut charter, 1, grant(2, Role::Writer, ""));
    let warrant = charter.warrant(who(2).key(), &charter.tips()).unwrap();
    for statement in revocation(charter.space(), charter.tips(), 500).into_iter().rev() {
        assert!(charter.is_member(who(2).key()));
        charter.insert(statement).unwrap();
    }
    for n in 0..=500 {
        let document = name(&format!("d{n}"));
        let cutoff = charter.cutoff(&warrant, &document, ItemKey::of(&document, Actor([1; 16])));
        assert_eq!(cutoff.unwrap().seq, n << 40);
    }
}

#[test]
fn the_largest_parts_fit() {
    let tips = (0..=255).map(|n| StatementId([n; 32])).collect();
    for statement in revocation(charter().space(), tips, 500) {
        let bytes = statement.to_bytes();
        assert_eq!(VerifiedStatement::from_bytes(&bytes), Ok(statement));
    }
}

#[test]
fn the_signature_covers_every_field() {
    for statement in revocation(charter().space(), Vec::new(), 2) {
        for at in 0..statement.to_bytes().len() {
            let mut bytes = statement.to_bytes();
            bytes[at] ^= 1;
            assert!(
                VerifiedStatement::from_bytes(&bytes).ok().is_none_or(|read| read == statement),
                "byte {at}"
            );
        }
    }
}

#[test]
fn a_frontier_outside_the_past_or_of_another_kind_is_void() {
    let mut charter = charter();
    let granted = add(&mut charter, 1, grant(2, Role::Writer, ""));
    let part = revocation(charter.space(), vec![granted], 1).remove(0);
    charter.insert(part.clone()).unwrap();
    for frontier in [part.id(), granted, StatementId([7; 32])].map(Some) {
        let mut drafts = Drafts::new(charter.space(), who(1).key(), vec![granted], TIME);
        drafts.push(StatementBody::Revoke(Revoke { member: who(2).key(), scope: None, frontier }));
        let statement = drafts.finish().remove(0).sign(&who(1)).unwrap();
        assert_eq!(void_reason(&mut charter, statement), VoidReason::CitesVoid);
    }
    assert!(charter.is_member(who(2).key()));
}

#[test]
fn nodes_filled_with_different_joins_still_apply_a_revocation() {
    let mut admin = charter();
    add(&mut admin, 1, grant(2, Role::Writer, ""));
    let id = add(&mut admin, 1, invite(50, Role::Writer, "", None));
    let mut other = admin.clone();
    let puppet = join(&admin, id, 50, 3);
    add(&mut admin, 2, puppet);
    admin.joins = JOINS_ACCEPTED_MAX;
    other.joins = JOINS_ACCEPTED_MAX;
    for statement in revocation(admin.space(), admin.tips(), 30) {
        admin.insert(statement).unwrap();
    }
    // The first sync rejects the join and leaves the revocation waiting. The second admits the join from the reserve.
    for expected in [1, 0] {
        let refused = admin.statements().filter(|statement| other.insert((*statement).clone()).is_err());
        assert_eq!(refused.count(), expected);
    }
    assert!(other.is_removed(who(2).key()));
}

/// Copies of one join that the founder witnessed, each citing the one before. They are not signed, to save time.
fn join_chain(charter: &Charter, invite: StatementId, member: u8, length: usize) -> Vec<VerifiedStatement> {
    let body = join(charter, invite, 50, member);
    let mut drafts = Drafts::new(charter.space(), who(1).key(), vec![invite], TIME);
    for _ in 0..length {
        drafts.push(body.clone());
    }
    drafts.finish().into_iter().map(|draft| draft.0.for_trial()).collect()
}

#[test]
fn a_full_charter_admits_the_past_of_a_revocation_and_nothing_else() {
    for (length, syncs) in [(3, 2), (STATEMENTS_WAITING_MAX + 10, 3)] {
        let mut node = charter();
        add(&mut node, 1, grant(2, Role::Writer, ""));
        let id = add(&mut node, 1, invite(50, Role::Writer, "", None));
        let mut sent = join_chain(&node, id, 3, length);
        sent.extend(revocation(node.space(), vec![sent[length - 1].id()], 0));
        let filler = join_chain(&node, id, 4, 1).remove(0);
        let mut forged = Drafts::new(node.space(), who(2).key(), vec![filler.id()], TIME);
        forged.push(StatementBody::CloseInvite(CloseInvite { invite: id }));
        let forged = forged.finish().remove(0).sign(&who(2)).unwrap();
        node.joins = JOINS_ACCEPTED_MAX;
        for _ in 0..syncs {
            node.insert(forged.clone()).unwrap();
            assert!(matches!(node.insert(filler.clone()), Err(InsertError::Full(_))));
            for statement in &sent {
                node.insert(statement.clone()).ok();
            }
        }
        assert!(node.is_removed(who(2).key()), "a past of {length}");
        assert!(node.reserve_used.is_empty());
    }
}

#[test]
fn a_struck_grant_does_not_mark_a_node_as_offline() {
    let mut charter = charter();
    add(&mut charter, 1, grant(2, Role::Admin, ""));
    let revoked = revocation(charter.space(), charter.tips(), 0).remove(0);
    let member = who(1).key();
    let name = Some(label(crate::charter::offline::OFFLINE_KEY_NAME));
    add(&mut charter, 2, StatementBody::Grant(Grant { member, role: Role::Reader, prefix: None, name }));
    assert!(charter.is_offline_key(member));
    charter.insert(revoked).unwrap();
    assert!(!charter.is_offline_key(member));
}

fn succession(space: SpaceId, tip: StatementId, from: u8, to: u8) -> VerifiedStatement {
    let mut drafts = Drafts::new(space, who(from).key(), vec![tip], TIME);
    drafts.push(StatementBody::Succession(Succession { successor: who(to).key(), frontier: None }));
    drafts.finish().remove(0).sign(&who(from)).unwrap()
}

#[test]
fn a_revoked_key_gets_no_more_removals_through_its_successors() {
    let mut charter = charter();
    let space = charter.space();
    let granted = add(&mut charter, 1, grant(2, Role::Writer, ""));
    charter.insert(revocation(space, vec![granted], 0).remove(0)).unwrap();
    let first = succession(space, granted, 2, 3);
    assert!(!charter.is_excess_removal(&first));
    charter.insert(first.clone()).unwrap();
    assert!(charter.is_excess_removal(&succession(space, first.id(), 3, 4)));
}

#[test]
fn a_holder_of_a_bootstrap_secret_cannot_evict_the_fleet_by_rotating_its_key() {
    let mut charter = charter();
    let member = who(50).key();
    let name = Some(label(OFFLINE_KEY_NAME));
    let granted =
        add(&mut charter, 1, StatementBody::Grant(Grant { member, role: Role::Writer, prefix: None, name }));
    let id = add(&mut charter, 1, invite(50, Role::Writer, "", None));
    let host = join(&charter, id, 50, 2);
    add(&mut charter, 50, host);
    let backdated = succession(charter.space(), granted, 50, 3);
    assert_eq!(void_reason(&mut charter, backdated), VoidReason::NotAdmin);
    assert!(charter.is_member(who(2).key()));
}

#[test]
fn a_flood_of_tips_does_not_displace_the_newest_statement_of_any_issuer() {
    let mut charter = charter();
    let base = add(&mut charter, 1, grant(2, Role::Admin, ""));
    let founder = who(1).key();
    let flooder = who(2).key();
    let body = grant(3, Role::Reader, "");
    let mut tip = |issuer: AuthorKey, time: i64| {
        let mut drafts = Drafts::new(charter.space(), issuer, vec![base], WallTime(time));
        let id = drafts.push(body.clone());
        charter.insert(drafts.finish().remove(0).0.for_trial()).unwrap();
        id
    };
    let flood: Vec<_> = (1..=300).map(|time| tip(flooder, time)).collect();
    let honest = tip(founder, 0);
    let cited = charter.tips_for(founder);
    assert!(cited.contains(&honest) && cited.contains(&flood[299]) && !cited.contains(&flood[0]));
}

#[test]
fn a_revocation_that_cites_everything_changes_only_its_key_and_successors() {
    let mut charter = charter();
    for member in 2..=200 {
        let name = Some(label(&format!("shop-{member}")));
        let grant = Grant { member: who(member).key(), role: Role::Writer, prefix: None, name };
        add(&mut charter, 1, StatementBody::Grant(grant));
    }
    let revoked = |charter: &Charter, member| {
        let mut drafts = charter.drafts_citing_all(who(1).key(), TIME);
        drafts.push(StatementBody::Revoke(Revoke { member: who(member).key(), scope: None, frontier: None }));
        charter.trial(drafts.finish()).unwrap()
    };
    let after = revoked(&charter, 2);
    assert_eq!(charter.with_more_rights_than(&after), [who(2).key()]);
    assert_eq!((after.with_more_rights_than(&charter), after.evaluations()), (Vec::new(), 0));
    assert!(charter.is_member(who(2).key()), "a trial leaves the original unchanged");

    // A successor inherits the name, and loses the right when its predecessor is revoked.
    charter.insert(succession(charter.space(), charter.tips()[0], 3, 201)).unwrap();
    assert_eq!(charter.keys_named("shop-3"), [who(3).key(), who(201).key()].into());
    assert_eq!(charter.with_more_rights_than(&revoked(&charter, 3)), [who(201).key()]);
    assert_eq!(charter.admitted_through(&[who(1).key()].into()).len(), 199);
    let key = who(77).key();
    assert_eq!(Vec::from_iter(charter.keys_starting_with(&format!("{key:.9}"))), [key]);
    assert_eq!(charter.keys_starting_with("shop").count(), 0);
}
