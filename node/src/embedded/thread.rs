//! The thread that owns an embedded node and its runtime.
//!
//! The application's runtime cannot serve: its stacks are too small for long histories. And a runtime must not be
//! dropped in async code.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use starling_crdt::base::id::SpaceId;
use starling_crdt::replica::{CopyState, FreshnessReport, WaitReason};
use tokio::sync::{oneshot, watch};

use super::settings::Settings;
use super::{EmbeddedError, ports};
use crate::node::{Node, StartError, StopError};
use crate::process::runtime::{BUILDING_STACK_BYTES, runtime};
use crate::process::shutdown::{self, ShutdownTrigger};

/// Longest wait for reads that still have the store open after the node has stopped. They may hang on a disk.
const RUNTIME_STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Receives the thread's result, once its runtime has shut down.
type Ended = oneshot::Receiver<Result<(), EmbeddedError>>;

pub(super) struct NodeThread {
    trigger: ShutdownTrigger,
    ended: Ended,
    copies: watch::Receiver<BTreeMap<SpaceId, FreshnessReport>>,
    /// `None` once `stop` does the waiting.
    handle: Option<JoinHandle<()>>,
}

impl NodeThread {
    /// Starts a node, and returns the path of its API socket. Dropping the future stops the node.
    pub(super) async fn start(
        load: impl FnOnce() -> Result<Settings, EmbeddedError> + Send + 'static,
    ) -> Result<(Self, PathBuf), EmbeddedError> {
        let (trigger, shutdown) = shutdown::channel();
        let (report_start, started) = oneshot::channel();
        let (handle, ended) = spawn(async move || {
            let mut settings = load()?;
            let keeps_ports = ports::are_automatic(&settings.explained);
            if keeps_ports {
                ports::reuse(&settings.explained.config.data_dir, &mut settings.explained.config.listen);
            }
            let builder = Node::from_settings(&settings.explained).map_err(EmbeddedError::Settings)?;
            let node = builder.embedded().wait_for_store(shutdown.clone()).start().await?;
            if keeps_ports {
                // A full disk must not keep the node from starting.
                ports::save(&settings.explained.config.data_dir, &node.listening()).ok();
            }
            let copies = node.handle().recovery().all_freshness().subscribe();
            report_start.send((settings.explained.config.api_socket.clone(), copies)).ok();
            Ok(node.run(shutdown).await?)
        })?;
        match started.await {
            Ok((socket, copies)) => Ok((Self { trigger, ended, copies, handle: Some(handle) }, socket)),
            Err(_) => Err(ended.await.ok().and_then(Result::err).unwrap_or(StopError::Died.into())),
        }
    }

    /// Returns true if the node's copy of a space comes from a backup, and awaits a sync.
    pub(super) fn is_restored(&self, space: &str) -> bool {
        let copy = space.parse::<SpaceId>().ok().and_then(|space| self.copies.borrow().get(&space).copied());
        copy.is_some_and(|copy| !copy.is_joining && copy.state == CopyState::Waiting(WaitReason::Restored))
    }

    pub(super) async fn stop(mut self) -> Result<(), EmbeddedError> {
        self.handle = None;
        self.trigger.request();
        (&mut self.ended).await.map_err(|_| StopError::Died)?
    }
}

impl Drop for NodeThread {
    /// Waits for the node, so that a `main` that returns early still hands over its writes.
    fn drop(&mut self) {
        self.trigger.request();
        if let Some(handle) = self.handle.take() {
            // The log has the cause of any failure.
            handle.join().ok();
        }
    }
}

fn spawn(
    work: impl AsyncFnOnce() -> Result<(), EmbeddedError> + Send + 'static,
) -> Result<(JoinHandle<()>, Ended), StartError> {
    let no_thread = |source| StartError::System { what: "thread", source };
    let run = move || {
        let runtime = runtime().map_err(no_thread)?;
        let outcome = runtime.block_on(work());
        runtime.shutdown_timeout(RUNTIME_STOP_TIMEOUT);
        outcome
    };
    let (report_end, ended) = oneshot::channel();
    let thread = thread::Builder::new().name("starling".to_owned()).stack_size(BUILDING_STACK_BYTES);
    let handle = thread.spawn(move || drop(report_end.send(run()))).map_err(no_thread)?;
    Ok((handle, ended))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes four times the stack that a thread of `#[tokio::main]` has.
    fn use_deep_stack() {
        std::hint::black_box(&mut [0_u8; 8 << 20]);
    }

    #[tokio::test]
    async fn every_thread_of_the_node_has_a_stack_for_long_histories() {
        let (_handle, ended) = spawn(async || {
            use_deep_stack();
            tokio::spawn(async { use_deep_stack() }).await.map_err(|_| StopError::Died)?;
            Ok(tokio::task::spawn_blocking(use_deep_stack).await.map_err(|_| StopError::Died)?)
        })
        .expect("a thread");
        assert!(matches!(ended.await, Ok(Ok(()))));
    }
}
