//! SIGINT, SIGTERM and SIGHUP handling for long-running commands that must clean up.

use std::io;

use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::terminal::failure::Failure;

pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Option<Signal>,
}

impl Signals {
    pub(crate) fn listen() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: heeds_hangup().then(|| signal(SignalKind::hangup())).transpose()?,
        })
    }

    pub(crate) async fn received(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            Some(()) = async { self.hangup.as_mut()?.recv().await } => {}
        }
    }
}

/// Returns false under `nohup`, and on systems that do not tell. A handler would undo its effect.
fn heeds_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored =
        status.lines().find_map(|line| u128::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    ignored.is_some_and(|mask| mask & 1 == 0)
}

/// Moves the parent-death signal to the thread that drops this. Linux keeps one for each thread, and `exec` only its caller's.
pub(crate) struct ParentDeathSignal(#[cfg(target_os = "linux")] Option<rustix::process::Signal>);

impl ParentDeathSignal {
    pub(crate) fn take() -> Self {
        Self(
            #[cfg(target_os = "linux")]
            rustix::process::parent_process_death_signal()
                .ok()
                .flatten()
                .inspect(|_| _ = rustix::process::set_parent_process_death_signal(None)),
        )
    }
}

impl Drop for ParentDeathSignal {
    fn drop(&mut self) {
        #[cfg(target_os = "linux")]
        rustix::process::set_parent_process_death_signal(self.0).ok();
    }
}

pub(crate) fn runtime() -> Result<Runtime, Failure> {
    Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::failed("cannot start").caused_by(&error))
}
