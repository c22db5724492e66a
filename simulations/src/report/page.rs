//! The HTML report of a run: the verdict, cause and replay command, then charts on a common time axis.
//!
//! The file is self-contained: styles and charts are inline, and there is no script. Every number from the run carries
//! `data-path`, a JSON Pointer into the record, and `data-value`, the value at that pointer. A test compares them with
//! the JSON.

mod chart;
mod curves;
mod data;
mod fleet;
mod frame;
mod islands;
mod sweep;
mod timeline;

use std::fmt::Write as _;

use super::junit::escape;
use super::{seeds, summary};
use crate::record::{RunRecord, Verdict};
use crate::report::descriptions;
use crate::scenario::application::DEFAULTS;
use crate::scenario::formatting;

/// Renders the report for `record`. `beside` lists all runs of the same scenario, for the header.
///
/// It starts with what happened to the data. Starling's own measurements then fold away below.
pub fn page(record: &RunRecord, beside: &[&RunRecord]) -> String {
    let data = record.data.as_ref();
    document(&format!("{}: {}", record.verdict.word(), record.scenario), |out| {
        head(record, beside, out);
        if let Some(data) = data {
            data::section(record, data, out);
        }
        coverage(record, out);
        timeline::pictures(record, out);
        let is_folded =
            data.is_some() && record.violations.iter().all(|violation| violation.property.is_none());
        let open = if is_folded { "" } else { " open" };
        let _ = write!(
            out,
            "<details class=\"inside\"{open}><summary>Replication, traffic and invariants</summary>"
        );
        tiles(record, out);
        fleet::pictures(record, out);
        curves::pictures(record, out);
        invariants(record, out);
        // The data has its own section above.
        let details = super::explain::explain(&RunRecord { data: None, ..record.clone() });
        let _ = write!(out, "<section><h2>Details</h2><pre>{}</pre></section></details>", escape(&details));
        foot(record, out);
    })
}

fn coverage(record: &RunRecord, out: &mut String) {
    let mut lines = vec![("writes", summary::writes(record))];
    lines.extend(
        record.expectations.iter().map(|judged| ("expected", descriptions::expectation(record, judged))),
    );
    lines.extend(super::coverage::lines(record, usize::MAX));
    let rows = String::from_iter(
        lines.iter().map(|(label, text)| format!("<tr><th>{label}</th><td>{}</td></tr>", escape(text))),
    );
    let _ =
        write!(out, "<section class=\"data\"><h2>What the run exercised</h2><table>{rows}</table></section>");
}

/// Renders the chart of a sweep.
pub(crate) fn sweep(name: &str, rows: &[super::sweep::Row]) -> String {
    document(name, |out| sweep::chart(name, rows, out))
}

fn document(title: &str, body: impl FnOnce(&mut String)) -> String {
    let mut out = format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
         <title>{}</title><style>{STYLE}</style></head><body><main>",
        escape(title)
    );
    body(&mut out);
    out + "</main></body></html>\n"
}

/// Most violations after the first that the header lists.
const VIOLATIONS_SHOWN_MAX: usize = 5;

const STYLE: &str = include_str!("page/page.css");

fn mark(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Held => "✓",
        Verdict::Undecided => "?",
        Verdict::Violated => "✕",
    }
}

fn head(record: &RunRecord, beside: &[&RunRecord], out: &mut String) {
    let word = record.verdict.word();
    let gone = summary::losses(record)
        .map(|losses| format!("<span class=\"gone\">{losses}</span>"))
        .unwrap_or_default();
    let _ = write!(
        out,
        "<header class=\"{word}\"><div class=\"verdict\"><span class=\"badge\">{mark} {word}</span>{gone}\
         <h1>{name}</h1><span class=\"seed\">seed {seed}</span></div><p class=\"summary\">{summary}</p>\
         <p class=\"cause\">{cause}</p><p class=\"again\"><span>run it again</span><code>{replay}</code></p>",
        mark = mark(record.verdict),
        name = escape(&record.scenario),
        seed = number("/seed", record.seed, record.seed.to_string()),
        summary = escape(&record.summary),
        cause = escape(&descriptions::cause(record)),
        replay = escape(&record.replay),
    );
    for violation in record.violations.iter().skip(1).take(VIOLATIONS_SHOWN_MAX) {
        let text = format!("{}: {}", descriptions::title(violation), violation.words);
        let _ = write!(out, "<p class=\"also\">✕ {}</p>", escape(&text));
    }
    if let Some(more @ 1..) = record.violations.len().checked_sub(1 + VIOLATIONS_SHOWN_MAX) {
        let _ = write!(out, "<p class=\"also\">… and {more} more, under Details.</p>");
    }
    let file = toml::from_str::<toml::Table>(&record.scenario_toml).unwrap_or_default();
    let is_default = |text: &&str| DEFAULTS.iter().any(|(_, line)| *line == format!("learn = '{text}'"));
    if let Some(lesson) = file.get("learn").and_then(toml::Value::as_str).filter(|text| !is_default(text)) {
        let _ = write!(out, "<p class=\"beside\">Lesson: {}</p>", escape(lesson));
    }
    if beside.len() > 1 {
        let failing = beside.iter().filter(|run| run.verdict != Verdict::Held);
        let seeds: Vec<String> = failing.take(12).map(|run| run.seed.to_string()).collect();
        let failing = if seeds.is_empty() {
            String::new()
        } else {
            format!(" Seeds that did not hold: {}.", seeds.join(", "))
        };
        let verdicts = summary::verdicts(beside.iter().copied());
        let _ = write!(out, "<p class=\"beside\">{verdicts}; this is the worst.{failing}</p>");
        for (_, text) in seeds::lines(beside.iter().copied()) {
            let _ = write!(out, "<p class=\"beside\">{}</p>", escape(&text));
        }
    }
    if let Some(planted) = &record.planted {
        let _ =
            write!(out, "<p class=\"beside\">This build has an injected defect: {}.</p>", escape(planted));
    }
    out.push_str("</header>");
}

