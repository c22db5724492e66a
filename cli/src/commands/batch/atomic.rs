//! `starling batch --atomic`: sends all lines as one transaction.

use serde_json::json;
use starling_api::client::WriteOptions;
use starling_api::document::{BatchLine, BatchResult};
use starling_api::internal::json::Raw;
use starling_api::transaction::{BYTES_MAX, Line, WRITES_MAX};
use starling_api::{ClientError, Code, ExitCode as Exit};

use super::{BatchArgs, Tally, open};
use crate::import::{EXPORT_VALUES_MAX, Lines, Size, rules, strict_json};
use crate::remote::connect::Session;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::{Output, note};
use crate::writing::batches::wrote_nothing;
use crate::writing::unit::Unit;
use crate::writing::write::{OwnWrites, undelivered};

pub(super) async fn run(global: &Global, args: &BatchArgs, out: &mut Output) -> Outcome {
    let Input { lines, origins, names, .. } = Input::read(args)?;
    if lines.is_empty() {
        note("nothing was written: the input has no lines");
    }
    if args.dry_run || lines.is_empty() {
        for (_, origin) in lines.iter().zip(&origins).filter(|(line, _)| rules::is_long(line.get())) {
            note(&format!(
                "warning: {origin}: not checked; the node refuses it if too many of its values are new"
            ));
        }
        for doc in &names {
            if out.is_json() { out.json_line(&json!({ "doc": doc }))? } else { out.line(doc)? }
        }
        return Ok(Exit::Done);
    }
    let session = Session::open_to_write(global, &args.message)?;
    let space = session.space().await?;
    args.confirm.check(&session, &space).await?;
    let options = WriteOptions {
        request_id: args.request_id.clone(),
        confirm: args.confirm.count(),
        ..WriteOptions::default()
    };
    let mut committed = match session.client.transact_lines(&space, &lines, &options).await {
        // This retry was stored earlier, and a part has been given up since.
        Err(ClientError::Refused(problem)) if problem.code == Code::OnlyCopy => {
            return Err(undelivered("written locally, but not all of it was delivered", &problem));
        }
        Err(ClientError::Refused(problem)) if wrote_nothing(&problem) => {
            let origin = problem.line.and_then(|line| origins.get(line.checked_sub(1)?));
            let cause = origin.map(|origin| format!("{origin} was refused, so ")).unwrap_or_default();
            return Err(Failure::from(*problem).because(format!("{cause}nothing was written")));
        }
        answer => answer?,
    };
    let own_writes = OwnWrites::since(&session, &args.confirm, Some(committed.position.0));
    let mut tally = Tally { unit: Unit::from(committed.unit), own_writes, ..Tally::default() };
    if committed.results.iter().any(|result| result.changed) {
        tally.unit.announce(out);
    } else {
        note("nothing was written: the transaction changes no value");
    }
    for (origin, result) in origins.iter().zip(committed.results) {
        tally.result(
            origin,
            &BatchResult { doc: Some(result.doc), outcome: Ok(result.heads), replayed: false },
            out,
        );
    }
    if committed.confirmed.is_none() {
        committed.confirmed = tally.own_writes.wait(&session, &space).await?;
    }
    committed.confirmed.iter().try_for_each(|confirmed| args.confirm.judge(confirmed))?;
    tally.printed.end()?;
    Ok(Exit::Done)
}

#[derive(Default)]
struct Input {
    lines: Vec<Raw>,
    origins: Vec<String>,
    names: Vec<String>,
    bytes: usize,
}

impl Input {
    fn read(args: &BatchArgs) -> Result<Self, Failure> {
        let (name, source) = open(args.file.clone())?;
        let mut input = Self::default();
        for (place, text) in Lines::new(source, encoding_rs::UTF_8) {
            let origin = format!("{name}:{place}");
            text.and_then(|text| input.add(&text))
                .map_err(|why| Failure::usage(format!("{origin}: {why}")).because("nothing was written"))?;
            input.origins.push(origin);
        }
        Ok(input)
    }

    fn add(&mut self, text: &str) -> Result<(), String> {
        self.bytes += text.len();
        if self.lines.len() == WRITES_MAX || self.bytes > BYTES_MAX {
            return Err(format!(
                "a transaction has at most {WRITES_MAX} lines and {} MiB; split it",
                BYTES_MAX >> 20
            ));
        }
        let size = Size::measure(text, EXPORT_VALUES_MAX)?;
        let (name, line) = if rules::is_long(text) {
            unparsed(text).map_err(|error| format!("invalid operation: {error}"))?
        } else {
            checked(text, size)?
        };
        if self.names.contains(&name) {
            return Err(format!("{name} is written twice; combine its writes, for example in one patch"));
        }
        self.names.push(name);
        self.lines.push(line);
        Ok(())
    }
}

/// A line with the name of its document.
fn unparsed(text: &str) -> serde_json::Result<(String, Raw)> {
    #[derive(serde::Deserialize)]
    struct Named {
        doc: String,
    }
    Ok((serde_json::from_str::<Named>(text)?.doc, Raw::new(text)?))
}

fn checked(text: &str, size: Size) -> Result<(String, Raw), String> {
    let value = strict_json(text).map_err(|error| format!("invalid JSON: {error}"))?;
    // A script whose variable is unset must not make an unconditional write.
    if value.get("if_heads").is_some_and(|heads| !heads.is_array()) {
        return Err("if_heads must be a list of change hashes".to_owned());
    }
    let line: Line = serde_json::from_value(value).map_err(|error| match error.to_string() {
        // Serde lists the fields of a batch's line.
        text if text.starts_with("unknown field") => {
            format!("invalid operation: {}, `if_heads`, `if_absent`", text.replace(", `base`", ""))
        }
        text => format!("invalid operation: {text}"),
    })?;
    if matches!(line.write, BatchLine::Put { base: Some(_), .. }) {
        return Err("a transaction takes no base; use if_heads".to_owned());
    }
    rules::check(&line.write, size)?;
    Ok((line.write.doc().to_owned(), Raw::of(&line).map_err(|error| error.to_string())?))
}
