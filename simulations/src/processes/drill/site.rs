//! The machines of a drill: their files, the bootstrap secrets, and the `starling` commands that run on them.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use super::Halt;
use crate::processes::fleet::{Fleet, Outage};
use crate::processes::sandbox::Sandbox;
use crate::processes::{Binaries, ProcessError, SPACE};
use crate::scenario::extensions::Extensions;
use crate::scenario::{Role, Scenario};
use crate::world::cut::{Cut, Hearing};

/// Timeout of one command. None of them waits for longer than a sync.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
const SECRET_FILE: &str = "bootstrap";
const CONFIG_FILE: &str = "starling.toml";

/// A bootstrap secret.
pub(super) struct Secret {
    pub(super) file: String,
    pub(super) invite: String,
}

/// The result of a command.
pub(super) struct Output {
    pub(super) is_success: bool,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

pub(super) struct Site<'a> {
    pub(super) fleet: Fleet<'a>,
    pub(super) admin_key: String,
    /// The file with the fleet's first secret.
    pub(super) first_secret: String,
    /// The secret that hosts are given now.
    pub(super) secret: Secret,
    pub(super) new_binary: &'a Path,
    sandbox: &'a Sandbox,
    files: usize,
}

impl<'a> Site<'a> {
    /// Founds the space with `space init`, and starts every host with its secret.
    pub(super) async fn found(
        sandbox: &'a Sandbox,
        scenario: &Scenario,
        extensions: &Extensions,
        seed: u64,
        binaries: Binaries<'a>,
    ) -> Result<Self, Halt> {
        let binary = binaries.old.unwrap_or(binaries.new);
        let fleet = Fleet::new(sandbox, scenario, extensions, seed, binary).await?;
        let secrets = sandbox.path("secrets").to_string_lossy().into_owned();
        let secret = Secret { file: format!("{secrets}/{SECRET_FILE}"), invite: String::new() };
        let (admin_key, first_secret) = (format!("{secrets}/admin.pem"), secret.file.clone());
        let mut site =
            Self { fleet, admin_key, first_secret, secret, new_binary: binaries.new, sandbox, files: 0 };
        let init = ["space", "init", SPACE, "--out", &secrets, "--output", "json"];
        site.secret.invite = site.run(0, &init).await?.field(0, &init, "invite")?;
        for node in 0..site.fleet.size() {
            site.install(node, &site.secret.file)?;
            site.start(node).await?;
        }
        site.fleet.create_documents(0, scenario).await?;
        site.fleet.wait_until_joined(scenario).await?;
        for (node, _) in
            scenario.nodes().iter().enumerate().filter(|(_, plan)| plan.group.role == Role::Admin)
        {
            site.promote(node).await?;
        }
        site.fleet.use_scenario_links(scenario, extensions, seed);
        Ok(site)
    }

    /// Runs `starling` on a host, and adds it to the operator's log.
    pub(super) async fn attempt(&self, node: usize, arguments: &[&str]) -> Result<Output, Halt> {
        let (binary, line) = (self.fleet.binary(node), arguments.join(" "));
        let mut command = tokio::process::Command::from(self.sandbox.command(binary, node));
        let output = command.args(arguments).stdin(std::process::Stdio::null()).kill_on_drop(true).output();
        let output = tokio::time::timeout(COMMAND_TIMEOUT, output)
            .await
            .map_err(|_| Halt::stuck(node, format!("`starling {line}` did not finish")))?
            .map_err(|error| ProcessError::Spawn { binary: binary.to_owned(), error })?;
        let [stdout, stderr] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let shown = if arguments.contains(&"--help") { "" } else { &stdout };
        self.sandbox.log_operator(&format!("{}$ starling {line}\n{shown}{stderr}", self.fleet.name(node)))?;
        Ok(Output { is_success: output.status.success(), stdout, stderr })
    }

    /// Runs a command that must succeed.
    pub(super) async fn run(&self, node: usize, arguments: &[&str]) -> Result<Output, Halt> {
        self.attempt(node, arguments).await?.succeeded(node, arguments)
    }

    /// Returns true if the host's release has this command, and its help mentions `word`.
    pub(super) async fn offers(&self, node: usize, command: &[&str], word: &str) -> Result<bool, Halt> {
        let help = self.attempt(node, &[command, &["--help"]].concat()).await?;
        Ok(help.is_success && help.stdout.contains(word))
    }

    /// The key of a running host.
    pub(super) async fn key(&self, node: usize) -> Result<String, ProcessError> {
        Ok(self.fleet.client(node).status().await?.key)
    }

    /// The codes of a host's warnings; none if it does not answer.
    pub(super) async fn warnings(&self, node: usize) -> Vec<String> {
        let warnings = self.fleet.client(node).status().await.map(|status| status.warnings);
        warnings.unwrap_or_default().into_iter().map(|warning| warning.code).collect()
    }

