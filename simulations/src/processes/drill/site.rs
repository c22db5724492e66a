//! The test environment of a drill: sets up the hosts, manages their files and runs `starling` commands on them.
//!
//! All of it is also recorded in the script that reproduces the drill. `Site` is the whole environment, whereas the
//! option `sites` gives hosts behind NAT their own spaces.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::rc::Rc;
use std::time::Duration;

use serde_json::Value;
use starling_api::ExitCode as Exit;
use starling_api::command::quote;
use starling_api::status::Warning;
use tokio::process::{Child, Command};

use super::Halt;
use super::script::Script;
use super::secrets::{SHARED, Secret, Secrets, Slot};
use crate::processes::fleet::{Fleet, Outage};
use crate::processes::sandbox::Sandbox;
use crate::processes::{Binaries, ProcessError};
use crate::scenario::{Role, Scenario};
use crate::world::founding::{DOCUMENT_FIRST, document_name};
use crate::world::partition::{Cut, Reachability};

/// Timeout of one command. None of them waits for longer than a sync in each space.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);
/// A host's secret, or with sites the directory of its secrets.
const SECRET_FILE: &str = "bootstrap";
const CONFIG_FILE: &str = "starling.toml";

/// The result of a command.
pub(super) struct Output {
    pub(super) code: Option<i32>,
    pub(super) stdout: String,
    pub(super) stderr: String,
    node: usize,
    line: String,
}

pub(super) struct Site<'a> {
    pub(super) fleet: Fleet<'a>,
    pub(super) secrets: Secrets,
    pub(super) script: Rc<RefCell<Script>>,
    sandbox: &'a Sandbox,
    names: Vec<String>,
    files: usize,
}

impl<'a> Site<'a> {
    /// Founds the spaces with `space init`, and starts every host with its secrets.
    pub(super) async fn found(
        sandbox: &'a Sandbox,
        scenario: &Scenario,
        seed: u64,
        binaries: Binaries<'a>,
    ) -> Result<Self, Halt> {
        let fleet = Fleet::new(sandbox, scenario, seed, binaries).await?;
        let names = Vec::from_iter((0..fleet.size()).map(|node| fleet.name(node).to_owned()));
        let sites = (0..fleet.size()).filter(|node| scenario.sites && !fleet.hubs().contains(node)).collect();
        let secrets = Secrets::new(&names, sites, text(&sandbox.path("space-0/admin.pem")));
        let script = Rc::new(RefCell::new(Script::new(&sandbox.path(""))));
        let mut site = Self { fleet, secrets, script, sandbox, names, files: 0 };
        (0..site.fleet.size()).for_each(|node| site.introduce(node));
        site.issue_first_secrets().await?;
        for node in 0..site.fleet.size() {
            site.install(node, &site.secrets.first)?;
            site.start(node).await?;
        }
        for name in (0..scenario.workload.documents).map(document_name) {
            site.run_in(0, SHARED, &["put", name.as_str(), DOCUMENT_FIRST]).await?;
        }
        site.fleet.wait_until_joined(scenario).await?;
        for (node, _) in
            scenario.nodes().iter().enumerate().filter(|(_, plan)| plan.group.role == Role::Admin)
        {
            site.promote(node).await?;
        }
        site.fleet.use_scenario_links(scenario, seed);
        Ok(site)
    }

