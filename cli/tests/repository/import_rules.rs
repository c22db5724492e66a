//! Checks the import rules against manifests and sources.
//!
//! Each checker takes files and returns violations. It must find none in this repository, and must find an injected
//! one.

mod text;

use crate::tree::{Source, files};

/// Returns true if `path` starts with one of `places`.
fn lies_in(path: &str, places: &[&str]) -> bool {
    places.iter().any(|place| path.starts_with(place))
}

// Manifests

/// The workspace members and the crates beside them, each with the members that it may depend on.
const MEMBERS: [(&str, &str, &[&str]); 12] = [
    ("examples/rust/Cargo.toml", "till", &["starling-node"]),
    ("crdt/Cargo.toml", "starling-crdt", &["starling-testkit"]),
    ("crdt/testkit/Cargo.toml", "starling-testkit", &["starling-crdt"]),
    ("tools/bench/Cargo.toml", "starling-bench", &["starling-crdt", "starling-store"]),
    ("tools/figures/Cargo.toml", "starling-figures", &["starling-api"]),
    ("node/api/Cargo.toml", "starling-api", &[]),
    ("node/store/Cargo.toml", "starling-store", &["starling-crdt"]),
    (
        "node/Cargo.toml",
        "starling-node",
        &["starling-crdt", "starling-store", "starling-api", "starling-testkit"],
    ),
    (
        "simulations/Cargo.toml",
        "starling-simulations",
        &["starling-crdt", "starling-store", "starling-api", "starling-testkit", "starling-charter-model"],
    ),
    ("simulations/model/Cargo.toml", "starling-charter-model", &[]),
    (
        "cli/Cargo.toml",
        "starling-cli",
        &[
            "starling-node",
            "starling-api",
            "starling-crdt",
            "starling-store",
            "starling-simulations",
            "starling-testkit",
        ],
    ),
    ("fuzz/Cargo.toml", "starling-fuzz", &["starling-crdt", "starling-simulations", "starling-testkit"]),
];

/// Libraries that only one member may depend on.
const LIBRARIES: [(&str, &str); 4] = [
    ("libp2p", "node/Cargo.toml"),
    ("redb", "node/store/Cargo.toml"),
    ("axum", "node/Cargo.toml"),
    ("prometheus-client", "node/Cargo.toml"),
];

/// Returns a manifest's dependencies from all sections, with line numbers.
fn dependencies(manifest: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut inside = false;
    for (number, line) in manifest.lines().enumerate() {
        let line = line.trim();
        if let Some(header) = line.strip_prefix('[') {
            let header = header.trim_end_matches(']');
            let (section, name) =
                header.rsplit_once("dependencies").map_or((header, None), |(_, name)| (header, Some(name)));
            inside = name == Some("") && !section.starts_with("workspace.");
            let single = name.and_then(|name| name.strip_prefix('.'));
            found.extend(single.map(|name| (number + 1, name.trim_matches('"').to_owned())));
        } else if let Some((_, renamed)) = line.split_once("package").filter(|_| inside) {
            let package = renamed.split('"').nth(1).unwrap_or_default();
            found.push((number + 1, package.to_owned()));
        } else if inside && !line.is_empty() && !line.starts_with('#') {
            let name = line.split(['.', '=', ' ']).next().unwrap_or_default().trim_matches('"');
            found.push((number + 1, name.to_owned()));
        }
    }
    found
}

fn forbidden_dependencies(manifests: &[Source]) -> Vec<String> {
    let mut complaints = Vec::new();
    for manifest in manifests.iter().filter(|manifest| manifest.path != "Cargo.toml") {
        let path = &manifest.path;
        let Some((.., allowed)) = MEMBERS.iter().find(|member| member.0 == path) else {
            complaints.push(format!("{path}: no rule says what this member may depend on"));
            continue;
        };
        for (line, name) in dependencies(&manifest.text) {
            let member = MEMBERS.iter().any(|member| member.1 == name);
            if member && !allowed.contains(&name.as_str()) {
                complaints.push(format!("{path}:{line}: must not depend on {name}"));
            }
            let owner = LIBRARIES
                .iter()
                .find(|(library, _)| name == *library || name.starts_with(&format!("{library}-")));
            if let Some((_, owner)) = owner.filter(|(_, owner)| owner != path) {
                complaints.push(format!("{path}:{line}: only {owner} may depend on {name}"));
            }
        }
    }
    complaints
}

