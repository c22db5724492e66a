//! The test harness: runs the built `starling` as commands and as nodes.
//!
//! Every wait has a timeout, no `STARLING_*` variable is inherited, and every node is killed on drop. The tests check
//! the output themselves.

pub mod asking;
pub mod directories;
pub mod expected_output;
pub mod json_schema;
pub mod old_member;
pub mod running;
pub mod skip;
pub mod spaces;
pub mod terminal;
pub mod unchecked;
pub mod virtual_hosts;
pub mod watched;

use std::ffi::OsStr;
use std::io::{Read, Write};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use serde_json::Value;

/// Timeout of one command, allowing for a busy machine.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(60);

/// Timeout for a node to start serving.
const START_TIME_MAX: Duration = Duration::from_secs(60);

/// Interval for polls that start no process, and the first one for those that may.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The longest interval of a poll that backs off. Many polls start the program, which takes CPU time from other tests.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(320);

/// The result of a command.
#[derive(Debug)]
pub struct Ran {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
    /// The log of the target node, shown if an assertion fails.
    log: Option<PathBuf>,
}

/// Lines of a node's log shown with a failure.
const LOG_TAIL_LINES: usize = 40;

impl Ran {
    /// Asserts the exit code and returns the result.
    #[track_caller]
    pub fn expect(self, code: i32) -> Self {
        let Self { stdout, stderr, .. } = &self;
        assert_eq!(self.code, Some(code), "stdout: {stdout}\nstderr: {stderr}{}", self.log());
        self
    }

    fn log(&self) -> String {
        let Some(log) = self.log.as_ref().and_then(|path| fs::read_to_string(path).ok()) else {
            return String::new();
        };
        let lines: Vec<&str> = log.lines().collect();
        let tail = &lines[lines.len().saturating_sub(LOG_TAIL_LINES)..];
        format!("\nthe node's log ends:\n{}", tail.join("\n"))
    }

    /// Standard output as one JSON value.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {}", self.stdout))
    }

    /// The failure that `--output json` prints on standard error.
    #[track_caller]
    pub fn failure(&self) -> Value {
        let last = self.stderr.lines().last().unwrap_or_default();
        let value: Value =
            serde_json::from_str(last).unwrap_or_else(|error| panic!("{error}: {}", self.stderr));
        value["error"].clone()
    }

    /// Standard output without its final line break.
    pub fn line(&self) -> &str {
        self.stdout.trim_end_matches('\n')
    }
}

/// The program with these arguments and a clean environment.
pub fn starling<I, S>(args: I) -> Command
where
    I: IntoIterator<Item = S>,
    S: AsRef<OsStr>,
{
    let other_build = std::env::var_os("STARLING_TEST_BINARY");
    let mut command = Command::new(other_build.unwrap_or(env!("CARGO_BIN_EXE_starling").into()));
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"STARLING_") {
            command.env_remove(name);
        }
    }
    command.env_remove("NO_COLOR").args(args);
    command
}

/// Runs a command to its end, with this on its standard input.
#[track_caller]
pub fn run_with_input(mut command: Command, input: &str) -> Ran {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program was built");
    let mut stdin = child.stdin.take().expect("piped");
    let input = input.to_owned();
    let mut stdout = child.stdout.take().expect("piped");
    let mut stderr = child.stderr.take().expect("piped");
    // A command that does not read its input closes the pipe, which is no failure of the test.
    let writer = thread::spawn(move || stdin.write_all(input.as_bytes()).is_ok());
    let out = thread::spawn(move || read_all(&mut stdout));
    let err = thread::spawn(move || read_all(&mut stderr));
    let status = wait_for(&mut child, COMMAND_TIME_MAX).unwrap_or_else(|| {
        let _ = child.kill();
        let _ = child.wait();
        panic!("{command:?} did not end within {COMMAND_TIME_MAX:?}")
    });
    writer.join().expect("no writer panics");
    Ran {
        code: status.code(),
        stdout: out.join().expect("no reader panics"),
        stderr: err.join().expect("no reader panics"),
        log: None,
    }
}

/// Runs a command to its end.
#[track_caller]
pub fn run<I, S>(args: I) -> Ran
where
    I: IntoIterator<Item = S>,
    S: AsRef<OsStr>,
{
    run_with_input(starling(args), "")
}

