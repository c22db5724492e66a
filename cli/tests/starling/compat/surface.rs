//! The commands, flags, routes and metrics that the program offers.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use serde_json::{Map, Value, json};

use super::contents::lost;
use crate::support::{Node, run};

/// Every command and alias, with what its short help says that it accepts.
pub fn commands() -> Value {
    let mut found = Map::new();
    let mut pending = vec![String::new()];
    // A command's help omits the global options that it ignores, so they are passed to it instead.
    let globals = ["--node", "n", "--space", "s", "--data-dir", "d"];
    while let Some(command) = pending.pop() {
        let help = run(command.split_whitespace().chain(globals).chain(["-h"]));
        // An indented word of prose is no command.
        if help.code != Some(0) {
            continue;
        }
        if usage(&help.stdout).trim_end_matches(['>', ']']).ends_with("COMMAND") {
            let rows = help.stdout.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
            let aliases =
                help.stdout.split("[alias:").skip(1).filter_map(|rest| rest.trim_start().split(']').next());
            let names = rows.chain(aliases).filter(|name| name.starts_with(char::is_lowercase));
            pending.extend(names.map(|name| format!("{command} {name}")));
        }
        let mut accepted = accepted(&help.stdout);
        let inherited = found
            .get("starling")
            .into_iter()
            .flat_map(|root: &Value| root["accepts"].as_object().unwrap().clone());
        let is_global = |fact: &str| fact.split(' ').next().is_some_and(|flag| globals.contains(&flag));
        accepted["accepts"].as_object_mut().unwrap().extend(inherited.filter(|(fact, _)| is_global(fact)));
        found.insert(format!("starling{command}"), accepted);
    }
    found.into()
}

fn usage(help: &str) -> &str {
    help.lines().find(|line| line.starts_with("Usage:")).expect(help)
}

/// Each argument and flag with its variable, default and possible values, and how many are required.
fn accepted(help: &str) -> Value {
    // A help text may give one flag's variable, from which those of the command's other options follow.
    let (help, rule) = help.split_once("Each option has an environment variable:").unwrap_or((help, ""));
    let words = Vec::from_iter(rule.split_whitespace());
    let upper = |flag: &str| flag.trim_matches(['-', ',']).to_uppercase().replace('-', "_");
    let prefix = words.get(2).and_then(|flag| words[0].strip_suffix(&upper(flag)));
    let mut entries: Vec<String> = Vec::new();
    for line in help.lines() {
        let text = line.trim_start();
        if (2..=6).contains(&(line.len() - text.len())) && text.starts_with(['-', '<', '[']) {
            entries.push(format!("{text} "));
        } else if let Some(entry) = entries.last_mut() {
            *entry = format!("{entry} {text}");
        }
    }
    let mut facts = Vec::new();
    for (position, entry) in entries.iter().enumerate() {
        let (head, text) = entry.split_once("  ").unwrap_or((entry, ""));
        let mut names: Vec<String> =
            head.split([' ', ',', '[']).filter(|word| word.starts_with('-')).map(String::from).collect();
        let name = names.pop().unwrap_or(format!("argument {position}"));
        facts.extend(names.iter().map(|short| format!("{name} is {short}")));
        facts.push(format!("{name}{}", if head.contains(" <") { " VALUE" } else { "" }));
        facts.extend(head.contains("...").then(|| format!("{name} repeats")));
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        if let Some(prefix) = prefix.filter(|_| name.starts_with("--") && !text.contains("[env: ")) {
            facts.push(format!("{name} env {prefix}{}", upper(&name)));
        }
        for kind in ["env", "default", "possible values"] {
            let values = text.split_once(&format!("[{kind}: ")).and_then(|(_, rest)| rest.split(']').next());
            facts.extend(
                values.iter().flat_map(|list| list.split(", ")).map(|value| format!("{name} {kind} {value}")),
            );
        }
    }
    json!({"accepts": set(facts), "required": usage(help).matches(" <").count()})
}

fn set(names: impl IntoIterator<Item = String>) -> Value {
    names.into_iter().map(|name| (name, Value::Bool(true))).collect::<Map<_, _>>().into()
}

// Only for 0.8.0: its help lists `--force` for these commands. Those for which its manual shows it still accept it.
const HIDDEN_FORCE: [&str; 4] = ["revoke", "invite close", "id rotate", "space retention"];
const REMOVED_FORCE: [&str; 2] = ["grant", "space rotate-admin"];
// Up to 0.8.0, `watch --exec` skipped a change after ten failures, and `all` meant what `reachable` means. `grant` gave a revoked
// reader a writer's role.
const CHANGED_DEFAULTS: [(&str, &str); 3] = [
    ("starling grant", "--role default writer"),
    ("starling watch", "--tries default 10"),
    ("starling wait", "--nodes default all"),
];

/// What `old` commands accepted and `new` ones do not.
pub fn breaks(old: &Value, new: &Value) -> Vec<String> {
    let mut breaks = Vec::new();
    for (command, old) in old.as_object().unwrap() {
        let mut accepts = old["accepts"].clone();
        if HIDDEN_FORCE.iter().chain(&REMOVED_FORCE).any(|name| *command == format!("starling {name}")) {
            accepts.as_object_mut().unwrap().retain(|fact, _| fact.split(' ').next() != Some("--force"));
        }
        for (_, default) in CHANGED_DEFAULTS.iter().filter(|(name, _)| name == command) {
            accepts.as_object_mut().unwrap().remove(*default);
        }
        breaks.extend(lost(command, &accepts, &new[command]["accepts"]));
        if new[command]["required"].as_u64() > old["required"].as_u64() {
            breaks.push(format!("{command}: requires more arguments"));
        }
    }
    breaks
}

pub fn openapi(node: &Node) -> Value {
    let mut socket = UnixStream::connect(node.directory.join("api.sock")).unwrap();
    socket.write_all(b"GET /openapi.json HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

/// Each metric's type and labels. They come from the reference page, because a node omits a labelled metric
/// until it has a sample; the node's own tests hold that page equal to its registry.
pub fn metrics() -> Value {
    let rows =
        include_str!("../../../../docs/reference/metrics.md").lines().filter(|line| line.starts_with("| `"));
    let metrics = rows.map(|row| {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let mut shape = cells[2].split(", ").map(String::from);
        (cells[1].trim_matches('`').to_owned(), json!({"type": shape.next(), "labels": set(shape)}))
    });
    metrics.collect::<Map<_, _>>().into()
}

#[test]
fn a_hidden_flag_is_still_accepted() {
    for command in HIDDEN_FORCE {
        run(command.split(' ').chain(["--force", "-h"])).expect(0);
    }
    for command in REMOVED_FORCE {
        run(command.split(' ').chain(["--force", "-h"])).expect(2);
    }
}

#[test]
fn a_narrowed_command_is_found() {
    let help = "Usage: x [DOC]\n  [DOC]  A name\n  -r, --role <ROLE>  Who [env: ROLE] [default:\n          a] [possible values: a, b]\n";
    let after =
        |from, to| breaks(&json!({"x": accepted(help)}), &json!({"x": accepted(&help.replace(from, to))}));
    assert!(after("a, b", "a, b, c").is_empty());
    for (from, to) in [
        ("[DOC]", "<DOC>"),
        ("-r, ", ""),
        ("--role", "--part"),
        (" <ROLE>", ""),
        ("env: R", "env: "),
        (" a]", " b]"),
        (", b", ""),
    ] {
        assert!(!after(from, to).is_empty(), "{from}");
    }
}
