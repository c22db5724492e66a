//! Runs the manual's recovery runbooks exactly as printed, one after another, on one fleet.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::support::json_schema::fits;
use crate::support::{Node, Ran, run_with_input, starling, until, wait_for};

const TIMEOUT: Duration = Duration::from_secs(60);
const GUIDE: &str = concat!(
    include_str!("../../../../docs/operate/recovery.md"),
    include_str!("../../../../docs/operate/backup.md"),
    include_str!("../../../../docs/reference/recovery-cases.md"),
);

/// Hosts with the configuration that the guide assumes. They share one working directory.
struct Fleet {
    home: tempfile::TempDir,
    running: BTreeMap<String, Node>,
    /// The host that answers at the hub's address.
    hub: String,
    address: String,
}

impl Fleet {
    fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        let address = "/ip4/127.0.0.1/tcp/0".to_owned();
        let mut fleet = Self { home, running: BTreeMap::new(), hub: "hub".to_owned(), address };
        fleet.shell("office", "starling space init shops --out .").expect(0);
        fleet.install("hub", "bootstrap");
        fleet.start("hub");
        fleet.address = fleet.json("hub", "status")["listen"][0].as_str().unwrap().to_owned();
        for shop in ["shop-2", "shop-7"] {
            fleet.install(shop, "bootstrap");
            fleet.start(shop);
        }
        fleet
    }

    fn directory(&self, host: &str) -> PathBuf {
        self.home.path().join(host)
    }

    /// Writes a new host's configuration and secret.
    fn install(&self, host: &str, secret: &str) {
        let directory = self.directory(host);
        let address = &self.address;
        fs::create_dir(&directory).unwrap();
        fs::copy(self.home.path().join(secret), directory.join("bootstrap")).unwrap();
        let listen = if host == self.hub { address } else { "/ip4/127.0.0.1/tcp/0" };
        let seeds = if address.ends_with("/0") { String::new() } else { format!("'{address}'") };
        let bootstrap = directory.join("bootstrap").display().to_string();
        let settings =
            format!("name = '{host}'\nbootstrap = '{bootstrap}'\nlisten = ['{listen}']\njoin = [{seeds}]\n");
        fs::write(directory.join("starling.toml"), settings).unwrap();
    }

    fn start(&mut self, host: &str) {
        let command = starling(["up", "--no-mdns", "--profile", "local"]);
        self.running.insert(host.to_owned(), Node::launch(&self.directory(host), command).serving());
    }

    fn stop(&mut self, host: &str) {
        let mut node = self.running.remove(host).unwrap();
        Command::new("kill").arg(node.process().id().to_string()).status().unwrap();
        assert!(wait_for(node.process(), TIMEOUT).unwrap().success());
        assert!(!node.log().contains("sync.json"), "{}", node.log());
    }

    /// Runs a command on a host. The office has no node, and talks to the hub's.
    fn shell(&self, host: &str, line: &str) -> Ran {
        let program = Path::new(env!("CARGO_BIN_EXE_starling")).parent().unwrap().display().to_string();
        let mut command = Command::new("timeout");
        command.args(["55", "bash", "-c", line]).current_dir(self.home.path()).env_clear();
        command.env("PATH", format!("{program}:{}", std::env::var("PATH").unwrap()));
        command.env("STARLING_DATA_DIR", self.directory(if host == "office" { &self.hub } else { host }));
        run_with_input(command, "")
    }

    fn json(&self, host: &str, line: &str) -> Value {
        self.shell(host, &format!("starling --output json {line}")).expect(0).json()
    }

    #[track_caller]
    fn until(&self, host: &str, line: &str) {
        until(&format!("{host}$ {line}"), TIMEOUT, || self.shell(host, line).code == Some(0));
    }

    fn warnings(&self, host: &str) -> Vec<String> {
        let status = self.json(host, "status");
        let codes =
            status["warnings"].as_array().unwrap().iter().map(|warning| warning["code"].as_str().unwrap());
        let recovery = ["hidden-changes", "late-changes", "struck", "not-synced"];
        codes.filter(|code| recovery.contains(code)).map(str::to_owned).collect()
    }

    #[track_caller]
    fn until_warnings(&self, host: &str, codes: &[&str]) {
        until(&format!("{host} warns of {codes:?}"), TIMEOUT, || self.warnings(host) == codes);
    }

    /// Runs a section's commands. `before` is called ahead of each, to let the rest of the world act.
    fn follow(&mut self, section: &str, mut before: impl FnMut(&mut Self, &str)) {
        let (_, text) = GUIDE.split_once(&format!("\n## {section}\n")).unwrap();
        let lines =
            text.split("\n## ").next().unwrap().lines().filter_map(|line| line.trim().split_once("$ "));
        let steps = Vec::from_iter(lines.filter(|(host, _)| !host.contains(' ')));
        assert!(steps.len() >= 4, "{steps:?}");
        for (host, line) in steps {
            before(self, line);
            match line {
                "systemctl start starling" => self.start(host),
                "systemctl stop starling" => self.stop(host),
                _ => drop(self.shell(host, line).expect(0)),
            }
        }
    }

    fn has(&self, host: &str, document: &str) -> bool {
        self.shell(host, &format!("starling get {document}")).code == Some(0)
    }
}

