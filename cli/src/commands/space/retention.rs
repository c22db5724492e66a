//! `starling space retention`: sets the retention policy, or shows it with the progress of pruning.
//!
//! With `--admin-key`, a request names that key as its `issuer`. The node then commits nothing and returns unsigned
//! statements (drafts), which this process checks, signs and submits.

use std::io;
use std::time::Duration;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::duration::exact;
use starling_api::retention::{
    Awaited, ExpiryRule, PendingErasure, Retention, RetentionChange, SetRetention,
};

use crate::fleet::admin_key::{AdminKey, Intent};
use crate::fleet::removal::{RemovalArgs, confirm, names};
use crate::fleet::retention::{
    OPT_IN, expiry_rule, listed, obstacle, progress_fields, short_periods, stored,
};
use crate::remote::across;
use crate::remote::backoff::{RECONNECT, random};
use crate::remote::connect::Session;
use crate::terminal::args::{Global, duration};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::{age, counted};
use crate::terminal::output::{Layout, Output, hint, note};

/// Retries of a request that a load balancer has sent to a node that lacks the new policy.
const RETRIES_MAX: u32 = 4;

/// Show or set how long history is kept.
///
/// With a retention, a keeper prunes older changes and deleted documents, and every member follows. Values, open
/// conflicts and ETags do not change. Pruning waits for an absent member until its grace period ends. An absent
/// keeper must also be written off. Settings that you omit keep their values.
///
/// Without PERIOD, shows the policy, the last prune, the members that hold up the next, and the last erasure.
#[derive(Debug, Clone, Args)]
pub(crate) struct RetentionArgs {
    /// Keep history for this long, such as 30d, or `off` to stop pruning and expiry.
    ///
    /// `off` also forgets the expiry rules, and, unless --keeper or --grace is given for erasures, the keepers and the
    /// grace period.
    #[arg(value_name = "PERIOD", value_parser = period)]
    period_s: Option<u64>,
    /// A member that prunes (name, key or key prefix). Repeat it for keepers that stand by. Default: the current
    /// keepers, or this node.
    #[arg(long, value_name = "MEMBER", requires = "period_s")]
    keeper: Vec<String>,
    /// Wait this long for an absent member before pruning without it. Default: the current value, or 90d.
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "period_s")]
    grace: Option<Duration>,
    /// Delete the documents under PREFIX that have not changed for AGE, such as sales/=400d. Repeatable; it replaces
    /// all current rules.
    #[arg(long, value_name = "PREFIX=AGE", value_parser = expiry_rule, requires = "period_s")]
    expire: Vec<ExpiryRule>,
    /// Remove all expiry rules.
    #[arg(long, conflicts_with = "expire", requires = "period_s")]
    no_expire: bool,
    /// Make a former keeper's prune count again. The warning `prune-invalid` gives its ID.
    #[arg(long, value_name = "ID", conflicts_with = "period_s")]
    accept_prune: Option<String>,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    admin: RemovalArgs,
    // Only for 0.8.0: its manual shows this flag, and its nodes need it beside a member that they have not heard from.
    #[arg(long, hide = true)]
    force: bool,
}

/// Parses a period to seconds, and `off` to 0.
fn period(text: &str) -> Result<u64, String> {
    if text == "off" {
        return Ok(0);
    }
    match duration(text).map_err(|error| error.to_string())?.as_secs() {
        0 => Err("the shortest retention is 5s; use `off` to stop pruning".to_owned()),
        seconds => Ok(seconds),
    }
}

pub(crate) async fn run(global: &Global, mut args: RetentionArgs, out: &mut Output) -> Outcome {
    let Some(spaces) = across::matching(global).await? else { return run_in_one(global, args, out).await };
    if args.period_s.is_some() && !args.yes && !args.admin.dry_run {
        note(&format!(
            "would change the retention of {}: {}",
            counted(spaces.len() as u64, "space"),
            across::names(&spaces)
        ));
        note("a space's first policy cannot be rolled back; --dry-run shows the effect in each");
        confirm("changing the retention", "the retention was not changed")?;
        args.yes = true;
    }
    across::each(global, out, Layout::List, &spaces, async |global, out| {
        run_in_one(global, args.clone(), out).await
    })
    .await
}

