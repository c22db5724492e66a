//! `starling doctor`: diagnoses a node, its host and its peers.

mod check;
mod files;
mod online;
mod reach;
mod remote;
mod terminal;

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use clap::Args;
use serde::Serialize;
use starling_api::address::SOCKET_FILE;
use starling_api::member::{Member, MemberList};
use starling_api::peer::PeerList;
use starling_api::space::Space;
use starling_api::status::{Network, Status};
use starling_api::{Client, ClientError, ExitCode as Exit, NodeAddress};

use crate::fleet::targets::Target;
use crate::fleet::{health, targets};
use crate::remote::connect::{SOCKET_ACCESS_HINT, Session};
use crate::stopped::data_directory;
use crate::stopped::node::{LOCKED, is_locked_by_node};
use crate::terminal::args::{Global, duration};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::output::Output;
use check::{Check, State};
use files::Directory;
use reach::Prober;

/// Maximum addresses probed. In a large fleet the rest are skipped.
const TARGETS_MAX: usize = 32;

/// Timeout for each request to the node, unless `--timeout` is longer. A healthy node responds in milliseconds, or in a
/// second or two on an overloaded host.
const NODE_TIME_MAX: Duration = Duration::from_secs(5);

/// Diagnose problems with this node, its host and its peers.
///
/// Checks the identity, data directory, store, clock, ports and connections, and suggests a next step for
/// each problem. Also works on a stopped node. Exits with 8 if a check fails; warnings alone exit with 0.
///
/// With `--node http(s)://...` it uses only what that node reports, and skips the checks that need its host.
#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// Extra addresses to probe: a multiaddr, HOST or HOST:PORT. Configured `join` addresses and disconnected
    /// members are always probed.
    address: Vec<String>,
    /// Timeout for each address. The local node gets at least 5s.
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = duration)]
    timeout: Duration,
    /// Show every check on a terminal, not only the problems. Piped and JSON output always have them all.
    #[arg(short, long)]
    verbose: bool,
}

/// The results of all checks, also used as JSON output.
#[derive(Serialize)]
struct Report {
    /// True if the node responded, so that the checks include its status.
    running: bool,
    checks: Vec<Check>,
    failed: usize,
    warnings: usize,
    /// The node's name, if it responded.
    #[serde(skip)]
    name: Option<String>,
}

/// What a running node reports through its API.
struct RunningNode<'a> {
    status: &'a Status,
    network: Network,
    spaces: Vec<(&'a Space, MemberList)>,
    peers: PeerList,
    /// Whether it uses mDNS, if it reports that.
    mdns: Option<bool>,
}

impl RunningNode<'_> {
    /// The severity of an unreachable address, which is lower while a peer is connected.
    fn unreachable(&self) -> State {
        if self.status.peers == 0 { State::Failed } else { State::Warning }
    }
}

pub(crate) async fn run(global: &Global, args: DoctorArgs, out: &mut Output) -> Outcome {
    let prober = Prober::new(args.timeout);
    let asked = targets(&args.address)?;
    let report = match Session::open(global) {
        Ok(session) => running(session, asked, &prober, args.timeout.max(NODE_TIME_MAX)).await?,
        Err(failure) if global.node.is_some() => return Err(failure),
        Err(failure) => stopped(global, failure, asked, &prober).await?,
    };
    print(&report, &args, out)?;
    if report.failed == 0 {
        return Ok(Exit::Done);
    }
    out.flush()?;
    Err(Failure::new(
        Exit::CheckFailed,
        "check-failed",
        format!("{} failed", counted(report.failed as u64, "check")),
    ))
}

fn targets(addresses: &[String]) -> Result<Vec<Target>, Failure> {
    let mut targets = Vec::new();
    for text in addresses {
        // A user name and a password precede the `@`.
        let shown = text.rsplit('@').next().unwrap_or_default();
        targets.extend(
            targets::join_targets(text).map_err(|reason| {
                Failure::usage(format!("invalid node address `{shown}`")).because(reason)
            })?,
        );
    }
    Ok(targets)
}

