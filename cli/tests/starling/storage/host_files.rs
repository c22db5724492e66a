//! Backups and restores of a whole host: its configuration, secret, certificates and tokens.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde_json::{Value, json};
use starling_crdt::store::backup::{HostFile, host_frame};

use crate::network::remote_api::write_certificate;
use crate::support::directories::{on, stop};
use crate::support::json_schema::fits;
use crate::support::running::TIMEOUT;
use crate::support::{Node, Ran, run, until};

/// A host in `node`, whose TLS key lies outside its data directory.
struct Host(tempfile::TempDir);

impl Host {
    fn start() -> (Self, Node) {
        let host = Self(tempfile::tempdir().unwrap());
        run(["space", "init", "shop", "--out", &host.path("secrets")]).expect(0);
        fs::create_dir_all(host.path("node/tls")).unwrap();
        write_certificate(host.0.path(), "api");
        fs::rename(host.path("api.crt"), host.path("node/tls/api.crt")).unwrap();
        fs::copy(host.path("secrets/bootstrap"), host.path("node/bootstrap")).unwrap();
        let [secret, chain, key] =
            ["node/bootstrap", "node/tls/api.crt", "api.key"].map(|name| host.path(name));
        let config =
            format!("bootstrap = {secret:?}\ntls_cert = {chain:?}\ntls_key = {key:?}\nhttp = '127.0.0.1:0'");
        fs::write(host.path("node/starling.toml"), config).unwrap();
        let node = Node::start(host.path("node").as_ref(), &[]);
        node.run(&["dismiss", "not-synced"]).expect(0);
        node.run(&["put", "a", "{}"]).expect(0);
        (host, node)
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn run(&self, directory: &str, args: &[&str]) -> Ran {
        on(self.path(directory).as_ref(), &[&["--output", "json"], args].concat())
    }
}

#[test]
fn a_backup_with_the_identity_restores_the_whole_host() {
    let (host, node) = Host::start();
    node.run(&["token", "create", "till"]).expect(0);
    let backup = |name| host.run("node", &["backup", "--with-identity", &host.path(name)]).expect(0).json();
    let running = backup("running");
    stop(node);
    fits("backup", &running);
    assert_eq!((&running["files"], &running["missing"]), (&backup("stopped")["files"], &json!([])));
    fs::rename(host.path("node"), host.path("lost")).unwrap();
    fs::remove_file(host.path("api.key")).unwrap();

    let ran = host.run("node", &["restore", &host.path("running")]).expect(0);
    let files = ["bootstrap", "starling.toml", "tls/api.crt", "tls_key.restored", "tokens.json.restored"];
    let report = ran.json();
    fits("restored", &report);
    assert_eq!(report["files"], json!(files));
    assert_eq!((&report["missing"], &report["tokens"]), (&json!([host.path("api.key")]), &json!(["till"])));
    assert!(ran.stderr.contains("tls_key.restored there") && ran.stderr.contains("not in effect"), "{ran:?}");
    for name in files.into_iter().chain(["tls"]) {
        let mode = fs::metadata(host.path(&format!("node/{name}"))).unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{name}");
    }
    fs::rename(host.path("node/tls_key.restored"), host.path("api.key")).unwrap();
    let node = Node::start(host.path("node").as_ref(), &[]);
    node.run(&["put", "b", "{}"]).expect(0);
    assert_eq!(node.run(&["token", "list"]).expect(0).stdout, "");
    stop(node);
    fs::rename(host.path("node/tokens.json.restored"), host.path("node/tokens.json")).unwrap();
    let node = Node::start(host.path("node").as_ref(), &[]);
    assert!(node.run(&["token", "list"]).expect(0).stdout.contains("till"));

    fs::create_dir(host.path("configured")).unwrap();
    fs::write(host.path("configured/starling.toml"), "# mine").unwrap();
    host.run("configured", &["restore", &host.path("stopped")]).expect(0);
    assert_eq!(fs::read(host.path("configured/starling.toml")).unwrap(), b"# mine");
    assert!(Path::new(&host.path("configured/starling.toml.restored")).exists());
}

#[test]
fn a_restore_revives_no_declared_token_and_replaces_no_current_one() {
    let host = Host(tempfile::tempdir().unwrap());
    let declared = host.path("node/declared");
    fs::create_dir(host.path("node")).unwrap();
    fs::write(host.path("node/starling.toml"), format!("declared_tokens = {declared:?}")).unwrap();
    run(["token", "create", "till", "--whole-node", "--file", &declared]).expect(0);
    let node = Node::start(host.path("node").as_ref(), &[]);
    node.run(&["space", "create", "shop"]).expect(0);
    node.run(&["token", "create", "own"]).expect(0);
    node.run(&["backup", "--with-identity", &host.path("backup")]).expect(0);
    stop(node);
    fs::rename(host.path("node"), host.path("lost")).unwrap();

    fs::create_dir(host.path("node")).unwrap();
    fs::write(host.path("node/tokens.json"), "current").unwrap();
    host.run("node", &["restore", &host.path("backup")]).expect(5);
    assert_eq!(fs::read(host.path("node/tokens.json")).unwrap(), b"current");
    fs::remove_file(host.path("node/tokens.json")).unwrap();

    let ran = host.run("node", &["restore", &host.path("backup")]).expect(0);
    assert_eq!(ran.json()["files"], json!(["declared.restored", "starling.toml", "tokens.json.restored"]));
    assert!(ran.stderr.contains("no token is declared"), "{ran:?}");
    let node = Node::start(host.path("node").as_ref(), &[]);
    assert_eq!(node.run(&["token", "list"]).expect(0).stdout, "");
}

#[test]
fn a_plain_backup_names_what_it_lacks_and_its_new_key_does_not_count_as_revoked() {
    let (host, node) = Host::start();
    let invites = host.run("node", &["invite", "list"]).expect(0).json();
    let invite = invites["items"][0]["invite"].as_str().unwrap();
    let admin = host.path("secrets/admin.pem");
    node.run(&["invite", "close", invite, "--admin-key", &admin]).expect(0);
    let made = host.run("node", &["backup", &host.path("plain")]).expect(0).json();
    let lacking = ["node/starling.toml", "node/bootstrap", "node/tls/api.crt", "api.key"];
    assert_eq!((&made["files"], &made["missing"]), (&json!([]), &json!(lacking.map(|name| host.path(name)))));
    stop(node);

    let secret = host.path("again/bootstrap");
    fs::create_dir(host.path("again")).unwrap();
    fs::write(host.path("again/starling.toml"), format!("bootstrap = {secret:?}")).unwrap();
    let ran = host.run("again", &["restore", &host.path("plain")]).expect(0);
    assert_eq!(ran.json()["missing"], json!([secret]));
    assert!(ran.stderr.contains("no private key") && ran.stderr.contains("tokens.json"), "{ran:?}");
    fs::copy(host.path("secrets/bootstrap"), secret).unwrap();
    let node = Node::start(host.path("again").as_ref(), &[]);
    let refused = node.run(&["put", "b", "{}"]).expect(4).stderr;
    assert!(refused.contains("key is not a member") && !refused.contains("revoked"), "{refused}");
    let status = node.run(&["status"]).stdout;
    assert!(status.contains("was identity.pem replaced?") && !status.contains("revoked"), "{status}");
    until("the closed secret is logged", TIMEOUT, || node.log().contains("the bootstrap secret is closed"));

    // A name that leads outside the data directory invalidates the whole backup.
    let mut file = HostFile::default();
    file.name = "../escaped".to_owned();
    let frame = host_frame(&fs::read(host.path("node/identity.pem")).unwrap(), &[file]);
    fs::write(host.path("bad"), [fs::read(host.path("plain")).unwrap(), frame].concat()).unwrap();
    let failure = host.run("refused", &["restore", &host.path("bad")]).expect(8).failure();
    assert_eq!(failure["code"], Value::from("bad-backup"));
    assert!(["refused", "escaped"].iter().all(|name| !Path::new(&host.path(name)).exists()));
}
