//! Reports the replica's effects as metrics and as log lines with stable event names.

use starling_crdt::replica::{LogEvent, Metric, Output};

use crate::monitoring::metrics::Metrics;

/// Logs and counts an informational effect. Ignores all other effects.
pub(super) fn report(metrics: &Metrics, effect: &Output) {
    match effect {
        Output::Offence { peer, offence, code } => {
            metrics.offence(offence.code());
            tracing::warn!(event = "offence", %peer, offence = offence.code(), code, "peer violated the protocol");
        }
        Output::MemberChanged { space, change } => {
            let member = change.author;
            let state = change.to.name();
            let reason = change.reason.code();
            if change.is_suspicion() {
                tracing::debug!(event = "member_doubt", %space, %member, state, reason, "member is {state}");
            } else {
                tracing::info!(event = "member", %space, %member, state, reason, "member is {state}");
            }
        }
        Output::Count { what, by } => count(metrics, *what, *by),
        Output::LogEvent(note) => {
            let should_log = !matches!(note, LogEvent::StoreFault { .. }) || metrics.store_fault();
            if should_log {
                log(note);
            }
        }
        _ => {}
    }
}

fn count(metrics: &Metrics, what: Metric, by: u64) {
    match what {
        Metric::Written => metrics.writes(by),
        Metric::Admitted => metrics.deltas_admitted(by),
        Metric::Refused(code) => {
            (0..by).for_each(|_| metrics.delta_refused(code));
            tracing::debug!(event = "refused", code, count = by, "rejected data from peer");
        }
        Metric::Orphaned => {
            metrics.orphans(by);
            tracing::debug!(event = "orphaned", count = by, "delta is waiting for its dependencies");
        }
        Metric::OrphansDropped => metrics.orphans_dropped(by),
        Metric::Forks => metrics.forks(by),
        Metric::Quarantined => metrics.quarantined(by),
        Metric::SyncSessions => metrics.sync_sessions(by),
        // Already included in the sync byte counters, which are updated when bodies are sent and received.
        Metric::ServedBytes | Metric::FetchedBytes => {}
    }
}

fn log(note: &LogEvent) {
    match note {
        LogEvent::Joined { space } => tracing::info!(event = "joined", %space, "joined space"),
        LogEvent::JoinRefused { space, peer, reason } => {
            tracing::warn!(event = "join_refused", %space, %peer, reason, "a member refused the join");
        }
        LogEvent::Fork { space, document, author, seq } => {
            tracing::error!(event = "fork", %space, %document, %author, seq, "fork detected: an author signed two changes with the same sequence number");
        }
        LogEvent::Quarantined { space, document, change, reason } => {
            tracing::warn!(event = "quarantined", %space, %document, %change, reason, "change quarantined");
        }
        LogEvent::SyncRefused { peer, reason } => {
            tracing::warn!(event = "exchange_refused", %peer, reason, "peer refused a sync request");
        }
        LogEvent::PeerRefused { space, peer, version, needed } => {
            tracing::warn!(event = "peer_refused", %space, %peer, %version, %needed, "a peer runs too old a release; upgrade it, and its unsent writes will arrive");
        }
        LogEvent::LevelRaised { space, release } => {
            tracing::info!(event = "level_raised", %space, %release, "the space's level has risen; earlier releases can no longer open this store");
        }
        LogEvent::VoidStatement { space, reason } => {
            tracing::warn!(event = "void_statement", %space, reason = reason.code(), "membership statement has no effect");
        }
        LogEvent::StoreFault { error } => {
            tracing::error!(event = "store_fault", %error, "store operation failed; request rejected");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::{Arc, Mutex};

    use starling_crdt::base::id::{AuthorKey, ChangeHash, DocumentName, SpaceId};
    use starling_crdt::protocol::rate_limit::Offence;

    use super::*;

    /// Captured log output.
    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    /// Reports an effect to fresh metrics, and returns the log output and the rendered metrics.
    fn reported(effect: &Output) -> (String, String) {
        let lines = Lines::default();
        let metrics = Metrics::new();
        let writer = lines.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(tracing::Level::DEBUG)
            .with_ansi(false)
            .with_writer(move || writer.clone())
            .finish();
        tracing::subscriber::with_default(subscriber, || report(&metrics, effect));
        let logged = String::from_utf8(lines.0.lock().unwrap().clone()).unwrap();
        (logged, metrics.render())
    }

    #[test]
    fn every_offence_is_logged_once_and_counted() {
        for offence in Offence::ALL {
            let effect = Output::Offence { peer: AuthorKey([7; 32]), offence, code: "the_fault" };
            let (logged, rendered) = reported(&effect);
            assert_eq!(logged.lines().count(), 1, "{logged}");
            for word in
                ["event=\"offence\"", "code=\"the_fault\"", offence.code(), &AuthorKey([7; 32]).to_string()]
            {
                assert!(logged.contains(word), "{word} is not in {logged}");
            }
            let metric = format!("starling_offences_total{{kind=\"{}\"}} 1", offence.code());
            assert!(rendered.contains(&metric), "{metric} is not in {rendered}");
        }
    }

    #[test]
    fn every_refusal_code_is_logged_once_and_counted() {
        // The rejection codes that occur in the core's hostile-peer tests.
        for code in
            ["bad_signature", "foreign_actor", "broken_chain", "sequence", "start_op", "fork", "not_allowed"]
        {
            let (logged, rendered) = reported(&Output::Count { what: Metric::Refused(code), by: 1 });
            assert_eq!(logged.lines().count(), 1, "{logged}");
            assert!(logged.contains("event=\"refused\"") && logged.contains(code), "{logged}");
            let metric = format!("starling_deltas_refused_total{{code=\"{code}\"}} 1");
            assert!(rendered.contains(&metric), "{metric} is not in {rendered}");
        }
    }

    #[test]
    fn orphans_forks_and_quarantines_are_reported() {
        let document: DocumentName = "a/b".parse().unwrap();
        let space = SpaceId([1; 32]);
        let fork = LogEvent::Fork { space, document: document.clone(), author: AuthorKey([2; 32]), seq: 3 };
        let poison = LogEvent::Quarantined {
            space,
            document,
            change: ChangeHash([4; 32]),
            reason: "nested too deep".into(),
        };
        for (note, event) in [(fork, "fork"), (poison, "quarantined")] {
            let (logged, _) = reported(&Output::LogEvent(note));
            assert_eq!(logged.lines().count(), 1, "{logged}");
            assert!(logged.contains(&format!("event=\"{event}\"")), "{logged}");
        }
        for (what, metric) in [
            (Metric::Orphaned, "starling_orphans_total 2"),
            (Metric::OrphansDropped, "starling_orphans_dropped_total 2"),
            (Metric::Forks, "starling_forks_total 2"),
            (Metric::Quarantined, "starling_quarantined_total 2"),
        ] {
            let (_, rendered) = reported(&Output::Count { what, by: 2 });
            assert!(rendered.contains(metric), "{metric} is not in {rendered}");
        }
    }
}
