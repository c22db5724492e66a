//! What tickets, grants, removals and prefixes allow when no optional flag is given.

use std::path::PathBuf;
use std::time::Duration;

use crate::support::asking::{items, key, metric, state};
use crate::support::directories::stop;
use crate::support::{Node, Ran, run, until};

const TIMEOUT: Duration = Duration::from_secs(60);

struct Home(tempfile::TempDir);

impl Home {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn file(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }

    fn start(&self, name: &str, more: &[&str]) -> Node {
        Node::start(&self.path(name), &[&["--name", name], more].concat())
    }

    fn founder(&self) -> Node {
        let node = self.start("a", &[]);
        ok(&node, "space create shops");
        node
    }

    fn joined(&self, name: &str, ticket: &str) -> Node {
        let node = self.start(name, &[]);
        node.run(&["join", "--wait", ticket]).expect(0);
        node
    }
}

fn ask(node: &Node, line: &str) -> Ran {
    node.run(&Vec::from_iter(line.split(' ')))
}

#[track_caller]
fn ok(node: &Node, line: &str) -> String {
    ask(node, line).expect(0).stdout.trim().to_owned()
}

fn address(node: &Node) -> String {
    ask(node, "id --output json").expect(0).json()["addresses"][0].as_str().unwrap().to_owned()
}

#[test]
fn a_ticket_admits_one_host_and_its_next_holder_gets_no_gossip() {
    let home = Home::new();
    let a = home.founder();
    let ticket = ok(&a, "invite");
    let b = home.joined("b", &ticket);
    let late = home.start("late", &[]);
    assert!(late.run(&["join", &ticket]).expect(4).stderr.contains("no uses left"));
    ok(&late, &format!("peers add {}", address(&b)));
    until("the holder is connected to both", TIMEOUT, || items(&late, &["peers"]).len() == 2);
    ok(&a, "put secret {} --confirm 1 --timeout 60s");
    ok(&b, "put answer {} --confirm 1 --timeout 60s");
    let received = |node| metric(node, "starling_inputs_total{kind=\"gossip\"}");
    assert!(received(&b) > 0.0 && received(&late) == 0.0);

    ok(&a, "invite --uses unlimited --expires never");
    let invites = items(&a, &["invite", "list"]);
    assert!(invites[0]["uses"] == 1 && invites[0]["expires"].is_string());
    assert!(invites[1]["uses"].is_null() && invites[1]["expires"].is_null());
}

#[test]
fn a_removal_needs_a_member_before_and_after_unless_none_remains() {
    let home = Home::new();
    let a = home.founder();
    let [b, c] = ["b", "c"].map(|name| home.joined(name, &ok(&a, "invite")));
    let spare = ask(&a, "invite --output json").expect(0).json()["invite"].as_str().unwrap().to_owned();
    // The member that is to be revoked does not count as the one that remains.
    stop(b);
    assert!(ask(&a, "revoke c --yes").expect(5).stderr.contains("reaches no permanent member"));
    stop(c);
    ask(&a, &format!("invite close {spare}")).expect(5);
    assert_eq!(items(&a, &["members"]).len(), 3);
    assert!(ask(&a, "revoke c --yes --allow-stale").expect(6).stdout.contains("revoked c"));
    assert!(ask(&a, "revoke c --yes").expect(6).stdout.contains("already revoked"));

    let b = home.start("b", &["--join", &address(&a)]);
    until("b is back", TIMEOUT, || state(&a, &key(&b)) == "alive");
    ok(&a, "revoke c --yes");
    assert_eq!(items(&b, &["members"]).len(), 2);
    stop(b);
    ok(&a, "dismiss members-away --member b");
    ok(&a, &format!("invite close {spare}"));
}

#[test]
fn a_junior_admin_revokes_a_host_and_fails_while_its_ticket_is_open() {
    let home = Home::new();
    let a = home.founder();
    let ticket = ok(&a, "invite --role admin --uses 3");
    let [b, _c] = ["b", "c"].map(|name| home.joined(name, &ticket));
    ok(&a, "wait --nodes 3 --timeout 60s");
    for _ in 0..2 {
        assert!(ask(&b, "revoke c --yes").expect(5).stderr.contains("starling invite close"));
    }
    assert_eq!(items(&a, &["members"]).len(), 2);
    ok(&b, "revoke c --yes --keep-invite");
    assert!(ok(&a, "revoke c --yes").contains("closed invite"));
    ok(&b, "revoke c --yes");
}

