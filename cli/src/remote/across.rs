//! Runs a command in every space that a `--space` pattern matches, and names the space in each row of its output.

use std::collections::BTreeMap;

use starling_api::space::Space;
use starling_api::{ExitCode as Exit, fleet};

use crate::remote::reader::Target;
use crate::stopped::read;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::output::{Layout, Output, SpaceLabel, note};
use crate::terminal::suggest;

/// Most requests that a command has in flight for different spaces.
pub(crate) const SPACES_AT_ONCE_MAX: usize = 16;

/// Most spaces that a message names.
const NAMES_MAX: usize = 8;

/// The spaces that `--space` matches, ordered by name. `None` if it is no pattern, or is exactly the name of a space.
pub(crate) async fn matching(global: &Global) -> Result<Option<Vec<SpaceLabel>>, Failure> {
    let Some(pattern) = global.space.as_deref().filter(|text| fleet::is_pattern(text)) else {
        return Ok(None);
    };
    let mut spaces = match Target::find(global)? {
        Target::Running(session) => session.client.spaces().await?.items,
        Target::Stopped(directory) => read::spaces(directory)?,
    };
    if spaces.iter().any(|space| space.name == pattern) {
        return Ok(None);
    }
    spaces.retain(|space| fleet::matches(pattern, &space.name));
    if spaces.is_empty() {
        return Err(Failure::new(Exit::NotFound, "unknown-space", format!("no space matches {pattern:?}"))
            .next("`starling space list` shows the spaces of this node"));
    }
    Ok(Some(labels(&spaces)))
}

/// Labels spaces by name, and sorts them. A name that several have is followed by the start of the ID.
pub(crate) fn labels(spaces: &[Space]) -> Vec<SpaceLabel> {
    let mut counts = BTreeMap::<&str, usize>::new();
    spaces.iter().for_each(|space| *counts.entry(&space.name).or_default() += 1);
    let label = |Space { id, name, .. }: &Space| SpaceLabel {
        id: id.clone(),
        name: name.clone(),
        text: if counts[name.as_str()] > 1 { format!("{name}@{id:.8}") } else { name.clone() },
    };
    let mut labels = Vec::from_iter(spaces.iter().map(label));
    labels.sort_by(|a, b| a.text.cmp(&b.text));
    labels
}

/// Lists the first few spaces and the number of others.
pub(crate) fn names(spaces: &[SpaceLabel]) -> String {
    let shown = Vec::from_iter(spaces.iter().take(NAMES_MAX).map(|space| space.text.as_str())).join(", ");
    match spaces.len().saturating_sub(NAMES_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Runs a command once, or in each space if `--space` is a pattern.
pub(crate) async fn run(
    global: &Global,
    out: &mut Output,
    layout: Layout,
    mut command: impl AsyncFnMut(&Global, &mut Output) -> Outcome,
) -> Outcome {
    match matching(global).await? {
        Some(spaces) => each(global, out, layout, &spaces, command).await,
        None => command(global, out).await,
    }
}

/// Runs a command in each space. A failure is reported and does not stop the others, and the first is the result. A
/// document or member that only some of the spaces have is no failure.
pub(crate) async fn each(
    global: &Global,
    out: &mut Output,
    layout: Layout,
    spaces: &[SpaceLabel],
    mut command: impl AsyncFnMut(&Global, &mut Output) -> Outcome,
) -> Outcome {
    let mut failures = Vec::new();
    let mut absent = Vec::new();
    for space in spaces {
        out.enter_space(space, layout);
        suggest::select_space(Some(if space.text == space.name { &space.name } else { &space.id }));
        let outcome = command(&Global { space: Some(space.id.clone()), ..global.clone() }, out).await;
        let outcome = outcome.map_err(Failure::in_selected_space);
        suggest::select_space(global.typed_space());
        out.leave_space()?;
        match outcome {
            Ok(_) => {}
            Err(failure) if failure.exit() == Exit::NotFound => absent.push(failure),
            Err(failure) if matches!(failure.exit(), Exit::Done | Exit::Unreachable) => return Err(failure),
            Err(failure) => failures.push((space, failure)),
        }
    }
    if absent.len() == spaces.len() {
        return absent.pop().map_or(Ok(Exit::Done), Err);
    }
    out.end_spaces(layout)?;
    if !out.is_json() {
        failures
            .iter()
            .skip(1)
            .for_each(|(space, failure)| note(&format!("{}: {}", space.text, failure.summary())));
    }
    let failed = Vec::from_iter(failures.iter().map(|(space, _)| (*space).clone()));
    let Some((_, first)) = failures.into_iter().next() else { return Ok(Exit::Done) };
    Err(first.because(format!(
        "failed in {} of {}: {}",
        failed.len(),
        counted(spaces.len() as u64, "space"),
        names(&failed)
    )))
}
