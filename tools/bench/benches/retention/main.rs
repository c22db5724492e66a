//! A hub's disk, memory and joining time over 100 days of virtual time, with a retention of one day and without one.
//!
//! Run with `docs/performance.sh OLD retention`. The space has 10,000 live documents and 30 writers. Each day every writer
//! starts, syncs with the hub, writes and stops, and the hub restarts. The writers have their own keys but share one
//! store in memory, so that the run takes half an hour. Exits with an error unless each figure with a retention is, after 100
//! days, at most 1.5 times its value after 10.

mod support;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use starling_crdt::admin::Planner;
use starling_crdt::base::address::Address;
use starling_crdt::base::id::{SpaceId, StoreId};
use starling_crdt::charter::{RetentionPolicy, Role, Ticket};
use starling_crdt::document::Edit;
use starling_crdt::replica::{self, Input, LocalRequest, Output, Reply, RequestTicket};
use starling_crdt::store::tables::walk_prefix;
use starling_crdt::store::{MemoryStore, Store, Table};
use starling_crdt::view::Reader;
use starling_store::{RedbStore, StoreOptions};

use self::support::{Bounds, Clock, Node, Outcome, directory, identity, is_smoke_test, name, put};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const WRITERS: u8 = 30;
/// The hub's key. The writers have the numbers before it.
const HUB: u8 = WRITERS + 1;
/// Each writer's daily rewrites, and documents that it creates and deletes.
const REWRITES: u64 = 70;
const CHURN: u64 = 15;
/// A sync is over once neither node has work due for this long.
const QUIET: Duration = Duration::from_secs(4);
/// Time in which a node validates all documents in the background.
const IDLE: Duration = Duration::from_secs(30);
/// The environment variable that passes the store's path to the child process.
const OPENED: &str = "STARLING_BENCH_OPEN";

/// Disk bytes, bytes in rows, resident KiB and CPU seconds to join.
type Figures = [f64; 4];

fn main() -> Outcome<()> {
    if let Some(path) = std::env::var_os(OPENED) {
        return print_memory(Path::new(&path));
    }
    // Without a retention each day takes longer than the last, so that run ends sooner.
    let (documents, days, baseline_days) =
        if is_smoke_test() { (100, [1, 2], [1, 2]) } else { (10_000, [10, 100], [10, 30]) };
    let mut bounds = Bounds::default();
    for (label, retention, days) in
        [("no retention", None, baseline_days), ("retention of one day", Some(DAY), days)]
    {
        let [early, late] = run(documents, days, retention)?;
        println!("{label}: after {} days, after {}", days[0], days[1]);
        let units = [
            ("store file, MiB", 1_048_576.0),
            ("rows, MiB", 1_048_576.0),
            ("memory, MiB", 1_024.0),
            ("joining, CPU s", 1.0),
        ];
        for ((what, unit), (early, late)) in units.into_iter().zip(early.into_iter().zip(late)) {
            let verdict = if retention.is_some() { bounds.check(late <= 1.5 * early) } else { "" };
            println!(
                "  {what:<16} {:8.2} {:8.2}   {:.2} times {verdict}",
                early / unit,
                late / unit,
                late / early
            );
        }
    }
    bounds.end()
}

fn open(path: &Path, number: u8, clock: &Clock) -> Outcome<Node<RedbStore>> {
    Node::open(RedbStore::open(path, StoreOptions::create(StoreId([number; 16])))?, number, clock)
}

fn run(documents: u64, days: [u64; 2], retention: Option<Duration>) -> Outcome<[Figures; 2]> {
    let clock = Clock::new();
    let place = tempfile::tempdir_in(directory()?)?;
    let path = place.path().join("hub.redb");
    let shared = MemoryStore::new(StoreId([0; 16]));
    let mut hub = open(&path, HUB, &clock)?;
    let space = hub.create_space()?;
    let invite = LocalRequest::Invite {
        space,
        role: Role::Writer,
        prefix: None,
        uses: None,
        expires_in: None,
        secret: identity(99),
    };
    let Reply::Ticket(ticket) = hub.ask(invite)? else { return Err("no ticket".into()) };
    if let Some(period) = retention {
        set_retention(&mut hub, space, period, &clock)?;
    }
    hub.write_all(space, (0..documents).map(|number| (name(number), put(number))))?;

    let mut written = 0;
    let mut figures = Vec::new();
    let began = Instant::now();
    for day in 1..=days[1] {
        for number in 1..=WRITERS {
            let mut writer = Node::open(shared.clone(), number, &clock)?;
            if day == 1 {
                writer.ask(LocalRequest::Join { ticket: ticket.clone(), awaited: None })?;
            }
            sync(&mut hub, &mut writer, &clock)?;
            idle(&mut writer, &clock)?;
            let rewrites = (written..written + REWRITES)
                .map(|write| (name(write * 7 % documents), put(documents + write)));
            let jobs = (written..written + CHURN)
                .flat_map(|job| [put(job), Edit::Remove].map(|edit| (name(documents + job), edit)));
            writer.write_all(space, rewrites.chain(jobs))?;
            written += REWRITES;
            sync(&mut hub, &mut writer, &clock)?;
            clock.skip(DAY / u32::from(WRITERS));
        }
        idle(&mut hub, &clock)?;
        let joining = days.contains(&day).then(|| join(&mut hub, &ticket, documents, &clock)).transpose()?;
        let rows = row_bytes(hub.replica.store())?;
        drop(hub);
        if day % 10 == 0 {
            eprintln!("day {day}: {rows} bytes in rows after {:.0?}", began.elapsed());
        }
        if let Some(joining) = joining {
            let memory = Command::new(std::env::current_exe()?).env(OPENED, &path).output()?.stdout;
            let memory = String::from_utf8(memory)?.trim().parse()?;
            figures.push([
                std::fs::metadata(&path)?.len() as f64,
                rows as f64,
                memory,
                joining.as_secs_f64(),
            ]);
        }
        hub = open(&path, HUB, &clock)?;
    }
    Ok([figures[0], figures[1]])
}