    async fn issue_first_secrets(&mut self) -> Result<(), Halt> {
        let key = self.secrets.admin_key.clone();
        for space in 0..self.secrets.spaces.len() {
            let out = text(&self.sandbox.path(&format!("space-{space}")));
            let mut init =
                vec!["space", "init", &self.secrets.spaces[space].name, "--out", &out, "--output", "json"];
            init.extend(["--admin-key", &key].into_iter().filter(|_| space != SHARED));
            let invite = self.capture(&self.run(0, &init).await?, "invite")?;
            self.secrets.first.insert((space, None), Secret { file: format!("{out}/{SECRET_FILE}"), invite });
        }
        let slots = (0..self.fleet.size()).flat_map(|node| self.secrets.slots(node));
        for slot in Vec::from_iter(slots.filter(|(_, site)| site.is_some())) {
            let from = self.secrets.first[&(slot.0, None)].file.clone();
            let file = self.unused_path("secret");
            let issue = [
                "space",
                "bootstrap",
                "--from",
                &from,
                "--admin-key",
                &key,
                "--out",
                &file,
                "--output",
                "json",
            ];
            let invite = self.capture(&self.run(0, &issue).await?, "invite")?;
            self.secrets.first.insert(slot, Secret { file, invite });
        }
        self.secrets.current = self.secrets.first.clone();
        Ok(())
    }

    fn introduce(&self, node: usize) {
        let numbers =
            [node].into_iter().chain(self.fleet.hubs().iter().copied()).map(|node| node.to_string());
        let numbers = Vec::from_iter(numbers);
        self.log(&Vec::from_iter(
            ["host", self.fleet.name(node)].into_iter().chain(numbers.iter().map(String::as_str)),
        ));
        if self.fleet.is_old(node) {
            self.log(&["old", self.fleet.name(node)]);
        }
    }

    /// Adds a stopped process at another's place in the network.
    pub(super) fn add_beside(&mut self, other: usize, suffix: &str) -> usize {
        let node = self.fleet.add_beside(other, suffix);
        self.names.push(self.fleet.name(node).to_owned());
        self.introduce(node);
        node
    }

    /// Adds a line to the script, after any change of the partitions.
    pub(super) fn log(&self, words: &[&str]) {
        let mut script = self.script.borrow_mut();
        script.cut(self.fleet.network().parted(self.names.len()), &self.names);
        script.add(words);
    }

    /// Adds a comment to `operator.log`.
    pub(super) fn remark(&self, words: &str) -> io::Result<()> {
        self.sandbox.log_operator(&format!("# {words}\n"))
    }

    /// Runs `starling` on a host.
    pub(super) async fn attempt(&self, node: usize, arguments: &[&str]) -> Result<Output, Halt> {
        self.log(&[&["on", self.fleet.name(node)], arguments].concat());
        self.execute(node, self.command(node), arguments).await
    }

    pub(super) async fn attempt_in(
        &self,
        node: usize,
        space: usize,
        arguments: &[&str],
    ) -> Result<Output, Halt> {
        self.attempt(node, &[arguments, &["--space", &self.secrets.spaces[space].name]].concat()).await
    }

    /// Runs a command that must succeed.
    pub(super) async fn run(&self, node: usize, arguments: &[&str]) -> Result<Output, Halt> {
        self.attempt(node, arguments).await?.succeeded()
    }

    pub(super) async fn run_in(&self, node: usize, space: usize, arguments: &[&str]) -> Result<Output, Halt> {
        self.attempt_in(node, space, arguments).await?.succeeded()
    }

    /// Runs `starling edit` with an editor that saves the contents of `file`.
    pub(super) async fn edit(&self, node: usize, file: &str, arguments: &[&str]) -> Result<Output, Halt> {
        self.log(&[&["edit", self.fleet.name(node), file], arguments].concat());
        let mut command = self.command(node);
        command.env("VISUAL", format!("cp {}", quote(file)));
        self.execute(node, command, &[&["edit"], arguments].concat()).await
    }

    /// Runs the `words` of a warning's command, with further flags.
    pub(super) async fn paste(
        &self,
        node: usize,
        code: &str,
        words: &[&str],
        flags: &[&str],
    ) -> Result<Output, Halt> {
        self.log(&[&["paste", self.fleet.name(node), code], flags].concat());
        self.execute(node, self.command(node), &[words, flags].concat()).await
    }

