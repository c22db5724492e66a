//! `starling batch`: applies writes from NDJSON.

pub(super) mod atomic;

use std::io::{self, Read};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use starling_api::ExitCode as Exit;
use starling_api::NodeAddress;
use starling_api::client::{BatchLines, BatchName, BatchResults};
use starling_api::document::{BatchLine, BatchResult};
use tokio::sync::mpsc;

use crate::import::steps::{BODY_BYTES_MAX, large_put};
use crate::import::{EXPORT_VALUES_MAX, Lines, Size, rules, strict_json};
use crate::remote::connect::Session;
use crate::terminal::args::{ConfirmArgs, Global, MessageArg};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::output::{Output, Printed, note};
use crate::writing::batches::{RULES_SKIPPED, accept_unchanged, describe_problem};
use crate::writing::large::LargePut;
use crate::writing::unit::{Before, Unit};
use crate::writing::write;

/// Maximum lines read ahead and not yet sent.
const LINES_READ_MAX: usize = 256;

/// Maximum lines in flight. This exceeds the number of minimal lines that fit in a connection's buffers.
const LINES_UNANSWERED_MAX: usize = 16_384;

/// Idle time on the input after which the request is closed, so that all its results arrive. The next line opens a new
/// request.
const IDLE_TIME_MAX: Duration = Duration::from_secs(1);

/// Size and idle time at which a request over TCP ends. nginx stops forwarding a body once the node responds, so
/// each body is small enough for the node to read it first.
const WHOLE_BYTES_MAX: usize = 32 * 1024;
const WHOLE_IDLE_TIME_MAX: Duration = Duration::from_millis(20);

/// Apply many writes from NDJSON, one per line.
///
/// Each line is {"op": OP, "doc": NAME, …}. The operations and their fields are: put (value, base), set (pointer,
/// value), remove (pointer), insert (pointer, value), splice (pointer, at, delete, insert), increment (pointer, by),
/// patch (patch: RFC 6902), merge (patch: RFC 7396) and delete.
///
/// Without --atomic, a bad line is reported with its number, and the rest are applied, except a later put of the
/// rules. A new document that is too large for one write is made in several. The
/// output of `starling export --format ndjson` is a valid batch.
///
/// The command prints a unit ID, with which `starling undo` takes back all its writes.
#[derive(Debug, Args)]
pub(crate) struct BatchArgs {
    /// The file, or `-` for standard input (the default).
    #[arg(value_name = "FILE|-")]
    file: Option<PathBuf>,
    /// Check the lines and print their document names, without writing. Needs no node.
    #[arg(long)]
    dry_run: bool,
    /// Make the batch safe to retry for 24 hours: lines already applied under this ID are skipped. Before a retry
    /// you may fix or append lines, but not insert or remove any.
    #[arg(long, value_name = "ID", conflicts_with = "dry_run")]
    request_id: Option<String>,
    /// Store all lines on this node, or none.
    ///
    /// The limit is 1,024 documents, each once, and 8 MiB. A line may have `if_heads` or `if_absent`, but no `base`.
    /// Exit codes 2 to 5 mean that nothing was written, and 6 that everything was. After any other, repeat the same
    /// lines with their --request-id.
    #[arg(long, conflicts_with_all = ["always", "wins"])]
    atomic: bool,
    /// Replace a document that is too large for one write, although readers see it incomplete meanwhile.
    #[arg(long, conflicts_with = "atomic")]
    in_steps: bool,
    /// Also record set lines that repeat a list, text, counter or map, as `set --always` does.
    #[arg(long)]
    always: bool,
    /// Make each set line beat concurrent ordinary writes, even later ones, as `set --wins` does.
    #[arg(long)]
    wins: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    message: MessageArg,
}