/// Checks a node that accepts connections. One on TCP counts as remote even on loopback, which may be a tunnel.
async fn running(
    session: Session,
    asked: Vec<Target>,
    prober: &Prober,
    time_max: Duration,
) -> Result<Report, Failure> {
    let address = session.address;
    let client = session.client.with_request_time_max(time_max);
    let (status, took, peers) = match summary(&client).await {
        Ok(summary) => summary,
        Err(ClientError::TimedOut { .. }) => {
            let message = format!("{address} accepts connections but did not respond within {time_max:?}");
            let node = check::ANSWERS
                .failed(format!("{message}: the node is hung or its host is overloaded"))
                .with_fix("restart the node; acknowledged writes are safe on disk");
            return Ok(unresponsive(node, &address, asked, prober).await);
        }
        // This happens when the disk fails, which is a likely reason to run `doctor`.
        Err(ClientError::Refused(problem)) => {
            let node = check::ANSWERS
                .failed(format!("{address} responds but cannot report its status: {}", problem.detail))
                .with_fix(problem.hint.unwrap_or_else(|| "check the node's log".to_owned()));
            return Ok(unresponsive(node, &address, asked, prober).await);
        }
        Err(error) => return Err(error.into()),
    };
    let mut spaces = Vec::new();
    for space in &status.spaces {
        // A space that is still being joined has no member list.
        let members = client.expected_members(&space.id).await.unwrap_or_default().items.into_iter();
        let items = members.map(|member| Member { in_sync: health::is_in_sync(&member), ..member }).collect();
        spaces.push((space, MemberList { items, has: None }));
    }
    let node = RunningNode {
        status: &status,
        network: status.network.clone().unwrap_or_default(),
        spaces,
        peers,
        mdns: mdns_enabled(&client).await,
    };
    let mut checks = vec![check::ANSWERS.ok(format!("{address} responded in {} ms", took.as_millis()))];
    let path = own_directory(&address);
    checks.extend(match address {
        NodeAddress::Unix(_) => on_this_host(&node, path, asked, prober).await,
        NodeAddress::Http { .. } => remote::checks(&node, &asked),
    });
    checks.extend(online::warnings(&status, &checks));
    Ok(Report { running: true, name: Some(status.name.clone()), ..report(checks, path) })
}

/// Checks a running node on this host: its data directory if accessible, its ports, and the reachability of its peers.
async fn on_this_host(
    node: &RunningNode<'_>,
    path: Option<&Path>,
    asked: Vec<Target>,
    prober: &Prober,
) -> Vec<Check> {
    let RunningNode { status, network, spaces, peers, mdns } = node;
    let mut checks = Vec::new();
    let mut seeds = asked;
    let mut own_egress = Default::default();
    match path.map(Directory::new) {
        Some(directory) => {
            checks.extend(directory.files(Some(&status.key)));
            let (checked, configured) = directory.configuration();
            checks.extend(checked);
            seeds.extend(configured.seeds);
            own_egress = configured.egress;
            checks.extend(match mdns {
                Some(enabled) => enabled.then(reach::mdns_query),
                None => configured.mdns.then(reach::mdns_route),
            });
        }
        None => checks.push(
            check::DIRECTORY.warning("cannot access the node's data directory; run this on the node's host"),
        ),
    }
    checks.extend(online::local_checks(status));
    checks.push(match online::without_ports(status, network) {
        Some(check) => check,
        None => prober.listening(&status.listen).await,
    });
    checks.extend(online::peer_checks(status, spaces, peers));
    seeds.extend(online::unconnected(spaces, peers));
    // Seeds from flags and tickets are known only to the node.
    let failed_seeds = network.dial_failures.iter().filter(|dial| dial.seed).flat_map(|dial| &dial.addresses);
    let failed_seeds = failed_seeds.filter(|_| status.peers == 0);
    seeds.extend(failed_seeds.filter_map(|text| targets::join_targets(text).ok()).flatten());
    seeds.truncate(TARGETS_MAX);
    match reach::node_egress(network, &own_egress) {
        Some(egress) => checks.extend(prober.through(egress).all(seeds, peers, node.unreachable()).await),
        None => checks.extend(online::dials_through_proxy(network, node.unreachable())),
    }
    checks
}

/// Checks what it can when a running node gives no status. `node` reports the reason.
async fn unresponsive(node: Check, address: &NodeAddress, asked: Vec<Target>, prober: &Prober) -> Report {
    match address {
        NodeAddress::Unix(_) => without_status(node, own_directory(address), asked, prober).await,
        NodeAddress::Http { .. } => report(remote::without_status(node, &asked), None),
    }
}

/// Fetches the node's status and peers, and times the status request.
async fn summary(client: &Client) -> Result<(Status, Duration, PeerList), ClientError> {
    let began = Instant::now();
    let status = client.status().await?;
    let took = began.elapsed();
    Ok((status, took, client.peers().await?))
}

/// Whether the running node uses mDNS, if it reports that. Its flags may override its configuration file.
async fn mdns_enabled(client: &Client) -> Option<bool> {
    let metrics = client.metrics().await.ok()?;
    metrics.lines().find_map(|line| line.strip_prefix("starling_mdns_enabled ")).map(|value| value == "1")
}

/// Returns the socket's parent directory if that is a data directory.
fn own_directory(address: &NodeAddress) -> Option<&Path> {
    match address {
        NodeAddress::Unix(path) => path.parent().filter(|directory| files::is_data_directory(directory)),
        NodeAddress::Http { .. } => None,
    }
}

