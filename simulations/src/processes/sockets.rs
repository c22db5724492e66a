//! Finds the process behind a loopback connection, using Linux's `/proc` (see proc_net(5)), and `lsof` elsewhere.
//!
//! A node advertises one address to all peers and traffic is encrypted, so a proxy has no other way to identify the
//! dialler.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

/// The node that owns each connection, by its local and remote port.
pub(super) type Owners = BTreeMap<(u16, u16), usize>;

/// The established loopback connections of these nodes, given with their process IDs.
pub(super) fn owners(processes: impl Iterator<Item = (usize, u32)>) -> io::Result<Owners> {
    if !cfg!(target_os = "linux") {
        return ask_lsof(&processes.map(|(node, pid)| (pid, node)).collect());
    }
    let sockets = established()?;
    let nodes: BTreeMap<u64, usize> =
        processes.flat_map(|(node, pid)| inodes_of(pid).map(move |inode| (inode, node))).collect();
    Ok(sockets
        .iter()
        .filter_map(|socket| Some(((socket.local_port, socket.remote_port), *nodes.get(&socket.inode)?)))
        .collect())
}

/// `nodes` has the node of each process ID.
fn ask_lsof(nodes: &BTreeMap<u32, usize>) -> io::Result<Owners> {
    let pids = Vec::from_iter(nodes.keys().map(u32::to_string)).join(",");
    // It exits with 1 if one of the processes has no connection.
    let output = Command::new("lsof").args(["-nPa", "-iTCP", "-Fpn", "-p", &pids]).output()?;
    Ok(read_lsof(&String::from_utf8_lossy(&output.stdout), nodes))
}

/// Reads lines such as `p123`, which begins a process, and `n127.0.0.1:50000->127.0.0.1:4710`.
fn read_lsof(text: &str, nodes: &BTreeMap<u32, usize>) -> Owners {
    let mut node = None;
    let connection = |line: &str| {
        if let Some(pid) = line.strip_prefix('p') {
            node = pid.parse().ok().and_then(|pid| nodes.get(&pid).copied());
        }
        let (local, remote) = line.strip_prefix("n127.0.0.1:")?.split_once("->127.0.0.1:")?;
        Some(((local.parse().ok()?, remote.parse().ok()?), node?))
    };
    text.lines().filter_map(connection).collect()
}

/// One end of an established connection to 127.0.0.1.
struct Socket {
    local_port: u16,
    remote_port: u16,
    inode: u64,
}

/// Every such socket.
fn established() -> io::Result<Vec<Socket>> {
    let loopback = format!("{:08X}:", u32::from_ne_bytes([127, 0, 0, 1]));
    let port = |address: &str| u16::from_str_radix(address.strip_prefix(&loopback)?, 16).ok();
    let parse = |line: &str| match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
        [_, local, remote, "01", _, _, _, _, _, inode, ..] => {
            Some(Socket { local_port: port(local)?, remote_port: port(remote)?, inode: inode.parse().ok()? })
        }
        _ => None,
    };
    Ok(fs::read_to_string("/proc/net/tcp")?.lines().filter_map(parse).collect())
}

/// The inodes of the sockets that a process has open; none if it has exited.
fn inodes_of(pid: u32) -> impl Iterator<Item = u64> {
    let inode = |link: &Path| link.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok();
    let files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    files.filter_map(move |file| inode(&fs::read_link(file.path()).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lsof_names_the_owner_of_each_connection() {
        let text = "p7\nf9\nn127.0.0.1:4710\nf10\nn127.0.0.1:5->127.0.0.1:6\np8\nf3\nn127.0.0.1:6->127.0.0.1:5\np9\nn127.0.0.1:1->127.0.0.1:2\n";
        assert_eq!(read_lsof(text, &[(7, 0), (8, 1)].into()), [((5, 6), 0), ((6, 5), 1)].into());
    }
}
