//! A hub with one space for each site.

use std::time::Duration;

use starling_crdt::base::id::SpaceId;
use starling_crdt::base::seal::EpochKey;
use starling_crdt::charter::{Label, Role};
use starling_crdt::replica::{LocalRequest, Reply};
use starling_testkit::mesh::Mesh;

const MINUTE: Duration = Duration::from_secs(60);

/// Creates spaces on node 0, and lets `member` join each.
fn add_sites(mesh: &mut Mesh, numbers: std::ops::Range<u8>, member: Option<usize>) -> Vec<SpaceId> {
    let add = |number| {
        let name = Label::new("site").unwrap();
        let epoch_key = EpochKey::from_bytes([number; 32]);
        let created = mesh.request(0, LocalRequest::CreateSpace { name, nonce: [number; 16], epoch_key });
        let Ok(Reply::Space(space)) = created else { panic!("{created:?}") };
        if let Some(member) = member {
            let ticket = Box::new(mesh.invite(0, space, Role::Writer));
            mesh.request(member, LocalRequest::Join { ticket, awaited: None }).unwrap();
            mesh.run(Duration::from_secs(2));
        }
        space
    };
    numbers.map(add).collect()
}

#[test]
fn a_shop_pays_no_sync_traffic_for_the_other_sites() {
    let bytes_with = |others| {
        let mut mesh = Mesh::new(2, 1);
        add_sites(&mut mesh, 1..others, None);
        mesh.connect(1, 0);
        add_sites(&mut mesh, 0..1, Some(1));
        mesh.run(MINUTE);
        let cost = |mesh: &Mesh| {
            let sum = |of: fn(&_) -> usize| mesh.nodes.iter().map(|node| of(&node.exchanged)).sum::<usize>();
            (sum(|exchanged| exchanged.bytes), sum(|exchanged| exchanged.answers))
        };
        let before = cost(&mesh);
        mesh.run(20 * MINUTE);
        let after = cost(&mesh);
        (after.0 - before.0) / (after.1 - before.1)
    };
    let few = bytes_with(10);
    let many = bytes_with(200);
    assert!(many <= few + few / 10, "{many} bytes for each request, against {few}");
}

#[test]
fn two_hubs_repair_every_space_after_a_partition() {
    let mut mesh = Mesh::new(2, 2);
    mesh.connect(1, 0);
    let spaces = add_sites(&mut mesh, 0..150, Some(1));
    mesh.run(MINUTE);
    mesh.partition(&[0], &[1]);
    for space in &spaces {
        mesh.put(0, *space, "left", "{}");
        mesh.put(1, *space, "right", "{}");
    }
    mesh.heal();
    mesh.connect(1, 0);
    mesh.run(MINUTE);
    for space in spaces {
        assert_eq!(mesh.contents(1, space).len(), 2);
        mesh.assert_converged(space);
    }
}