/// Renders a number from the record, with its JSON Pointer and raw value as attributes.
fn number(path: &str, value: impl std::fmt::Display, words: impl std::fmt::Display) -> String {
    format!("<b data-path=\"{path}\" data-value=\"{value}\">{words}</b>")
}

fn tiles(record: &RunRecord, out: &mut String) {
    out.push_str("<section class=\"tiles\">");
    let mut tile = |name: &str, number: String, note: String| {
        let _ = write!(out, "<div><span>{name}</span>{number}<em>{note}</em></div>");
    };
    let settled = match record.timings.convergence_us {
        Some(us) => number("/timings/convergence_us", us, formatting::time(us)),
        None => "<b>never</b>".into(),
    };
    tile(
        if record.has_entries() { "documents converged after the heal" } else { "converged after the heal" },
        settled,
        expected(record, "converges_within"),
    );
    let writes = record.writes;
    let note =
        format!("of {} attempted", number("/writes/asked", writes.asked, formatting::count(writes.asked)));
    tile(
        "writes acknowledged",
        number("/writes/acknowledged", writes.acknowledged, formatting::count(writes.acknowledged)),
        note,
    );
    let points = &record.propagation.points;
    match points.iter().position(|point| point.share >= 0.99).map(|index| (index, points[index].us)) {
        Some((index, us)) => {
            let path = format!("/propagation/points/{index}/us");
            tile(
                "99th percentile of delivery",
                number(&path, us, formatting::time(us)),
                expected(record, "propagation_p99_max"),
            );
        }
        None => tile("99th percentile of delivery", "<b>none</b>".into(), String::new()),
    }
    if let (Some(bytes), Some(last)) = (record.bytes.last(), record.bytes.len().checked_sub(1)) {
        let path = format!("/bytes/{last}/useful");
        let note = format!(
            "+ {} redundant, {} control",
            number(&format!("/bytes/{last}/redundant"), bytes.redundant, formatting::bytes(bytes.redundant)),
            number(&format!("/bytes/{last}/control"), bytes.control, formatting::bytes(bytes.control)),
        );
        tile("useful bytes sent", number(&path, bytes.useful, formatting::bytes(bytes.useful)), note);
    }
    let took = record.timings;
    let note = format!("in {}", number("/timings/real_us", took.real_us, formatting::time(took.real_us)));
    tile(
        if record.is_real() { "time on real processes" } else { "virtual time" },
        number("/timings/virtual_us", took.virtual_us, formatting::time(took.virtual_us)),
        note,
    );
    out.push_str("</section>");
}

fn expected(record: &RunRecord, name: &str) -> String {
    let judged = record.expectations.iter().find(|judged| judged.name == name);
    judged.map_or(String::new(), |judged| {
        let mark = if judged.held { "expected" } else { "missed: expected" };
        format!("{mark} {}", escape(&judged.bound))
    })
}

fn invariants(record: &RunRecord, out: &mut String) {
    out.push_str("<section><h2>Invariants</h2><table>");
    // Runs that earlier releases saved list them in another order.
    let mut properties: Vec<_> = record.properties.iter().enumerate().collect();
    properties.sort_by_key(|(_, property)| property.number);
    for (index, property) in properties {
        let path = |key: &str| format!("/properties/{index}/{key}");
        let (class, result) = if property.was_checked() {
            let checks =
                number(&path("checks"), property.checks, formatting::pluralise(property.checks, "check"));
            let violations =
                number(&path("violations"), property.violations, formatting::count(property.violations));
            let class = if property.violations == 0 { "held" } else { "violated" };
            (class, format!("<td>{checks}</td><td>{violations} violated</td>"))
        } else {
            ("unchecked", "<td>not checked</td><td></td>".to_owned())
        };
        let _ = write!(
            out,
            "<tr class=\"{class}\"><td>{}</td><td class=\"words\">{}</td>{result}</tr>",
            number(&path("number"), property.number, property.number),
            escape(&property.name)
        );
    }
    out.push_str("</table></section>");
}