#[test]
fn members_depend_only_on_what_the_design_allows() {
    let manifests =
        files("toml").into_iter().filter(|file| file.path.ends_with("Cargo.toml")).collect::<Vec<_>>();
    assert_eq!(manifests.len(), MEMBERS.len() + 1);
    assert!(
        manifests
            .iter()
            .any(|manifest| { dependencies(&manifest.text).iter().any(|found| found.1 == "redb") })
    );
    assert_eq!(forbidden_dependencies(&manifests), Vec::<String>::new());
}

#[test]
fn a_planted_dependency_is_found() {
    for (path, text) in [
        ("crdt/Cargo.toml", "[dev-dependencies]\nstarling-store.workspace = true"),
        ("node/api/Cargo.toml", "[dependencies]\nstarling-crdt = { path = \"../../crdt\" }"),
        ("node/store/Cargo.toml", "[dependencies.starling-api]\nworkspace = true"),
        ("simulations/Cargo.toml", "[target.'cfg(unix)'.dependencies]\nstarling-node.workspace = true"),
        ("cli/Cargo.toml", "[build-dependencies]\nlibp2p = \"0.57\""),
        ("node/Cargo.toml", "[dependencies]\nkeeper = { package = \"redb\", version = \"4\" }"),
        ("cli/Cargo.toml", "[dependencies]\nlibp2p-core = \"0.44\""),
        ("new/Cargo.toml", "[dependencies]"),
    ] {
        assert_eq!(forbidden_dependencies(&[Source::planted(path, text)]).len(), 1, "{path}: {text}");
    }
    let fine = "[package]\nname = \"starling-node\"\n[dependencies]\n# redb\nlibp2p.workspace = true";
    assert_eq!(forbidden_dependencies(&[Source::planted("node/Cargo.toml", fine)]), Vec::<String>::new());
}

// Names in sources

/// A crate that, under the path `within`, may be named only in `places`.
struct Confined {
    name: &'static str,
    within: &'static str,
    places: &'static [&'static str],
}

/// The parts of the CLI that run a node, dial as one does or read a data directory themselves.
const CLI_ON_THE_CORE: &[&str] = &[
    "cli/src/commands/backup",
    "cli/src/commands/compact.rs",
    "cli/src/commands/config.rs",
    "cli/src/commands/doctor/files.rs",
    "cli/src/commands/doctor/reach.rs",
    "cli/src/commands/id/rotate.rs",
    "cli/src/commands/restore.rs",
    "cli/src/commands/space/bootstrap.rs",
    "cli/src/commands/token/token_file.rs",
    "cli/src/commands/up.rs",
    "cli/src/commands/verify.rs",
    "cli/src/fleet/admin_key",
    "cli/src/fleet/targets.rs",
    "cli/src/stopped",
];

/// The parts that use the core: most of those above, and the ones that check documents without a node.
const CLI_ON_DOCUMENT_RULES: &[&str] = &[
    "cli/src/commands/backup",
    "cli/src/commands/compact.rs",
    "cli/src/commands/export/portable.rs",
    "cli/src/commands/id/rotate.rs",
    "cli/src/commands/restore.rs",
    "cli/src/commands/space/bootstrap.rs",
    "cli/src/commands/token/token_file.rs",
    "cli/src/commands/verify.rs",
    "cli/src/fleet/admin_key",
    "cli/src/fleet/targets.rs",
    "cli/src/import/",
    "cli/src/stopped",
];

