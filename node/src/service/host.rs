//! The process and host resources that the service uses: data directory, tokens, metrics, clock and shutdown signal.

use std::{
    path::PathBuf,
    sync::{Arc, OnceLock},
};

use tokio::sync::watch;

use super::token_store::TokenStore;
use crate::config::Config;
use crate::config::memory_budget::MemoryBudget;
use crate::monitoring::logging::LogLevel;
use crate::monitoring::metrics::Metrics;
use crate::process::clock::Clock;
use crate::process::shutdown::Shutdown;
use crate::storage::data_dir;
use crate::storage::sync_record::SyncRecord;

pub(crate) struct Host {
    pub(super) advertise: Vec<String>,
    pub(super) data_dir: PathBuf,
    pub(super) store_bytes_at_start: u64,
    pub(super) memory: MemoryBudget,
    pub(super) metrics: Metrics,
    /// True if the metrics name the other hosts.
    pub(super) names_hosts: bool,
    pub(super) clock: Clock,
    pub(super) stopping: Shutdown,
    pub(super) tokens: Arc<TokenStore>,
    pub(super) sync_record: SyncRecord,
    /// The unusable files in the bootstrap directories when they were last read.
    pub(super) bad_secrets: watch::Sender<Vec<String>>,
    /// Unset if the embedding program owns the logger.
    pub(super) log_level: OnceLock<LogLevel>,
}

impl Host {
    pub(crate) fn new(
        config: &Config,
        memory: MemoryBudget,
        sync_record: SyncRecord,
        metrics: Metrics,
        clock: Clock,
        stopping: Shutdown,
    ) -> Self {
        Self {
            advertise: config.advertise.clone(),
            tokens: TokenStore::open(&config.data_dir)
                .with_declared(config.declared_tokens.clone(), stopping.clone()),
            sync_record,
            bad_secrets: watch::Sender::default(),

            data_dir: config.data_dir.clone(),
            store_bytes_at_start: data_dir::store_bytes(&config.data_dir),
            memory,
            metrics,
            names_hosts: config.metrics_hosts,
            clock,
            stopping,
            log_level: OnceLock::new(),
        }
    }

    pub(super) fn store_bytes(&self) -> u64 {
        data_dir::store_bytes(&self.data_dir)
    }

    pub(super) fn free_bytes(&self) -> Option<u64> {
        data_dir::free_bytes(&self.data_dir)
    }

    /// Returns true if commits fail. A node that a load balancer avoids may get no further write, so after a pause this
    /// tests the disk itself.
    pub(super) async fn writes_fail(&self) -> bool {
        const PAUSE: std::time::Duration = std::time::Duration::from_secs(10);

        if self.metrics.commits_fail() && self.metrics.store_fault_age().is_some_and(|age| age >= PAUSE) {
            let directory = self.data_dir.clone();
            if tokio::task::spawn_blocking(move || data_dir::is_writable(&directory)).await.unwrap_or(false) {
                self.metrics.set_commits_fail(false);
            }
        }
        self.metrics.commits_fail()
    }

    /// A host without a data directory that never stops.
    #[cfg(test)]
    pub(super) fn for_test() -> Self {
        let (trigger, stopping) = crate::process::shutdown::channel();
        std::mem::forget(trigger);
        Self {
            advertise: Vec::new(),
            tokens: Arc::new(TokenStore::open(&PathBuf::new())),
            sync_record: SyncRecord::default(),
            bad_secrets: watch::Sender::default(),

            data_dir: PathBuf::new(),
            store_bytes_at_start: 0,
            memory: MemoryBudget::new(None, crate::config::DOCUMENTS_MEMORY_DEFAULT),
            metrics: Metrics::new(),
            names_hosts: false,
            clock: Clock::start(),
            stopping,
            log_level: OnceLock::new(),
        }
    }
}
