//! The event loop of `watch --exec`, which runs a command for each change.
//!
//! `follow` supplies the changes, `queue` schedules the runs and `hook` executes them. Each failure is reported with
//! its cause and the next action. A position is saved only after all earlier changes are handled. Ctrl-C and SIGTERM
//! stop the running commands and save the progress.

use std::io;
use std::pin::pin;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde::Serialize;
use starling_api::ExitCode as Exit;
use starling_api::feed::Change;
use starling_api::internal::follow::{DELIVERIES_MAX, Delivery, Subscription};
use tokio::sync::{mpsc, watch};

use super::marker_json;
use super::place::SavedPosition;
use super::queue::{Bounds, Queue, Run, Verdict, is_marker, key, marker};
use crate::copies::hook::{Ending, Hook, Input};
use crate::remote::backoff::random;
use crate::remote::subscription::until;
use crate::signals::Signals;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::{Output, note};

/// A change's result, as printed by `--output json`.
#[derive(Serialize)]
struct Handled<'a> {
    event: &'a Change,
    /// `done`, or `given-up`.
    outcome: &'static str,
    tries: u32,
    /// Duration of the last attempt.
    took_ms: u64,
    /// The error of the last attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    why: Option<String>,
}

/// A finished run.
struct Done {
    run: Run,
    ending: Ending,
    took: Duration,
}

/// The event loop's state.
struct Work<'a> {
    queue: Queue,
    /// The change feed position that `--resume` keeps in a file.
    place: Option<SavedPosition>,
    out: &'a mut Output,
    bounds: Bounds,
    /// The watched space, if the command also runs for the `synced` marker. That event ends the documents of
    /// `--initial`, and is queued as a change without a name.
    marker_space: Option<String>,
}

/// Runs the command for each change. Ends on a signal, on a permanent error from the node, or when a change exhausts
/// its attempts under `--resume`.
pub(super) async fn run(
    follower: Subscription<'_>,
    place: Option<SavedPosition>,
    hook: &Hook,
    bounds: Bounds,
    marker_space: Option<String>,
    out: &mut Output,
) -> Outcome {
    let mut signals = Signals::listen().map_err(|error| Failure::failed("cannot start").caused_by(&error))?;
    let (stop, stopped) = watch::channel(false);
    let (to, mut deliveries) = mpsc::channel(DELIVERIES_MAX);
    let mut follow = pin!(follower.run(to));
    let mut running = FuturesUnordered::new();
    let mut work = Work { queue: Queue::new(bounds), place, out, bounds, marker_space };
    let ended: Outcome = loop {
        while let Some(run) = work.queue.start(Instant::now()) {
            running.push(one(hook, run, stopped.clone()));
        }
        let wakeup = work.queue.next_wakeup();
        let save_due = work.place.as_ref().and_then(SavedPosition::save_due);
        tokio::select! {
            change = deliveries.recv(), if !work.queue.is_full() => work.take(change),
            refused = &mut follow => break refused.map(|()| Exit::Done).map_err(Failure::from),
            Some(done) = running.next() => if let Err(failure) = work.end(done) { break Err(failure) },
            () = until(wakeup), if wakeup.is_some() => {}
            () = until(save_due), if save_due.is_some() => work.save()?,
            () = signals.received() => break Ok(Exit::Interrupted),
        }
    };
    stop.send_replace(true);
    while let Some(done) = running.next().await {
        // A run that was stopped with the watch is not handled, so a resumed watch repeats it.
        if !matches!(done.ending, Ending::Stopped) && ended.is_ok() {
            work.end(done)?;
        }
    }
    work.save()?;
    ended
}

async fn one(hook: &Hook, run: Run, stopped: watch::Receiver<bool>) -> Done {
    let began = Instant::now();
    let ending = hook.run(input(&run), stopped).await;
    Done { run, ending, took: began.elapsed() }
}

fn input(run: &Run) -> Input {
    let document = Some(&run.event).filter(|event| !is_marker(event));
    let event = &run.event;
    let flag = |is_set: bool| is_set.then(|| "1".to_owned());
    let variables = vec![
        ("STARLING_SPACE", Some(event.space.clone())),
        ("STARLING_DOCUMENT", document.map(|event| event.name.clone())),
        ("STARLING_POSITION", Some(event.position.to_string())),
        ("STARLING_HEADS", document.map(|event| event.heads.to_string())),
        ("STARLING_AUTHOR", event.author.clone()),
        ("STARLING_DELETED", flag(event.deleted)),
        ("STARLING_SYNCED", flag(is_marker(event))),
        ("STARLING_TRY", Some(run.attempt.to_string())),
    ];
    // Serialising an event cannot fail.
    let json = document.map_or_else(|| Ok(marker_json(&event.position).to_string()), serde_json::to_string);
    Input { variables, stdin: json.unwrap_or_default() + "\n" }
}

