//! Catch-up of an empty node: the time from joining until every document has been read, and its write latency
//! meanwhile.

use std::error::Error;
use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use starling_api::Client;
use starling_api::client::WriteOptions;
use starling_api::space::{CreateInvite, JoinState, Role};
use starling_crdt::id::{SpaceId, StoreId};
use starling_node::identity::IDENTITY_FILE;
use starling_node::node::STORE_FILE;
use starling_store::{RedbStore, StoreOptions};
use tokio::time::{sleep, timeout};

use super::{Node, Outcome, WAIT_TIMEOUT, check_bound, percentile, print_latency, value};
use starling_bench::history::{History, authors, automerge_alone};
use starling_bench::support::{self, Clock, median};

const AUTHORS: u8 = 10;
const DOCUMENTS: u64 = 100;
/// Changes per document, and per signature.
const CHANGES: u64 = 1_000;
const RUN: u64 = 10;
/// The name that the founder gives the space.
pub(super) const SPACE: &str = "bench";
/// Number of joins measured. The median is reported.
const ROUNDS: usize = 5;
/// Concurrent document reads.
const READERS: u64 = 4;
/// Interval for polling progress.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Minimum fraction of Automerge's rate on the same changes.
const SHARE_MIN: f64 = 0.25;
/// Interval between the joining node's writes, and the number of baseline writes after it has caught up.
const WRITE_PERIOD: Duration = Duration::from_millis(2);
const BASELINE_WRITES: u64 = 1_000;
/// Maximum p99 write latency during catch-up. A user does not notice a delay of 50 ms.
const WRITE_MAX: Duration = Duration::from_millis(50);

pub(super) async fn catch_up(program: &Path, directory: &Path) -> Outcome<bool> {
    let count = DOCUMENTS * CHANGES;
    println!("{count} changes by {AUTHORS} authors in {DOCUMENTS} documents, from the join to the last read");
    let place = directory.join("much");
    let histories = written(&place)?;
    let holder = Node::start(program, place).await?;
    let invite = CreateInvite { role: Role::Writer, prefix: None, uses: None, expires_in_s: None };
    let ticket = holder.client().invite(SPACE, &invite).await?.ticket;
    let (mut alone, mut arrived, mut whole, mut processor) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        alone.push(automerge_alone(&histories).1);
        let node = Node::start(program, directory.join("new")).await?;
        let (idle, began) = (node.processor_seconds()?, Instant::now());
        let client = node.client();
        client.join(&ticket).await?;
        timeout(WAIT_TIMEOUT, async {
            while held(&client).await? < count {
                sleep(POLL_INTERVAL).await;
            }
            Ok::<_, Box<dyn Error>>(())
        })
        .await??;
        arrived.push(began.elapsed());
        read_all(&node).await?;
        whole.push(began.elapsed());
        processor.push(Duration::from_secs_f64(node.processor_seconds()? - idle));
    }
    let rate = |took: Duration| count as f64 / took.as_secs_f64();
    let (alone, arrived, whole) = (median(&mut alone), median(&mut arrived), median(&mut whole));
    let share = rate(whole) / rate(alone);
    println!("  automerge, applied document by document      {:7.0}/s", rate(alone));
    println!(
        "  joined, and every document read              {:7.0}/s   {whole:.2?}, of it {arrived:.2?} until all had come",
        rate(whole)
    );
    println!("  processor time of the new node               {:.2?}", median(&mut processor));
    let held = share >= SHARE_MIN;
    let word = if held { "holds" } else { "MISSED" };
    println!("  {:.0} % of automerge's rate against {:.0} %: {word}", share * 100.0, SHARE_MIN * 100.0);
    Ok(writes(program, directory, &ticket).await? && held)
}

/// A replica with a new space, in a data directory that a node can start on.
pub(super) fn founded(place: &Path, clock: &Clock) -> Outcome<(support::Node<RedbStore>, SpaceId)> {
    DirBuilder::new().recursive(true).mode(0o700).create(place)?;
    let identity = place.join(IDENTITY_FILE);
    fs::write(&identity, support::identity(1).to_file().as_bytes())?;
    fs::set_permissions(&identity, Permissions::from_mode(0o600))?;
    let store = RedbStore::open(&place.join(STORE_FILE), StoreOptions::create(StoreId([1; 16])))?;
    let mut node = support::Node::open(store, 1, clock)?;
    let space = node.create_space()?;
    Ok((node, space))
}

/// Fills a data directory with histories as others would have sent them.
fn written(place: &Path) -> Outcome<Vec<History>> {
    let clock = Clock::new();
    let (mut node, space) = founded(place, &clock)?;
    let authors = authors(&mut node, space, AUTHORS, &clock)?;
    let histories = (0..DOCUMENTS).map(|number| History::new(&authors, space, number, CHANGES, RUN));
    let histories = histories.collect::<Outcome<Vec<_>>>()?;
    histories.iter().try_for_each(|history| history.publish(&mut node, space, &authors))?;
    Ok(histories)
}

/// The number of changes that a node holds.
pub(super) async fn held(client: &Client) -> Outcome<u64> {
    Ok(client.spaces().await?.items.iter().map(|space| space.changes).sum())
}

async fn read_all(node: &Node) -> Outcome<()> {
    let readers = (0..READERS).map(|reader| async move {
        let client = node.client();
        for number in (reader..DOCUMENTS).step_by(READERS as usize) {
            client.document(SPACE, support::name(number).as_str()).await?;
        }
        Ok::<_, Box<dyn Error>>(())
    });
    try_join_all(readers).await.map(drop)
}

/// Measures a new node's small writes during and after catch-up.
async fn writes(program: &Path, directory: &Path, ticket: &str) -> Outcome<bool> {
    println!("  writes of a new node, one each {WRITE_PERIOD:?}");
    let node = Node::start(program, directory.join("new")).await?;
    let client = node.client();
    client.join(ticket).await?;
    timeout(WAIT_TIMEOUT, async {
        while client.spaces().await?.items.iter().any(|space| space.state != JoinState::Joined) {
            sleep(POLL_INTERVAL).await;
        }
        Ok::<_, Box<dyn Error>>(())
    })
    .await??;
    let put = async |number: u64| {
        let began = Instant::now();
        let name = format!("own/{}", number % 50);
        client.put(SPACE, &name, value(number), &WriteOptions::default()).await?;
        let took = began.elapsed();
        sleep(WRITE_PERIOD.saturating_sub(took)).await;
        Ok::<_, Box<dyn Error>>(took)
    };
    let mut during = Vec::new();
    while held(&client).await? < DOCUMENTS * CHANGES + during.len() as u64 {
        during.push(put(during.len() as u64).await?);
    }
    let mut baseline = Vec::new();
    for number in 0..BASELINE_WRITES {
        baseline.push(put(number).await?);
    }
    print_latency("at rest", &mut baseline);
    print_latency(&format!("while all comes, {} writes", during.len()), &mut during);
    Ok(check_bound("p99 of a write meanwhile", percentile(&during, 99), WRITE_MAX))
}
