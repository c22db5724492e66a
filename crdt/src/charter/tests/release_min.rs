//! Tests of the statement that raises the minimum release.

use super::*;
use crate::feature::Release;

const RAISE: StatementBody = StatementBody::ReleaseMin(Release::CURRENT);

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
    for issuer in [4, 5] {
        let statement = sign_unchecked(&charter, issuer, RAISE);
        void_reason(&mut charter, statement);
    }
    assert_eq!(charter.release_min(), Release::PREVIOUS);
    add(&mut charter, 2, RAISE);
    assert_eq!(charter.release_min(), Release::CURRENT);
    add(&mut charter, 3, StatementBody::ReleaseMin(Release::PREVIOUS));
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
    statements.push(sign_unchecked(&start, 2, RAISE));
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
    charter.joins = STATEMENTS_JOINS_MAX;
    add(&mut charter, 2, RAISE);
    add(&mut charter, 3, RAISE);
    let repeat = sign_unchecked(&charter, 2, RAISE);
    assert!(matches!(charter.insert(repeat), Err(InsertError::Full(_))));
}

#[test]
fn a_later_release_is_not_understood() {
    let statement = sign_unchecked(&with_members(), 2, StatementBody::ReleaseMin(Release::of("99.0.0")));
    assert_eq!(VerifiedStatement::from_bytes(&statement.to_bytes()), Err(StatementError::UnknownKind(10)));
}