async fn run_in_one(global: &Global, args: RetentionArgs, out: &mut Output) -> Outcome {
    let session = Session::open(global)?;
    let space = session.space().await?;
    if let Some(id) = &args.accept_prune {
        return accept_prune((&session, &space), id, &args.admin, out).await;
    }
    let Some(period_s) = args.period_s else {
        print_status(&session.client.retention(&space).await?, out)?;
        return Ok(Exit::Done);
    };
    let change = set((&session, &space), period_s, args).await?;
    if change.statement.is_none() {
        out.nothing_done("nothing was changed: this is already the policy");
    }
    if out.is_json() {
        out.json(&change)?;
    } else {
        lines(&change).iter().try_for_each(|line| out.sentence(line))?;
    }
    out.flush()?;
    if change.applied && change.policy.is_some() {
        hint("next: `starling space retention` shows the last prune, and who holds up the next");
    }
    Ok(Exit::Done)
}

async fn accept_prune(
    (session, space): (&Session, &str),
    id: &str,
    args: &RemovalArgs,
    out: &mut Output,
) -> Outcome {
    let key = args.key.load()?;
    let mut request = SetRetention::default();
    request.accept_prune = Some(id.to_owned());
    request.issuer = key.as_ref().map(|key| key.public());
    request.dry_run = args.dry_run;
    // A new host may be waiting for exactly this prune.
    request.allow_stale = true;
    let mut change = session.client.set_retention(space, &request).await?;
    if let Some(key) = key {
        change.applied = key.submit(session, space, change.drafts.take(), Intent::AcceptPrune(id)).await?;
    }
    if out.is_json() {
        out.json(&change)?;
    } else {
        out.sentence(&format!(
            "{} prune {}",
            if change.applied { "accepted" } else { "would accept" },
            out.id(id)
        ))?;
    }
    Ok(Exit::Done)
}

async fn set(
    (session, space): (&Session, &str),
    period_s: u64,
    args: RetentionArgs,
) -> Result<RetentionChange, Failure> {
    let key = args.admin.key.load()?;
    let mut request = SetRetention::default();
    request.period_s = period_s;
    request.grace_s = args.grace.map(|grace| grace.as_secs());
    request.expire = Some(args.expire).filter(|rules| args.no_expire || !rules.is_empty());
    request.keepers = args.keeper;
    request.issuer = key.as_ref().map(|key| key.public());
    request.force = args.force;
    request.allow_stale = args.admin.allow_stale;
    request.dry_run = args.admin.dry_run || !args.yes;
    let mut change = session.client.set_retention(space, &request).await?;
    // There is no statement if the requested policy is already in force.
    if args.admin.dry_run || change.statement.is_none() {
        change.drafts = None;
        return Ok(change);
    }
    if !args.yes {
        lines(&change).iter().for_each(|line| note(line));
        confirm("changing the retention", "the retention was not changed")?;
        request.dry_run = false;
        change = session.client.set_retention(space, &request).await?;
    }
    if let Some(key) = key {
        change.applied = key.set_retention((session, space), &request, change.drafts.take()).await?;
        if !change.unasked.is_empty()
            && let Err(failure) = accept_last_prune((session, space), &key, &mut change).await
        {
            note(&format!("warning: cannot ask the former keepers: {}", failure.summary()));
        }
    }
    if !change.unasked.is_empty() {
        note(&format!(
            "warning: no answer from former keeper {}; if it has pruned meanwhile, `starling status` there gives the repair",
            names(&change.unasked)
        ));
    }
    Ok(change)
}

/// Waits for the former keepers, and signs the acceptance of a prune that raced the end of their role.
async fn accept_last_prune(
    (session, space): (&Session, &str),
    key: &AdminKey,
    change: &mut RetentionChange,
) -> Result<(), Failure> {
    let mut request = SetRetention::default();
    request.former_keepers = change.unasked.iter().map(|keeper| keeper.key.clone()).collect();
    request.issuer = Some(key.public());
    let mut failures = 0;
    let last = loop {
        match session.client.set_retention(space, &request).await {
            Err(error) if error.is_transient() && failures < RETRIES_MAX => failures += 1,
            answer => break answer?,
        }
        tokio::time::sleep(RECONNECT.pause(failures, random())).await;
    };
    if let Some(id) = &last.accepted_prune {
        key.submit(session, space, last.drafts, Intent::AcceptPrune(id)).await?;
    }
    change.unasked = last.unasked;
    change.accepted_prune = last.accepted_prune;
    Ok(())
}