const CONFINED: [Confined; 9] = [
    Confined { name: "libp2p", within: "", places: &["node/src/network.rs", "node/src/network/"] },
    Confined { name: "redb", within: "", places: &["node/store/"] },
    Confined { name: "axum", within: "", places: &["node/src/http.rs", "node/src/http/"] },
    Confined {
        name: "prometheus_client",
        within: "",
        places: &["node/src/monitoring/metrics.rs", "node/src/monitoring/metrics/"],
    },
    Confined { name: "starling_node", within: "cli/src/", places: CLI_ON_THE_CORE },
    Confined { name: "starling_crdt", within: "cli/src/", places: CLI_ON_DOCUMENT_RULES },
    Confined { name: "starling_store", within: "cli/src/", places: CLI_ON_THE_CORE },
    Confined {
        name: "starling_simulations",
        within: "cli/src/",
        places: &["cli/src/commands/sim.rs", "cli/src/commands/lab"],
    },
    Confined { name: "starling_crdt", within: "simulations/src/checks/properties", places: &[] },
];

fn names_out_of_place(sources: &[Source]) -> Vec<String> {
    let mut complaints = Vec::new();
    let may_name = |source: &&Source| {
        let is_confined =
            |rule: &&Confined| source.path.starts_with(rule.within) && !lies_in(&source.path, rule.places);
        CONFINED.iter().filter(is_confined).any(|rule| source.text.contains(rule.name))
    };
    for Source { path, text } in sources.iter().filter(may_name) {
        let code = text::code(text);
        for (line, word, after) in text::words(&code) {
            // Match `libp2p_core` as well as `libp2p`, but not a field or method of that name.
            let named = |rule: &&Confined| {
                word.strip_prefix(rule.name).is_some_and(|rest| rest.is_empty() || rest.starts_with('_'))
            };
            let rest = after.trim_start();
            let is_path = after.starts_with("::") || rest.starts_with(';') || rest.starts_with("as ");
            let broken = CONFINED.iter().filter(named).filter(|_| is_path);
            for rule in broken.filter(|rule| path.starts_with(rule.within) && !lies_in(path, rule.places)) {
                complaints.push(format!("{path}:{line}: {word} may only be named in {:?}", rule.places));
            }
        }
    }
    complaints
}

#[test]
fn libraries_and_members_are_named_only_where_they_belong() {
    let sources = files("rs");
    assert!(
        sources
            .iter()
            .any(|source| source.path.starts_with("node/store/")
                && text::code(&source.text).contains("redb::"))
    );
    assert_eq!(names_out_of_place(&sources), Vec::<String>::new());
}

#[test]
fn a_planted_name_is_found() {
    for (path, text) in [
        ("node/src/driver.rs", "use libp2p::PeerId;"),
        ("node/src/driver.rs", "fn f() -> libp2p_identity::Keypair { todo() }"),
        ("node/src/driver.rs", "use libp2p;"),
        ("node/src/network_names.rs", "use libp2p as p2p;"),
        ("crdt/src/store.rs", "#[cfg(test)] mod tests { use redb::Database; }"),
        ("node/tests/node/http.rs", "let app = ::axum::Router::new();"),
        ("node/src/network/mod.rs", "use prometheus_client::registry::Registry;"),
        ("cli/src/commands/put.rs", "use starling_node::Config;"),
        ("cli/src/commands/id.rs", "extern crate starling_crdt;"),
        ("cli/src/commands/up.rs", "use starling_simulations::run;"),
        ("simulations/src/checks/properties/convergence.rs", "use starling_crdt::base::id::Actor;"),
    ] {
        assert_eq!(names_out_of_place(&[Source::planted(path, text)]).len(), 1, "{path}: {text}");
    }
    for (path, text) in [
        (
            "node/src/driver.rs",
            "// libp2p::PeerId\n/* redb:: */ let a = \"axum::x\"; let b = r#\"redb::\"#; let c = '\"';",
        ),
        ("node/src/network/transport.rs", "use libp2p::PeerId;"),
        ("cli/src/stopped/read.rs", "use starling_crdt::base::id::SpaceId;"),
        ("cli/src/commands/up.rs", "use starling_node::Config;"),
        ("node/src/config.rs", "struct Paths { redb: PathBuf }"),
        ("simulations/src/run.rs", "use starling_crdt::replica::Replica;"),
        ("cli/tests/kill.rs", "use starling_crdt::base::id::SpaceId;"),
    ] {
        assert_eq!(
            names_out_of_place(&[Source::planted(path, text)]),
            Vec::<String>::new(),
            "{path}: {text}"
        );
    }
}