#[test]
fn the_runbooks_keep_confirmed_work_and_lock_the_thief_out() {
    if Command::new("curl").arg("--version").output().is_err() {
        return crate::support::skip::skip("curl", "the runbooks wait with it");
    }
    let mut fleet = Fleet::new();
    for host in ["hub", "shop-2", "shop-7"] {
        fleet.until(host, r#"[ "$(starling members | wc -l)" = 3 ]"#);
        fleet.until_warnings(host, &[]);
    }
    fleet.shell("shop-2", "starling put prices '{\"tea\": 3}' --confirm 2 --timeout 50s").expect(0);
    fleet.shell("shop-2", "starling backup --with-identity shop-2.backup").expect(0);
    stolen_shop(&mut fleet);
    lost_hub(&mut fleet);
    restored_host(&mut fleet);
    leaked_admin_key(&mut fleet);
    for host in ["hub-2", "shop-2"] {
        fleet.until(
            host,
            "starling get sales/1 && starling get after-theft && [ $(starling get prices /tea) = 3 ]",
        );
        fleet.until_warnings(host, &[]);
    }
    assert!(!fleet.has("shop-7", "after-theft"));
}

fn stolen_shop(fleet: &mut Fleet) {
    fleet.shell("shop-7", "starling set prices /tea 0 --confirm 2 --timeout 50s").expect(0);
    // The thief goes on writing through a shop that is cut off from the hub.
    let keys = ["shop-2", "shop-7"].map(|shop| fleet.json(shop, "id")["key"].as_str().unwrap().to_owned());
    let shop = fleet.json("shop-2", "status")["listen"][0].as_str().unwrap().to_owned();
    fleet.shell("shop-7", &format!("starling peers add {shop}")).expect(0);
    fleet
        .shell("hub", &format!("starling peers block {} && starling peers block {}", keys[0], keys[1]))
        .expect(0);
    fleet.until("hub", "starling --output json status | grep -Eq '\"peers\": ?0'");
    fleet.shell("shop-7", "starling put forged '{}'").expect(0);
    fleet.until("shop-2", "starling get forged");
    fleet.shell("shop-2", "starling put sales/1 '{}'").expect(0);
    fleet.stop("shop-7");
    fleet.follow("A shop is stolen", |fleet, line| {
        if line.starts_with("starling wait") {
            fleet.shell("hub", "starling peers unblock shop-2").expect(0);
            fleet.until_warnings("hub", &["hidden-changes"]);
            let preview = fleet.json("hub", "readmit --author shop-7 --dry-run");
            fits("readmitted-all", &preview);
            assert_eq!(
                (&preview["items"][0]["doc"], &preview["items"][0]["restored"]),
                (&"forged".into(), &1.into())
            );
        }
    });
    fleet.until_warnings("shop-2", &[]);
    assert!(!fleet.has("hub", "forged"));
    // The thief tries the closed secret under a shop's name.
    fleet.install("shop-3", "bootstrap");
    fleet.start("shop-3");
    fleet.until_warnings("hub", &["struck"]);
    fleet.stop("shop-3");
    let status = fleet.json("hub", "status");
    let struck = status["warnings"].as_array().unwrap().iter().find(|warning| warning["code"] == "struck");
    assert_eq!(struck.unwrap()["command"], "starling charter", "it must not suggest a grant");
    fits("dismissed", &fleet.json("office", "dismiss struck --admin-key admin.pem"));
}

fn lost_hub(fleet: &mut Fleet) {
    fleet.shell("hub", "starling wait --nodes 2 --timeout 50s").expect(0);
    ["shop-2", "hub"].into_iter().for_each(|host| fleet.stop(host));
    "hub-2".clone_into(&mut fleet.hub);
    fleet.install("hub-2", "bootstrap");
    fleet.follow("The hub is lost after a theft", |fleet, line| {
        if line.contains("readyz?synced") {
            // The stolen host dials first.
            fleet.shell("hub-2", "starling put after-theft '{}'").expect(0);
            fleet.start("shop-7");
            fleet.until("hub-2", "starling members --state alive | grep -q shop-7");
            // Nor does a seed that lacks the revocation end the wait.
            let seed = fleet.json("shop-7", "status")["listen"][0].as_str().unwrap().to_owned();
            fleet.shell("hub-2", &format!("starling peers add {seed}")).expect(0);
            fleet.shell("office", "starling space bootstrap --admin-key admin.pem --out unsafe").expect(5);
            assert_ne!(
                fleet.shell("hub-2", "starling wait after-theft --nodes 2 --timeout 2s").code,
                Some(0)
            );
            assert_eq!(fleet.warnings("hub-2"), ["not-synced"]);
            let refused =
                fleet.shell("office", "starling revoke shop-7 --yes --admin-key admin.pem").expect(5);
            assert!(refused.stderr.contains("--allow-stale"), "{}", refused.stderr);
            fleet.start("shop-2");
        }
    });
}

fn restored_host(fleet: &mut Fleet) {
    let mut starts = 0;
    fleet.follow("A host is restored from a backup", |fleet, line| {
        starts += usize::from(line == "systemctl start starling");
        if line == "systemctl start starling" && starts == 1 {
            assert!(fleet.shell("shop-2", "starling id rotate").expect(5).stderr.contains("--allow-stale"));
        }
    });
}

fn leaked_admin_key(fleet: &mut Fleet) {
    let key = fleet.json("shop-2", "id")["key"].as_str().unwrap().to_owned();
    fleet.until("hub-2", &format!("starling members | grep -q {key}"));
    // The name covers both keys of the rotated host.
    fleet.shell("hub-2", "starling readmit --author shop-2 --dry-run").expect(0);
    fleet.shell("office", "starling dismiss struck --admin-key shop-2/identity.pem").expect(4);
    fleet.install("intruder", "bootstrap-3");
    fleet.start("intruder");
    fleet.until("hub-2", "starling members | grep -q intruder");
    fleet.follow("The admin key has leaked", |_, _| {});
    fleet.shell("office", "starling revoke shop-2 --yes --admin-key admin.pem").expect(4);
    fleet.until("intruder", "starling status | grep -q revoked");
    assert!(!fleet.shell("hub-2", "starling members").stdout.contains("offline"));
    fleet.stop("intruder");
    fleet.install("shop-9", "bootstrap-4");
    fleet.start("shop-9");
    fleet.until("shop-9", "starling get sales/1");
    fits(
        "admin-rotated",
        &fleet.json("office", "space rotate-admin --admin-key admin-2.pem --out admin-3.pem"),
    );
    for restored in [1, 0] {
        assert_eq!(fleet.json("office", "readmit --all")["items"].as_array().unwrap().len(), restored);
    }
    fleet.until("shop-2", "starling get forged");
}
