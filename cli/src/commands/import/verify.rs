//! The last step of a confirmed `starling import`: checks that the confirming members show the imported values.
//!
//! An import on a node that is behind can lose to concurrent changes that arrive later.

use std::collections::BTreeMap;
use std::time::Instant;

use starling_api::internal::failover::have_one_value;
use starling_api::member::{DocumentVersion, Nodes};
use starling_api::{Client, ExitCode as Exit, Heads};

use crate::terminal::args::ConfirmArgs;
use crate::terminal::failure::Failure;
use crate::terminal::output::hint;
use crate::writing::batches::AGAIN;
use crate::writing::catch_up::CatchUp;
use crate::writing::write::{few_names, note_left_out};

/// Fails unless the confirming members show the `written` values, by answers that they gave after `began`.
pub(super) async fn verify(
    client: &Client,
    space: &str,
    written: &BTreeMap<String, Heads>,
    quorum: &ConfirmArgs,
    began: Instant,
) -> Result<(), Failure> {
    let Some((first, last)) = written.keys().next().zip(written.keys().next_back()) else { return Ok(()) };
    let prefix = String::from_iter(first.chars().zip(last.chars()).map_while(|(a, b)| (a == b).then_some(a)));
    let unconfirmed = |why| {
        Failure::new(Exit::Unconfirmed, "unconfirmed", "written locally, but not confirmed")
            .because(why)
            .next(AGAIN)
    };
    let names = Some(written.keys().map(String::as_str).collect());
    let catch_up = CatchUp { client, space, prefix: &prefix, names, reads_values: false, quorum, began };
    let versions = Vec::from_iter(
        written.iter().map(|(name, heads)| DocumentVersion::new(name.to_owned(), heads.clone())),
    );
    let agreement = catch_up.run(&versions).await.map_err(|failure| unconfirmed(failure.summary()))?;
    for (name, own) in written {
        let is_kept = match agreement.documents.get(name) {
            Some((heads, _)) if heads == own => Ok(true),
            Some((heads, _)) => have_one_value(client, space, name, [own, heads]).await,
            None => Ok(false),
        };
        if !is_kept.map_err(|error| unconfirmed(format!("cannot read {name} again: {error}")))? {
            return Err(unconfirmed(format!(
                "{name} has another value, from a change that the import had not seen"
            )));
        }
    }
    if quorum.confirm == Some(Nodes::Reachable) {
        note_left_out(Nodes::Reachable, &agreement.not_asked());
    }
    hint(&format!("confirmed by {}", few_names(&agreement.holders())));
    Ok(())
}
