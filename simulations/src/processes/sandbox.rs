//! The sandbox for the nodes of a run on real processes: a temporary directory and a process group.
//!
//! Both disappear with this process, even after SIGKILL.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use super::ProcessError;

/// Leads the nodes' process group and cleans up when its standard input closes. SIGALRM kills every node but lets the
/// shell survive, which SIGKILL would not. A dying node can still create a file, hence the second attempt.
const WATCHDOG: &str = r#"trap '' HUP INT TERM ALRM; read -r _; kill -s ALRM 0; kill -s CONT 0
rm -rf -- "$1" || { sleep 1; rm -rf -- "$1"; }"#;

/// The directory and process group in which nodes run.
pub(super) struct Sandbox {
    root: TempDir,
    logs: PathBuf,
    watchdog: Child,
}

impl Sandbox {
    /// Creates a sandbox. The nodes' logs are temporary too, unless `logs` names a directory.
    pub(super) fn new(logs: Option<&Path>) -> io::Result<Self> {
        let root = tempfile::Builder::new().prefix("starling-sim-").tempdir()?;
        let logs = logs.unwrap_or(root.path()).to_owned();
        fs::create_dir_all(&logs)
            .map_err(|error| io::Error::other(format!("{}: {error}", logs.display())))?;
        let watchdog = Command::new("/bin/sh")
            .args(["-c", WATCHDOG, "watchdog"])
            .arg(root.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()?;
        Ok(Self { root, logs, watchdog })
    }

    /// A node's data directory. It is numbered, because the path of its socket must be short.
    pub(super) fn directory(&self, node: usize) -> PathBuf {
        self.path(&node.to_string())
    }

    /// The path of a temporary file.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    /// A command on a node's data directory, isolated from the caller's `STARLING_*` settings.
    pub(super) fn command(&self, binary: &Path, node: usize) -> Command {
        let environment =
            std::env::vars_os().filter(|(key, _)| !key.as_encoded_bytes().starts_with(b"STARLING_"));
        let mut command = Command::new(binary);
        command.arg("--data-dir").arg(self.directory(node)).env_clear().envs(environment);
        command.process_group(self.watchdog.id().cast_signed());
        command
    }

    /// Starts a node on loopback.
    pub(super) fn spawn(
        &self,
        binary: &Path,
        node: usize,
        name: &str,
        arguments: &[String],
    ) -> Result<Child, ProcessError> {
        let log = self.open_log(name)?;
        self.command(binary, node)
            .args(["up", "--no-mdns", "--exit-with-parent", "--listen=/ip4/127.0.0.1/tcp/0"])
            .arg(format!("--name={name}"))
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .map_err(|error| ProcessError::Spawn { binary: binary.to_owned(), error })
    }

    /// Appends to the log of the operator's commands. No node has that name, because theirs end in a number.
    pub(super) fn log_operator(&self, text: &str) -> io::Result<()> {
        self.open_log("operator")?.write_all(text.as_bytes())
    }

    pub(super) fn open_log(&self, name: &str) -> io::Result<File> {
        File::options().create(true).append(true).open(self.log(name))
    }

    /// A whole log, which is empty if nothing was logged.
    pub(super) fn read_log(&self, name: &str) -> String {
        fs::read_to_string(self.log(name)).unwrap_or_default()
    }

    /// The last lines of a node's log.
    pub(super) fn log_tail(&self, name: &str) -> String {
        let log = self.read_log(name);
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(3)..].join("; ")
    }

    fn log(&self, name: &str) -> PathBuf {
        self.logs.join(format!("{}.log", name.replace('/', "-")))
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // Waiting closes its input. If the watchdog is already gone, `root` still removes the directory.
        let _ = self.watchdog.wait();
    }
}
