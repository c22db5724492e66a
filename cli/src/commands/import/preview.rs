//! `import --dry-run --diff`: compares each record with the document that it would replace.

use serde_json::Value;
use starling_api::document::BatchLine;
use starling_api::filter::rules::Rules;
use starling_api::undo::Effect;
use starling_api::{Client, Code};

use super::Tally;
use crate::import::rules::RULES_DOCUMENT;
use crate::import::{Fault, Item, Record, diff, rules};
use crate::remote::connect::Session;
use crate::terminal::args::Global;
use crate::terminal::differences::print_diff;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, note, progress};

pub(super) async fn print(
    global: &Global,
    items: impl Iterator<Item = Item>,
    tally: &mut Tally,
    out: &mut Output,
) -> Result<(), Failure> {
    let session = Session::open(global)?;
    let space = session.space().await?;
    let stored = Rules::new(session.client.rules(&space, "").await?.rules);
    let bar = progress(None, "compared");
    let mut created = 0;
    let mut changed = 0;
    let mut unchanged = 0;
    for item in items {
        let Record { name, body, size, origin } = match item {
            Item::Record(record) => record,
            Item::Superseded(record) => {
                tally.superseded(record, out);
                continue;
            }
            other => {
                tally.dry(other, out)?;
                continue;
            }
        };

        if let Err(why) =
            rules::check(&BatchLine::Put { doc: name.clone(), value: body.clone(), base: None }, size)
        {
            tally.fault(&Fault { origin, why: format!("{name}: {why}") }, out);
            continue;
        }
        let current = current(&session.client, &space, &name).await?;
        let violation = if name == RULES_DOCUMENT {
            Rules::fault_of_write(&body.to_string(), current.as_ref().map(Value::to_string).as_deref())
        } else {
            stored.violation_of_write(&name, &body, current.as_ref())
        };

        let diff = diff::document(&name, current.as_ref(), &body)
            .map_err(|why| Failure::failed(format!("cannot compare {name}")).because(why))?;
        if let Some(why) = violation.filter(|_| diff.effect != Effect::Unchanged) {
            tally.fault(&Fault { origin, why }, out);
            continue;
        }
        bar.inc(1);
        match diff.effect {
            Effect::Unchanged => unchanged += 1,
            Effect::Created => created += 1,
            _ => changed += 1,
        }
        if diff.effect != Effect::Unchanged {
            bar.suspend(|| if out.is_json() { out.json_line(&diff) } else { print_diff(&diff, out) })?;
        }
    }
    bar.finish_and_clear();
    out.flush()?;
    note(&format!("{created} to create, {changed} to change, {unchanged} unchanged; nothing was written"));
    Ok(())
}

async fn current(client: &Client, space: &str, name: &str) -> Result<Option<Value>, Failure> {
    match client.document(space, name).await {
        // An expiring entry has no entity tag, and an import does not replace it.
        Ok(document) => Ok(document.etag.map(|_| document.value)),
        Err(error) if error.problem().is_some_and(|problem| problem.code == Code::UnknownDocument) => {
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}
