//! One document that 30 shops write in turn, after a day and after a year. Every shop restarts daily.

use std::error::Error;
use std::num::NonZeroU64;
use std::path::Path;
use std::time::{Duration, Instant};

use automerge::legacy::{Key, ObjectId, Op, OpId, OpType};
use automerge::{ActorId, Change, ChangeHash, ExpandedChange, ScalarValue};
use starling_api::Client;
use starling_api::client::WriteOptions;
use starling_api::document::Operation;
use starling_api::space::{CreateInvite, Role};
use starling_bench::history::{Author, History, authors};
use starling_bench::support::{Clock, identity, median, name};
use starling_crdt::delta::VerifiedDelta;
use starling_crdt::id::SpaceId;
use tokio::time::{sleep, timeout};

use super::catch_up::{SPACE, founded, held};
use super::{Node, Outcome, WAIT_TIMEOUT};

const SHOPS: u8 = 30;
/// Turns of each shop in a day, and changes in a turn, which share a signature.
const TURNS: u64 = 10;
const TURN_CHANGES: u64 = 9;
const DAY_CHANGES: u64 = SHOPS as u64 * TURNS * TURN_CHANGES;

pub(super) async fn shops(program: &Path, directory: &Path) -> Outcome<()> {
    for days in [1, 365] {
        println!("{} changes by {} node runs", days * DAY_CHANGES, days * u64::from(SHOPS));
        let place = directory.join("shops");
        write_days(&place, days)?;
        let mut node = Node::start(program, place).await?;
        // This read leaves the snapshot that a running node would have made long ago.
        sales(&node.client()).await?;
        node.client().put(SPACE, "other", "{}", &WriteOptions::default()).await?;
        node.start_again(program).await?;
        measure(&node, days * DAY_CHANGES).await?;
        join(&node, &Node::start(program, directory.join("new")).await?).await?;
    }
    Ok(())
}

async fn measure(node: &Node, changes: u64) -> Outcome<()> {
    let (client, options) = (node.client(), WriteOptions::default());
    let sale = Operation::Increment { pointer: "/sales".into(), by: 1 };
    let sell = async || Ok(client.operate(SPACE, name(0).as_str(), &sale, &options).await?);
    let (first_read, sold) = timed(sales(&client)).await?;
    if sold != changes {
        return Err(format!("{sold} sales after {changes} changes").into());
    }
    let other = async {
        sleep(Duration::from_millis(10)).await;
        timed(async { Ok(client.put(SPACE, "other", r#"{"x":1}"#, &options).await?) }).await
    };
    let ((first_write, _), (other, _)) = tokio::try_join!(timed(sell()), other)?;
    let mut both = Vec::new();
    for _ in 0..21 {
        both.push(timed(async { sell().await.and(sales(&client).await) }).await?.0);
    }
    println!(
        "  first read {first_read:.1?}, first write {first_write:.1?}, a write to another document {other:.1?}"
    );
    println!("  write, then read {:.1?}; {} MiB resident", median(&mut both), node.resident_kib()? / 1024);
    Ok(())
}

async fn join(old: &Node, new: &Node) -> Outcome<()> {
    let invite = CreateInvite { role: Role::Writer, prefix: None, uses: None, expires_in_s: None };
    let (ticket, changes) = (old.client().invite(SPACE, &invite).await?.ticket, held(&old.client()).await?);
    let (client, began) = (new.client(), Instant::now());
    client.join(&ticket).await?;
    let arrived = async {
        while held(&client).await? < changes {
            sleep(Duration::from_millis(100)).await;
        }
        Ok::<_, Box<dyn Error>>(())
    };
    timeout(10 * WAIT_TIMEOUT, arrived).await??;
    if sales(&client).await? != sales(&old.client()).await? {
        return Err("the new node shows another document".into());
    }
    println!(
        "  a new node joins and reads it in {:.1?}; {} MiB resident",
        began.elapsed(),
        new.resident_kib()? / 1024
    );
    Ok(())
}

async fn timed<T>(work: impl Future<Output = Outcome<T>>) -> Outcome<(Duration, T)> {
    let began = Instant::now();
    work.await.map(|result| (began.elapsed(), result))
}

async fn sales(client: &Client) -> Outcome<u64> {
    let value = client.document(SPACE, name(0).as_str()).await?.value;
    Ok(value["sales"]["$counter"].as_u64().ok_or("no counter")?)
}

fn write_days(place: &Path, days: u64) -> Outcome<()> {
    let clock = Clock::new();
    let (mut node, space) = founded(place, &clock)?;
    let (mut shops, mut writer) = (authors(&mut node, space, SHOPS, &clock)?, Writer::default());
    for day in 0..days {
        shops.iter_mut().for_each(|shop| shop.restart(day));
        let mut runs = vec![(0, None); shops.len()];
        for _ in 0..TURNS {
            let deltas = shops.iter().zip(&mut runs).map(|(shop, run)| writer.turn(space, shop, run));
            let history = History { document: name(0), deltas: deltas.collect::<Outcome<_>>()? };
            history.publish(&mut node, space, &shops)?;
        }
    }
    Ok(())
}

/// Makes changes that each count a sale and set one field. A whole document could not hold so many actors.
#[derive(Default)]
struct Writer {
    counter: Option<OpId>,
    field: Option<OpId>,
    head: Option<ChangeHash>,
    ops: u64,
}

impl Writer {
    /// `run` is the sequence number and hash of the shop's last change today.
    fn turn(
        &mut self,
        space: SpaceId,
        shop: &Author,
        run: &mut (u64, Option<ChangeHash>),
    ) -> Outcome<VerifiedDelta> {
        let actor = shop.incarnation.actor();
        let changes = (0..TURN_CHANGES).map(|_| self.change(ActorId::from(actor.0), run)).collect();
        Ok(VerifiedDelta::sign(&identity(shop.number()), space, name(0), actor, changes)?)
    }

    fn change(&mut self, actor: ActorId, run: &mut (u64, Option<ChangeHash>)) -> Vec<u8> {
        let op = |key: &str, action, before: &Option<OpId>| Op {
            action,
            obj: ObjectId::Root,
            key: Key::Map(key.into()),
            pred: Vec::from_iter(before.clone()).into(),
            insert: false,
        };
        let sale =
            if self.counter.is_some() { OpType::Increment(1) } else { OpType::Put(ScalarValue::counter(1)) };
        let last = OpType::Put(ScalarValue::Uint(self.ops));
        let mut deps = Vec::from_iter(self.head.into_iter().chain(run.1));
        deps.sort_unstable();
        deps.dedup();
        let change = Change::from(ExpandedChange {
            operations: vec![op("sales", sale, &self.counter), op("last", last, &self.field)],
            actor_id: actor.clone(),
            hash: None,
            seq: run.0 + 1,
            start_op: NonZeroU64::MIN.saturating_add(self.ops),
            time: 1_700_000_000,
            message: None,
            deps,
            extra_bytes: Vec::new(),
            author: None,
        });
        self.counter.get_or_insert(OpId(1, actor.clone()));
        self.ops += 2;
        (self.field, self.head) = (Some(OpId(self.ops, actor)), Some(change.hash()));
        *run = (run.0 + 1, self.head);
        change.raw_bytes().to_vec()
    }
}
