//! Compaction, online backup and the log filter.

use std::{io, time::Duration};

use futures::{Stream, StreamExt as _, stream};
use starling_api::{Code, Problem, keep::Compacted, space::Role, status::LogLevel};
use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::time::WallTime;
use starling_crdt::store::StoreRead;
use starling_crdt::store::backup::BackupWriter;
use tokio::{
    runtime::Handle,
    sync::mpsc::{self, error::SendTimeoutError},
    task::spawn_blocking,
};

use super::{
    Service, ServiceError,
    access::Target,
    backend::{
        Backend,
        allowance::{Permits, Resource},
    },
    limits::{BACKUP_PIECE_TIME_MAX, BACKUP_PIECES_MAX},
    refused,
};
use crate::monitoring::logging::{self, TelemetryError};

/// Maximum length of a log filter in bytes. Typical filters have a few dozen.
const FILTER_BYTES_MAX: usize = 4_096;

impl Service {
    /// Merges stored deltas and returns when it is done.
    pub async fn compact(&self) -> Result<Compacted, ServiceError> {
        let node = self.authorize(Role::Admin, Target::Node)?;
        let compacted = node.compact().await?;
        let answer = Compacted {
            documents: compacted.documents,
            deltas_before: compacted.deltas_before,
            deltas_after: compacted.deltas_after,
            bytes_before: compacted.bytes_before,
            bytes_after: compacted.bytes_after,
            refused: compacted.refused,
            store_bytes: node.host.store_bytes(),
        };
        tracing::info!(
            event = "compacted",
            deltas_before = compacted.deltas_before,
            deltas_after = compacted.deltas_after,
            "deltas were merged"
        );
        Ok(answer)
    }

    /// Streams a backup of the last commit, without the private key. An incomplete one ends with an error.
    pub async fn backup(&self) -> Result<impl Stream<Item = io::Result<Vec<u8>>> + use<>, ServiceError> {
        let node = self.authorize(Role::Admin, Target::Node)?;
        let slot = node.take(Resource::Inspections)?;
        let snapshot = node.snapshot()?;
        let (pieces, written) = mpsc::channel(BACKUP_PIECES_MAX);
        let key = node.key();
        let now = node.host.clock.now().wall;
        spawn_blocking(move || write(snapshot.as_ref(), key, now, &pieces, BACKUP_PIECE_TIME_MAX, slot));
        let caller = self.clone();
        Ok(chunks(written).map(move |chunk| caller.check_token().map_err(io::Error::other).and(chunk)))
    }

    /// The current log filter.
    pub fn log_level(&self) -> Result<LogLevel, ServiceError> {
        let node = self.authorize(Role::Reader, Target::Node)?;
        Ok(LogLevel { filter: level(node)?.current() })
    }

    /// Changes the log filter until the next restart.
    pub fn set_log_level(&self, request: &LogLevel) -> Result<LogLevel, ServiceError> {
        let node = self.authorize(Role::Admin, Target::Node)?;
        if request.filter.trim().is_empty() || request.filter.len() > FILTER_BYTES_MAX {
            let detail = format!("a log filter must be 1 to {FILTER_BYTES_MAX} bytes");
            return Err(refused(Code::BadRequest, detail));
        }
        let level = level(node)?;
        level.set(&request.filter).map_err(wrong)?;
        let filter = level.current();
        tracing::info!(event = "log_level", filter, "log filter changed through the API");
        Ok(LogLevel { filter })
    }
}

fn level(node: &Backend) -> Result<&logging::LogLevel, ServiceError> {
    let level = node.host.log_level.get();
    level.ok_or_else(|| refused(Code::Internal, "logging is controlled by the program that embeds this node"))
}

fn wrong(error: TelemetryError) -> ServiceError {
    match error {
        TelemetryError::BadFilter { .. } | TelemetryError::NoLevel { .. } => {
            Problem::new(Code::BadRequest, error.to_string())
                .with_hint("for example `starling log-level info,starling_node=debug`")
                .into()
        }
        TelemetryError::AlreadyInstalled | TelemetryError::Gone => refused(Code::Internal, error.to_string()),
    }
}

/// Turns the channel into a stream. `None` marks the end. If the channel closes without it, the stream fails, so that a
/// truncated backup is not mistaken for a complete one.
fn chunks(written: mpsc::Receiver<Option<Vec<u8>>>) -> impl Stream<Item = io::Result<Vec<u8>>> {
    stream::unfold(Some(written), |written| async move {
        let mut written = written?;
        match written.recv().await {
            Some(Some(bytes)) => Some((Ok(bytes), Some(written))),
            Some(None) => None,
            None => Some((Err(io::Error::other("the backup was aborted")), None)),
        }
    })
}

/// Sends backup chunks until the end, or until the client stalls past the timeout.
fn write(
    store: &dyn StoreRead,
    key: AuthorKey,
    now: WallTime,
    pieces: &mpsc::Sender<Option<Vec<u8>>>,
    stall_timeout: Duration,
    _slot: Permits,
) {
    let mut writer = BackupWriter::new(store, key, now);
    loop {
        let piece = match writer.next_bytes() {
            Ok(piece) => piece,
            Err(error) => {
                tracing::error!(event = "backup_failed", %error, "backup aborted: cannot read the store");
                return;
            }
        };
        let is_end = piece.is_none();
        match Handle::current().block_on(pieces.send_timeout(piece, stall_timeout)) {
            Ok(()) if !is_end => {}
            Err(SendTimeoutError::Timeout(_)) => {
                tracing::warn!(event = "backup_stalled", "backup aborted: the client stopped reading");
                return;
            }
            // The backup is complete, or the client has gone.
            Ok(()) | Err(SendTimeoutError::Closed(_)) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use starling_crdt::base::id::StoreId;
    use starling_crdt::store::MemoryStore;

    use super::*;

    /// Runs a backup with a buffer of `pieces_max` chunks, and reads only after the writer has ended.
    async fn unread(pieces_max: usize) -> io::Result<Vec<u8>> {
        let (pieces, written) = mpsc::channel(pieces_max);
        let slot = Permits::new();
        let writing = spawn_blocking(move || {
            let store = MemoryStore::new(StoreId([1; 16]));
            write(&store, AuthorKey([2; 32]), WallTime(0), &pieces, Duration::from_millis(1), slot);
        });
        writing.await.expect("it ends");
        futures::TryStreamExt::try_concat(chunks(written)).await
    }

    #[tokio::test]
    async fn an_unread_backup_ends_with_an_error() {
        assert!(unread(1).await.is_err());
        assert!(unread(8).await.expect("it is whole").starts_with(starling_crdt::store::backup::MAGIC));
    }
}