pub(crate) async fn run(global: &Global, args: BatchArgs, out: &mut Output) -> Outcome {
    if args.atomic {
        return atomic::run(global, &args, out).await;
    }
    let mut lines = lines(args.file)?;
    let mut tally = Tally::default();
    if args.dry_run {
        while let Some(line) = lines.recv().await {
            match line.read.and_then(|read| rules::check(&read.line, read.size).map(|()| read.line)) {
                Ok(read) if out.is_json() => out.json_line(&json!({ "doc": read.doc() }))?,
                Ok(read) => out.line(read.doc())?,
                Err(why) => tally.wrong(&line.origin, &why, out),
            }
        }
        return tally.end();
    }
    let mut session = Session::open_to_write(global, &args.message)?;
    if args.wins {
        session.client = session.client.with_winning_set();
    } else if args.always {
        session.client = session.client.with_always_set();
    }
    let space = session.space().await?;
    tally.own_writes = write::OwnWrites::begin(&session, &space, &args.confirm).await?;
    tally.unit = Unit::start(&mut session, &space, &args.message, args.request_id.as_deref()).await?;
    let before = Before::read(&session, &space).await;
    let mut is_announced = false;
    let is_remote = matches!(session.address, NodeAddress::Http { .. });
    let to = Target { session: &session, space: &space, id: args.request_id, in_steps: args.in_steps };
    while let Some(line) = next_good(&mut lines, &mut tally, out).await {
        if !std::mem::replace(&mut is_announced, true) {
            tally.unit.announce(out);
        }
        let mut next = Some(line);
        while let Some(line) = next.take() {
            tally.own_writes.next_request();
            match line.read.large_put() {
                _ if line.read.is_put_of_rules() && tally.refused > 0 => {
                    tally.wrong(&line.origin, RULES_SKIPPED, out)
                }
                Some((doc, value)) => {
                    let result = to.large(doc, line.number).write(value).await?;
                    tally.result(&line.origin, &to.checked(&line.read.line, result).await, out);
                }
                None if is_remote => next = to.send_whole(line, &mut lines, &mut tally, out).await?,
                None => next = to.send(line, &mut lines, &mut tally, out).await?,
            }
        }
    }
    before.note_if_unchanged(&session, &space, tally.written).await;
    if args.wins && tally.written > 0 && !tally.has_set {
        note("warning: --wins had no effect, because it applies only to lines with \"op\": \"set\"");
    }
    let printed = std::mem::take(&mut tally.printed);
    let own_writes = std::mem::take(&mut tally.own_writes);
    tally.end()?;
    own_writes.confirm(&session, &space).await?;
    printed.end()?;
    Ok(Exit::Done)
}

/// One input line, parsed or with its parse error.
struct Line<T = Result<Parsed, String>> {
    origin: String,
    /// Position among the non-empty lines, starting at 1.
    number: u64,
    read: T,
}

struct Parsed {
    line: BatchLine,
    size: Size,
}

impl Parsed {
    fn large_put(&self) -> Option<(&str, &Value)> {
        large_put(&self.line, self.size)
    }

    fn is_put_of_rules(&self) -> bool {
        matches!(&self.line, BatchLine::Put { doc, .. } if doc == rules::RULES_DOCUMENT)
    }

    /// Returns true if the line waits for the results of the earlier ones. The node could let rules overtake them.
    fn needs_new_request(&self) -> bool {
        self.large_put().is_some() || self.is_put_of_rules()
    }
}

/// Returns the name and the contents of the input.
fn open(file: Option<PathBuf>) -> Result<(String, Box<dyn Read + Send>), Failure> {
    let path = file.filter(|path| path.as_os_str() != "-");
    Ok(match path {
        None => ("-".to_owned(), Box::new(io::stdin())),
        Some(path) => {
            let name = path.display().to_string();
            let file = std::fs::File::open(&path)
                .map_err(|error| Failure::usage(format!("cannot read {name}")).caused_by(&error))?;
            (name, Box::new(file))
        }
    })
}

/// Reads lines on a separate thread, because standard input blocks.
fn lines(file: Option<PathBuf>) -> Result<mpsc::Receiver<Line>, Failure> {
    let (name, source) = open(file)?;
    let (sender, receiver) = mpsc::channel(LINES_READ_MAX);
    std::thread::spawn(move || {
        for ((place, text), number) in Lines::new(source, encoding_rs::UTF_8).zip(1..) {
            let read = text.and_then(|text| parse(&text));
            // A large line waits for an empty queue, so that the queue never holds two.
            if read.as_ref().is_ok_and(|read| read.size.is_large()) {
                drop(futures::executor::block_on(sender.reserve_many(LINES_READ_MAX)));
            }
            if sender.blocking_send(Line { origin: format!("{name}:{place}"), number, read }).is_err() {
                return;
            }
        }
    });
    Ok(receiver)
}

fn parse(text: &str) -> Result<Parsed, String> {
    let size = Size::measure(text, EXPORT_VALUES_MAX)?;
    if size.bytes > BODY_BYTES_MAX && !is_plain_put(text) {
        return Err(format!(
            "too large: only a valid put without a base may be longer than {BODY_BYTES_MAX} bytes"
        ));
    }
    let value = strict_json(text).map_err(|error| format!("invalid JSON: {error}"))?;
    let line = serde_json::from_value(value).map_err(|error| format!("invalid operation: {error}"))?;
    Ok(Parsed { line, size })
}

