//! Backups, restores and verification of real stores.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use crate::support::directories::{on, stop};
use crate::support::running::TIMEOUT;
use crate::support::spaces::{member_of, node_with_shop};
use crate::support::{Node, starling, until};

/// If running as root, gives a path to another user, like a service's. Returns the owner's UID.
fn given_away(path: &Path) -> u32 {
    const NOBODY: u32 = 65_534;
    if rustix::process::geteuid().is_root() {
        chown(path, Some(NOBODY), Some(NOBODY)).expect("root may");
    }
    owner(path)
}

fn owner(path: &Path) -> u32 {
    fs::metadata(path).expect("it is there").uid()
}

fn actors(node: &Node) -> usize {
    let backup = node.directory.join("count.backup");
    node.run(&["backup", "--without-identity", &backup.display().to_string()]).expect(0);
    let bytes = fs::read(&backup).expect("a backup");
    fs::remove_file(&backup).expect("own file");
    // Each incarnation is one row in the `Incarnations` table.
    let mut count = 0;
    let mut reader = starling_crdt::store::backup::BackupReader::new();
    for part in reader.take(&bytes).expect("whole") {
        if let starling_crdt::store::backup::Part::Rows(starling_crdt::store::Table::Incarnations, rows) =
            part
        {
            count += rows.len();
        }
    }
    count
}

#[test]
fn a_restored_backup_is_the_same_member_in_a_new_incarnation_and_old_positions_answer_410() {
    let directory = tempfile::tempdir().expect("a directory");
    let old = Node::start(&directory.path().join("old"), &["--name", "old"]);
    old.run(&["space", "create", "shop"]).expect(0);
    for number in 0..20 {
        old.run(&["put", &format!("d/{number}"), "{\"n\": 1}"]).expect(0);
    }
    let position =
        old.run(&["--output", "json", "put", "d/0", "{\"n\": 2}"]).expect(0).json()["position"].clone();
    let file = directory.path().join("b.backup");
    let made = old
        .run(&["--output", "json", "backup", "--with-identity", &file.display().to_string()])
        .expect(0)
        .json();
    assert_eq!(made["identity"], Value::Bool(true));
    assert_eq!(fs::metadata(&file).expect("a file").permissions().mode() & 0o777, 0o600);
    let before = actors(&old);
    let key = old.run(&["--output", "json", "id"]).expect(0).json()["key"].clone();
    old.run(&["put", "after", "{}"]).expect(0);
    old.kill();

    // Restore into an existing directory that a rename cannot replace: a link to a mount point with a configuration
    // file.
    let disk = directory.path().join("disk");
    let restored = directory.path().join("restored");
    fs::create_dir_all(disk.join("lost+found")).expect("a directory");
    fs::write(disk.join("starling.toml"), "log_level = \"info\"\n").expect("a file");
    symlink(&disk, &restored).expect("a link");
    let service = given_away(&disk);
    on(&restored, &["restore", &file.display().to_string()]).expect(0);
    assert!(restored.is_symlink() && !disk.join(".restoring").exists());
    for name in ["store.redb", "identity.pem"] {
        assert_eq!(owner(&disk.join(name)), service, "{name}");
    }
    let node = Node::start(&restored, &["--name", "restored"]);
    assert_eq!(node.run(&["--output", "json", "id"]).expect(0).json()["key"], key);
    assert_eq!(node.run(&["get", "d/0", "/n"]).expect(0).line(), "2");
    node.run(&["get", "after"]).expect(3);
    let refused =
        node.run(&["--output", "json", "watch", "--since", position.as_str().expect("text")]).expect(3);
    assert_eq!(refused.failure()["code"], "position-of-another-store");
    node.run(&["put", "d/1", "{\"n\": 3}"]).expect(0);
    assert_eq!(actors(&node), before + 1, "a restored node writes as an actor of its own");
    node.run(&["verify"]).expect(0);

    let full = on(&restored, &["--output", "json", "restore", &file.display().to_string()]).expect(5);
    assert_eq!(full.failure()["code"], "not-empty");
}

#[test]
fn bad_backups_change_nothing_and_say_what_is_wrong() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Node::start(&directory.path().join("node"), &[]);
    node.run(&["space", "create", "shop"]).expect(0);
    node.run(&["put", "a", "{}"]).expect(0);
    let file = directory.path().join("good");
    let ran = node.run(&["backup", "--without-identity", &file.display().to_string()]).expect(0);
    assert!(ran.stderr.contains("does not contain the node's private key"), "{}", ran.stderr);
    let good = fs::read(&file).expect("a file");
    let mut altered = good.clone();
    let mut newer = good.clone();
    let mut older = good.clone();
    let middle = good.len() / 2;
    altered[middle] ^= 1;
    // The header's version is the first number in it.
    let version = 16 + 5 + 2;
    assert_eq!(good[version], 3);
    newer[version] = 9;
    older[version] = 1;
    for (bytes, message) in [
        (good[..good.len() - 1].to_vec(), "truncated"),
        (altered, "altered"),
        (newer, "version 9"),
        (older, "use the release that made it"),
        (b"something else".to_vec(), "not a Starling backup"),
        (Vec::new(), "not a Starling backup"),
    ] {
        let bad = directory.path().join("bad");
        fs::write(&bad, bytes).expect("a file");
        let target = directory.path().join("target");
        let ran = on(&target, &["restore", &bad.display().to_string()]).expect(8);
        assert!(ran.stderr.contains(message), "{message}: {}", ran.stderr);
        assert!(!target.exists());
    }
    on(&directory.path().join("target"), &["restore", "/nonexistent"]).expect(2);
    let names: Vec<_> =
        fs::read_dir(directory.path()).expect("own").map(|entry| entry.expect("own").file_name()).collect();
    assert_eq!(names.len(), 3, "nothing is left behind: {names:?}");
    node.run(&["backup", "/nonexistent/x"]).expect(1);
}

