//! Reads the commands and their output from a page's `console` blocks.

/// A command, and what the page says that it does.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Step {
    /// The name in the prompt. It is empty for the script's default host.
    pub(super) host: String,
    pub(super) command: String,
    pub(super) output: String,
    /// From a comment such as `# exits 6`.
    pub(super) exit: i32,
    /// The output ends with `^C`.
    pub(super) is_interrupted: bool,
}

pub(super) fn steps(page: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut lines = page.lines();
    while let Some(fence) = lines.find(|line| line.trim() == "```console") {
        let indent = fence.len() - fence.trim_start().len();
        let block = lines.by_ref().take_while(|line| line.trim() != "```");
        for line in block.map(|line| line.get(indent..).unwrap_or_default()) {
            if let Some((host, command)) = prompt(line) {
                steps.push(Step { host: host.to_owned(), command: command.to_owned(), ..Step::default() });
                continue;
            }
            let step = steps.last_mut().expect("a block starts with a command");
            if step.command.ends_with('\\') {
                step.command += &format!("\n{line}");
            } else if line == "^C" {
                step.is_interrupted = true;
            } else {
                step.output += &format!("{line}\n");
            }
        }
    }
    for step in &mut steps {
        step.exit =
            step.command.rsplit_once("# exits ").map_or(0, |(_, code)| code.parse().expect("an exit code"));
    }
    steps
}

fn prompt(line: &str) -> Option<(&str, &str)> {
    line.split_once("$ ").filter(|(host, _)| host.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'))
}

#[test]
fn a_block_gives_hosts_commands_output_and_exit_codes() {
    let page = "```sh\n$ no\n```\n1. Run:\n  ```console\n  a-1$ x \\\n    y  # exits 6\n  costs 3$ each\n  $ z\n  ^C\n  ```\n$ no";
    let first = Step {
        host: "a-1".to_owned(),
        command: "x \\\n  y  # exits 6".to_owned(),
        output: "costs 3$ each\n".to_owned(),
        exit: 6,
        is_interrupted: false,
    };
    assert_eq!(
        steps(page),
        [first, Step { command: "z".to_owned(), is_interrupted: true, ..Step::default() }]
    );
}