fn foot(record: &RunRecord, out: &mut String) {
    let _ = write!(
        out,
        "<details><summary>Scenario file</summary><pre>{}</pre></details>\
         <footer>starling {} · trace {} · scenario {} · {} events</footer>",
        escape(&record.scenario_toml),
        escape(&record.binary),
        escape(if record.is_real() { "none" } else { &record.trace_hash }),
        escape(&record.scenario_digest),
        number("/timings/events", record.timings.events, formatting::count(record.timings.events)),
    );
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::super::sample::{held, violated};
    use super::*;

    /// Every (path, value) pair of a page.
    fn numbers(page: &str) -> Vec<(String, String)> {
        let part = |text: &str| text.split('"').next().unwrap_or_default().to_owned();
        let pairs = page.split("data-path=\"").skip(1).map(|rest| {
            let value = rest.split("data-value=\"").next().and(rest.split_once("data-value=\""));
            (part(rest), value.map(|(_, value)| part(value)).unwrap_or_default())
        });
        pairs.collect()
    }

    fn wrong(page: &str, record: &RunRecord) -> Vec<String> {
        let json: Value = serde_json::to_value(record).expect("a record is JSON");
        let read = |path: &str| json.pointer(path).map(ToString::to_string);
        let all = numbers(page).into_iter();
        let wrong = all.filter(|(path, value)| read(path).as_deref() != Some(value));
        wrong.map(|(path, value)| format!("{path} says {value}, the record {:?}", read(&path))).collect()
    }

    #[test]
    fn every_number_in_the_picture_is_the_one_in_the_json() {
        for record in [violated(), held()] {
            let page = page(&record, &[]);
            assert_eq!(wrong(&page, &record), Vec::<String>::new());
            let parts: BTreeSet<String> = numbers(&page)
                .iter()
                .filter_map(|(path, _)| path.split('/').nth(1).map(str::to_owned))
                .collect();
            for part in
                ["bands", "lag", "divergence", "propagation", "bytes", "resources", "faults", "writes"]
            {
                assert!(parts.contains(part), "no number of the picture comes from {part}");
            }
        }
    }

    #[test]
    fn a_revocation_is_charted_and_its_node_is_not_shown_as_lacking_writes() {
        let mut record = held();
        let from_us = record.lag.at_us[10];
        let to_us = record.timings.virtual_us;
        let span = crate::record::FaultSpan { from_us, to_us, nodes: vec![0] };
        record.faults.push(crate::record::FaultRecord::action("revoke", "revoke <b>".into(), span));
        record.lag.missing[0][10..].fill(9_999);
        let page = page(&record, &[]);
        assert_eq!(wrong(&page, &record), Vec::<String>::new());
        assert!(page.contains("<h2>Operator actions</h2>") && page.contains("revoke &lt;b&gt;"));
        assert!(page.contains("class=\"revoked\"") && !page.contains("9,999 missing"));
    }

    #[test]
    fn a_number_that_differs_is_noticed() {
        let page = page(&violated(), &[]);
        let mut other = violated();
        other.writes.acknowledged += 1;
        other.lag.missing[0][70] += 1;
        assert!(!wrong(&page, &other).is_empty());
    }

    #[test]
    fn numbers_in_charts_are_ticks_names_or_have_a_data_path() {
        let page = page(&violated(), &[]);
        for text in page.split("<text").skip(1) {
            let (head, rest) = text.split_once('>').expect("an element has an end");
            let words = rest.split('<').next().unwrap_or_default();
            let has_digits = words.chars().any(|c| c.is_ascii_digit());
            assert!(
                !has_digits
                    || head.contains("data-path")
                    || head.contains("class=\"tick\"")
                    || head.contains("class=\"name\""),
                "{head}: {words}"
            );
        }
    }

    #[test]
    fn the_page_needs_no_network_and_shows_verdict_cause_and_command_first() {
        let page = page(&violated(), &[]);
        for outside in ["http://", "https://", "<script", "<link", "@import", "url(h", "url(/", "src="] {
            assert!(!page.contains(outside), "{outside}");
        }
        let place = |part: &str| page.find(part).unwrap_or_else(|| panic!("{part} is not there"));
        assert!(place("✕ violated") < place("Detected at"));
        assert!(place("Detected at") < place("--seed 7"));
        assert!(place("--seed 7") < place("<svg"));
    }

    #[test]
    fn an_empty_record_makes_a_page() {
        let page = page(&RunRecord::default(), &[]);
        assert!(page.contains("undecided"));
    }
}