#[test]
fn a_running_and_a_stopped_node_are_verified_and_backed_up() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Node::start(directory.path(), &[]);
    node.run(&["space", "create", "shop"]).expect(0);
    node.run(&["put", "a", "{\"n\": 1}"]).expect(0);
    let ran = node.run(&["verify"]).expect(0);
    assert_eq!(ran.line(), "sound: 1 space, 1 document, 1 signature, 1 change");
    assert_eq!(node.run(&["verify", "--repair"]).expect(0).stdout, ran.stdout, "there is nothing to repair");
    stop(node);
    let ran = on(directory.path(), &["--output", "json", "verify"]).expect(0).json();
    assert_eq!((&ran["sound"], &ran["deltas"]), (&Value::Bool(true), &1.into()));
    let file = directory.path().join("offline.backup");
    let at = directory.path().display().to_string();
    let mut piped = starling(["--data-dir", &at, "backup", "--with-identity", "-"]);
    let into = fs::File::create(&file).expect("a file");
    assert!(piped.stdout(into).status().expect("the program was built").success());
    let restored = directory.path().join("restored");
    on(&restored, &["restore", &file.display().to_string()]).expect(0);
    on(&restored, &["get", "a"]).expect(0);
}

#[test]
fn a_damaged_store_is_found_repaired_and_fetches_the_rest_from_its_peer() {
    let directory = tempfile::tempdir().expect("a directory");
    let a = Node::start(&directory.path().join("a"), &["--name", "a"]);
    a.run(&["space", "create", "shop"]).expect(0);
    for number in 0..10 {
        a.run(&["put", &format!("d/{number}"), &format!("{{\"text\": \"value number {number}\"}}")])
            .expect(0);
    }
    let ticket = a.run(&["invite"]).expect(0).line().to_owned();
    let b_at = directory.path().join("b");
    let b = Node::start(&b_at, &["--name", "b", "--join", &ticket]);
    until("b holds all", Duration::from_secs(30), || b.run(&["ls", "--count"]).stdout.trim() == "10");
    stop(b);
    // Corrupt one value wherever it occurs in the store file.
    let store = b_at.join("store.redb");
    let mut bytes = fs::read(&store).expect("a store");
    let wanted = b"value number 7";
    let places: Vec<usize> =
        (0..bytes.len() - wanted.len()).filter(|at| &bytes[*at..*at + wanted.len()] == wanted).collect();
    assert!(!places.is_empty());
    places.iter().for_each(|at| bytes[*at] = b'V');
    fs::write(&store, bytes).expect("own file");
    let service = given_away(&store);

    let mut refused = Node::spawn(&b_at, &["--name", "b"]);
    let status = crate::support::wait_for(refused.process(), Duration::from_secs(30)).expect("it ends");
    assert!(!status.success() && refused.log().contains("starling verify --repair"), "{}", refused.log());
    drop(refused);
    let found = on(&b_at, &["verify"]).expect(8);
    assert!(found.stdout.contains("wrong pages: the store file is damaged"), "{}", found.stdout);
    assert!(found.stdout.contains("wrong delta: ") && found.stdout.contains("d/7: "), "{}", found.stdout);
    let repaired = on(&b_at, &["verify", "--repair"]).expect(0);
    assert!(repaired.stdout.contains("lost ") && repaired.stderr.contains("aside-"), "{repaired:?}");
    assert!(repaired.stderr.contains("the old one kept as "), "{repaired:?}");
    assert_eq!(owner(&store), service, "whose node must be able to open it");
    on(&b_at, &["verify"]).expect(0);
    on(&b_at, &["get", "d/7"]).expect(3);
    let b = Node::start(&b_at, &["--name", "b"]);
    until("b has it again", Duration::from_secs(60), || b.run(&["get", "d/7"]).code == Some(0));
    b.run(&["verify"]).expect(0);
    drop(a);
}

