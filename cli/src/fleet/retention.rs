//! Describes a space's retention, and the progress of its prunes and erasures.

use starling_api::member::Holder;
use starling_api::retention::{ErasureProgress, ExpiryRule, PendingErasure, Usage};

use crate::fleet::removal::names;
use crate::terminal::args::duration;
use crate::terminal::format::bytes;

/// Periods below this get a warning.
const PERIOD_ADVISED_MIN_S: u64 = 24 * 60 * 60;

pub(crate) fn expiry_rule(text: &str) -> Result<ExpiryRule, String> {
    let parts = text.rsplit_once('=').filter(|(prefix, _)| !prefix.is_empty());
    let (prefix, age) =
        parts.ok_or("expected PREFIX=AGE with a prefix that is not empty, such as sales/=400d")?;
    let mut rule = ExpiryRule::default();
    rule.prefix = prefix.to_owned();
    rule.age_s = duration(age).map_err(|error| error.to_string())?.as_secs();
    Ok(rule)
}

pub(crate) fn short_periods(
    period_s: u64,
    grace_s: Option<u64>,
    expiry_s: Option<u64>,
) -> impl Iterator<Item = String> {
    let periods = [
        (Some(period_s), "a retention below a day leaves little time to undo a mistake or a thief's writes"),
        (grace_s, "with a grace period below a day, a short outage can make a member's edits overdue"),
        (expiry_s, "an expiry age below a day deletes documents soon"),
    ];
    let short = periods
        .into_iter()
        .filter(|(seconds, _)| seconds.is_some_and(|seconds| seconds < PERIOD_ADVISED_MIN_S));
    short.map(|(_, warning)| format!("warning: {warning}"))
}

/// The notice for a space's first policy or erasure.
pub(crate) const OPT_IN: &str =
    "this cannot be rolled back: the space uses the storage formats of retention from now on";

pub(crate) fn progress_fields(progress: &ErasureProgress) -> [(&'static str, Option<String>); 4] {
    let awaited = |nodes| format!("an unfinished erasure by {nodes}");
    let restart = |members| format!("{members} (erased, but the bytes stay in the store file until then)");
    [
        ("erased", listed(&progress.erased)),
        ("must restart", listed(&progress.needs_restart).map(restart)),
        ("not erased yet", listed(&progress.pending)),
        ("waits for", listed(&progress.awaited).map(awaited)),
    ]
}

/// Says what an erasure waits for.
pub(crate) fn obstacle(request: &PendingErasure) -> String {
    match (&request.keeper, listed(&request.awaited)) {
        _ if !request.overdue.is_empty() => {
            format!("overdue edits of {} on this node", request.overdue.join(", "))
        }
        _ if request.answered => "this node is erasing".to_owned(),
        (None, _) => "no keeper is left".to_owned(),
        (_, Some(members)) => format!("waiting for {members}"),
        _ if !request.unsettled.is_empty() => format!("concurrent edits of {}", request.unsettled.join(", ")),
        (Some(keeper), None) => format!("waiting for the keeper {}", keeper.name),
    }
}

/// Describes the contents of a store.
pub(crate) fn stored(usage: &Usage) -> String {
    let [live, history, deleted, quarantined] =
        [usage.live, usage.history, usage.deleted, usage.quarantined].map(|count| bytes(count as f64));
    format!("about {live} live, {history} history, {deleted} deleted, {quarantined} quarantined")
}

pub(crate) fn listed(members: &[Holder]) -> Option<String> {
    (!members.is_empty()).then(|| names(members))
}