/// Waits for a process to exit. Returns `None` on timeout.
pub fn wait_for(child: &mut Child, most: Duration) -> Option<ExitStatus> {
    let mut status = None;
    // Most commands end within a few milliseconds.
    poll(Duration::from_millis(2)..=POLL_INTERVAL, most, || {
        status = child.try_wait().expect("a child can be waited for");
        status.is_some()
    });
    status
}

/// Polls until `holds` returns true. Panics with `what` on timeout.
#[track_caller]
pub fn until(what: &str, most: Duration, holds: impl FnMut() -> bool) {
    assert!(poll(POLL_INTERVAL..=POLL_INTERVAL_MAX, most, holds), "{what}: not within {most:?}");
}

/// Polls until `holds` returns true, or returns false on timeout. The interval is a quarter of the time spent so far,
/// within `intervals`, so that a short wait ends promptly and a long one is cheap.
fn poll(intervals: RangeInclusive<Duration>, most: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let began = Instant::now();
    while !holds() {
        if began.elapsed() > most {
            return false;
        }
        thread::sleep((began.elapsed() / 4).clamp(*intervals.start(), *intervals.end()));
    }
    true
}

fn read_all(from: &mut impl Read) -> String {
    let mut bytes = Vec::new();
    from.read_to_end(&mut bytes).expect("a pipe can be read");
    String::from_utf8_lossy(&bytes).into_owned()
}

/// A running node with its own directory, on a free loopback port, without mDNS.
pub struct Node {
    pub directory: PathBuf,
    process: Child,
}

impl Node {
    /// Starts a node on a directory and waits until it serves.
    #[track_caller]
    pub fn start(directory: &Path, more: &[&str]) -> Self {
        Self::spawn(directory, more).serving()
    }

    /// Waits until the node serves.
    #[track_caller]
    pub fn serving(mut self) -> Self {
        let serves = poll(POLL_INTERVAL..=POLL_INTERVAL_MAX, START_TIME_MAX, || {
            if self.process.try_wait().expect("a child can be waited for").is_some() {
                panic!("the node ended: {}", self.log());
            }
            // Avoid `status`, which also succeeds on a stopped node.
            run(["--data-dir", &self.directory.display().to_string(), "peers"]).code == Some(0)
        });
        assert!(serves, "the node does not answer: {}", self.log());
        self
    }

    /// Starts a node and does not wait.
    pub fn spawn(directory: &Path, more: &[&str]) -> Self {
        let mut command = starling(["up", "--no-mdns"]);
        if !more.contains(&"--profile") {
            command.args(["--profile", "local"]);
        }
        if !more.contains(&"--listen") {
            command.args(["--listen", "/ip4/127.0.0.1/tcp/0"]);
        }
        command.args(more);
        Self::launch(directory, command)
    }

    /// Starts a node on a directory with a custom command, and does not wait.
    pub fn launch(directory: &Path, mut command: Command) -> Self {
        fs::create_dir_all(directory).expect("a directory can be made");
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(directory.join("log"))
            .expect("a log can be made");
        let process = command
            .arg("--data-dir")
            .arg(directory)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a handle"))
            .stderr(log)
            .spawn()
            .expect("the program was built");
        Self { directory: directory.to_owned(), process }
    }

    /// Runs a command against this node.
    #[track_caller]
    pub fn run(&self, args: &[&str]) -> Ran {
        let log = Some(self.directory.join("log"));
        Ran { log, ..run_with_input(self.command(args), "") }
    }

    /// A command against this node, not yet run.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = starling(["--data-dir"]);
        command.arg(&self.directory).args(args);
        command
    }

    /// Everything the node printed and logged.
    pub fn log(&self) -> String {
        fs::read_to_string(self.directory.join("log")).unwrap_or_default()
    }

    /// The process, to signal and to wait for.
    pub fn process(&mut self) -> &mut Child {
        &mut self.process
    }

    /// Kills the node with SIGKILL, so that it cannot clean up.
    pub fn kill(mut self) {
        self.end();
    }

    fn end(&mut self) {
        // It may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.end();
    }
}
