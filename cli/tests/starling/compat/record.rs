//! Records what the program under test stores and offers.

use std::fs;
use std::path::Path;

use serde_json::{Map, Value};

use super::{
    administered, contents, decided, deployed, file, json, pruned, published_schemas, returned, surface,
    sync_record, winning,
};
use crate::manual::inspecting::fleet::Fleet;
use crate::support::directories::stop;
use crate::support::{Node, run};

const EVERY_TYPE: &str = r#"{"null":null,"true":true,"negative":-9223372036854775808,
    "unsigned":18446744073709551615,"float":0.1,"string":"größe 🐦","map":{"gone":1,"":{}},
    "list":[1,{"id":"a"},[]],"counter":{"$counter":3},"text":{"$text":"héllo"},"bytes":{"$bytes":"AP8="},
    "time":{"$time":"2026-01-02T03:04:05.678Z"},"escaped":{"$$text":1}}"#;

/// The fleet deletes this document, so no listing names it.
const DELETED_HISTORY: &str = "history config/db";

const CONFIG: &str = r#"data_dir = "/srv/starling"
name = "shop-7"
listen = ["/ip4/127.0.0.1/tcp/4710", "/ip4/127.0.0.1/udp/4710/quic-v1"]
advertise = ["/dns4/localhost/tcp/4710"]
join = ["localhost:4710"]
http = "127.0.0.1:4711"
api_socket = "/run/starling/api.sock"
api_socket_group = "0"
mdns = false
profile = "wan"
space_quota = "2GiB"
documents_memory = "64MiB"
log_level = "debug"
log_format = "json"
bootstrap = "/etc/starling/bootstrap"
tls_cert = "/etc/starling/api.crt"
tls_key = "/etc/starling/api.key"
behind_proxy = true
http_without_token = false
declared_tokens = "/etc/starling/app-tokens.json"
allow_origin = ["https://app.example.org"]
metrics_listen = "127.0.0.1:4712"
metrics_hosts = true
max_connections = 200
drain_timeout = "3s"
memory_limit = "512MiB"
proxy = "http://till:secret@localhost:3128"
no_proxy = ["10.1.0.0/16", "shop.example"]
ignore_certificate_dates = true
dial_transports = ["tcp", "websocket"]
"#;

pub fn record(out: &Path) {
    let scratch = tempfile::tempdir().unwrap();
    std::thread::scope(|scope| {
        // These four mostly wait for a retention period to pass.
        scope.spawn(|| pruned::record(out));
        scope.spawn(|| returned::record(out));
        scope.spawn(|| decided::record(out));
        scope.spawn(|| winning::record(out));
        sync_record::record(out);
        stores(scratch.path(), out);
        administered::record(out);
        deployed::record(out);
    });
    simulations(out);
    assert_scenario_keys(out);
    fs::write(out.join("starling.toml"), CONFIG).unwrap();
    let config = config(out);
    for key in config.as_object().unwrap().keys() {
        assert!(CONFIG.lines().any(|line| line.starts_with(&format!("{key} = "))), "{key} is not recorded");
    }
    save(out, "config.json", &config);
    save(out, "commands.json", &surface::commands());
    save(out, "metrics.json", &surface::metrics());
    let names = fs::read_dir(published_schemas())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let schemas = names
        .filter(|name| name.ends_with(".json"))
        .map(|name| (name.clone(), json(published_schemas(), &name)));
    save(out, "schemas.json", &schemas.collect::<Map<_, _>>().into());
}

/// The value of each key under the recording's config file.
pub fn config(recording: &Path) -> Value {
    let shown = run(["--output", "json", "config", "show", "--config", &file(recording, "starling.toml")]);
    let shown = shown.expect(0).json();
    let values = shown["items"].as_array().unwrap().iter();
    values
        .map(|item| (item["key"].as_str().unwrap().to_owned(), item["value"].clone()))
        .collect::<Map<_, _>>()
        .into()
}