fn lines(change: &RetentionChange) -> Vec<String> {
    let verb = match (&change.statement, change.applied) {
        (None, _) => "retention is already",
        (_, true) => "set retention to",
        (_, false) => "would set retention to",
    };
    let Some(policy) = &change.policy else {
        let keepers = listed(&change.keepers).map(|keepers| format!("erasures are carried out by {keepers}"));
        return [format!("{verb} off: history is kept from now on")].into_iter().chain(keepers).collect();
    };
    let period = span(policy.period_s);
    let grace = span(policy.grace_s);
    let keepers = names(&policy.keepers);
    let mut lines = vec![format!("{verb} {period}, grace {grace}, kept by {keepers}")];
    lines.extend(policy.expire.iter().map(|rule| {
        format!("documents under {} are deleted after {} without a change", rule.prefix, span(rule.age_s))
    }));
    if !policy.expire.is_empty() {
        lines.push(
            "age is counted in the keeper's running time, from when it got the rule or last saw the document change"
                .to_owned(),
        );
    }
    lines.extend(short_periods(
        policy.period_s,
        Some(policy.grace_s),
        policy.expire.iter().map(|rule| rule.age_s).min(),
    ));
    lines.extend(change.opts_in.then(|| OPT_IN.to_owned()));
    lines.extend(
        change
            .covered
            .iter()
            .map(|(prefix, count)| format!("the rule for {prefix} covers {}", counted(*count, "document"))),
    );
    lines
}

fn print_status(status: &Retention, out: &mut Output) -> io::Result<()> {
    if out.is_json() {
        return out.json(status);
    }
    let policy = status.policy.as_ref();
    let none = if status.unjoined_keepers.is_empty() { "is left" } else { "has joined" };
    let keepers = listed(&status.keepers).unwrap_or_else(|| format!("none {none}, so nothing is pruned"));
    let last = status.last_prune.as_ref().map(|prune| {
        format!("{} by {}", prune.claimed_time.as_deref().unwrap_or("invalid time"), prune.keeper_name)
    });
    let next = match status.next_prune_ms {
        Some(0) => "due".to_owned(),
        Some(ms) => format!("in {}", age(ms)),
        None => "a keeper's node shows the time".to_owned(),
    };
    let awaited = |member: &Awaited| match member.grace_left_ms {
        Some(ms) => format!("{} (grace ends in {})", member.name, age(ms)),
        None => member.name.clone(),
    };
    let waiting = Vec::from_iter(status.waiting_for.iter().map(awaited)).join(", ");
    let mut fields = vec![
        ("retention", Some(policy.map_or_else(|| "off".to_owned(), |policy| span(policy.period_s)))),
        ("grace", policy.map(|policy| span(policy.grace_s))),
        ("keepers", (policy.is_some() || !status.keepers.is_empty()).then_some(keepers)),
        ("not joined", listed(&status.unjoined_keepers)),
    ];
    let rules = policy.into_iter().flat_map(|policy| &policy.expire);
    fields.extend(rules.map(|rule| ("expire", Some(format!("{}={}", rule.prefix, span(rule.age_s))))));
    fields.extend([
        ("last prune", last.or_else(|| policy.map(|_| "none yet".to_owned()))),
        ("next prune", (policy.is_some() && !status.keepers.is_empty()).then_some(next)),
        ("waiting for", (!waiting.is_empty()).then_some(waiting)),
        ("past grace", listed(&status.absent)),
        ("this node", status.busy.then(|| "pruning or erasing now".to_owned())),
        ("stored", Some(stored(&status.usage))),
        ("last erasure", status.erasure.as_ref().map(|erasure| out.id(&erasure.statement))),
    ]);
    fields.extend(status.erasure.iter().flat_map(progress_fields));
    let pending = |request: &PendingErasure| format!("{}: {}", out.id(&request.statement), obstacle(request));
    fields.extend(status.pending_erasures.iter().map(|request| ("pending", Some(pending(request)))));
    out.fields(fields)
}

fn span(seconds: u64) -> String {
    exact(Duration::from_secs(seconds))
}
