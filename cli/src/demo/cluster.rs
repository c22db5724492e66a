//! The demo's nodes: processes of this program, each with its own directory and identity.
//!
//! The processes and directories are removed when the demo ends. A node exits when its standard input closes, so it
//! stops even if the demo is killed.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use starling_api::address::SOCKET_FILE;
use starling_api::{Client, NodeAddress};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::claim::Refuted;
use crate::terminal::output::note;

/// The nodes' names. The first three form one side of the partition.
pub(super) const NAMES: [&str; 5] = ["oslo", "lima", "cairo", "delhi", "perth"];

/// Shutdown timeout, after which a node is killed.
const STOP_TIME_MAX: Duration = Duration::from_secs(5);

/// Polling interval while a node starts.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Bytes of each log's tail that are shown when a claim fails.
const LOG_END_BYTES: u64 = 1_500;

/// All nodes of the demo.
pub(super) struct Cluster {
    root: TempDir,
    /// The nodes, in the order of [`NAMES`].
    pub(super) nodes: Vec<DemoNode>,
}

/// One node.
pub(super) struct DemoNode {
    /// The node's name.
    pub(super) name: &'static str,
    /// The API client.
    pub(super) client: Client,
    /// The public key, set once the node is ready.
    pub(super) key: String,
    directory: PathBuf,
    process: Option<Child>,
}

impl Cluster {
    /// Prepares five nodes without starting them.
    pub(super) fn new() -> io::Result<Self> {
        let root = tempfile::Builder::new().prefix("starling-demo-").tempdir()?;
        let nodes = NAMES.iter().map(|name| DemoNode::new(root.path(), name)).collect();
        Ok(Self { root, nodes })
    }

    /// Stops every node and removes the directory. With `keep`, returns its path instead.
    pub(super) async fn end(mut self, keep: bool) -> io::Result<Option<PathBuf>> {
        for node in &mut self.nodes {
            node.ask_to_stop();
        }
        for node in &mut self.nodes {
            node.stopped().await;
        }
        if keep {
            return Ok(Some(self.root.keep()));
        }
        self.root.close().map(|()| None)
    }

    /// Prints the end of every node's log to stderr.
    pub(super) fn show_log_ends(&self) {
        for node in &self.nodes {
            let end = log_end(&node.log_path()).unwrap_or_default();
            note(&format!("--- end of the log of {}", node.name));
            end.lines().for_each(note);
        }
    }
}

impl DemoNode {
    fn new(root: &Path, name: &'static str) -> Self {
        let directory = root.join(name);
        let client = Client::new(NodeAddress::Unix(directory.join(SOCKET_FILE)));
        Self { name, client, key: String::new(), directory, process: None }
    }

    /// Starts the process without waiting for it to be ready.
    pub(super) fn start(&mut self) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        let log = File::options().create(true).append(true).open(self.log_path())?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .arg("up")
            .arg("--data-dir")
            .arg(&self.directory)
            .args([
                "--name",
                self.name,
                "--listen",
                "/ip4/127.0.0.1/tcp/0",
                "--no-mdns",
                "--profile",
                "local",
            ])
            .arg("--exit-with-parent")
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            // Ctrl-C in the demo's terminal is for the demo, which then stops its nodes.
            .process_group(0)
            .kill_on_drop(true);
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"STARLING_") {
                command.env_remove(name);
            }
        }
        self.process = Some(command.spawn()?);
        Ok(())
    }

    /// Waits until the node is ready, and reads its key.
    pub(super) async fn ready(&mut self) -> Result<(), Refuted> {
        loop {
            let process = self
                .process
                .as_mut()
                .ok_or_else(|| Refuted::because(format!("{} is not running", self.name)))?;
            if let Some(status) = process.try_wait()? {
                let end = log_end(&self.log_path()).unwrap_or_default();
                return Err(Refuted::because(format!("{} exited with {status}: {}", self.name, end.trim())));
            }
            if let Ok(status) = self.client.status().await {
                self.key = status.key;
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Takes the process so that the caller can kill it. The node then counts as not running.
    pub(super) fn take_process(&mut self) -> Result<Child, Refuted> {
        self.process.take().ok_or_else(|| Refuted::because(format!("{} is not running", self.name)))
    }

    /// True while the process was started and not killed.
    pub(super) fn runs(&self) -> bool {
        self.process.is_some()
    }

    fn ask_to_stop(&mut self) {
        if let Some(process) = &mut self.process {
            drop(process.stdin.take());
        }
    }

    async fn stopped(&mut self) {
        let Some(mut process) = self.process.take() else {
            return;
        };
        if tokio::time::timeout(STOP_TIME_MAX, process.wait()).await.is_err() {
            note(&format!("{} did not stop within {} s and was killed", self.name, STOP_TIME_MAX.as_secs()));
            // The process may have exited already.
            let _ = process.kill().await;
        }
    }

    fn log_path(&self) -> PathBuf {
        self.directory.join("log")
    }
}

fn log_end(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_END_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(LOG_END_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
