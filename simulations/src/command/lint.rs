//! `sim lint`, `sim list` and `sim new`: validate, list and create scenario files.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde_json::json;

use super::{CHECK_FAILED, Console, FAILED, HELD, NOT_FOUND, OutputFormat, USAGE};
use crate::scenario::formatting::pluralise;
use crate::scenario::{self, clipping, shipped};

/// The file that `new` writes without `--from`: the first example, under a name of its own.
fn template() -> String {
    let shipped::Shipped { name, text } = shipped::EXAMPLES[0];
    text.replace(name, "my-first-rehearsal")
}

/// `on_warning` is the exit code for a valid scenario with a warning.
pub(super) fn lint(scenarios: &[PathBuf], on_warning: u8, console: &mut Console<'_>) -> io::Result<u8> {
    let mut code = HELD;
    let mut found = Vec::new();
    let mut warnings = Vec::new();
    for path in scenarios {
        let loaded = scenario::load(path);
        if let Ok(loaded) = &loaded {
            for words in clipping::warnings(&loaded.scenario) {
                writeln!(console.err, "{}: warning: {words}", loaded.label)?;
                warnings.push(json!({ "file": loaded.label, "words": words }));
                code = code.max(on_warning);
            }
        }
        match loaded {
            Ok(loaded) if console.format == OutputFormat::Table => {
                let nodes = pluralise(loaded.scenario.nodes().len() as u64, "node");
                let faults = pluralise(loaded.scenario.faults.len() as u64, "fault");
                let drill = if loaded.is_drill() {
                    format!("; a drill, so run it with `{} processes`", console.program)
                } else {
                    String::new()
                };
                writeln!(
                    console.out,
                    "{}: fine: {nodes}, {faults}, {}{drill}",
                    loaded.label, loaded.scenario.duration
                )?;
            }
            Ok(_) => {}
            Err(complaints) => {
                code = CHECK_FAILED;
                found.extend(complaints);
            }
        }
    }
    if console.format == OutputFormat::Json {
        let complaints = found.iter().map(|complaint| {
            let place = &complaint.place;
            json!({ "file": &*place.file, "line": place.line, "column": place.column, "words": complaint.words })
        });
        let complaints: Vec<_> = complaints.collect();
        writeln!(
            console.out,
            "{:#}",
            json!({ "version": 1, "complaints": complaints, "warnings": warnings })
        )?;
    } else {
        for complaint in &found {
            writeln!(console.out, "{complaint}")?;
        }
    }
    Ok(code)
}

pub(super) fn list(console: &mut Console<'_>) -> io::Result<u8> {
    let mut code = HELD;
    let mut all = Vec::new();
    for shipped in shipped::all() {
        match shipped.load() {
            Ok(loaded) => all.push((loaded.is_drill(), loaded.scenario)),
            Err(complaints) => code = console.complain(FAILED, &complaints)?,
        }
    }
    if console.format == OutputFormat::Json {
        let rows = all.iter().map(|(is_drill, scenario)| {
            json!({ "name": scenario.name, "summary": scenario.summary, "learn": scenario.learn,
                    "nodes": scenario.nodes().len(), "duration": scenario.duration.to_string(), "seed": scenario.seed,
                    "drill": is_drill })
        });
        let rows: Vec<_> = rows.collect();
        writeln!(console.out, "{:#}", json!({ "version": 1, "scenarios": rows }))?;
        return Ok(code);
    }
    all.sort_by_key(|(_, scenario)| shipped::EXAMPLES.iter().all(|example| example.name != scenario.name));
    for (index, (is_drill, scenario)) in all.iter().enumerate() {
        if index > 0 {
            writeln!(console.out)?;
        }
        writeln!(
            console.out,
            "{}  ({} nodes, {})",
            scenario.name,
            scenario.nodes().len(),
            scenario.duration
        )?;
        writeln!(console.out, "  {}", scenario.summary)?;
        writeln!(console.out, "  Learn: {}", scenario.learn)?;
        if *is_drill {
            writeln!(
                console.out,
                "  A drill: run it with `{} processes {}`.",
                console.program, scenario.name
            )?;
        }
    }
    Ok(code)
}

pub(super) fn new(file: &Path, from: Option<&str>, console: &mut Console<'_>) -> io::Result<u8> {
    let text = match from.map(|name| (name, shipped::find(name))) {
        None => &template(),
        Some((_, Some(shipped))) => shipped.text,
        Some((name, None)) => {
            let list = format!("see `{} list`", console.program);
            return console.fail(NOT_FOUND, format!("no built-in scenario is called {name:?}; {list}"));
        }
    };
    let made = std::fs::OpenOptions::new().write(true).create_new(true).open(file);
    match made.and_then(|mut file| file.write_all(text.as_bytes())) {
        Ok(()) => {
            let is_drill = scenario::load_text("", text, None).is_ok_and(|loaded| loaded.is_drill());
            let run = if is_drill { "processes" } else { "run" };
            writeln!(
                console.err,
                "wrote {0}; try `{1} lint {0}`, then `{1} {run} {0}`",
                file.display(),
                console.program
            )?;
            Ok(HELD)
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            console.fail(USAGE, format!("{} already exists; nothing was written", file.display()))
        }
        Err(error) => console.fail(FAILED, format!("cannot write {}: {error}", file.display())),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_template_is_a_scenario() {
        let loaded = crate::scenario::load_text("template.toml", &super::template(), None);
        loaded.unwrap_or_else(|found| panic!("{found:#?}"));
    }
}
