//! Changes that a returning member gossips before it has installed the baseline.

use super::*;

/// Lets the keeper prune without node 2, and reconnects that node. Its first sync is still to come.
fn return_after_grace(mesh: &mut Mesh) {
    wait(mesh, GRACE + 5 * PERIOD);
    mesh.heal();
    mesh.run(Duration::from_millis(5));
    mesh.published.clear();
}

/// Makes the keeper store the gossip since that return even if a base rejects it, as releases before 0.5.0 do.
fn store_as_older_release(mesh: &mut Mesh) {
    let gossip = std::mem::take(&mut mesh.published);
    assert!(!gossip.is_empty());
    // A node does not hold back what it has sent itself.
    mesh.gossip_batch(0, mesh.nodes[0].key, &gossip);
}

#[test]
fn a_change_that_a_base_rejects_is_listed_only_by_its_author() {
    let (mut mesh, space) = fleet(3, 3, &[0]);
    isolate(&mut mesh, 2);
    mesh.put(0, space, "config", r#"{"a":0}"#);
    mesh.set(0, space, "config", "/a", "1");
    return_after_grace(&mut mesh);
    mesh.put(2, space, "config", r#"{"a":2}"#);
    wait(&mut mesh, 10);
    assert_eq!([0, 1, 2].map(|node| mesh.quarantined(node, space, "config").len()), [0, 0, 1]);
    mesh.readmit_forced(2, space, "config");
    wait(&mut mesh, 5);
    mesh.assert_shown(&[0, 1, 2], space, "config", Some(r#"{"a":2}"#));
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn a_change_that_follows_a_retired_actor_is_overdue_and_no_offence() {
    let (mut mesh, space) = fleet(3, 3, &[0]);
    mesh.put(2, space, "config", r#"{"a":0}"#);
    mesh.set(2, space, "config", "/a", "1");
    wait(&mut mesh, 1);
    isolate(&mut mesh, 2);
    (2..4).for_each(|value| _ = mesh.set(0, space, "config", "/a", &value.to_string()));
    return_after_grace(&mut mesh);
    mesh.set(2, space, "config", "/a", "9");
    store_as_older_release(&mut mesh);
    wait(&mut mesh, 10);
    let mut effects = mesh.nodes.iter().flat_map(|node| &node.effects);
    assert_eq!(effects.find(|effect| effect.starts_with("Offence")), None);
    assert_eq!(mesh.quarantined(0, space, "config").len(), 1);
    assert_eq!(mesh.quarantined(1, space, "config").len(), 1, "a peer with the same baseline fetches it");
    mesh.readmit_forced(2, space, "config");
    wait(&mut mesh, 4 * PERIOD);
    mesh.assert_shown(&[0, 1, 2], space, "config", Some(r#"{"a":9}"#));
}

#[test]
fn a_creation_that_a_base_kept_out_applies_once_that_base_is_dropped() {
    let (mut mesh, space) = fleet(3, 3, &[0]);
    isolate(&mut mesh, 2);
    mesh.put(0, space, "config", r#"{"a":0}"#);
    mesh.set(0, space, "config", "/a", "1");
    return_after_grace(&mut mesh);
    mesh.put(2, space, "config", r#"{"b":1}"#);
    store_as_older_release(&mut mesh);
    wait(&mut mesh, 3);
    remove(&mut mesh, 0, space, "config");
    assert_eq!(mesh.quarantined(0, space, "config").len(), 1);
    wait(&mut mesh, 5 * PERIOD);
    // A node that has never had the base shows the change, so all must.
    mesh.assert_shown(&[0, 1, 2], space, "config", Some(r#"{"b":1}"#));
}

#[test]
fn a_pruned_deletion_is_not_undone_by_a_change_that_does_not_apply() {
    for delay in [4, 8, 12, 16] {
        let (mut mesh, space) = fleet(3, 3, &[0]);
        isolate(&mut mesh, 2);
        mesh.put(1, space, "config", r#"{"old":0}"#);
        mesh.set(1, space, "config", "/old", "1");
        return_after_grace(&mut mesh);
        remove(&mut mesh, 1, space, "config");
        mesh.put(2, space, "config", "{}");
        remove(&mut mesh, 2, space, "config");
        store_as_older_release(&mut mesh);
        // A busy keeper does not validate these changes before it prunes them.
        let work = |mesh: &mut Mesh, seconds| {
            for _ in 0..seconds {
                increment(mesh, 2, space, "busy", 1);
                wait(mesh, 1);
            }
        };
        work(&mut mesh, delay);
        isolate(&mut mesh, 1);
        mesh.put(1, space, "config", r#"{"new":1}"#);
        work(&mut mesh, 2 * PERIOD);
        mesh.heal();
        work(&mut mesh, 3 * PERIOD);
        wait(&mut mesh, PERIOD);
        mesh.assert_shown(&[0, 1, 2], space, "config", Some(r#"{"new":1}"#));
    }
}

#[test]
fn a_change_on_one_head_of_a_base_is_stored_at_once_only_if_it_applies() {
    let mut counts = [1, 2].map(|author| {
        let (mut mesh, space) = fleet(3, 3, &[0]);
        increment(&mut mesh, 0, space, "stock", 1);
        wait(&mut mesh, 3 * PERIOD);
        mesh.deaf.extend(0..3);
        let [first, second, late] = [(1, 10), (2, 10), (author, 100)].map(|(node, by)| {
            mesh.published.clear();
            increment(&mut mesh, node, space, "stock", by);
            mesh.run(Duration::from_millis(200));
            mesh.published.clone()
        });
        (1..3).for_each(|node| isolate(&mut mesh, node));
        mesh.deaf.clear();
        mesh.gossip_batch(0, mesh.nodes[author].key, &[first, second].concat());
        wait(&mut mesh, GRACE + 5 * PERIOD);
        assert_eq!(mesh.nodes[0].reader.pruned(space, &name("stock")).unwrap().unwrap().heads.len(), 2);

        mesh.gossip_batch(0, mesh.nodes[author].key, &late);
        wait(&mut mesh, 5);
        assert_eq!(mesh.quarantined(0, space, "stock").len(), 0);
        mesh.document(0, space, "stock").unwrap().0
    });
    // A base requires only the last of its heads.
    counts.sort();
    assert_eq!(counts, [r#"{"n":{"$counter":121}}"#, r#"{"n":{"$counter":21}}"#]);
}
