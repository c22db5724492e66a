//! The process-wide shutdown signal.
//!
//! One [`ShutdownTrigger`] notifies any number of [`Shutdown`]s. A request cannot be withdrawn, and late listeners see
//! it immediately. Dropping the trigger counts as a request, so that no task is left that cannot be stopped.

use std::io;
use std::time::Duration;

use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
    task::JoinHandle,
};

/// How long a process may take to print its last output after its node has stopped.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);

/// Ends the process with `code` in three seconds, unless it ends first. Call this once the node has stopped, so
/// that a write to an unread standard output or error cannot keep the process alive.
pub fn exit_soon(code: i32) {
    // Without the thread, the process still ends as soon as its output is read.
    let _ = std::thread::Builder::new().name("exit".to_owned()).spawn(move || {
        std::thread::sleep(EXIT_TIMEOUT);
        std::process::exit(code);
    });
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Running,
    Requested,
    /// A second signal has arrived.
    Repeated,
}

/// The sender of the shutdown signal.
#[derive(Clone, Debug)]
pub struct ShutdownTrigger(watch::Sender<Stage>);

/// A receiver of the shutdown signal.
#[derive(Clone, Debug)]
pub struct Shutdown(watch::Receiver<Stage>);

/// Creates a trigger and its receiver.
#[must_use]
pub fn channel() -> (ShutdownTrigger, Shutdown) {
    let (sender, receiver) = watch::channel(Stage::Running);
    (ShutdownTrigger(sender), Shutdown(receiver))
}

impl ShutdownTrigger {
    /// Requests shutdown.
    pub fn request(&self) {
        self.0.send_modify(|stage| *stage = Stage::Requested.max(*stage));
    }

    /// Requests shutdown at the first SIGTERM or SIGINT (Ctrl-C). The handlers are installed before this returns, and
    /// the returned task ends at that signal. A second one cuts a drain short. SIGHUP is logged and ignored.
    ///
    /// # Errors
    /// If a signal handler cannot be installed.
    pub fn on_signals(self) -> io::Result<JoinHandle<()>> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut hangup = signal(SignalKind::hangup())?;
        Ok(tokio::spawn(async move {
            let name = loop {
                tokio::select! {
                    _ = terminate.recv() => break "SIGTERM",
                    _ = interrupt.recv() => break "SIGINT",
                    Some(()) = hangup.recv() => {
                        tracing::info!(event = "signal_ignored", "SIGHUP reloads only TLS certificates and bootstrap directories; restart to apply new settings");
                    }
                    () = self.0.closed() => return,
                }
            };
            tracing::info!(event = "signal", signal = name, "stopping");
            self.request();
            tokio::spawn(async move {
                tokio::select! {
                    _ = terminate.recv() => {}
                    _ = interrupt.recv() => {}
                    () = self.0.closed() => {}
                }
                self.0.send_replace(Stage::Repeated);
            });
        }))
    }
}

impl Shutdown {
    /// Waits until shutdown is requested.
    pub async fn requested(&mut self) {
        // An error means that the trigger was dropped, which counts as a request.
        let _ = self.0.wait_for(|stage| *stage > Stage::Running).await;
    }

    /// Waits for a second signal.
    pub(crate) async fn repeated(&mut self) {
        if self.0.wait_for(|stage| *stage == Stage::Repeated).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns true if shutdown has been requested.
    #[must_use]
    pub fn is_requested(&self) -> bool {
        *self.0.borrow() > Stage::Running || self.0.has_changed().is_err()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn early_and_late_receivers_see_a_request() {
        let (trigger, mut early) = channel();
        assert!(!early.is_requested());
        let waiting = tokio::spawn(async move { early.requested().await });
        trigger.request();
        waiting.await.expect("the task ends");
        let mut late = Shutdown(trigger.0.subscribe());
        late.requested().await;
        assert!(late.is_requested());
    }

    #[tokio::test]
    async fn dropping_the_trigger_requests_shutdown() {
        let (trigger, mut shutdown) = channel();
        drop(trigger);
        shutdown.requested().await;
        assert!(shutdown.is_requested());
    }

    #[tokio::test]
    async fn a_signal_is_a_request() {
        let (trigger, mut shutdown) = channel();
        let task = trigger.on_signals().expect("handlers");
        let own = rustix::process::getpid();
        rustix::process::kill_process(own, rustix::process::Signal::TERM).expect("a signal");
        shutdown.requested().await;
        task.await.expect("the task ends");
    }
}