    /// Starts a command that runs until it is dropped.
    pub(super) fn spawn(&self, node: usize, arguments: &[&str]) -> Result<Child, Halt> {
        self.log(&[&["spawn", self.fleet.name(node)], arguments].concat());
        self.sandbox.log_operator(&format!(
            "{}$ starling {} &\n",
            self.fleet.name(node),
            arguments.join(" ")
        ))?;
        let log = self.sandbox.open_log(arguments[0])?;
        Ok(self.command(node).args(arguments).stdout(Stdio::null()).stderr(log).spawn()?)
    }

    /// The standard error of the background commands with this name.
    pub(super) fn background_log(&self, command: &str) -> String {
        self.sandbox.read_log(command)
    }

    fn command(&self, node: usize) -> Command {
        let mut command = Command::from(self.sandbox.command(self.fleet.binary(node), node));
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    async fn execute(&self, node: usize, mut command: Command, arguments: &[&str]) -> Result<Output, Halt> {
        let line = arguments.join(" ");
        let output = tokio::time::timeout(COMMAND_TIMEOUT, command.args(arguments).output())
            .await
            .map_err(|_| Halt::stuck(node, format!("`starling {line}` did not finish")))?
            .map_err(|error| ProcessError::Spawn { binary: self.fleet.binary(node).to_owned(), error })?;
        let [stdout, stderr] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        self.sandbox
            .log_operator(&format!("{}$ starling {line}\n{stdout}{stderr}", self.fleet.name(node)))?;
        self.script.borrow_mut().resume();
        Ok(Output {
            code: output.status.code(),
            stdout,
            stderr,
            node: self.fleet.network().place(node),
            line,
        })
    }

    /// Returns a string, or a list joined by commas, from the first line of the last command's JSON output. `path` has
    /// the syntax of jq, without the first dot.
    pub(super) fn capture(&self, output: &Output, path: &str) -> Result<String, Halt> {
        let json: Value =
            serde_json::from_str(output.stdout.lines().next().unwrap_or_default()).unwrap_or_default();
        let value = match json.pointer(&format!("/{}", path.replace(['.', '['], "/").replace(']', ""))) {
            Some(Value::String(value)) => value.clone(),
            Some(Value::Array(parts)) => Vec::from_iter(parts.iter().filter_map(Value::as_str)).join(","),
            _ => {
                return Err(Halt::stuck(
                    output.node,
                    format!("`starling {}` printed no {path:?}", output.line),
                ));
            }
        };
        self.script.borrow_mut().capture(&value, &format!("field {}", quote(&format!(".{path}"))));
        Ok(value)
    }

    /// Returns a time that is later than every change so far, and earlier than the next.
    pub(super) async fn mark_time(&self) -> Result<String, Halt> {
        const COMMAND: &str = "date -u +%Y-%m-%dT%H:%M:%SZ && sleep 1";
        let output = Command::new("sh").args(["-c", COMMAND]).output().await?;
        let time = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        self.script.borrow_mut().capture(&time, COMMAND);
        Ok(time)
    }

    /// The key of a running host.
    pub(super) async fn key(&self, node: usize) -> Result<String, ProcessError> {
        let key = self.fleet.client(node).status().await?.key;
        self.script.borrow_mut().capture(&key, &format!("key {}", quote(self.fleet.name(node))));
        Ok(key)
    }

    /// A host's warnings; none if it does not answer.
    pub(super) async fn full_warnings(&self, node: usize) -> Vec<Warning> {
        self.fleet.client(node).status().await.map(|status| status.warnings).unwrap_or_default()
    }

    /// The codes of a host's warnings.
    pub(super) async fn warnings(&self, node: usize) -> Vec<String> {
        self.full_warnings(node).await.into_iter().map(|warning| warning.code).collect()
    }

    /// Returns true if a host passes `/readyz`, or fails it only because it has just started.
    pub(super) async fn is_ready(&self, node: usize) -> bool {
        let answer = self.fleet.client(node).ready().await;
        answer.err().is_none_or(|error| error.problem().is_some_and(starling_api::Problem::is_catching_up))
    }

    /// Makes a running host an admin of the shared space.
    pub(super) async fn promote(&self, node: usize) -> Result<(), Halt> {
        let key = self.key(node).await?;
        let grant = ["grant", &key, "--role", "admin", "--admin-key", &self.secrets.admin_key];
        self.run_in(node, SHARED, &grant).await.map(drop)
    }

    /// Gives a host those of `secrets` that are meant for it, and the configuration that names them.
    pub(super) fn install(&self, node: usize, secrets: &BTreeMap<Slot, Secret>) -> io::Result<()> {
        for slot in self.secrets.slots(self.fleet.network().place(node)) {
            let mut target = self.held_secrets(node);
            if self.secrets.has_sites() {
                target.push(&self.secrets.spaces[slot.0].name);
            }
            secrets.get(&slot).map_or(Ok(()), |secret| self.copy(Path::new(&secret.file), &target))?;
        }
        self.configure(node)
    }

    /// Points a host's configuration at the secrets in its own directory.
    pub(super) fn configure(&self, node: usize) -> io::Result<()> {
        let secret = toml::Value::from(text(&self.held_secrets(node)));
        self.write(&text(&self.directory(node).join(CONFIG_FILE)), &format!("bootstrap = {secret}"))
    }

    /// Installs the secrets and the configuration, unless a restore has brought both back.
    pub(super) fn complete(&self, node: usize) -> io::Result<()> {
        if [SECRET_FILE, CONFIG_FILE].iter().all(|file| self.directory(node).join(file).exists()) {
            return Ok(());
        }
        let latest = self.secrets.first.clone().into_iter().chain(self.secrets.current.clone()).collect();
        self.install(node, &latest)
    }

    pub(super) fn write(&self, file: &str, line: &str) -> io::Result<()> {
        self.log(&["write", file, line]);
        create_parent(Path::new(file))?;
        fs::write(file, format!("{line}\n"))
    }

    /// Copies a file, or a stopped node's directory without its socket.
    pub(super) fn copy(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.log(&["copy", &text(from), &text(to)]);
        copy(from, to)
    }

    pub(super) async fn start(&mut self, node: usize) -> Result<(), Halt> {
        self.log(&["start", &self.names[node]]);
        let started = self.fleet.launch(node).await;
        self.script.borrow_mut().resume();
        started.map_err(|error| self.as_violation(node, error))
    }

    pub(super) async fn stop(&mut self, node: usize, outage: Outage) -> Result<(), Halt> {
        if self.fleet.is_running(node) {
            self.log(&["stop", &self.names[node], if outage == Outage::Stop { "TERM" } else { "KILL" }]);
        }
        let stopped = self.fleet.stop(node, outage).await;
        stopped.map_err(|error| self.as_violation(node, error))
    }

    pub(super) async fn restart(&mut self, node: usize) -> Result<(), Halt> {
        self.stop(node, Outage::Stop).await?;
        self.start(node).await
    }

    /// Sends SIGHUP.
    pub(super) fn reload(&self, node: usize) {
        self.log(&["reload", &self.names[node]]);
        self.fleet.reload(node);
    }

    /// Makes a host's next start use the release under test.
    pub(super) fn upgrade(&mut self, node: usize) {
        if self.fleet.is_old(node) {
            self.log(&["upgrade", &self.names[node]]);
            self.fleet.upgrade(node);
        }
    }

    /// A node that does not start or stop is at fault, not the run.
    fn as_violation(&self, node: usize, error: ProcessError) -> Halt {
        match error {
            ProcessError::Setup(words) => Halt::stuck(self.fleet.network().place(node), words),
            error => error.into(),
        }
    }

    /// Starts a partition, which lasts until the returned handle is passed to [`Site::reconnect`].
    pub(super) fn disconnect(&self, hearing: Reachability, sides: &[Vec<usize>]) -> u64 {
        self.fleet.network().change(|reach| reach.cut(Cut::new(usize::MAX, hearing, sides)))
    }

    pub(super) fn reconnect(&self, handle: u64) {
        // The script must show the partition, and heal it before the wait that follows.
        self.log(&[":"]);
        self.fleet.network().change(|reach| reach.heal(handle));
        self.log(&[":"]);
    }

    /// Runs a command again with `--allow-stale` if its output asks for that.
    pub(super) async fn repeat_if_stale(
        &self,
        (node, space): (usize, usize),
        command: &[&str],
        output: Output,
    ) -> Result<Output, Halt> {
        if output.is_refused_as_stale() {
            return self.attempt_in(node, space, &[command, &["--allow-stale"]].concat()).await;
        }
        Ok(output)
    }

    /// The `--prefix` with which a host selects the names that start with `text`.
    pub(super) fn prefix(&self, node: usize, text: &str) -> String {
        // Only for 0.8.0: it takes `*` literally.
        if self.fleet.is_old(node) { text.to_owned() } else { format!("{text}*") }
    }

    pub(super) fn unused_path(&mut self, name: &str) -> String {
        self.files += 1;
        text(&self.sandbox.path(&format!("{name}-{}", self.files)))
    }

    pub(super) fn directory(&self, node: usize) -> PathBuf {
        self.sandbox.directory(node)
    }

    /// Moves a stopped host's directory aside, and returns where it is now.
    pub(super) fn move_aside(&mut self, node: usize) -> io::Result<PathBuf> {
        let aside = self.unused_path("aside");
        self.log(&["mv", &text(&self.directory(node)), &aside]);
        fs::rename(self.directory(node), &aside)?;
        Ok(aside.into())
    }

    /// The file or directory with the secrets that a host holds.
    pub(super) fn held_secrets(&self, node: usize) -> PathBuf {
        self.directory(node).join(SECRET_FILE)
    }
}

impl Output {
    pub(super) fn is_success(&self) -> bool {
        self.code == Some(0)
    }