    /// Makes a running host an admin.
    pub(super) async fn promote(&self, node: usize) -> Result<(), Halt> {
        let key = self.key(node).await?;
        self.run(node, &["grant", &key, "--role", "admin", "--admin-key", &self.admin_key]).await.map(drop)
    }

    /// Gives a host a secret and the configuration that names it.
    pub(super) fn install(&self, node: usize, secret: &str) -> io::Result<()> {
        let directory = self.sandbox.directory(node);
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        fs::copy(secret, directory.join(SECRET_FILE))?;
        self.configure(node)
    }

    /// Points a host's configuration at the secret in its own directory.
    pub(super) fn configure(&self, node: usize) -> io::Result<()> {
        let directory = self.sandbox.directory(node);
        let secret = toml::Value::from(directory.join(SECRET_FILE).to_string_lossy().into_owned());
        fs::write(directory.join(CONFIG_FILE), format!("bootstrap = {secret}\n"))
    }

    /// Installs the current secret and the configuration, unless a restore has brought both back.
    pub(super) fn complete(&self, node: usize) -> io::Result<()> {
        let directory = self.sandbox.directory(node);
        if [SECRET_FILE, CONFIG_FILE].iter().all(|file| directory.join(file).exists()) {
            return Ok(());
        }
        self.install(node, &self.secret.file)
    }

    pub(super) async fn start(&mut self, node: usize) -> Result<(), Halt> {
        let started = self.fleet.launch(node).await;
        started.map_err(|error| self.as_violation(node, error))
    }

    pub(super) async fn stop(&mut self, node: usize, outage: Outage) -> Result<(), Halt> {
        let stopped = self.fleet.stop(node, outage).await;
        stopped.map_err(|error| self.as_violation(node, error))
    }

    /// A node that does not start or stop is at fault, not the run.
    fn as_violation(&self, node: usize, error: ProcessError) -> Halt {
        match error {
            ProcessError::Setup(words) => Halt::stuck(self.fleet.network().place(node), words),
            error => error.into(),
        }
    }

    /// Cuts hosts off, until the returned handle is passed to [`Site::reconnect`].
    pub(super) fn disconnect(&self, nodes: Vec<usize>) -> u64 {
        self.fleet.network().change(|reach| reach.cut(Cut::new(usize::MAX, Hearing::Alone, &[nodes])))
    }

    pub(super) fn reconnect(&self, handle: u64) {
        self.fleet.network().change(|reach| reach.heal(handle));
    }

    pub(super) fn unused_path(&mut self, name: &str) -> PathBuf {
        self.files += 1;
        self.sandbox.path(&format!("{name}-{}", self.files))
    }

    pub(super) fn directory(&self, node: usize) -> PathBuf {
        self.sandbox.directory(node)
    }

    /// Moves a stopped host's directory aside, and returns where it is now.
    pub(super) fn move_aside(&mut self, node: usize) -> io::Result<PathBuf> {
        let aside = self.unused_path("aside");
        fs::rename(self.directory(node), &aside)?;
        Ok(aside)
    }

    /// The file with the secret that a host holds.
    pub(super) fn held_secret(&self, node: usize) -> String {
        self.directory(node).join(SECRET_FILE).to_string_lossy().into_owned()
    }
}

impl Output {
    /// Returns a string from the JSON output of the command with these `arguments`.
    pub(super) fn field(&self, node: usize, arguments: &[&str], name: &str) -> Result<String, Halt> {
        let json: Value = serde_json::from_str(&self.stdout).unwrap_or_default();
        let missing = || Halt::stuck(node, format!("`starling {}` printed no {name:?}", arguments.join(" ")));
        json[name].as_str().map(str::to_owned).ok_or_else(missing)
    }

    /// Returns true if the command refused to act on a store that may be stale.
    pub(super) fn is_refused_as_stale(&self) -> bool {
        !self.is_success && self.stderr.contains("--allow-stale")
    }

    /// Returns true if the node does not know yet that every member has been upgraded.
    pub(super) fn awaits_heartbeat(&self) -> bool {
        !self.is_success && self.stderr.contains("were never heard from")
    }

    pub(super) fn succeeded(self, node: usize, arguments: &[&str]) -> Result<Self, Halt> {
        if self.is_success {
            return Ok(self);
        }
        let error: Vec<&str> = self.stderr.lines().map(str::trim).collect();
        Err(Halt::stuck(node, format!("`starling {}` failed: {}", arguments.join(" "), error.join("; "))))
    }
}

/// Copies a stopped node's directory, without its socket.
pub(super) fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (kind, target) = (entry.file_type()?, to.join(entry.file_name()));
        if kind.is_dir() {
            copy_directory(&entry.path(), &target)?;
        } else if kind.is_file() {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
