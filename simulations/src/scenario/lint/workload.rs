//! Semantic checks of a scenario's `[workload]` and of the workloads of its `[[space]]` tables.

use starling_api::member::Nodes;
use starling_crdt::base::limits::{CHANGE_BYTES_MAX, CHANGE_OPS_MAX};

use super::Lint;
use crate::scenario::workload::WRITES_MAX;
use crate::scenario::{Role, Span, Workload};

/// Bytes of a change reserved for everything except its value.
const CHANGE_OVERHEAD_BYTES: u64 = 48 * 1024;

impl Lint<'_> {
    pub(super) fn shared_workload(&mut self) {
        let workload = &self.scenario.workload;
        self.workload(workload, &["workload"]);
        let nodes = self.scenario.nodes();
        let chosen = workload.writers.candidates(self.scenario);
        if !chosen.iter().any(|index| nodes[*index].group.role != Role::Reader) {
            self.complain(&["workload", "writers"], "none of these nodes can write: all are readers");
        }
        self.confirm();
    }

    /// Checks the workload at `table`.
    pub(super) fn workload(&mut self, workload: &Workload, table: &[&str]) {
        let path = |key| [table, &[key]].concat();
        self.selector(&workload.writers, &path("writers"));
        let until = workload.until.unwrap_or(self.scenario.duration);
        if workload.from >= until || until > self.scenario.duration {
            let words = "\"until\" must be after \"from\" and within the duration";
            self.complain(table, words);
        }
        let seconds = until.min(self.scenario.duration).0.saturating_sub(workload.from.0) as f64 / 1e6;
        let before = self.writes;
        let writes = before + workload.rate * seconds * (1.0 + workload.conflicts + workload.retries);
        self.writes = writes;
        if before <= WRITES_MAX as f64 && writes > WRITES_MAX as f64 {
            let words = format!(
                "{writes:.0} writes exceed the limit of {WRITES_MAX}: lower \"rate\" or set \"until\""
            );
            self.complain(&path("rate"), words);
        }
        let mix = workload.mix;
        if u64::from(mix.map) + u64::from(mix.list) + u64::from(mix.text) + u64::from(mix.counter) == 0 {
            self.complain(
                &path("mix"),
                "at least one weight must be greater than zero, apart from that of transfer",
            );
        }
        // Replacing a text costs one operation for each character of the old and the new text.
        let longest =
            if mix.text > 0 { CHANGE_OPS_MAX / 2 } else { CHANGE_BYTES_MAX as u64 - CHANGE_OVERHEAD_BYTES };
        if workload.value.0 > longest {
            let words = format!("a value of {} is too large: the limit is {longest}B", workload.value);
            self.complain(&path("value"), words);
        }
    }

    fn confirm(&mut self) {
        let workload = &self.scenario.workload;
        let others = self.scenario.nodes().len().saturating_sub(1);
        match workload.confirm {
            Some(Nodes::AtLeast(count)) if count as usize > others => {
                self.complain(
                    &["workload", "confirm"],
                    format!("a writer has only {others} other nodes to confirm its writes"),
                );
            }
            None if workload.confirm_space => {
                self.complain(&["workload"], "confirm_space needs \"confirm\"");
            }
            None if workload.confirm_timeout.is_some() || workload.confirm_share.is_some() => {
                self.complain(&["workload"], "confirm_timeout and confirm_share need \"confirm\"");
            }
            _ => {}
        }
        let longest = self.scenario.drain.min(Span::seconds(600));
        if workload.confirm_timeout.is_some_and(|timeout| !(Span::millis(1)..=longest).contains(&timeout)) {
            self.complain(
                &["workload", "confirm_timeout"],
                format!("the timeout must be between 1ms and {longest}"),
            );
        }
    }
}