    /// Returns true if the command refused to act on a store that may be stale.
    pub(super) fn is_refused_as_stale(&self) -> bool {
        !self.is_success() && self.stderr.contains("--allow-stale")
    }

    /// Returns true if the node does not know yet that every member has been upgraded.
    pub(super) fn awaits_level(&self) -> bool {
        !self.is_success() && self.stderr.contains("the space's level")
    }

    /// Returns true for an erasure that is requested, and finishes later.
    pub(super) fn is_pending_erasure(&self) -> bool {
        self.verb() == "erase" && self.code == Some(Exit::Unconfirmed as i32)
    }

    /// The command's first word, or two for a subcommand.
    pub(super) fn verb(&self) -> String {
        let length =
            if self.line.starts_with("space ") || self.line.starts_with("invite close") { 2 } else { 1 };
        Vec::from_iter(self.line.split(' ').take(length)).join(" ")
    }

    pub(super) fn failure(&self) -> String {
        let error: Vec<&str> = self.stderr.lines().map(str::trim).collect();
        format!("`starling {}` failed: {}", self.line, error.join("; "))
    }

    /// Ends the drill unless the command succeeded, or failed in one of these ways.
    pub(super) fn succeeded_or(self, allowed: &[Exit]) -> Result<Self, Halt> {
        if allowed.iter().any(|exit| self.code == Some(*exit as i32)) { Ok(self) } else { self.succeeded() }
    }

    pub(super) fn succeeded(self) -> Result<Self, Halt> {
        if self.is_success() { Ok(self) } else { Err(Halt::stuck(self.node, self.failure())) }
    }
}

pub(super) fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

fn create_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |parent| DirBuilder::new().recursive(true).mode(0o700).create(parent))
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_file() {
        create_parent(to)?;
        fs::copy(from, to)?;
    } else if from.is_dir() {
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy(&from.join(&name), &to.join(name))?;
        }
    }
    Ok(())
}
