//! The HTML report of a parameter sweep (`sim run --set`): the terminal's table, with verdicts, bars and links.

use std::fmt::Write as _;

use super::super::junit::escape;
use super::super::sweep::{Row, summary_cells};
use super::mark;

/// The columns that get a bar, each with its value. An absent value fills the bar.
type Bar = (&'static str, fn(&Row) -> Option<u64>);

const BARS: [Bar; 3] = [
    ("converged", |row| row.convergence_us),
    ("conflicts", |row| Some(row.conflicts)),
    ("traffic", |row| Some(row.bytes)),
];

pub(super) fn chart(name: &str, rows: &[Row], out: &mut String) {
    let verdict = rows.iter().map(|row| row.verdict).max().unwrap_or_default();
    let cells = summary_cells(rows);
    let head = String::from_iter(cells[0].iter().map(|title| format!("<th>{}</th>", escape(title))));
    let _ = write!(
        out,
        "<header class=\"{word}\"><div class=\"verdict\"><span class=\"badge\">{} {word}</span><h1>{}</h1></div>\
         <p class=\"summary\">A measurement is the median of a row's runs. Each verdict links to the row's worst run.</p>\
         </header><section class=\"sweep\"><table><tr><th>verdict</th>{head}</tr>",
        mark(verdict),
        escape(name),
        word = verdict.word(),
    );
    for (row, texts) in rows.iter().zip(&cells[1..]) {
        let (word, page) = (row.verdict.word(), escape(&row.page));
        let _ = write!(
            out,
            "<tr><td><a class=\"{word}\" href=\"./{page}\">{} {word}</a></td>",
            mark(row.verdict)
        );
        for (column, (title, text)) in cells[0].iter().zip(texts).enumerate() {
            let bar =
                BARS.iter().find(|(name, _)| name == title && column >= row.set.len()).map(|(_, measure)| {
                    let most = rows.iter().filter_map(measure).max().unwrap_or_default().max(1);
                    format!("<meter max=\"{most}\" value=\"{}\"></meter>", measure(row).unwrap_or(most))
                });
            let _ = write!(out, "<td>{}{}</td>", escape(text), bar.unwrap_or_default());
        }
        out.push_str("</tr>");
    }
    out.push_str("</table></section>");
    for row in rows {
        let notes = Vec::from_iter(row.notes.iter().chain(&row.warnings).map(String::as_str));
        if !notes.is_empty() {
            let _ = write!(
                out,
                "<p><code>{}</code>: {}.</p>",
                escape(&row.settings()),
                escape(&notes.join("; "))
            );
        }
    }
}
