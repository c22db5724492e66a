//! `sim run --set`: a parameter sweep. It runs a scenario with every combination of some settings, and compares the
//! results.

use starling_api::command::quote;
use std::io;
use std::str::FromStr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::json;
use starling_crdt::base::locks::{lock, unpoisoned};
use toml::Value;

use super::run::{self, RunArgs};
use super::{Console, FAILED, OutputFormat, USAGE, keep};
use crate::record::{RunRecord, Verdict};
use crate::report::sweep::{self, Row};
use crate::report::terminal::sanitise;
use crate::report::{junit, stored};
use crate::runner::{Stage, in_parallel};
use crate::scenario::{Loaded, load_text};

/// Most combinations in one sweep.
const COMBINATIONS_MAX: usize = 200;
/// Most runs in one sweep.
const RUNS_MAX: usize = 100_000;
/// Width of the progress bar, in characters.
const BAR: usize = 30;

/// A key and the values to try, as they were written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Setting {
    key: String,
    values: Vec<String>,
}

impl FromStr for Setting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = || "expected KEY=VALUE or KEY=VALUE,VALUE, such as network.loss=0,0.2".to_owned();
        let (key, list) = text.split_once('=').ok_or_else(expected)?;
        let mut values = Vec::<String>::new();
        let mut open = false;
        for part in list.split(',') {
            match values.last_mut().filter(|_| open) {
                Some(last) => last.extend([",", part]),
                None => values.push(part.trim_start().to_owned()),
            }
            // A list, a table or a quoted text can contain commas.
            open = values.last().is_some_and(|last| {
                last.starts_with(['[', '{', '"', '\'']) && last.parse::<Value>().is_err()
            });
        }
        if open || key.split('.').any(str::is_empty) || values.iter().any(String::is_empty) {
            return Err(expected());
        }
        Ok(Self { key: key.to_owned(), values })
    }
}

/// A scenario with one value for each setting.
struct Combination {
    values: Vec<String>,
    loaded: Loaded,
    /// The options that select it.
    options: String,
}

pub(super) fn run(args: &RunArgs, console: &mut Console<'_>) -> io::Result<u8> {
    if args.scenarios.len() != 1 && !args.set.is_empty() {
        return console.fail(USAGE, "--set takes one scenario at a time");
    }
    let base = match run::prepare(args, console)? {
        Ok(loaded) if args.set.is_empty() => return run::run_loaded(args, &loaded, "", console),
        Ok(mut loaded) => loaded.remove(0),
        Err(code) => return Ok(code),
    };
    let combinations = match combine(&base, &args.set) {
        Ok(combinations) => combinations,
        Err(why) => return console.fail(USAGE, sanitise(&format!("{}: {why}", args.scenarios[0].display()))),
    };
    match &combinations[..] {
        [one] if args.csv.is_none() => {
            run::run_loaded(args, std::slice::from_ref(&one.loaded), &one.options, console)
        }
        _ if args.trace.is_some() => console.fail(USAGE, "--trace needs one value for each --set"),
        _ if combinations.len() * args.seeds(0).len() > RUNS_MAX => {
            console.fail(USAGE, format!("that is more than {RUNS_MAX} runs: use fewer seeds or values"))
        }
        _ => match run_all(args, &combinations, console) {
            Ok(runs) => show(args, (&base, &combinations), &runs, console),
            Err(why) => console.fail(FAILED, why),
        },
    }
}

fn combine(base: &Loaded, settings: &[Setting]) -> Result<Vec<Combination>, String> {
    let mut all = vec![Vec::new()];
    for (index, setting) in settings.iter().enumerate() {
        if settings[..index].iter().any(|earlier| earlier.key == setting.key) {
            return Err(format!("--set names {} twice: separate its values with commas", setting.key));
        } else if all.len() * setting.values.len() > COMBINATIONS_MAX {
            return Err(format!("that is more than {COMBINATIONS_MAX} combinations: use fewer values"));
        }
        let extended = |known: Vec<String>| {
            setting.values.iter().map(move |value| [&known[..], std::slice::from_ref(value)].concat())
        };
        all = all.into_iter().flat_map(extended).collect();
    }
    let several = all.len() > 1;
    let combination = |(number, values): (usize, Vec<String>)| {
        let mut file = Value::Table(toml::from_str(&base.toml).map_err(|error| error.to_string())?);
        let mut options = String::new();
        for (Setting { key, .. }, text) in settings.iter().zip(&values) {
            options += &format!(" --set {}={}", quote(key), quote(text));
            *place(&mut file, key)? = text.parse().unwrap_or_else(|_| Value::from(text.as_str()));
        }
        let text = toml::to_string(&file).map_err(|error| error.to_string())?;
        let mut loaded = load_text(&base.label, &text, None).map_err(|complaints| {
            format!(
                "with{options}: {}",
                Vec::from_iter(complaints.into_iter().map(|one| one.words)).join("; ")
            )
        })?;
        if several {
            // Runs are saved by name.
            loaded.scenario.name = format!("{}-{number}", loaded.scenario.name);
        }
        Ok(Combination { values, loaded, options })
    };
    (1..).zip(all).map(combination).collect()
}