/// The name of a run's subject in messages.
fn label(run: &Run) -> &str {
    if is_marker(&run.event) { "synced" } else { &run.event.name }
}

impl Work<'_> {
    fn take(&mut self, deliveries: Option<Delivery>) {
        match deliveries {
            Some(Delivery::Change(event)) => self.queue.push(event),
            Some(Delivery::Reached(position)) => self.queue.reached(position),
            Some(Delivery::Synced(position)) => {
                if let Some(space) = &self.marker_space {
                    self.queue.push(marker(space.clone(), position));
                }
            }
            Some(Delivery::State(_) | Delivery::Reset { .. } | Delivery::Link(_)) | None => {}
        }
        self.keep();
    }

    /// Processes a finished run. With `--resume`, giving up on a change ends the watch, because continuing would skip
    /// the change permanently.
    fn end(&mut self, done: Done) -> Result<(), Failure> {
        let name = label(&done.run);
        let tries = done.run.attempt;
        let verdict = match done.ending {
            Ending::Succeeded => self.queue.succeeded(&key(&done.run.event)),
            _ => self.queue.failed(&key(&done.run.event), Instant::now(), random()),
        };
        match verdict {
            Verdict::Handled => self.report(&done, "done", None)?,
            Verdict::Again(pause) => {
                let most = self.bounds.tries.map_or_else(String::new, |tries| format!(" of {tries}"));
                note(&format!(
                    "watch: {name}: {}, try {tries}{most}; retrying in {:.1} s",
                    done.ending,
                    pause.as_secs_f64()
                ));
            }
            Verdict::GivenUp => {
                self.report(&done, "given-up", Some(done.ending.to_string()))?;
                if let Some(place) = &self.place {
                    return Err(given_up(&done, place));
                }
                note(&format!("watch: {name}: {}, try {tries}; skipped until it changes again", done.ending));
            }
        }
        self.keep();
        Ok(())
    }

    fn report(&mut self, done: &Done, outcome: &'static str, why: Option<String>) -> io::Result<()> {
        if !self.out.is_json() {
            return Ok(());
        }
        if is_marker(&done.run.event) {
            return if why.is_none() {
                self.out.json_line(&marker_json(&done.run.event.position))
            } else {
                Ok(())
            };
        }
        let took_ms = u64::try_from(done.took.as_millis()).unwrap_or(u64::MAX);
        let event = &done.run.event;
        let tries = done.run.attempt;
        self.out.json_line(&Handled { event, outcome, tries, took_ms, why })
    }

    fn keep(&mut self) {
        if let (Some(place), Some(position)) = (&mut self.place, self.queue.handled()) {
            place.keep(position);
        }
    }

    fn save(&mut self) -> Result<(), Failure> {
        self.place.as_mut().map_or(Ok(()), SavedPosition::save)
    }
}

fn given_up(done: &Done, place: &SavedPosition) -> Failure {
    Failure::new(
        Exit::Failed,
        "command-failed",
        format!("{}: gave up after {} tries", label(&done.run), done.run.attempt),
    )
    .because(done.ending.to_string())
    .because(format!(
        "the position in {} was not advanced, so this change will be retried",
        place.path().display()
    ))
    .next("fix the command and restart the watch; without --tries, it retries until the command succeeds")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_fields_unset_their_variables() {
        let set = |event| {
            let variables = input(&Run { event, attempt: 2 }).variables.into_iter();
            Vec::from_iter(variables.filter_map(|(name, value)| Some(format!("{}={}", &name[9..], value?))))
        };
        let mut event = marker("s".to_owned(), starling_api::Position("p-1".to_owned()));
        assert_eq!(set(event.clone()), ["SPACE=s", "POSITION=p-1", "SYNCED=1", "TRY=2"]);
        event.event.name = "a b".to_owned();
        assert_eq!(set(event), ["SPACE=s", "DOCUMENT=a b", "POSITION=p-1", "HEADS=", "TRY=2"]);
    }
}
