//! Keepers that wait for each other, and syncs between members whose baselines differ.

use starling_crdt::replica::{CheckRequest, CopyState, Shortfall};
use starling_crdt::replica::{LocalRequest, Reply};

use super::*;

/// The height and the keeper of a node's last prune.
fn last_prune(mesh: &mut Mesh, index: usize, space: SpaceId) -> Option<(u64, usize)> {
    let prune = mesh.retention(index, space).last_prune?;
    Some((prune.height, mesh.nodes.iter().position(|node| node.key == prune.keeper)?))
}

#[test]
fn keepers_that_are_apart_beyond_the_grace_period_lose_no_increment() {
    // The partition begins at each point of a period. Afterwards the keepers are neighbours, or meet through others.
    for (offset, are_neighbours) in [(0, true), (3, false), (6, true), (7, false), (9, true)] {
        let (mut mesh, space) = fleet(4, 4, &[0, 2]);
        wait(&mut mesh, offset);
        mesh.partition(&[0, 1], &[2, 3]);
        (0..5).for_each(|_| increment(&mut mesh, 1, space, "stock", 1));
        (0..2).for_each(|_| increment(&mut mesh, 3, space, "stock", 100));
        wait(&mut mesh, GRACE + 5 * PERIOD);
        for (keeper, other) in [(0, 2), (2, 0)] {
            let status = mesh.retention(keeper, space);
            assert_eq!(status.last_prune, None);
            assert!(status.waiting_for.contains(&(mesh.nodes[other].key, None)), "{status:?}");
            assert_eq!(status.awaited_keepers[0].0, mesh.nodes[other].key);
        }
        if are_neighbours {
            mesh.heal();
        } else {
            mesh.cut.remove(&(1, 3));
            mesh.connect(1, 3);
        }
        wait(&mut mesh, 6 * PERIOD);
        assert_eq!(last_prune(&mut mesh, 3, space).map(|(_, keeper)| keeper), Some(0), "{offset}");
        mesh.assert_shown(&[0, 1, 2, 3], space, "stock", Some(r#"{"n":{"$counter":205}}"#));
        assert_settled(&mut mesh, &[0, 1, 2, 3], space);
    }
}

#[test]
fn a_standby_takes_over_once_the_first_keeper_is_written_off_or_revoked() {
    for is_revoked in [false, true] {
        let (mut mesh, space) = fleet(3, 3, &[1, 2]);
        isolate(&mut mesh, 1);
        (0..2).for_each(|_| increment(&mut mesh, 0, space, "stock", 1));
        wait(&mut mesh, GRACE + 5 * PERIOD);
        assert_eq!(last_prune(&mut mesh, 0, space), None);
        let first = mesh.nodes[1].key;
        if is_revoked {
            mesh.revoke(0, space, 1).unwrap();
        } else {
            mesh.administer(0, space, |planner| planner.write_off(&[first], false)).unwrap();
        }
        wait(&mut mesh, GRACE + 5 * PERIOD);
        assert_eq!(last_prune(&mut mesh, 0, space), Some((1, 2)));
    }
}

#[test]
fn a_returning_keeper_learns_of_its_replacement_before_it_prunes() {
    let (mut mesh, space) = fleet(3, 3, &[]);
    (0..2).for_each(|_| increment(&mut mesh, 1, space, "stock", 1));
    mesh.set_retention(space, [PERIOD, GRACE], &[1, 2]);
    wait(&mut mesh, 5);
    isolate(&mut mesh, 1);
    mesh.set_retention(space, [100 * PERIOD, GRACE], &[2]);
    wait(&mut mesh, 5 * PERIOD);
    mesh.heal();
    wait(&mut mesh, 5 * PERIOD);
    assert_eq!(last_prune(&mut mesh, 1, space), None);
}

#[test]
fn a_sync_that_another_baseline_blocks_confirms_nothing_and_is_not_repeated() {
    let (mut mesh, space) = old_fleet(3, 3, &[2]);
    let backup = mesh.nodes[1].backup();
    isolate(&mut mesh, 2);
    (0..2).for_each(|_| increment(&mut mesh, 2, space, "stock", 1));
    mesh.administer(0, space, |planner| planner.retention(RetentionPolicy::default())).unwrap();
    wait(&mut mesh, GRACE + 5 * PERIOD);
    increment(&mut mesh, 2, space, "stock", 1);
    mesh.heal();
    wait(&mut mesh, 5);
    let keeper = mesh.nodes[2].key;
    assert_eq!(mesh.retention(0, space).differing_members, [keeper]);
    assert!(mesh.nodes[0].effects.iter().any(|effect| effect.contains("other_baseline")));

    let before = mesh.nodes[0].effects.len();
    for (names_keepers, verdict) in [(false, Err(Shortfall::OtherBaseline(vec![keeper]))), (true, Ok(()))] {
        let ticket = mesh.start_request(
            0,
            LocalRequest::Check { space, check: CheckRequest { names_keepers, ..Default::default() } },
        );
        wait(&mut mesh, 5);
        let reply = &mesh.nodes[0].replies[&ticket];
        assert!(matches!(reply, Ok(Reply::Checked(found)) if *found == verdict), "{reply:?}");
    }
    assert!(!mesh.nodes[0].effects[before..].iter().any(|effect| effect.contains("FetchedBytes")));

    mesh.partition(&[0], &[1]);
    mesh.restore(1, space, &backup);
    mesh.connect(1, 2);
    wait(&mut mesh, 300);
    assert!(matches!(mesh.nodes[1].copy, Some(CopyState::Waiting(_))));

    let prune = mesh.retention(2, space).invalid_prune.unwrap();
    mesh.administer(0, space, |planner| planner.accept_baseline(prune)).unwrap();
    wait(&mut mesh, 10);
    assert_eq!(mesh.nodes[1].copy, Some(CopyState::Current));
    mesh.assert_shown(&[0, 1, 2], space, "stock", Some(r#"{"n":{"$counter":3}}"#));
}