#[test]
fn a_start_waits_for_a_command_that_has_the_store_open_and_can_be_stopped_meanwhile() {
    let home = tempfile::tempdir().expect("a directory");
    let directory = home.path().join("node");
    let socket = home.path().join("systemd");
    on(&directory, &["id"]).expect(0);
    let options = starling_store::StoreOptions::create(starling_crdt::base::id::StoreId([1; 16]));
    let held = starling_store::RedbStore::open(&directory.join("store.redb"), options).expect("a store");
    let systemd = std::os::unix::net::UnixDatagram::bind(&socket).expect("a socket");
    systemd.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    let waiting = || {
        let mut up = starling(["up", "--no-mdns", "--profile", "local"]);
        up.env("NOTIFY_SOCKET", &socket);
        let node = Node::launch(&directory, up);
        let mut bytes = [0; 256];
        let length = systemd.recv(&mut bytes).expect("a notification");
        assert!(String::from_utf8_lossy(&bytes[..length]).contains("EXTEND_TIMEOUT_USEC="));
        node
    };
    stop(waiting());
    let node = waiting();
    assert!(node.log().contains("waiting for a command that has the store open"), "{}", node.log());
    // Replace the key, as `id rotate` does.
    fs::remove_file(directory.join("identity.pem")).expect("a key");
    let key = starling_node::identity::load_or_make(&directory).expect("a key").key();
    drop(held);
    assert_eq!(node.serving().run(&["--output", "json", "status"]).expect(0).json()["key"], key.to_string());
}

#[test]
fn a_host_that_came_back_empty_keeps_the_backup_of_its_old_key() {
    let (home, old) = node_with_shop("old");
    let file = format!("{}/nightly", home.path().display());
    old.run(&["backup", "--without-identity", &file]).expect(0);
    let good = std::fs::read(&file).expect("the backup");
    let empty = tempfile::tempdir().expect("a directory");
    let new = Node::start(empty.path(), &[]);
    new.run(&["backup", &file]).expect(5);
    assert!(new.run(&["backup", &format!("{file}.new")]).expect(8).stderr.contains("has not synced"));
    assert!(Path::new(&format!("{file}.new")).exists());
    new.run(&["space", "create", "shop"]).expect(0);
    new.run(&["backup", &file]).expect(5);
    assert_eq!(std::fs::read(&file).expect("the backup"), good);
    old.run(&["backup", "--without-identity", &file]).expect(0);
}

#[test]
fn the_only_admin_must_choose_whether_its_backup_has_the_key() {
    let (home, admin) = node_with_shop("admin");
    let (_writer_home, writer) = member_of(&admin, "writer");
    let file = format!("{}/nightly", home.path().display());
    let backup = ["--output", "json", "backup", &file];
    assert_eq!(admin.run(&backup).expect(8).failure()["code"], "only-admin");
    on(&home.path().join("trial"), &["restore", &file]).expect(0);
    admin.run(&["backup", "--with-identity", &file]).expect(0);
    admin.run(&["backup", "--without-identity", &file]).expect(0);
    admin.run(&["backup", "--with-identity", "--without-identity", &file]).expect(2);
    writer.run(&backup).expect(0);

    stop(admin);
    assert_eq!(on(home.path(), &backup).expect(8).failure()["code"], "only-admin");
    let admin = Node::start(home.path(), &["--name", "admin"]);
    until("the grant is made", TIMEOUT, || {
        admin.run(&["grant", "writer", "--role", "admin"]).code == Some(0)
    });
    admin.run(&backup).expect(0);

    stop(writer);
    until("the other admin is written off", TIMEOUT, || {
        admin.run(&["dismiss", "members-away", "--member", "writer"]).code == Some(0)
    });
    assert_eq!(admin.run(&backup).expect(8).failure()["code"], "only-admin");
}

#[test]
fn a_backup_fails_until_some_space_has_synced() {
    let (home, founder) = node_with_shop("founder");
    let ticket = founder.run(&["invite"]).expect(0).line().to_owned();
    stop(founder);
    let directory = home.path().join("empty");
    let file = format!("{}/nightly", home.path().display());
    let backup = ["--output", "json", "backup", "--with-identity", &file];
    let node = Node::start(&directory, &["--join", &ticket]);
    until("the join has begun", TIMEOUT, || node.run(&["space", "list"]).stdout.contains("shop"));
    assert_eq!(node.run(&backup).expect(8).failure()["code"], "not-synced");
    stop(node);
    assert_eq!(on(&directory, &backup).expect(8).failure()["code"], "not-synced");

    let node = Node::start(&directory, &[]);
    node.run(&["space", "create", "depot"]).expect(0);
    assert!(node.run(&backup).expect(0).stderr.contains(r#"has not synced the space "shop""#));
}

#[test]
fn a_revoked_node_is_backed_up() {
    let (_admin_home, admin) = node_with_shop("admin");
    admin.run(&["put", "a", "{}"]).expect(0);
    let (home, node) = member_of(&admin, "till");
    admin.run(&["revoke", "till", "--yes"]).expect(0);
    until("the revocation arrives", TIMEOUT, || {
        node.run(&["status", "--check"]).stdout.contains("revoked\t")
    });
    let file = format!("{}/last", home.path().display());
    node.run(&["backup", &file]).expect(0);
    stop(node);
    on(home.path(), &["backup", &file]).expect(0);
}