/// Returns true if the line is a put without a base. Does not build the value.
fn is_plain_put(text: &str) -> bool {
    #[derive(serde::Deserialize)]
    struct Envelope {
        op: String,
        base: Option<serde::de::IgnoredAny>,
    }
    serde_json::from_str::<Envelope>(text).is_ok_and(|line| line.op == "put" && line.base.is_none())
}

async fn next_good(
    lines: &mut mpsc::Receiver<Line>,
    tally: &mut Tally,
    out: &mut Output,
) -> Option<Line<Parsed>> {
    while let Some(Line { origin, number, read }) = lines.recv().await {
        match read {
            Ok(read) => return Some(Line { origin, number, read }),
            Err(why) => tally.wrong(&origin, &why, out),
        }
    }
    None
}

/// The destination of a batch.
struct Target<'a> {
    session: &'a Session,
    space: &'a str,
    in_steps: bool,
    /// The request ID that makes retries idempotent.
    id: Option<String>,
}

impl Target<'_> {
    async fn start(&self, first: u64) -> Result<(BatchLines, BatchResults), Failure> {
        let client = &self.session.client;
        Ok(match &self.id {
            None => client.batch(self.space).await?,
            Some(id) => client.named_batch(self.space, &BatchName { id: id.clone(), first }).await?,
        })
    }

    fn large<'a>(&'a self, doc: &'a str, number: u64) -> LargePut<'a> {
        // Use the ID that the node would give this line in a batch.
        let request_id = self.id.as_ref().map(|id| format!("{id}:{number}"));
        LargePut { client: &self.session.client, space: self.space, doc, request_id, in_steps: self.in_steps }
    }

    /// Sends lines in one request until the input is idle, and collects their results. A line that needs a new
    /// request also ends it, and is returned unsent.
    async fn send(
        &self,
        first: Line<Parsed>,
        lines: &mut mpsc::Receiver<Line>,
        tally: &mut Tally,
        out: &mut Output,
    ) -> Result<Option<Line<Parsed>>, Failure> {
        let (sender, mut results) = self.start(first.number).await?;
        let (sent, mut unanswered) = mpsc::channel::<(String, BatchLine)>(LINES_UNANSWERED_MAX);
        let mut wrong = Vec::new();
        let mut large = None;
        let send = async {
            let mut next = Some((first.origin, first.read.line));
            while let Some((origin, line)) = next.take() {
                // Results arrive in the order of the lines, so the reader below pairs each with the next queued origin.
                // A failed send means that the request has ended.
                let is_sent = sender.send(&line).await.is_ok();
                if sent.send((origin, line)).await.is_err() || !is_sent {
                    break;
                }
                while let Ok(Some(line)) = tokio::time::timeout(IDLE_TIME_MAX, lines.recv()).await {
                    match line.read {
                        Ok(read) if read.needs_new_request() => {
                            large = Some(Line { origin: line.origin, number: line.number, read });
                            break;
                        }
                        Ok(read) => {
                            next = Some((line.origin, read.line));
                            break;
                        }
                        Err(why) => wrong.push((line.origin, why)),
                    }
                    // The node numbers lines consecutively, so with a request ID a skipped line needs a new request
                    // that states its first number. Parse errors are reported between requests.
                    if self.id.is_some() || wrong.len() == COMPLAINTS_MAX {
                        break;
                    }
                }
            }
            drop((sender, sent));
            Ok::<(), Failure>(())
        };
        let read = async {
            while let Some(result) = results.next().await? {
                match unanswered.recv().await {
                    Some((origin, line)) => {
                        tally.has_set |= matches!(line, BatchLine::Set { .. });
                        tally.result(&origin, &self.checked(&line, result).await, out);
                    }
                    None => tally.result("?", &result, out),
                }
            }
            Ok::<(), Failure>(())
        };
        // If reading fails, nothing drains the in-flight queue, so sending must stop too.
        let outcome = tokio::try_join!(send, read);
        for (origin, why) in &wrong {
            tally.wrong(origin, why, out);
        }
        outcome?;
        match unanswered.recv().await {
            None => Ok(large),
            Some((origin, _)) => Err(self.broke_off(&origin)),
        }
    }

    /// Like [`Self::send`], for a proxy that may wait for the end of a request before it forwards it.
    async fn send_whole(
        &self,
        first: Line<Parsed>,
        lines: &mut mpsc::Receiver<Line>,
        tally: &mut Tally,
        out: &mut Output,
    ) -> Result<Option<Line<Parsed>>, Failure> {
        let name = self.id.clone().map(|id| BatchName { id, first: first.number });
        let mut origins = vec![first.origin];
        let mut batch = vec![first.read.line];
        let mut bytes = first.read.size.bytes;
        let mut unsent = None;
        while let Ok(Some(line)) = tokio::time::timeout(WHOLE_IDLE_TIME_MAX, lines.recv()).await {
            match line.read {
                Ok(read) if !read.needs_new_request() && bytes + read.size.bytes <= WHOLE_BYTES_MAX => {
                    bytes += read.size.bytes;
                    origins.push(line.origin);
                    batch.push(read.line);
                }
                read => {
                    unsent = Some(Line { read, ..line });
                    break;
                }
            }
        }
        tally.has_set |= batch.iter().any(|line| matches!(line, BatchLine::Set { .. }));
        let mut results = self.session.client.whole_batch(self.space, name.as_ref(), &batch).await?;
        for (origin, line) in origins.iter().zip(&batch) {
            let result = results.next().await?.ok_or_else(|| self.broke_off(origin))?;
            tally.result(origin, &self.checked(line, result).await, out);
        }
        Ok(unsent.and_then(|Line { origin, number, read }| {
            let read = read.map_err(|why| tally.wrong(&origin, &why, out)).ok()?;
            Some(Line { origin, number, read })
        }))
    }

    /// Accepts a put that a rule has refused although it changes nothing.
    async fn checked(&self, line: &BatchLine, mut result: BatchResult) -> BatchResult {
        if let BatchLine::Put { doc, value, base: None } = line {
            accept_unchanged(&self.session.client, self.space, doc, value, &mut result).await;
        }
        result
    }

    fn broke_off(&self, origin: &str) -> Failure {
        let failure = Failure::failed(format!("the node stopped answering at {origin}"))
            .because("that line and later ones may or may not have been applied");
        match self.id {
            Some(_) => failure.next("run the whole batch again with the same --request-id"),
            None => failure,
        }
    }
}

