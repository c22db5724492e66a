//! Virtual hosts on one link: a network namespace for each, joined by a bridge. Needs root and `ip`.
//!
//! The namespaces are deleted on drop. If they cannot be created, the test is skipped with a message, unless
//! `STARLING_TEST_REQUIRE` names `netns`.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::skip::skip;
use super::{Node, run_with_input, starling};

static LINKS: AtomicUsize = AtomicUsize::new(0);

/// Some hosts and the bridge between them.
pub struct Link {
    name: String,
    hosts: usize,
}

impl Link {
    /// Creates the hosts, or records a skip and returns `None`.
    pub fn new(hosts: usize) -> Option<Self> {
        let number = LINKS.fetch_add(1, Ordering::Relaxed);
        let link = Self { name: format!("star{}-{number}", std::process::id()), hosts };
        match link.make() {
            Ok(()) => Some(link),
            Err(reason) => {
                skip("netns", &reason);
                None
            }
        }
    }

    fn make(&self) -> Result<(), String> {
        let hub = self.hub();
        ip(&["netns", "add", &hub])?;
        ip(&["-n", &hub, "link", "add", "bridge", "type", "bridge"])?;
        ip(&["-n", &hub, "link", "set", "bridge", "up"])?;
        for host in 0..self.hosts {
            let namespace = self.namespace(host);
            let port = port(host);
            ip(&["netns", "add", &namespace])?;
            ip(&[
                "-n", &hub, "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &namespace,
            ])?;
            ip(&["-n", &hub, "link", "set", &port, "master", "bridge", "up"])?;
            ip(&["-n", &namespace, "address", "add", &format!("{}/24", address(host)), "dev", "eth0"])?;
            ip(&["-n", &namespace, "link", "set", "lo", "up"])?;
            ip(&["-n", &namespace, "link", "set", "eth0", "up"])?;
            ip(&["-n", &namespace, "route", "add", "default", "dev", "eth0"])?;
        }
        Ok(())
    }

    fn hub(&self) -> String {
        format!("{}-hub", self.name)
    }

    fn namespace(&self, host: usize) -> String {
        format!("{}-{host}", self.name)
    }

    /// Starts a node on a host and waits until it serves.
    pub fn start(&self, host: usize, directory: &Path, more: &[&str]) -> Node {
        let up = starling(["up", "--name", ["a", "b", "c", "d"][host]]);
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace(host)]).arg(up.get_program()).args(up.get_args());
        for (name, value) in up.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        Node::launch(&directory.join(host.to_string()), {
            command.args(more);
            command
        })
        .serving()
    }

    /// Runs an `ip` command on a host.
    pub fn ip(&self, host: usize, command: &str) {
        let namespace = self.namespace(host);
        ip(&Vec::from_iter(["-n", &namespace].into_iter().chain(command.split(' ')))).expect("ip succeeds");
    }

    /// Makes the bridge drop larger packets, without an ICMP error.
    pub fn drop_packets_above(&self, bytes: usize) {
        for host in 0..self.hosts {
            // Otherwise a batch of segments crosses the bridge as one packet, whatever its size.
            self.ip(host, "link set eth0 gso_max_segs 1");
            ip(&["-n", &self.hub(), "link", "set", &port(host), "mtu", &bytes.to_string()])
                .expect("an MTU can be set");
        }
    }

    /// Takes a host's bridge port down, so that its packets are dropped silently.
    pub fn cut(&self, host: usize) {
        ip(&["-n", &self.hub(), "link", "set", &port(host), "down"]).expect("a link can be cut");
    }

    /// Brings a host's bridge port up again.
    pub fn heal(&self, host: usize) {
        ip(&["-n", &self.hub(), "link", "set", &port(host), "up"]).expect("a link can be healed");
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        let hosts = (0..self.hosts).map(|host| self.namespace(host));
        for namespace in hosts.chain([self.hub()]) {
            // The namespace may never have been created.
            let _ = ip(&["netns", "delete", &namespace]);
        }
    }
}

fn port(host: usize) -> String {
    format!("port{host}")
}

/// The IPv4 address of a host.
pub fn address(host: usize) -> String {
    format!("10.47.10.{}", host + 1)
}

fn ip(args: &[&str]) -> Result<(), String> {
    let output = Command::new("ip").args(args).output().map_err(|error| format!("ip: {error}"))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(format!("ip {}: {}", args.join(" "), String::from_utf8_lossy(&output.stderr).trim()))
    }
}

/// Runs a command against a node with this on its standard input.
pub fn run_with_stdin(node: &Node, args: &[&str], input: &str) {
    run_with_input(node.command(args), input).expect(0);
}