/// Checks a node that is stopped, or whose socket this user cannot access.
async fn stopped(
    global: &Global,
    failure: Failure,
    asked: Vec<Target>,
    prober: &Prober,
) -> Result<Report, Failure> {
    let path = data_directory(global)?;
    let path = Some(path.as_path()).filter(|path| files::is_data_directory(path));
    let node = match path {
        _ if failure.exit() == Exit::NotAllowed => {
            check::ANSWERS.failed(failure.summary()).with_fix(SOCKET_ACCESS_HINT)
        }
        Some(path) if is_locked_by_node(path) => {
            check::ANSWERS.failed(LOCKED).with_fix("try again, or name its socket with --node")
        }
        Some(path) => socket(&path.join(SOCKET_FILE)),
        None => return Err(failure),
    };
    Ok(without_status(node, path, asked, prober).await)
}

/// Runs the file and network checks when the node's status is unavailable. `node` reports the reason.
async fn without_status(node: Check, path: Option<&Path>, asked: Vec<Target>, prober: &Prober) -> Report {
    // Skip the store and ports if the node may be running: being in use would look like a fault.
    let is_stopped = node.state == State::Warning;
    let mut checks = vec![node];
    let mut seeds = asked;
    let mut egress = Default::default();
    if let Some(directory) = path.map(Directory::new) {
        checks.extend(directory.files(None));
        if is_stopped {
            checks.extend(directory.store());
        }
        let (checked, configured) = directory.configuration();
        checks.extend(checked);
        checks.extend(configured.warnings.iter().map(online::warning_check));
        if is_stopped {
            checks.extend(configured.listen.iter().map(|address| reach::free(address)));
        }
        if configured.mdns {
            checks.push(reach::mdns_route());
        }
        seeds.extend(configured.seeds);
        egress = configured.egress;
    }
    seeds.truncate(TARGETS_MAX);
    checks.extend(prober.through(egress).all(seeds, &PeerList::default(), State::Failed).await);
    report(checks, path)
}

/// Diagnoses an API socket that did not respond.
fn socket(path: &Path) -> Check {
    let error = match std::os::unix::net::UnixStream::connect(path) {
        Ok(_) => return check::ANSWERS.ok(format!("a process is listening on {}", path.display())),
        Err(error) => error,
    };
    match error.kind() {
        io::ErrorKind::NotFound => {
            check::ANSWERS.warning("the node is not running; checking its data directory only")
        }
        io::ErrorKind::ConnectionRefused => check::ANSWERS.warning(format!(
            "the node is not running and did not shut down cleanly: stale socket {}",
            path.display()
        )),
        _ => check::ANSWERS.failed(format!("{}: {error}", path.display())),
    }
}

/// Builds the report. `path`, if known, replaces `DIR` in the suggested commands.
fn report(mut checks: Vec<Check>, path: Option<&Path>) -> Report {
    if let Some(path) = path {
        checks.iter_mut().for_each(|check| check.name_directory(path));
    }
    let count = |state| checks.iter().filter(|check: &&Check| check.state == state).count();
    Report {
        running: false,
        failed: count(State::Failed),
        warnings: count(State::Warning),
        checks,
        name: None,
    }
}

fn print(report: &Report, args: &DoctorArgs, out: &mut Output) -> io::Result<()> {
    if out.is_json() {
        return out.json(report);
    }
    if !out.is_terminal() {
        let row = |check: &Check| {
            let command = check.command.clone().unwrap_or_default();
            vec![check.state.name().to_owned(), check.check.to_owned(), check.message.clone(), command]
        };
        return out.rows(&[], report.checks.iter().map(row));
    }
    terminal::print(report, args, out)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::terminal::output::Format;

    #[test]
    fn denied_socket_access_is_a_failed_check() {
        let nowhere = Some(PathBuf::from("/nonexistent"));
        let global = Global {
            node: None,
            token_file: None,
            ca_cert: None,
            space: None,
            output: Format::Table,
            data_dir: nowhere,
            allow_stale: false,
            given: Default::default(),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let report = |exit| {
            let failure = Failure::new(exit, "x", "you may not");
            runtime.block_on(stopped(&global, failure, Vec::new(), &Prober::new(Duration::ZERO)))
        };
        let denied = report(Exit::NotAllowed).unwrap();
        assert_eq!((denied.failed, denied.checks[0].message.as_str()), (1, "you may not"));
        assert_eq!(denied.checks[0].command.as_deref(), Some(SOCKET_ACCESS_HINT));
        assert_eq!(report(Exit::Unreachable).err().map(|failure| failure.exit()), Some(Exit::Unreachable));
    }
}
