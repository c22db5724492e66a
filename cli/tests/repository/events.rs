//! Checks that every log line has a stable event name, and that `docs/reference/events.md` lists them all.

use std::collections::BTreeSet;

use crate::tree::{Source, files};

const LEVELS: [&str; 4] = ["error", "warn", "info", "debug"];

/// Returns the event and level of each log line in a source, or an error for a line without an event.
fn events(source: &Source) -> Vec<Result<(String, String), String>> {
    let code = source.text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
    let mut found = Vec::new();
    for level in LEVELS {
        let opening = format!("tracing::{level}!(");
        for (at, _) in code.match_indices(&opening) {
            let rest = code[at + opening.len()..].trim_start();
            let rest = rest.strip_prefix("target: TARGET,").unwrap_or(rest).trim_start();
            let name = rest.strip_prefix("event = \"").and_then(|rest| rest.split('"').next());
            let line = 1 + code[..at].matches('\n').count();
            found.push(match name {
                Some(name) => Ok((name.to_owned(), level.to_owned())),
                None => Err(format!("{}:{line}: a log line does not begin with its event", source.path)),
            });
        }
    }
    found
}

/// The events in the tables' last column, each with the level of its row.
fn listed(document: &str) -> BTreeSet<(String, String)> {
    let mut found = BTreeSet::new();
    for line in document.lines() {
        if let [_, level, events] = line.split(" | ").collect::<Vec<_>>()[..] {
            let names = events.split('`').skip(1).step_by(2);
            found.extend(names.map(|event| (event.to_owned(), level.to_owned())));
        }
    }
    found
}

#[test]
fn every_event_of_the_node_is_listed_and_the_other_way_round() {
    let sources = files("rs");
    let of_the_node =
        |source: &&Source| source.path.starts_with("node/src/") && !source.path.contains("/tests");
    let mut logged = BTreeSet::new();
    let mut complaints = Vec::new();
    for event in sources.iter().filter(of_the_node).flat_map(events) {
        match event {
            Ok(event) => drop(logged.insert(event)),
            Err(complaint) => complaints.push(complaint),
        }
    }
    assert_eq!(complaints, Vec::<String>::new());
    assert_eq!(logged, listed(include_str!("../../../docs/reference/events.md")));
}

#[test]
fn a_planted_line_is_found() {
    let planted = |text: &str| events(&Source::planted("node/src/x.rs", text));
    assert_eq!(planted("tracing::warn!(event = \"x\", \"y\");"), [Ok(("x".into(), "warn".into()))]);
    assert!(
        planted("f();\ntracing::info!(\"y\");")[0].as_ref().is_err_and(|message| message.contains("x.rs:2"))
    );
    assert!(planted("#[cfg(test)]\nmod tests { tracing::info!(\"y\"); }").is_empty());
    assert_eq!(listed("| Run `x`. | warn | `a`, `b` |\n| Action | Level | Events |").len(), 2);
}
