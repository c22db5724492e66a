//! Tests of the marker that raises the minimum release.

use super::*;
use crate::base::feature::Release;

fn with_members() -> Charter {
    let mut charter = charter();
    add(&mut charter, 1, grant(2, Role::Writer, "shop/"));
    add(&mut charter, 1, grant(3, Role::Writer, ""));
    add(&mut charter, 1, grant(4, Role::Reader, ""));
    charter
}

#[test]
fn any_writer_raises_it_and_nobody_else() {
    let mut charter = with_members();
    let by_stranger = sign_unchecked(&charter, 5, StatementBody::release_min());
    void_reason(&mut charter, by_stranger);
    add(&mut charter, 4, StatementBody::release_min());
    assert_eq!(charter.release_min(), Release::PREVIOUS);
    add(&mut charter, 2, StatementBody::release_min());
    assert_eq!(charter.release_min(), Release::CURRENT);
}

#[test]
fn a_concurrent_revocation_of_its_issuer_does_not_lower_it() {
    let start = with_members();
    let mut drafts = Drafts::new(start.space(), who(1).key(), start.tips(), TIME);
    let frontier = drafts.frontier(Vec::new());
    drafts.push(StatementBody::Revoke(Revoke { member: who(2).key(), scope: None, frontier }));
    let mut statements =
        Vec::from_iter(drafts.finish().into_iter().map(|draft| draft.sign(&who(1)).unwrap()));
    statements.push(sign_unchecked(&start, 2, StatementBody::release_min()));
    for _ in 0..2 {
        let mut charter = start.clone();
        statements.iter().for_each(|statement| _ = charter.insert(statement.clone()).unwrap());
        assert!(!charter.is_member(who(2).key()));
        assert_eq!(charter.release_min(), Release::CURRENT);
        statements.reverse();
    }
}

#[test]
fn a_full_log_admits_one_from_each_writer() {
    let mut charter = with_members();
    charter.joins = JOINS_ACCEPTED_MAX;
    add(&mut charter, 2, StatementBody::release_min());
    add(&mut charter, 3, StatementBody::release_min());
    let repeat = sign_unchecked(&charter, 2, StatementBody::release_min());
    assert!(matches!(charter.insert(repeat), Err(InsertError::Full(_))));
}

#[test]
fn its_bytes_are_fixed() {
    let StatementBody::Frontier(part) = StatementBody::release_min() else { panic!("not a frontier part") };
    let bytes = [&[0x81, 0x83, 0x50][..], b"starling/release", &[0x00, 0x50], &9_u128.to_be_bytes()].concat();
    assert_eq!(crate::base::codec::encode(&part.entries), bytes);
}
