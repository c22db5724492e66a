//! An author shows each side of a partition another branch. Honest nodes converge, and keep their own edits.

use std::time::Duration;

use starling_crdt::base::id::{ChangeHash, SpaceId};
use starling_crdt::document::{Edit, Json};
use starling_crdt::replica::{Incident, IncidentKind, LocalRequest, Reply};
use starling_testkit::mesh::Mesh;
use starling_testkit::mesh::rogue::{Made, Rogue, put};

const SETTLE: Duration = Duration::from_secs(90);
const HONEST: [usize; 3] = [0, 1, 2];

struct Scene {
    mesh: Mesh,
    space: SpaceId,
    rogue: Rogue,
    /// The change that created the document.
    root: ChangeHash,
}

impl Scene {
    /// Four nodes that are all cut off from each other. The last one's key equivocates.
    fn new(seed: u64) -> Self {
        let mut mesh = Mesh::new(4, seed);
        let space = mesh.shared_space();
        let root = mesh.put(0, space, "doc", r#"{"l":[],"n":{"$counter":0}}"#).heads[0];
        mesh.run(Duration::from_secs(1));
        (1..4).for_each(|node| mesh.partition(&Vec::from_iter(0..node), &[node]));
        mesh.run(Duration::from_secs(1));
        Self { rogue: Rogue::of(&mesh.nodes[3], space, 77), mesh, space, root }
    }

    /// Gives a node one delta whose changes each set one of these one-letter fields.
    fn feed(&mut self, node: usize, fields: &str) {
        let mut run: Vec<Made> = Vec::new();
        for (field, seq) in fields.chars().zip(1..) {
            let last = run.last().map_or(self.root, |change| change.hash);
            run.push(self.rogue.change(seq, seq + 2, &[last], vec![put(&field.to_string(), 1)]));
        }
        let payload = self.rogue.payload("doc", &Vec::from_iter(&run));
        self.mesh.gossip(node, self.rogue.key(), self.rogue.topic(), &payload);
        self.mesh.document(node, self.space, "doc");
    }

    fn add(&mut self, node: usize, by: i64) {
        self.mesh
            .write(node, self.space, "doc", Edit::Increment { pointer: "/n".parse().unwrap(), by })
            .unwrap();
    }

    fn append(&mut self, node: usize, item: &str) -> ChangeHash {
        let insert = Edit::Insert { pointer: "/l/-".parse().unwrap(), value: Json::parse(item).unwrap() };
        self.mesh.write(node, self.space, "doc", insert).unwrap().heads[0]
    }

    /// The numbers of changes in a node's incidents.
    fn hidden(&mut self, node: usize) -> Vec<u64> {
        let changes = |incident: Incident| match incident.kind {
            IncidentKind::Cut(affected) => affected.changes,
            other => panic!("{other:?}"),
        };
        self.mesh.recovery(node, self.space).incidents.into_iter().map(changes).collect()
    }

    fn link(&mut self, a: usize, b: usize) {
        self.mesh.cut.remove(&(a, b));
        self.mesh.connect(a, b);
        self.mesh.run(SETTLE);
    }

    /// Heals, and expects the same before and after restarts, with nothing left for anti-entropy to disagree on.
    #[track_caller]
    fn ends_as(&mut self, json: &str) {
        for _ in 0..2 {
            self.mesh.heal();
            self.mesh.connect_all();
            self.mesh.run(SETTLE);
            self.mesh.assert_shown(&HONEST, self.space, "doc", Some(json).filter(|json| !json.is_empty()));
            let [a, b, c] = HONEST.map(|node| match self.mesh.request(node, LocalRequest::Status) {
                Ok(Reply::Status(status)) => status.spaces[0].fingerprint,
                other => panic!("{other:?}"),
            });
            assert_eq!([a, a], [b, c]);
            HONEST.into_iter().for_each(|node| self.mesh.restart(node));
        }
    }
}

#[test]
fn both_branches_are_cut_and_honest_edits_count_once() {
    for (seed, (left, right)) in [("ab", "ac"), ("abcdefg", "ah"), ("abcde", "afghi")].into_iter().enumerate()
    {
        let mut scene = Scene::new(seed as u64);
        scene.feed(0, left);
        scene.feed(1, right);
        [(0, 1), (1, 10), (2, 100), (0, 1_000)].into_iter().for_each(|(node, by)| scene.add(node, by));
        scene.mesh.set(0, scene.space, "doc", "/a", "2");
        scene.mesh.set(1, scene.space, "doc", "/m", r#"{"x":1}"#);
        scene.mesh.set(1, scene.space, "doc", "/m/y", "2");
        scene.ends_as(r#"{"a":2,"l":[],"m":{"x":1,"y":2},"n":{"$counter":1111}}"#);
    }
}

#[test]
fn a_cut_branch_does_not_count_as_lag() {
    let mut scene = Scene::new(9);
    scene.feed(0, "abcdefg");
    scene.feed(1, "ah");
    scene.ends_as(r#"{"a":1,"l":[],"n":{"$counter":0}}"#);
    scene.mesh.connect_all();
    scene.mesh.run(SETTLE);
    scene.mesh.partition(&[0], &[1, 2, 3]);
    scene.mesh.partition(&[1], &[2, 3]);
    scene.add(0, 1);
    [1, 10].into_iter().for_each(|by| scene.add(1, by));
    for (node, other, lag) in [(0, 1, 1), (0, 2, 1), (1, 0, 2), (1, 2, 2)] {
        let report = scene.mesh.sighting(node, scene.space, other).last_word.unwrap();
        assert_eq!(report.own_changes, report.changes + lag, "{other} as seen by {node}");
    }
}

#[test]
fn list_and_text_edits_of_several_authors_return_in_their_order() {
    let mut scene = Scene::new(1);
    scene.feed(0, "a");
    scene.feed(2, "b");
    scene.mesh.set(0, scene.space, "doc", "/t", r#"{"$text":"ab"}"#);
    scene.append(0, "1");
    scene.append(0, r#"{"id":2,"q":1}"#);
    scene.link(0, 1);
    for (node, at, insert) in [(1, 2, "c"), (0, 3, " d"), (1, 0, "é")] {
        let splice =
            Edit::Splice { pointer: "/t".parse().unwrap(), at, delete: 0, insert: insert.to_owned() };
        scene.mesh.write(node, scene.space, "doc", splice).unwrap();
        scene.append(node, "7");
        scene.mesh.run(Duration::from_secs(1));
    }
    scene.mesh.set(1, scene.space, "doc", "/l/1/q", "5");
    scene.mesh.write(1, scene.space, "doc", Edit::Unset { pointer: "/l/0".parse().unwrap() }).unwrap();
    scene.mesh.run(Duration::from_secs(1));
    scene.ends_as(r#"{"l":[{"id":2,"q":5},7,7,7],"n":{"$counter":0},"t":{"$text":"éabc d"}}"#);
    scene.mesh.run(Duration::from_secs(1));
    assert_eq!(scene.hidden(0), [1], "only the forked change is still hidden");
}

#[test]
fn more_edits_than_one_pass_takes_all_return() {
    let mut scene = Scene::new(1);
    scene.feed(0, "a");
    scene.feed(1, "b");
    (0..260).for_each(|_| scene.add(0, 1));
    scene.link(0, 1);
    scene.mesh.assert_shown(&[0, 1], scene.space, "doc", Some(r#"{"l":[],"n":{"$counter":260}}"#));
}

#[test]
fn readmit_restores_an_absent_authors_edits_once_even_if_it_returns() {
    let mut scene = Scene::new(5);
    scene.feed(1, "a");
    scene.feed(2, "b");
    scene.append(1, r#"{"id":1,"q":1}"#);
    scene.add(1, 10);
    scene.link(0, 1);
    scene.mesh.set(0, scene.space, "doc", "/l/0/q", "2");
    scene.append(0, "3");
    scene.mesh.partition(&[0], &[1]);
    scene.link(0, 2);
    scene.mesh.assert_shown(&[0, 2], scene.space, "doc", Some(r#"{"l":[3],"n":{"$counter":0}}"#));
    assert_eq!(scene.hidden(0), [4]);
    assert_eq!([scene.mesh.readmit_all(0, scene.space), scene.mesh.readmit_all(0, scene.space)], [4, 0]);
    assert_eq!(scene.hidden(0), [0; 0]);
    let (restored, _) = scene.mesh.document(0, scene.space, "doc").unwrap();
    assert!(
        [r#""a":1"#, r#"{"id":1,"q":2}"#, "3", r#""$counter":10}"#]
            .iter()
            .all(|part| restored.contains(part))
    );
    scene.ends_as(&restored);
}

#[test]
fn a_value_that_a_member_overwrote_does_not_return_and_a_deletion_does() {
    for deletes in [false, true] {
        let mut scene = Scene::new(2);
        scene.feed(0, "a");
        scene.feed(2, "b");
        scene.add(0, 1);
        scene.mesh.set(0, scene.space, "doc", "/v", "1");
        scene.link(0, 1);
        scene.mesh.set(1, scene.space, "doc", "/v", "2");
        if deletes {
            scene.mesh.write(1, scene.space, "doc", Edit::Remove).unwrap();
        }
        scene.mesh.run(SETTLE);
        scene.ends_as(if deletes { "" } else { r#"{"l":[],"n":{"$counter":1},"v":2}"# });
    }
}

#[test]
fn ever_earlier_forks_repeat_an_edit_at_most_twice() {
    let mut scene = Scene::new(3);
    scene.feed(0, "abcd");
    scene.add(0, 1);
    for rival in ["abcx", "abx", "ax", "x"] {
        scene.feed(0, rival);
        scene.mesh.run(SETTLE);
    }
    scene.ends_as(r#"{"l":[],"n":{"$counter":1}}"#);
    let kept = scene.mesh.quarantined(0, scene.space, "doc");
    assert_eq!(kept.iter().filter(|kept| kept.writer.author == scene.mesh.nodes[0].key).count(), 2);
}

#[test]
fn the_branch_that_a_revocation_accepted_wins_on_nodes_that_held_the_other() {
    for (seed, rival) in ["x", "ax", "axy", "wxyz"].into_iter().enumerate() {
        let mut scene = Scene::new(seed as u64);
        scene.feed(0, "abc");
        scene.feed(1, rival);
        scene.add(0, 1);
        scene.add(1, 10);
        scene.mesh.revoke(0, scene.space, 3).unwrap();
        scene.ends_as(r#"{"a":1,"b":1,"c":1,"l":[],"n":{"$counter":11}}"#);
    }
}

#[test]
fn an_original_that_a_pin_brings_back_does_not_count_beside_its_reissue() {
    let mut scene = Scene::new(4);
    scene.feed(1, "a");
    scene.add(1, 1);
    scene.link(0, 1);
    scene.mesh.partition(&[0], &[1]);
    scene.add(0, 10);
    scene.mesh.revoke(0, scene.space, 3).unwrap();
    scene.feed(2, "b");
    scene.link(1, 2);
    scene.mesh.assert_shown(&[1, 2], scene.space, "doc", Some(r#"{"l":[],"n":{"$counter":1}}"#));
    scene.ends_as(r#"{"a":1,"l":[],"n":{"$counter":11}}"#);
}

#[test]
fn an_edit_that_cannot_return_stays_in_quarantine_when_a_pin_drops_its_branch() {
    let mut scene = Scene::new(0);
    scene.feed(0, "abc");
    scene.feed(2, "x");
    scene.append(2, r#"{"id":1}"#);
    scene.link(1, 2);
    scene.mesh.partition(&[1], &[2]);
    scene.mesh.set(1, scene.space, "doc", "/l/0/name", r#""milk""#);
    scene.mesh.revoke(0, scene.space, 3).unwrap();
    scene.link(0, 1);
    scene.mesh.assert_shown(
        &[0, 1],
        scene.space,
        "doc",
        Some(r#"{"a":1,"b":1,"c":1,"l":[],"n":{"$counter":0}}"#),
    );
    assert_eq!(scene.hidden(1), [1]);
    let node = &scene.mesh.nodes[1];
    let found = node.reader.quarantined(scene.space, None, None).unwrap().unwrap();
    let kept = found.changes.last().unwrap();
    assert_eq!((kept.code.as_deref(), kept.writer.author), (Some("not-reissued"), node.key));
    assert!(kept.reason.ends_with(r#"set /l/0/name to "milk""#), "{}", kept.reason);
    assert_eq!(node.reader.quarantined(scene.space, None, Some(&found.document)).unwrap(), None);
}

#[test]
fn a_cut_version_can_be_read_on_a_node_that_did_not_write_it() {
    let mut scene = Scene::new(1);
    scene.feed(1, "a");
    scene.feed(2, "b");
    let lost = scene.append(1, r#""milk""#).to_string();
    scene.link(0, 1);
    scene.ends_as(r#"{"l":["milk"],"n":{"$counter":0}}"#);
    let read = |digits: &str| {
        let name = "doc".parse().unwrap();
        let version =
            scene.mesh.nodes[0].reader.quarantined_version(scene.space, &name, &[digits.to_owned()]);
        version.unwrap().map(|version| version.read(None, None).unwrap().to_text())
    };
    assert_eq!(read(&lost[..8]).as_deref(), Some(r#"{"a":1,"l":["milk"],"n":{"$counter":0}}"#));
    assert_eq!([read(""), read(&scene.root.to_string())], [None, None], "ambiguous, and not in quarantine");
}

#[test]
fn an_edit_is_reissued_once_the_quota_allows() {
    let mut scene = Scene::new(1);
    scene.feed(0, "a");
    scene.feed(1, "b");
    scene.add(0, 1);
    scene.mesh.restart_with_quota(0, Some(1));
    scene.feed(1, "a");
    scene.link(0, 1);
    scene.mesh.assert_shown(&[0], scene.space, "doc", Some(r#"{"l":[],"n":{"$counter":0}}"#));
    scene.mesh.restart(0);
    scene.ends_as(r#"{"l":[],"n":{"$counter":1}}"#);
}
