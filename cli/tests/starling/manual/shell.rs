//! One Bash on a pseudo-terminal, which keeps its variables from one command to the next. `shell.sh` is its other half.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};

use tempfile::TempDir;

use super::TIMEOUT;
use crate::support::json_schema::fits;

/// The shell prints this byte before and after each exit code.
const SEPARATOR: u8 = 0x1e;
/// The data directory as the manual shows it.
const DATA_DIR: &str = "/var/lib/starling";

/// Lines that a command prints only if the machine is slow.
const PROGRESS_NOTES: [&str; 3] = ["waiting for ", "sync: waiting for ", "syncing: "];

pub(super) struct Shell {
    terminal: Child,
    /// Output and exit codes, in turn.
    records: Receiver<Vec<u8>>,
    home: TempDir,
}

impl Shell {
    pub(super) fn start(repository: &Path, page: &Path) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let programs = Path::new(env!("CARGO_BIN_EXE_starling")).parent().expect("a directory");
        let mut terminal = Command::new("script")
            .args(["-qefc", r#"exec bash "$REPOSITORY/cli/tests/starling/manual/shell.sh""#, "/dev/null"])
            .env_clear()
            .env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").expect("a path")))
            .envs([("ROOT", home.path()), ("REPOSITORY", repository), ("PAGE", page)])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("`script` is installed");
        let output = BufReader::new(terminal.stdout.take().expect("piped"));
        let (sender, records) = sync_channel(2);
        std::thread::spawn(move || {
            output.split(SEPARATOR).map_while(Result::ok).try_for_each(|record| sender.send(record))
        });
        let shell = Self { terminal, records, home };
        shell.record("the shell's start");
        shell
    }

    /// Runs commands of the script, which must all succeed.
    pub(super) fn prepare(&mut self, commands: &str) {
        let (code, printed) = self.send("prepare", commands);
        assert_eq!(code, 0, "{commands}\n{printed}");
    }

    /// Runs a command of the page, and returns its exit code and output.
    pub(super) fn run(&mut self, host: &str, command: &str) -> (i32, String) {
        self.send(&format!("show {host}"), &self.localise(host, command))
    }

    /// Starts a command of the page that runs until `interrupt`.
    pub(super) fn start_command(&mut self, host: &str, command: &str) {
        self.send(&format!("follow {host}"), &self.localise(host, command));
    }

    /// Returns what that command has printed so far.
    pub(super) fn peek(&mut self) -> (i32, String) {
        self.send("prepare", r#"cat "$ROOT/followed""#)
    }

    /// Compares each output that the script's `fits` has saved with its schema.
    pub(super) fn assert_outputs_fit(&self) {
        for file in fs::read_dir(self.home.path().join("outputs")).expect("the shell created it").flatten() {
            let output = serde_json::from_slice(&fs::read(file.path()).expect("a file")).expect("JSON");
            fits(file.file_name().to_str().expect("a schema's name"), &output);
        }
    }

    fn send(&mut self, function: &str, commands: &str) -> (i32, String) {
        fs::write(self.home.path().join("commands"), commands).expect("a file");
        writeln!(self.terminal.stdin.as_mut().expect("piped"), "{function}").expect("the shell runs");
        let printed = self.record(commands).replace('\r', "");
        let code = self.record(&format!("{commands}\n{printed}")).parse().expect("an exit code");
        let printed = without_progress(&printed);
        (code, self.aliases().iter().fold(printed, |text: String, (shown, real)| text.replace(real, shown)))
    }

    fn record(&self, context: &str) -> String {
        let record = self.records.recv_timeout(TIMEOUT).unwrap_or_else(|error| panic!("{error}: {context}"));
        String::from_utf8_lossy(&record).into_owned()
    }

    /// Replaces the addresses and paths of the page with those of this run.
    fn localise(&self, host: &str, command: &str) -> String {
        let directory = self.home.path().join(if host.is_empty() {
            "default".to_owned()
        } else {
            format!("hosts/{host}")
        });
        let command = command.replace(DATA_DIR, &directory.display().to_string());
        self.aliases().iter().fold(command, |text, (shown, real)| text.replace(shown, real))
    }

    /// The pairs of `shown_as`, with the longest real text first.
    fn aliases(&self) -> Vec<(String, String)> {
        let file = fs::read_to_string(self.home.path().join("aliases")).expect("the shell created it");
        let pairs = file.lines().filter_map(|line| line.split_once('\t'));
        let mut pairs = Vec::from_iter(pairs.map(|(shown, real)| (shown.to_owned(), real.to_owned())));
        pairs.sort_by_key(|(_, real)| std::cmp::Reverse(real.len()));
        pairs
    }
}

impl Drop for Shell {
    /// Ends the shell and all that it started. The nodes of a lab leave its process group, but keep its environment.
    fn drop(&mut self) {
        let mark = format!("ROOT={}", self.home.path().display());
        let is_own =
            |environment: Vec<u8>| environment.split(|byte| *byte == 0).any(|entry| entry == mark.as_bytes());
        let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        let own = processes.filter(|process| fs::read(process.path().join("environ")).is_ok_and(is_own));
        // Some may have ended already.
        let _ = Command::new("kill").arg("-KILL").args(own.map(|process| process.file_name())).output();
        let _ = self.terminal.kill();
        let _ = self.terminal.wait();
    }
}

/// Drops the progress bars, which a terminal erases, and the notes about progress.
fn without_progress(printed: &str) -> String {
    // In a table, two spaces follow the same words.
    let is_note = |line: &str| {
        PROGRESS_NOTES.iter().filter_map(|note| line.strip_prefix(note)).any(|rest| !rest.starts_with(' '))
    };
    let printed = printed.replace("\u{1b}[2K", "\u{1b}[K");
    printed
        .split_inclusive('\n')
        .filter_map(|line| line.rsplit("\u{1b}[K").next())
        .filter(|line| !is_note(line))
        .collect()
}