/// The value at a dotted key. A table in a list is selected by its name, or by its position from 0.
fn place<'a>(file: &'a mut Value, key: &str) -> Result<&'a mut Value, String> {
    key.split('.').try_fold(file, |value, step| match value {
        Value::Table(table) => Ok(table.entry(step).or_insert_with(|| toml::Table::new().into())),
        Value::Array(items) => {
            let named = items.iter().position(|item| item.get("name").and_then(Value::as_str) == Some(step));
            let length = items.len();
            let index = named.or(step.parse().ok());
            index.and_then(|index| items.get_mut(index)).ok_or_else(|| {
                format!("--set {key}: {step:?} is neither the name nor the position, from 0, of one of the {length} items")
            })
        }
        _ => Err(format!("--set {key}: a plain value has no key {step:?}")),
    })
}

/// Runs every seed of every combination. Only the worst run of each keeps its time series.
fn run_all(
    args: &RunArgs,
    combinations: &[Combination],
    console: &mut Console<'_>,
) -> Result<Vec<Vec<RunRecord>>, String> {
    let stages = combinations.iter().map(|one| Stage::load(&one.loaded).map_err(|error| error.to_string()));
    let stages = stages.collect::<Result<Vec<_>, _>>()?;
    let seeds = |index: usize| {
        args.seeds(combinations[index].loaded.scenario.seed).into_iter().map(move |seed| (index, seed))
    };
    let tasks = Vec::from_iter((0..combinations.len()).flat_map(seeds));
    let done = AtomicUsize::new(0);
    let program = console.program;
    let shown = console.progress;
    let shared = Mutex::new((&mut *console.err, vec![Vec::<RunRecord>::new(); combinations.len()]));
    let results = in_parallel(&tasks, run::jobs(args.jobs), |&(index, seed)| {
        let mut record = stages[index].run_turns(seed, args.turns())?;
        if args.strict {
            record.make_strict();
        }
        run::complete(&mut record, &combinations[index].loaded, &combinations[index].options, program);
        let (err, runs) = &mut *lock(&shared);
        keep_worst_first(&mut runs[index], record);
        let done = done.fetch_add(1, Ordering::Relaxed) + 1;
        let all = tasks.len();
        if shown {
            // Progress output is best effort.
            let _ = write!(err, "\r[{:<BAR$}] {done} of {all} runs", "#".repeat(BAR * done / all));
            let _ = write!(err, "{}", if done == all { "\r\u{1b}[K" } else { "" }).and_then(|()| err.flush());
        }
        Ok(())
    });
    results
        .into_iter()
        .collect::<Result<(), crate::runner::RunError>>()
        .map_err(|error| error.to_string())?;
    Ok(unpoisoned(shared.into_inner()).1)
}

/// Adds a run. The worst comes first, and the others keep only what the table needs.
fn keep_worst_first(runs: &mut Vec<RunRecord>, mut record: RunRecord) {
    let severity = |run: &RunRecord| (crate::report::severity(run), std::cmp::Reverse(run.seed));
    match runs.first_mut() {
        Some(worst) if severity(&record) > severity(worst) => std::mem::swap(worst, &mut record),
        Some(_) => {}
        None => return runs.push(record),
    }
    record.forget_details();
    record.scenario_toml = String::new();
    runs.push(record);
}