/// Maximum errors printed. The rest are only counted.
const COMPLAINTS_MAX: usize = 50;

/// Totals of the lines' results.
#[derive(Default)]
struct Tally {
    /// True if a `set` line was sent.
    has_set: bool,
    /// The writes that `--confirm` waits for.
    own_writes: write::OwnWrites,
    unit: Unit,
    written: u64,
    refused: u64,
    exit: Option<Exit>,
    printed: Printed,
}

impl Tally {
    fn result(&mut self, origin: &str, result: &BatchResult, out: &mut Output) {
        self.own_writes.record_result(result);
        let name = result.doc.as_deref().unwrap_or("?");
        match &result.outcome {
            Ok(heads) => {
                self.written += 1;
                if !out.is_json() {
                    self.printed.print(|| {
                        out.rows(&[], [vec![name.to_owned(), out.heads(heads)]])?;
                        // An interactive caller waits for each result before sending the next line.
                        out.flush()
                    });
                }
            }
            Err(problem) => {
                self.refuse(problem.exit_code(), &format!("{origin}: {name}: {}", describe_problem(problem)))
            }
        }
        if out.is_json() {
            let unit = if result.outcome.is_ok() { &self.unit } else { &Unit::default() };
            self.printed
                .print(|| out.json_line(&unit.add_to(&BatchResult { replayed: false, ..result.clone() })));
        }
    }

    fn wrong(&mut self, origin: &str, why: &str, out: &mut Output) {
        self.refuse(Exit::Usage, &format!("{origin}: {why}"));
        if out.is_json() {
            self.printed.print(|| out.json_line(&json!({ "ok": false, "from": origin, "why": why })));
        }
    }

    fn refuse(&mut self, exit: Exit, complaint: &str) {
        self.refused += 1;
        self.exit.get_or_insert(exit);
        match self.refused.cmp(&(COMPLAINTS_MAX as u64 + 1)) {
            std::cmp::Ordering::Less => note(complaint),
            std::cmp::Ordering::Equal => note("further errors are counted but not shown"),
            std::cmp::Ordering::Greater => {}
        }
    }

    fn end(self) -> Outcome {
        match self.exit {
            None => Ok(Exit::Done),
            Some(exit) => Err(Failure::new(
                exit,
                "partly-refused",
                format!("{} refused, {} written", counted(self.refused, "line"), self.written),
            )
            .because("see the errors above")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_needs_a_valid_operation() {
        assert_eq!(
            parse(r#"{"op":"delete","doc":"a"}"#).map(|read| read.line),
            Ok(BatchLine::Delete { doc: "a".into() })
        );
        for wrong in ["{}", "[]", r#"{"op":"burn","doc":"a"}"#, r#"{"op":"delete","doc":"a","doc":"b"}"#, "x"]
        {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