#[test]
fn a_grant_of_less_fails_and_the_last_admin_needs_force_to_leave() {
    let home = Home::new();
    let a = home.founder();
    let b = home.joined("b", &ok(&a, "invite --role writer --prefix shop1/"));
    ok(&a, "grant b --role writer --prefix shop1/");
    ok(&a, "grant b --role writer --prefix log/2026*");
    for less in ["--role reader --prefix shop1/", "--role writer --prefix shop1/till/"] {
        assert!(ask(&a, &format!("grant b {less}")).expect(5).stderr.contains("--keep-invite"));
    }
    ok(&a, "wait --nodes 2 --timeout 60s");
    ok(&b, "put log/2026-01 {}");
    ok(&a, "revoke b --prefix log/2026* --yes");
    until("the right ends", TIMEOUT, || ask(&b, "put log/2026-01 {\"a\":1}").code == Some(4));

    assert!(ask(&a, "space leave --yes").expect(5).stderr.contains("last admin"));
    ok(&a, "grant b --role admin");
    let left = ask(&a, "space leave --yes").expect(0).stderr;
    assert!(left.contains(&format!("revoke {:.12} --keep-invite", key(&a))), "{left}");
    let _c = home.joined("c", &ok(&b, "invite"));
    // An admin that has left cannot invite.
    ask(&b, "space leave --yes").expect(5);
    assert!(ok(&b, "space leave --yes --force").contains("held entirely by: c"));
}

#[test]
fn a_prefix_that_deletes_or_grants_ends_in_a_slash_or_a_star() {
    let home = Home::new();
    let a = home.founder();
    for name in ["shop1/a", "shop10/a", "shop2/a"] {
        ok(&a, &format!("put {name} {{}}"));
    }
    let init = format!("space init s --out {}", home.file("secrets"));
    for line in [
        "rm --yes",
        "revert --to 1h --yes",
        "undo --author a --since 1h --yes",
        "erase --yes",
        "invite",
        &format!("grant {}", "7".repeat(64)),
        "token create t",
        &init,
    ] {
        let refused = ask(&a, &format!("{line} --prefix shop1")).expect(2);
        assert!(refused.stderr.contains("shop1/") && refused.stderr.contains("'shop1*'"), "{line}");
        ask(&a, &format!("{line} --prefix *")).expect(2);
    }
    ask(&a, "space retention 30d --expire shop1=400d --yes").expect(2);
    ok(&a, "space retention 30d --expire log/2026*=400d --yes");
    assert!(ok(&a, "space retention").contains("log/2026="));
    // A stored rule can be given again as it is shown.
    ok(&a, "space retention 30d --expire log/2026=500d --yes");
    ok(&a, "rm --prefix shop1* --yes");
    assert_eq!(items(&a, &["ls"]).len(), 1);
}

#[test]
fn a_revoked_node_serves_no_read_and_issues_nothing_even_after_a_restart() {
    let home = Home::new();
    let a = home.founder();
    let b = home.joined("b", &ok(&a, "invite"));
    ok(&a, "put price {} --confirm 1 --timeout 60s");
    ok(&a, "revoke b --yes");
    until("b knows", TIMEOUT, || ask(&b, "get price").code == Some(9));
    stop(b);
    let b = home.start("b", &[]);
    for line in ["get price", "ls", "export", "history price", "blame price"] {
        assert!(ask(&b, line).expect(9).stderr.contains("--allow-stale"), "{line}");
        ok(&b, &format!("{line} --allow-stale"));
    }
    ok(&b, "status");
    ok(&b, "charter");
    let admin_key = home.file("a/identity.pem");
    ask(&b, &format!("invite --admin-key {admin_key}")).expect(4);
    ask(&b, &format!("space bootstrap --admin-key {admin_key} --out {}", home.file("secret"))).expect(4);
    ok(&a, "grant b --role reader");
    until("the grant reaches b", 2 * TIMEOUT, || ask(&b, "get price").code == Some(0));
}

#[test]
fn readmit_all_lists_a_revoked_author_and_restores_it_only_by_name() {
    let home = Home::new();
    let a = home.founder();
    let [b, c] = ["b", "c"].map(|name| home.joined(name, &ok(&a, "invite")));
    ok(&c, &format!("peers add {}", address(&b)));
    ok(&a, "wait --nodes 3 --timeout 60s");
    stop(a);
    ok(&c, "put refund {} --confirm 1 --timeout 60s");
    stop(b);
    stop(c);
    let a = home.start("a", &[]);
    ask(&a, "revoke c --yes --allow-stale").expect(6);
    let _b = home.start("b", &["--join", &address(&a)]);
    until("a has the late change", TIMEOUT, || ok(&a, "readmit --all --dry-run").contains("refund\tc"));
    for line in ["readmit --all", "readmit --prefix ref"] {
        assert!(ask(&a, line).expect(0).stderr.contains("left out 1 change by c"));
        ask(&a, "get refund").expect(3);
    }
    ok(&a, "readmit --author c");
    ok(&a, "get refund");
}

