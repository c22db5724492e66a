//! The demo's output: acts and claims as text, or one JSON record per claim.

use std::io;
use std::time::Instant;

use super::acts;
use super::claim::{Act, Checked};
use crate::terminal::output::Output;

/// The report of one run.
pub(super) struct Report<'a> {
    out: &'a mut Output,
    started: Instant,
    acts: usize,
    checked: usize,
}

impl<'a> Report<'a> {
    /// An empty report.
    pub(super) fn new(out: &'a mut Output) -> Self {
        Self { out, started: Instant::now(), acts: 0, checked: 0 }
    }

    /// Returns the number of claims checked so far.
    pub(super) fn checked(&self) -> usize {
        self.checked
    }

    /// Prints an act's heading.
    pub(super) fn act(&mut self, act: &Act) -> io::Result<()> {
        self.acts += 1;
        if self.out.is_json() {
            return Ok(());
        }
        if self.acts > 1 {
            self.out.line("")?;
        }
        self.out.line(&format!("{}. {}", self.acts, act.title))?;
        self.out.prose((None, "   "), (None, act.sentence))?;
        self.out.flush()
    }

    /// Prints a check's result, with its details indented below.
    pub(super) fn claim(&mut self, checked: &Checked) -> io::Result<()> {
        self.checked += 1;
        if self.out.is_json() {
            return self.out.json_line(checked);
        }
        let mark = if checked.ok { "ok  " } else { "FAIL" };
        let seconds = f64::from(u32::try_from(checked.took_ms).unwrap_or(u32::MAX)) / 1000.0;
        self.out.prose(
            (None, &format!("   {mark} ")),
            (None, &format!("{} ({seconds:.2} s)", checked.description)),
        )?;
        for line in checked.detail.lines() {
            self.out.prose((None, "        "), (None, line))?;
        }
        self.out.flush()
    }

    /// Prints the summary of a successful run.
    pub(super) fn end(&mut self) -> io::Result<()> {
        if self.out.is_json() {
            return Ok(());
        }
        let seconds = self.started.elapsed().as_secs_f64();
        self.out.line("")?;
        self.out.line(&format!("All {} checks passed in {seconds:.1} s.", acts::count()))
    }
}