fn set_retention(hub: &mut Node<RedbStore>, space: SpaceId, period: Duration, clock: &Clock) -> Outcome<()> {
    let record = Reader::new(hub.replica.store_reader(), 0).space(space)?;
    let policy = RetentionPolicy::new(period, 90 * DAY, vec![hub.key], Vec::new())?;
    let drafts =
        Planner::new(hub.replica.store(), &record, hub.key, clock.now().wall)?.retention(policy)?.drafts;
    let request = LocalRequest::Issue { space, drafts };
    hub.replica.advance(clock.now(), vec![Input::Local { ticket: RequestTicket(0), request }])?;
    Ok(())
}

/// Runs a node alone for [`IDLE`].
fn idle(node: &mut Node<impl Store>, clock: &Clock) -> Outcome<()> {
    let end = clock.now().monotonic + IDLE;
    while node.replica.next_wakeup() <= end {
        clock.skip(node.replica.next_wakeup().since(clock.now().monotonic));
        node.replica.advance(clock.now(), Vec::new())?;
    }
    Ok(())
}

/// Steps a node, and returns the events that its requests and responses cause on its peer.
fn step(
    node: &mut Node<impl Store>,
    inbox: Vec<Input>,
    peer: &Node<impl Store>,
    clock: &Clock,
) -> Outcome<Vec<Input>> {
    let mut sent = Vec::new();
    let validator = peer.replica.validator();
    for effect in node.replica.advance(clock.now(), inbox)? {
        match effect {
            Output::SendRequest { id, body, .. } => {
                sent.push(Input::request(&validator, node.key, id, &body))
            }
            Output::SendResponse { id, body, .. } => {
                sent.push(Input::response(&validator, node.key, id, &body))
            }
            Output::LogEvent(replica::LogEvent::StoreFault { error }) => return Err(error.into()),
            _ => {}
        }
    }
    Ok(sent)
}

/// Connects two nodes until they are quiet.
fn sync(hub: &mut Node<impl Store>, leaf: &mut Node<impl Store>, clock: &Clock) -> Outcome<()> {
    let up = |peer| {
        Ok::<_, Box<dyn std::error::Error>>(vec![
            Input::PeerUp { peer, address: Address::new("bench")?, inbound: true },
            Input::identified(peer, starling_crdt::base::feature::VERSION),
        ])
    };
    let mut to_hub = up(leaf.key)?;
    let mut to_leaf = up(hub.key)?;
    let mut quiet_at = clock.now().monotonic + QUIET;
    loop {
        to_leaf.extend(step(hub, std::mem::take(&mut to_hub), leaf, clock)?);
        let has_received = !to_leaf.is_empty();
        to_hub = step(leaf, std::mem::take(&mut to_leaf), hub, clock)?;
        let now = clock.now().monotonic;
        let due = hub.replica.next_wakeup().min(leaf.replica.next_wakeup());
        if has_received || !to_hub.is_empty() {
            quiet_at = now + QUIET;
        } else if due > quiet_at.max(now) {
            break;
        } else {
            clock.skip(due.since(now));
        }
    }
    hub.step(vec![Input::PeerDown { peer: leaf.key }])?;
    leaf.step(vec![Input::PeerDown { peer: hub.key }]).map(drop)
}

/// The shortest of three CPU times, of both nodes, in which an empty node gets and validates every document.
fn join(hub: &mut Node<RedbStore>, ticket: &Ticket, documents: u64, clock: &Clock) -> Outcome<Duration> {
    let mut best = Duration::MAX;
    for _ in 0..3 {
        let place = tempfile::tempdir_in(directory()?)?;
        // A new key would hold up the next prune, so this replaces a writer's host.
        let mut node = open(&place.path().join("new.redb"), 1, clock)?;
        let began = cpu_time()?;
        node.ask(LocalRequest::Join { ticket: Box::new(ticket.clone()), awaited: None })?;
        sync(hub, &mut node, clock)?;
        idle(&mut node, clock)?;
        best = best.min(cpu_time()? - began);
        if node.replica.held().0 != documents {
            return Err(format!("the new node has {} documents", node.replica.held().0).into());
        }
    }
    Ok(best)
}

/// The CPU time of this process.
fn cpu_time() -> Outcome<Duration> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let fields = stat.rsplit_once(") ").ok_or("malformed /proc/self/stat")?.1.split(' ');
    // User and system time, in hundredths of a second.
    let ticks: u64 = fields.skip(11).take(2).map(str::parse::<u64>).sum::<Result<_, _>>()?;
    Ok(Duration::from_millis(10 * ticks))
}

fn row_bytes(store: &RedbStore) -> Outcome<usize> {
    let mut bytes = 0;
    for table in Table::ALL {
        walk_prefix(store, table, &[], |key, value| {
            bytes += key.len() + value.len();
            Ok(())
        })?;
    }
    Ok(bytes)
}

/// Starts a replica on a store, and prints the resident memory of this process in KiB.
fn print_memory(path: &Path) -> Outcome<()> {
    let _hub = open(path, HUB, &Clock::new())?;
    let status = std::fs::read_to_string("/proc/self/status")?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).ok_or("no VmRSS")?;
    println!("{}", resident.trim().trim_end_matches(" kB"));
    Ok(())
}