fn show(
    args: &RunArgs,
    (base, combinations): (&Loaded, &[Combination]),
    runs: &[Vec<RunRecord>],
    console: &mut Console<'_>,
) -> io::Result<u8> {
    let keys = Vec::from_iter(args.set.iter().map(|setting| setting.key.as_str()));
    let rows =
        Vec::from_iter(combinations.iter().zip(runs).map(|(one, runs)| Row::of(&keys, &one.values, runs)));
    let verdict = runs.iter().flatten().map(|run| run.verdict).max().unwrap_or(Verdict::Undecided);
    let directory = keep::directory(args.out.as_deref());
    let chart = directory.join(format!("{}-sweep.html", stored::plain_name(&base.scenario.name)));
    let all = || Vec::from_iter(runs.iter().flatten().cloned());
    let written = runs
        .iter()
        .map(|runs| keep::with_page(directory, &runs[0], &Vec::from_iter(runs), console.program))
        .collect::<Result<Vec<_>, _>>();
    let written = written.and_then(|kept| {
        stored::write(&chart, &crate::report::page::sweep(&base.scenario.name, &rows))?;
        args.csv.iter().try_for_each(|path| stored::write(path, &sweep::csv(&rows)))?;
        args.junit.iter().try_for_each(|path| stored::write(path, &junit::junit(&all())))?;
        Ok(kept)
    });
    let shown = match console.format {
        OutputFormat::Json => {
            writeln!(console.out, "{:#}", json!({ "version": 1, "verdict": verdict, "combinations": rows }))
        }
        OutputFormat::Table => write!(console.out, "{}", sanitise(&sweep::table(&rows, args.columns))),
    };
    // A closed pipe must not change the exit code.
    shown.or_else(|error| if error.kind() == io::ErrorKind::BrokenPipe { Ok(()) } else { Err(error) })?;
    let kept = match written {
        Ok(kept) => kept,
        Err(error) => return console.fail(FAILED, error),
    };
    for (one, row) in combinations.iter().zip(&rows) {
        if !row.notes.is_empty() {
            writeln!(
                console.err,
                "{}",
                sanitise(&format!("with{}:\n  {}", one.options, row.notes.join("\n  ")))
            )?;
        }
        for warning in &row.warnings {
            writeln!(console.err, "{}", sanitise(&format!("warning: with{}: {warning}", one.options)))?;
        }
    }
    writeln!(console.err, "\nchart: {}", chart.display())?;
    for ((one, kept), runs) in combinations.iter().zip(kept).zip(runs) {
        let is_asked = args.report || args.out.is_some() || runs[0].verdict != Verdict::Held;
        for file in kept.explain.iter().filter(|_| is_asked).chain(kept.page.iter().filter(|_| args.report)) {
            writeln!(console.err, "{}", sanitise(&format!("the worst run with{}: {file}", one.options)))?;
        }
    }
    Ok(verdict.exit_code())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_split_at_commas_outside_lists_tables_and_quotes() {
        let setting: Setting =
            r#"write.0.on=east,["a","b"], { of = ["c"], random = 1 },"x,y""#.parse().expect("it parses");
        assert_eq!(setting.values, ["east", r#"["a","b"]"#, r#"{ of = ["c"], random = 1 }"#, r#""x,y""#]);
        for wrong in ["loss", "=1", "a..b=1", "a=", "a=1,,2", "a=[1,2"] {
            assert!(wrong.parse::<Setting>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_key_selects_a_table_by_name_or_position_and_mistakes_are_explained() {
        let base = load_text("t", "extends = 'two-datacentres-split'", None).expect("it loads");
        let with = |texts: &[&str]| {
            combine(&base, &Vec::from_iter(texts.iter().map(|text| text.parse().expect(text))))
        };
        let all = with(&["group.west.count=1,7", "fault.0.at=5s,9s", "network.loss=0"]).expect("they load");
        let last = &all[3].loaded.scenario;
        assert_eq!((all.len(), last.groups[1].count, last.faults[0].at.0), (4, 7, 9_000_000));
        for (text, words) in [
            ("group.north.count=1", "neither the name nor the position"),
            ("network.los=0", "did you mean \"loss\""),
            ("network.loss=0,2", "with --set network.loss=2: 2 is out of range"),
            ("seed.x=1", "a plain value has no key"),
        ] {
            assert!(with(&[text]).err().is_some_and(|why| why.contains(words)), "{text}");
        }
    }
}