#[test]
fn closing_a_secret_ends_its_gone_hosts_and_its_replacement_inherits_the_right() {
    let home = Home::new();
    let a = home.founder();
    let [first, second, admin_key] = ["first", "second", "a/identity.pem"].map(|name| home.file(name));
    let line = format!(
        "space bootstrap --ephemeral=1h --prefix jobs/ --admin-key {admin_key} --out {first} -o json"
    );
    let invite = ask(&a, &line).expect(0).json()["invite"].as_str().unwrap().to_owned();
    let start = |name, secret: &str| home.start(name, &["--bootstrap", secret, "--join", &address(&a)]);
    let [gone, running] = ["gone", "running"].map(|name| start(name, &first));
    for worker in [&gone, &running] {
        ok(worker, &format!("put jobs/{} {{}} --confirm 1 --timeout 60s", key(worker)));
    }
    let gone_key = key(&gone);
    stop(gone);
    until("the host is gone", TIMEOUT, || {
        items(&a, &["members"]).iter().any(|member| member["key"] == gone_key && member["gone"] == true)
    });
    assert!(ok(&a, &format!("invite close {invite}")).contains("ended the rights of 1 short-lived host"));
    assert_eq!(items(&a, &["members"]).len(), 2);
    assert_eq!(items(&a, &["ls"]).len(), 2);
    ok(&running, "put jobs/more {} --confirm 1 --timeout 60s");

    run(["space", "bootstrap", "--from", &first, "--admin-key", &admin_key, "--out", &second]).expect(0);
    let returned = start("gone", &second);
    until("it has joined again", TIMEOUT, || ask(&returned, "get jobs/more").code == Some(0));
    ok(&returned, "put jobs/again {} --confirm 1 --timeout 60s");
    ask(&returned, "put prices {}").expect(4);
}

#[test]
fn an_admin_on_a_leaf_ends_no_short_lived_host_that_runs_and_a_short_lived_host_never_keeps() {
    let home = Home::new();
    let a = home.founder();
    let [secret, admin_key] = ["secret", "a/identity.pem"].map(|name| home.file(name));
    let line = format!("space bootstrap --ephemeral=2s --admin-key {admin_key} --out {secret} -o json");
    let invite = ask(&a, &line).expect(0).json()["invite"].as_str().unwrap().to_owned();
    let leaf = home.start("leaf", &["--profile", "leaf", "--join", &address(&a)]);
    leaf.run(&["join", "--wait", &ok(&a, "invite")]).expect(0);
    let worker = home.start("worker", &["--profile", "leaf", "--bootstrap", &secret, "--join", &address(&a)]);
    ok(&worker, "put job {} --confirm 1 --timeout 60s");
    until("the leaf has the write, and hears nothing of the worker", TIMEOUT, || {
        ask(&leaf, "get job").code == Some(0)
            && items(&leaf, &["members"]).iter().all(|it| it["key"] != key(&worker) || it["gone"] == true)
    });
    ok(&leaf, &format!("invite close {invite} --admin-key {admin_key}"));
    ok(&worker, "put job/2 {} --confirm 1 --timeout 60s");

    ok(&worker, &format!("erase job --yes --admin-key {admin_key}"));
    assert_ne!(ask(&a, "space retention -o json").expect(0).json()["keepers"][0]["name"], "worker");
}

#[test]
fn a_bare_grant_gives_a_revoked_key_what_it_had() {
    let home = Home::new();
    let a = home.founder();
    let admin_key = format!(" --admin-key {}", home.file("a/identity.pem"));
    for (name, right, expected, signer) in [
        ("b", "--role reader", "granted reader to", ""),
        ("c", "--prefix shop/", "granted writer under shop/ to", admin_key.as_str()),
        ("d", "--role admin", "granted writer to", ""),
    ] {
        let member = key(&home.start(name, &[]));
        ok(&a, &format!("grant {member} {right}"));
        ok(&a, &format!("revoke {member} --yes"));
        let granted = ok(&a, &format!("grant {member}{signer}"));
        assert!(granted.starts_with(expected), "{granted}");
        ok(&a, &format!("revoke {member} --yes"));
    }
}
