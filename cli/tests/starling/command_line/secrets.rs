//! No message repeats a secret that was given in place of a path, or a URL's password.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::support::spaces::node_with_shop;
use crate::support::{Node, run, run_with_input};

/// Runs a line in which `{}` stands for the value, and returns all that it prints. Leading words can set variables.
fn printed(node: &Node, line: &str, value: &str) -> String {
    let words = Vec::from_iter(line.split(' ').map(|word| word.replace("{}", value)));
    let (variables, words) =
        words.split_at(words.iter().take_while(|word| word.starts_with("STARLING_")).count());
    let mut command = node.command(&Vec::from_iter(words.iter().map(String::as_str)));
    command.envs(variables.iter().filter_map(|word| word.split_once('='))).current_dir(&node.directory);
    let ran = run_with_input(command, "");
    ran.stdout + &ran.stderr
}

#[test]
fn a_secret_in_place_of_a_path_is_never_printed() {
    let (home, node) = node_with_shop("one");
    let out = node.directory.join("secrets");
    run(["space", "init", "other", "--out", &out.display().to_string()]).expect(0);
    let [bootstrap, key] =
        ["bootstrap", "admin.pem"].map(|name| fs::read_to_string(out.join(name)).expect(name));
    let token = node.run(&["token", "create", "app"]).expect(0).stdout;
    let pem = &key[key.find("-----").expect("a block")..];
    for secret in [&bootstrap, &key, pem, &token, &STANDARD.encode(&key)] {
        let payloads = Vec::from_iter(secret.lines().filter(|line| line.len() > 50 && !line.contains(' ')));
        assert!(!payloads.is_empty());
        for line in [
            "STARLING_BOOTSTRAP={} config check",
            "STARLING_BOOTSTRAP={} config show",
            "STARLING_TLS_CERT={} STARLING_TLS_KEY={} STARLING_DECLARED_TOKENS={} config show",
            "STARLING_TLS_CERT={} STARLING_TLS_KEY={} config check",
            "STARLING_TLS_CERT={} STARLING_DECLARED_TOKENS={} backup --with-identity backup",
            "STARLING_CONFIG={} config check",
            "STARLING_TOKEN_FILE={} get a",
            "STARLING_CA_CERT={} --node https://127.0.0.1:1 get a",
            "--output json grant one --admin-key {}",
            "space bootstrap --out new --admin-key secrets/admin.pem --from={}",
            "token create b --secret-file={}",
            "token create b --file new --bootstrap={}",
            "token list --file={}",
        ] {
            let text = printed(&node, line, secret);
            assert!(payloads.iter().all(|payload| !text.contains(&payload[20..45])), "{line}: {text}");
        }
    }
    assert!(
        printed(&node, "STARLING_TOKEN_FILE={} get a", "starling-token-ap").contains("starling-token-ap")
    );

    let other = Node::start(&home.path().join("other"), &["--declared-tokens", token.trim()]);
    let reports = other.run(&["--output", "json", "status"]).expect(0).stdout + &other.log();
    assert!(reports.contains("no-token-file") && !reports.contains(token.trim()), "{reports}");
}

#[test]
fn the_password_of_a_url_is_never_printed() {
    let (_home, node) = node_with_shop("one");
    for url in ["http://app:hunter2@127.0.0.1:1", "https://app:hunter2/x@127.0.0.1:1/a"] {
        for line in [
            "--node {} get a",
            "get a {} {} {}",
            "doctor {}",
            "peers add {}",
            "STARLING_ADVERTISE={} STARLING_ALLOW_ORIGIN={} STARLING_JOIN={} config check",
            "STARLING_ADVERTISE={} STARLING_ALLOW_ORIGIN={} config show",
            "STARLING_HTTP={} config check",
        ] {
            let text = printed(&node, line, url);
            assert!(!text.is_empty() && !text.contains("hunter2"), "{line}: {text}");
        }
    }
    assert!(!node.log().contains("hunter2"), "{}", node.log());
}