/// The fleet brings three authors, a conflict, a deleted document, a quarantined change and a fork.
fn stores(scratch: &Path, out: &Path) {
    let node = Fleet::build(scratch).shore;
    let directory = node.directory.clone();
    node.run(&["put", "values", EVERY_TYPE]).expect(0);
    node.run(&["inc", "values", "/counter", "4"]).expect(0);
    node.run(&["splice", "values", "/text", "1", "1", "e🐦"]).expect(0);
    node.run(&["compact"]).expect(0);
    node.run(&["insert", "values", "/list/1", "2"]).expect(0);
    node.run(&[
        "patch",
        "values",
        r#"[{"op":"remove","path":"/map/gone"},{"op":"remove","path":"/list/0"}]"#,
    ])
    .expect(0);
    fs::write(out.join("ticket"), node.run(&["invite", "--expires", "never"]).expect(0).stdout).unwrap();
    node.run(&["backup", "--with-identity", &file(out, "backup")]).expect(0);
    save(out, "openapi.json", &surface::openapi(&node));
    save(out, "stopped.json", &contents::answers(&directory, &[DELETED_HISTORY]));
    stop(node);
    copy_store(&directory, &out.join("stopped"));

    // Too little to start a checkpoint, so these writes are in the WAL only.
    let node = Node::start(&directory, &["--name", "shore"]);
    node.run(&["put", "wal-only", r#"{"n":1}"#]).expect(0);
    node.run(&["set", "values", "/true", "false"]).expect(0);
    save(out, "killed.json", &contents::answers(&directory, &[DELETED_HISTORY]));
    node.kill();
    copy_store(&directory, &out.join("killed"));
}

fn simulations(out: &Path) {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("../simulations");
    fs::copy(sources.join("tests/every-fault.toml"), out.join("every-fault.toml")).unwrap();
    fs::copy(sources.join("scenarios/one-way-firewall.toml"), out.join("scenario.toml")).unwrap();
    fs::copy(sources.join("drills/runbook-drill.toml"), out.join("drill.toml")).unwrap();
    fs::copy(sources.join("drills/sites-drill.toml"), out.join("rounds.toml")).unwrap();
    fs::copy(sources.join("scenarios/examples/stock-per-site.toml"), out.join("own-data.toml")).unwrap();
    fs::copy(sources.join("scenarios/prune-long-absence.toml"), out.join("retention.toml")).unwrap();
    fs::copy(sources.join("scenarios/wiped-hosts.toml"), out.join("secret.toml")).unwrap();
    fs::copy(sources.join("scenarios/two-busy-sites.toml"), out.join("busy.toml")).unwrap();
    fs::copy(sources.join("drills/in-use/runbook.toml"), out.join("busy-drill.toml")).unwrap();
    fs::copy(sources.join("drills/keepers-drill.toml"), out.join("keepers-drill.toml")).unwrap();
    fs::copy(sources.join("regressions/admin-commands.toml"), out.join("commands.toml")).unwrap();
    fs::write(out.join("revocation.toml"), include_str!("revocation.toml")).unwrap();
    fs::write(out.join("fork.toml"), include_str!("fork.toml")).unwrap();
    fs::write(out.join("spaces.toml"), include_str!("spaces.toml")).unwrap();
    fs::write(out.join("assertions.toml"), include_str!("assertions.toml")).unwrap();
    for (scenario, saved_run) in [
        ("scenario.toml", "run.json"),
        ("revocation.toml", "revocation-run.json"),
        ("fork.toml", "fork-run.json"),
        ("own-data.toml", "own-data-run.json"),
        ("assertions.toml", "assertions-run.json"),
    ] {
        let runs = tempfile::tempdir().unwrap();
        run(["sim", "run", &file(out, scenario), "--out", runs.path().to_str().unwrap()]).expect(0);
        let saved = fs::read_dir(&runs).unwrap().next().unwrap().unwrap();
        fs::copy(saved.path(), out.join(saved_run)).unwrap();
    }
}

/// The recorded scenarios use each section of the format, and each key of a group and of the workload.
fn assert_scenario_keys(out: &Path) {
    let texts = [
        "every-fault.toml",
        "revocation.toml",
        "fork.toml",
        "drill.toml",
        "rounds.toml",
        "own-data.toml",
        "retention.toml",
        "spaces.toml",
        "secret.toml",
        "busy.toml",
        "busy-drill.toml",
        "keepers-drill.toml",
        "commands.toml",
    ]
    .map(|name| fs::read_to_string(out.join(name)).unwrap());
    let lines = texts.iter().flat_map(|text| text.lines());
    let used: Vec<&str> =
        lines.filter_map(|line| line.trim_start_matches('[').split([' ', ']']).next()).collect();
    let schema = json(published_schemas(), "scenario.json");
    let sections = &schema["properties"];
    for keys in [sections, &sections["group"]["items"]["properties"], &sections["workload"]["properties"]] {
        // `extends` names another scenario, which a later release may change.
        for key in keys.as_object().unwrap().keys().filter(|key| *key != "extends") {
            assert!(used.contains(&key.as_str()), "{key} is not recorded");
        }
    }
}

pub fn copy_store(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for name in ["identity.pem", "store.redb"] {
        fs::copy(from.join(name), to.join(name)).unwrap();
    }
}

pub fn save(out: &Path, name: &str, value: &Value) {
    fs::write(out.join(name), format!("{value:#}\n")).unwrap();
}
