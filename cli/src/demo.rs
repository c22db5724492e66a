//! `starling demo`: runs five local nodes through a partition and a crash.
//!
//! Nothing is simulated: each node is a process of this program with its own directory and identity. Every printed
//! claim is checked against the nodes within a deadline. The demo cleans up however it ends.

mod acts;
mod claim;
mod cluster;
mod report;
mod world;

use starling_api::ExitCode as Exit;
use tokio::signal::unix::{SignalKind, signal};

use crate::console::Console;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::{Output, note};
use cluster::Cluster;
use report::Report;
use world::World;

/// The flags of `starling demo`.
#[derive(Clone, Copy)]
pub(crate) struct Options {
    pub(crate) keep: bool,
    pub(crate) ui: bool,
}

/// Plays every act, or stops at the first claim that does not hold.
pub(crate) async fn play(options: Options, out: &mut Output) -> Outcome {
    let mut terminated = signal(SignalKind::terminate())?;
    let cluster = Cluster::new()?;
    let mut world = World::new(cluster);
    let ended = tokio::select! {
        outcome = perform(&mut world, options, out) => outcome,
        _ = tokio::signal::ctrl_c() => Ok(Exit::Interrupted),
        _ = terminated.recv() => Ok(Exit::Interrupted),
    };
    let ended = ended.map_err(unfinished);
    let flushed = out.flush();
    if ended.as_ref().is_err_and(|failure| failure.exit() == Exit::CheckFailed) {
        world.cluster.show_log_ends();
    }
    match world.cluster.end(options.keep).await {
        Ok(Some(directory)) => note(&format!("kept: {}", directory.display())),
        Ok(None) => {}
        Err(error) => {
            let left = Failure::failed("cannot remove the demo's directory").caused_by(&error);
            return ended.and(Err(left));
        }
    }
    let exit = ended?;
    flushed?;
    Ok(exit)
}

/// Turns a closed pipe into a failure. Other commands treat it as success, but here it leaves claims unchecked.
fn unfinished(failure: Failure) -> Failure {
    match failure.exit() {
        Exit::Done => Failure::reported(Exit::Failed),
        _ => failure,
    }
}

async fn perform(world: &mut World, options: Options, out: &mut Output) -> Outcome {
    let mut url = None;
    if options.ui {
        let client = world.node(0).client.clone();
        let options = crate::terminal::suggest::NodeOptions::address(client.address());
        let console = Console::bind(client, options, None, 0).await?;
        url = Some(console.url().to_owned());
        tokio::spawn(console.serve());
    }
    let mut report = Report::new(out);
    for act in acts::ALL {
        report.act(act)?;
        for claim in act.claims {
            let checked = claim.check(world).await;
            report.claim(&checked)?;
            if !checked.ok {
                let rest = acts::count() - report.checked();
                return Err(Failure::new(
                    Exit::CheckFailed,
                    "claim-refuted",
                    format!("check `{}` failed", checked.claim),
                )
                .because(checked.detail)
                .because(format!("{rest} remaining checks were skipped"))
                .next("run it again with --keep and read the nodes' logs"));
            }
        }
        if let Some(url) = &url {
            note(&format!("look at {url}"));
            note("press Enter to continue");
            enter().await;
        }
    }
    report.end()?;
    Ok(Exit::Done)
}

/// Waits for a line or the end of input. Reads on a plain thread, because the runtime would wait for its own read even
/// after Ctrl-C.
async fn enter() {
    let (pressed, wait) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || pressed.send(std::io::stdin().read_line(&mut String::new())));
    wait.await.ok();
}
