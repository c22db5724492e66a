//! Acts as the init process when a command is a container's PID 1.
//!
//! The kernel drops the signals that PID 1 does not handle, and makes it the parent of every orphan. So the command
//! runs as a child, and this process forwards signals and reaps.

use std::env;
use std::process::{Command, ExitCode};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

/// A shell adds this to the number of the signal that ended a command.
const SIGNAL_EXIT_BASE: i32 = 128;

/// Runs this program again, and returns its exit code. `None` if it cannot be started.
pub(crate) fn supervise() -> Option<ExitCode> {
    crate::signals::runtime().ok()?.block_on(async {
        let mut terminations = signal(SignalKind::terminate()).ok()?;
        let mut interrupts = signal(SignalKind::interrupt()).ok()?;
        let mut hangups = signal(SignalKind::hangup()).ok()?;
        let mut exits = signal(SignalKind::child()).ok()?;
        let child = Pid::from_child(
            &Command::new(env::current_exe().ok()?).args(env::args_os().skip(1)).spawn().ok()?,
        );
        loop {
            while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
                if pid == child {
                    let code = status
                        .exit_status()
                        .or(status.terminating_signal().map(|number| SIGNAL_EXIT_BASE + number));
                    return Some(
                        code.and_then(|code| u8::try_from(code).ok())
                            .map_or(ExitCode::FAILURE, ExitCode::from),
                    );
                }
            }
            let received = tokio::select! {
                _ = terminations.recv() => Signal::TERM,
                _ = hangups.recv() => Signal::HUP,
                // A typed Ctrl-C thus arrives twice, which no command minds.
                _ = interrupts.recv() => Signal::INT,
                _ = exits.recv() => continue,
            };
            kill_process(child, received).ok();
        }
    })
}
