//! Reads a page's script, which creates the situations that the page describes in prose.

use std::collections::VecDeque;

/// Shell commands that run before one command of the page.
#[derive(Default)]
pub(super) struct Hook {
    /// A part of that command.
    text: String,
    pub(super) commands: String,
    /// The page's command is safe to repeat, and is polled until the fleet has reached the state that it shows.
    pub(super) settles: bool,
}

pub(super) struct Script {
    pub(super) setup: String,
    hooks: VecDeque<Hook>,
    end: String,
}

impl Script {
    pub(super) fn parse(script: &str) -> Self {
        let (script, end) = script.split_once("\n#: end\n").unwrap_or((script, ""));
        let mut parts = script.split("\n#: ");
        let setup = parts.next().unwrap_or_default().to_owned();
        let hooks = parts.map(|part| {
            let (marker, commands) = part.split_once('\n').unwrap_or((part, ""));
            let Some((kind @ ("before" | "settles"), text)) = marker.split_once(' ') else {
                panic!("unknown marker: {marker}")
            };
            Hook { text: text.to_owned(), commands: commands.to_owned(), settles: kind == "settles" }
        });
        Self { setup, hooks: hooks.collect(), end: end.to_owned() }
    }

    /// The programs that the page needs and a machine may lack.
    pub(super) fn programs(&self) -> impl Iterator<Item = &str> {
        self.setup.lines().filter_map(|line| line.strip_prefix("# needs: ")).flat_map(str::split_whitespace)
    }

    /// Returns the next hook if it belongs to this command.
    pub(super) fn take_hook(&mut self, command: &str) -> Option<Hook> {
        self.hooks.front().filter(|hook| command.contains(&hook.text))?;
        self.hooks.pop_front()
    }

    /// Returns the final checks. Panics if a hook is left.
    pub(super) fn finish(self) -> String {
        assert_eq!(self.hooks.front().map(|hook| &hook.text), None, "no command of the page has this text");
        self.end
    }
}
