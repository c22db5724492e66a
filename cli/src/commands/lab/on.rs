//! `starling lab on`: runs a command on one node of the lab, or on several at once.

use std::ffi::OsString;
use std::io::{self, BufRead as _, BufReader, IsTerminal, Read, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use starling_api::ExitCode as Exit;
use starling_api::command::suggest;
use starling_api::internal::json::Plain;
use starling_simulations::processes::{NodeState, NodeStatus};

use super::report::Report;
use crate::terminal::args::Global;
use crate::terminal::escape;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::{Output, note};

/// Output comes in the order of the nodes for this long. After that, commands such as `watch` print side by side.
const ORDER_TIME: Duration = Duration::from_secs(5);

pub(super) fn run(global: &Global, report: &Report, name: &str, words: &[OsString], out: &Output) -> Outcome {
    let group = Vec::from_iter(report.status.nodes.iter().filter(|node| name == "all" || node.group == name));
    let single = match report.node(name) {
        Err(error) if group.is_empty() => return Err(error.into()),
        found => found.ok(),
    };
    if words.first().is_some_and(|word| word == "up") {
        let start = suggest("lab start").operand(name);
        return Err(
            Failure::usage("`up` would start the node outside the lab").next(format!("run `{start}`"))
        );
    }
    let cannot = |error: io::Error| Failure::failed("cannot run the command").caused_by(&error);
    if let Some(node) = single {
        return Err(cannot(command(global, node, words, out)?.exec()));
    }
    // Any other command would take the input of the script that calls it.
    let reads_input = words.iter().any(|word| word == "-" || word == "@-" || word == "batch");
    let mut children = Vec::new();
    for node in &group {
        let mut command = command(global, node, words, out)?;
        command.stdin(if reads_input { Stdio::piped() } else { Stdio::null() });
        if node.state != NodeState::Paused {
            let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(cannot)?;
            children.push((node.name.as_str(), child));
        }
    }
    let inputs = children.iter_mut().filter_map(|(_, child)| child.stdin.take()).collect();
    thread::spawn(|| copy_input(inputs));
    let skipped = (children.len() < group.len()).then_some(Exit::Unreachable as i32);
    let failed = finish(children, if out.is_json() { forward_json } else { forward_text });
    // This process has buffered no output.
    std::process::exit(failed.or(skipped).unwrap_or(0))
}

/// The command for a node's data directory.
fn command(global: &Global, node: &NodeStatus, words: &[OsString], out: &Output) -> Result<Command, Failure> {
    if node.state != NodeState::Running {
        let start = suggest("lab start").operand(&node.name);
        note(&format!("{} is {}; `{start}` makes it run", node.name, node.state.word()));
    }
    let mut command = Command::new(super::program()?);
    // The caller's variables may name a node and a space outside the lab.
    command.env("STARLING_DATA_DIR", &node.data_dir).env_remove("STARLING_NODE").env_remove("STARLING_SPACE");
    for name in super::environment::TOKEN_VARIABLES {
        command.env_remove(name);
    }
    if let Some(space) = global.typed_space() {
        command.env("STARLING_SPACE", space);
    }
    if out.is_json() {
        command.env("STARLING_OUTPUT", "json");
    }
    command.args(words);
    Ok(command)
}

fn copy_input(mut inputs: Vec<ChildStdin>) {
    let mut buffer = [0; 8192];
    while !inputs.is_empty()
        && let Ok(length @ 1..) = io::stdin().read(&mut buffer)
    {
        inputs.retain_mut(|input| input.write_all(&buffer[..length]).is_ok());
    }
}

type Forward = fn(&str, &mut dyn Read) -> io::Result<()>;

/// Prints the commands' output, and returns the exit code of the first node on which it failed.
fn finish(children: Vec<(&str, Child)>, forward: Forward) -> Option<i32> {
    let deadline = Instant::now() + ORDER_TIME;
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for (name, child) in children {
            let (running, ended) = mpsc::sync_channel::<()>(0);
            threads.push(scope.spawn(move || {
                let _running = running;
                wait(name, child, forward)
            }));
            let _ = ended.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        }
        threads.into_iter().map(|thread| thread.join().ok().flatten().unwrap_or(1)).find(|code| *code != 0)
    })
}

fn wait(name: &str, mut child: Child, forward: Forward) -> Option<i32> {
    let mut errors = child.stderr.take()?;
    thread::scope(|scope| {
        scope.spawn(move || label_lines(name, &mut errors, io::stderr()));
        let printed = forward(name, &mut child.stdout.take()?);
        let code = child.wait().ok()?.code();
        code.filter(|_| printed.err().is_none_or(|error| error.kind() == io::ErrorKind::BrokenPipe))
    })
}

fn forward_text(name: &str, from: &mut dyn Read) -> io::Result<()> {
    label_lines(name, from, io::stdout())
}

/// The commands write to pipes, so they have escaped nothing.
fn label_lines(name: &str, from: &mut dyn Read, mut to: impl io::Write + IsTerminal) -> io::Result<()> {
    let is_terminal = to.is_terminal();
    for line in BufReader::new(from).split(b'\n') {
        let mut line = line?;
        if is_terminal {
            line = escape::lines(&String::from_utf8_lossy(&line)).into_owned().into_bytes();
        }
        to.write_all(&[name.as_bytes(), b": ", &line, b"\n"].concat())?;
    }
    Ok(())
}

fn forward_json(name: &str, from: &mut dyn Read) -> io::Result<()> {
    let is_terminal = io::stdout().is_terminal();
    for value in serde_json::Deserializer::from_reader(BufReader::new(from)).into_iter() {
        let Plain(value) =
            value.inspect_err(|_| note(&format!("{name}: the output is not JSON; omit --output json")))?;
        let line = json!({ "node": name, "output": value }).to_string();
        writeln!(io::stdout(), "{}", if is_terminal { escape::json(&line) } else { line.as_str().into() })?;
    }
    Ok(())
}