// Layers

/// A crate's modules from the top down. A module may import those in later rows.
type Layers = &'static [&'static [&'static str]];

const NODE_LAYERS: Layers = &[
    &["testing", "internal"],
    &["embedded"],
    &["node"],
    &["http"],
    &["service"],
    &["driver", "inspect"],
    &["storage"],
    &["config", "bootstrap"],
    &["network"],
    &["monitoring"],
    &["process"],
];

const CORE_LAYERS: Layers = &[
    &["replica"],
    &["admin"],
    &["protocol"],
    &["view"],
    &["charter", "document"],
    &["history"],
    &["store"],
    &["base"],
];

const SIMULATOR_LAYERS: Layers = &[
    &["command"],
    &["processes"],
    &["runner"],
    &["report"],
    &["checks"],
    &["world"],
    &["record"],
    &["scenario"],
];

const CLI_LAYERS: Layers = &[
    &["command_line", "init"],
    &["dispatch"],
    &["commands", "help"],
    &["demo"],
    &["console", "copies", "writing"],
    &["fleet", "history"],
    &["remote"],
    &["stopped", "signals", "web"],
    &["terminal"],
    &["import"],
    &["bundle", "paths", "plain", "replace"],
];

/// Returns true for a file of tests, which may import any layer.
fn is_test(inner: &str) -> bool {
    inner.ends_with("tests.rs") || inner.contains("/tests/")
}

/// Blanks out each `pub use`. A released path may lead to an item in any layer.
fn without_reexports(code: &str) -> String {
    let lines = code.lines().map(|line| if line.starts_with("pub use ") { "" } else { line });
    Vec::from_iter(lines).join("\n")
}

fn upward_imports(sources: &[Source]) -> Vec<String> {
    let mut complaints = Vec::new();
    for Source { path, text } in sources
        .iter()
        .filter(|source| lies_in(&source.path, &["crdt/src/", "node/src/", "cli/src/", "simulations/src/"]))
    {
        let code = text::without_tests(&text::code(text));
        let (layers, code) = match path.split('/').next() {
            Some("crdt") => (CORE_LAYERS, code),
            Some("node") => (NODE_LAYERS, without_reexports(&code)),
            Some("simulations") => (SIMULATOR_LAYERS, code),
            _ => (CLI_LAYERS, code),
        };
        let inner = path.split_once("/src/").map_or("", |(_, inner)| inner);
        if ["lib.rs", "main.rs"].contains(&inner) || inner.starts_with("bin/") || is_test(inner) {
            continue;
        }
        let layer = |module: &str| layers.iter().position(|layer| layer.contains(&module));
        let module = inner.split(['/', '.']).next().unwrap_or_default();
        let Some(here) = layer(module) else {
            complaints
                .push(format!("{path}: give the module {module} a place among the layers of this test"));
            continue;
        };
        let root = "super::".repeat(inner.split('/').count());
        let mut names = text::first_names(&code, "crate::");
        names.extend(text::first_names(&code, &root).into_iter().filter(|(_, name)| layer(name).is_some()));
        for (line, name) in names {
            match layer(name) {
                _ if name == module => {}
                Some(there) if there > here => {}
                Some(_) => complaints.push(format!("{path}:{line}: {module} must not import {name}")),
                None => complaints
                    .push(format!("{path}:{line}: crate::{name} is no module with a place among the layers")),
            }
        }
    }
    complaints
}

#[test]
fn each_crate_imports_downward_only() {
    let sources = files("rs");
    let store = sources.iter().find(|source| source.path == "crdt/src/store.rs").unwrap();
    assert!(text::first_names(&text::code(&store.text), "crate::").iter().any(|found| found.1 == "base"));
    assert_eq!(upward_imports(&sources), Vec::<String>::new());
}

#[test]
fn a_planted_upward_import_is_found() {
    for (path, text) in [
        ("crdt/src/store.rs", "use crate::history::History;"),
        ("crdt/src/store/tables.rs", "use crate::{base::id::SpaceId, history::{Items, Source}, base};"),
        ("crdt/src/history/delta.rs", "fn f(a: &crate::document::Document) {}"),
        ("crdt/src/history/chunk.rs", "use super::super::document::Document;"),
        ("crdt/src/history/chunk/reader.rs", "use super::super::super::view;"),
        ("crdt/src/charter/right.rs", "use crate::document::Json;"),
        ("crdt/src/view.rs", "use crate::Anything;"),
        ("crdt/src/novelty.rs", ""),
        ("simulations/src/checks/journal.rs", "use crate::runner::Stage;"),
        ("simulations/src/scenario/lint.rs", "use crate::world::World;"),
        ("node/src/service.rs", "use crate::{process::clock::Clock, http::Http};"),
        ("node/src/service/read.rs", "use super::super::http::verified;"),
        ("node/src/http.rs", "use crate::node::STORE_FILE;"),
        ("node/src/network/nat/relays.rs", "use super::super::super::config::Config;"),
        ("node/src/driver.rs", "use crate::clock::Clock;"),
        ("node/src/novelty.rs", ""),
        ("cli/src/terminal/output.rs", "use crate::commands::status::state;"),
        ("cli/src/fleet/health.rs", "use crate::writing::write::Write;"),
    ] {
        assert_eq!(upward_imports(&[Source::planted(path, text)]).len(), 1, "{path}: {text}");
    }
    for (path, text) in [
        (
            "crdt/src/history/delta.rs",
            "use crate::{store, base::id::Actor};\n/// [`crate::replica`]\nfn f() {}",
        ),
        ("crdt/src/view/built.rs", "use super::cache; use crate::view::Look; use crate::document::Document;"),
        (
            "crdt/src/history/delta.rs",
            "#[cfg(test)]\nmod tests { use crate::replica::Replica; fn f() { g() } }\nfn h() {}",
        ),
        ("node/src/bootstrap.rs", "pub use crate::service::issuer::Issuer;"),
        ("cli/src/main.rs", "use crate::anything;"),
    ] {
        assert_eq!(upward_imports(&[Source::planted(path, text)]), Vec::<String>::new(), "{path}: {text}");
    }
}

/// Finds the places where a command imports another. A command's subcommands count as one with it.
fn imports_between_commands(sources: &[Source]) -> Vec<String> {
    let mut complaints = Vec::new();
    for Source { path, text } in sources {
        let Some(inner) = path.strip_prefix("cli/src/commands/") else { continue };
        let own = inner.split(['/', '.']).next().unwrap_or_default();
        let code = text::without_tests(&text::code(text));
        let mut names = text::first_names(&code, "crate::commands::");
        names.extend(text::first_names(&code, &"super::".repeat(inner.split('/').count())));
        for (line, name) in names.into_iter().filter(|(_, name)| *name != own) {
            complaints.push(format!("{path}:{line}: move what {own} needs of {name} to a lower layer"));
        }
    }
    complaints
}

#[test]
fn no_command_imports_another() {
    assert_eq!(imports_between_commands(&files("rs")), Vec::<String>::new());
    for (inner, text, count) in [
        ("put.rs", "use crate::commands::get::run;", 1),
        ("put.rs", "use super::{get, ls};", 2),
        ("space/retention.rs", "use super::super::erase;", 1),
        ("space/retention.rs", "use super::bootstrap; use crate::commands::space::run;", 0),
    ] {
        let planted = Source::planted(&format!("cli/src/commands/{inner}"), text);
        assert_eq!(imports_between_commands(&[planted]).len(), count, "{inner}: {text}");
    }
}

/// Finds the places where the HTTP layer bypasses the service. A released constructor takes the driver's handle.
fn bypasses_of_the_service(sources: &[Source]) -> Vec<String> {
    let mut complaints = Vec::new();
    for Source { path, text } in sources.iter().filter(|source| source.path.starts_with("node/src/http")) {
        let code = text::code(text).replace("driver::handle", "");
        for root in ["crate::", &"super::".repeat(path.split('/').count() - 2)] {
            for (line, name) in text::first_names(&code, root) {
                if ["driver", "inspect"].contains(&name) {
                    complaints.push(format!("{path}:{line}: call the service instead of {name}"));
                }
            }
        }
    }
    complaints
}

#[test]
fn http_reaches_the_replica_only_through_the_service() {
    assert_eq!(bypasses_of_the_service(&files("rs")), Vec::<String>::new());
    for (text, count) in
        [("use crate::inspect;", 1), ("use super::driver::Inbox;", 1), ("use crate::driver::handle::A;", 0)]
    {
        let planted = Source::planted("node/src/http.rs", text);
        assert_eq!(bypasses_of_the_service(&[planted]).len(), count, "{text}");
    }
}

// The replica's components

const REPLICA: &str = "crdt/src/replica/";

/// Finds components that reach the code which drives them, and imports of `interface` from the rest of the replica.
fn imports_within_the_replica(sources: &[Source]) -> Vec<String> {
    let mut complaints = Vec::new();
    for Source { path, text } in sources {
        let Some(inner) = path.strip_prefix(REPLICA).filter(|inner| !lies_in(inner, &["core.rs", "core/"]))
        else {
            continue;
        };
        let code = text::code(text);
        let mut names = text::first_names(&code, "crate::replica::");
        names.extend(text::first_names(&code, &"super::".repeat(inner.split('/').count())));
        for (line, name) in names {
            if inner.starts_with("interface") && name != "interface" {
                complaints.push(format!("{path}:{line}: interface must not import {name}"));
            } else if ["core", "Core", "Replica"].contains(&name) {
                complaints
                    .push(format!("{path}:{line}: take a DocumentWriter, or move this code below core/"));
            }
        }
    }
    complaints
}

#[test]
fn no_component_imports_core_and_the_interface_imports_no_component() {
    let sources = files("rs");
    assert!(sources.iter().any(|source| source.path == format!("{REPLICA}core.rs")), "the core has moved");
    assert_eq!(imports_within_the_replica(&sources), Vec::<String>::new());
    for (inner, text, count) in [
        ("retention.rs", "use super::core::Core;", 1),
        ("sync/waits/goal.rs", "impl crate::replica::Core {}", 1),
        ("interface/event.rs", "use crate::replica::{interface::Part, sync::Waits};", 1),
        ("interface/event.rs", "use super::super::retention::Job;", 1),
        ("interface/event.rs", "use super::input::Input; // crate::replica::Load", 0),
        ("core/writing/edit.rs", "use crate::replica::core::Core;", 0),
    ] {
        let planted = Source::planted(&format!("{REPLICA}{inner}"), text);
        assert_eq!(imports_within_the_replica(&[planted]).len(), count, "{inner}: {text}");
    }
}

/// Finds the modules that `Space` imports and that import it in turn.
fn users_that_space_imports(sources: &[Source]) -> Vec<String> {
    let code_of = |module: &str| {
        let path = format!("{REPLICA}{}.rs", module.replace("::", "/"));
        let source = sources.iter().find(|source| source.path == path)?;
        Some(text::without_tests(&text::code(&source.text)))
    };
    let space = code_of("state::space").expect("the module of Space");
    let imports = space.lines().filter_map(|line| line.strip_prefix("use crate::replica::"));
    let modules = imports.filter_map(|path| {
        let path = path.trim_end_matches(';');
        [path, path.rsplit_once("::")?.0].into_iter().find_map(|module| Some((module, code_of(module)?)))
    });
    let users = modules.filter(|(_, code)| code.contains("state::space"));
    users
        .map(|(module, _)| format!("{module}: move the code that needs a Space apart from its state"))
        .collect()
}

#[test]
fn space_imports_none_of_its_users() {
    assert_eq!(users_that_space_imports(&files("rs")), Vec::<String>::new());
    let planted = [
        Source::planted(&format!("{REPLICA}state/space.rs"), "use crate::replica::sync::lag::Lag;"),
        Source::planted(&format!("{REPLICA}sync/lag.rs"), "use crate::replica::state::space::Space;"),
    ];
    assert_eq!(users_that_space_imports(&planted).len(), 1);
}
