//! Logging: one process-wide subscriber that writes to standard error, with a filter that can change at run time.

mod names;
mod queue;

use std::io::{self, IsTerminal as _};
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use tracing::{Subscriber, level_filters::LevelFilter};
use tracing_subscriber::{
    EnvFilter, Layer, Registry, fmt, layer::SubscriberExt as _, registry::LookupSpan, reload,
    util::SubscriberInitExt as _,
};

use names::{Named, Style};
pub(crate) use names::{knows_name, recognise_peer_ids, remember_first_name, remember_names};
use queue::LogQueue;
pub(crate) use queue::dropped_lines;

/// Maximum wait at exit for queued log lines to be written.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The log output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Error from configuring the log. The current filter stays in effect.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The filter cannot be parsed.
    #[error(
        "invalid log filter {filter:?}: expected a level (error, warn, info, debug, trace) or \
         comma-separated TARGET=LEVEL pairs"
    )]
    BadFilter {
        /// The filter.
        filter: String,
        /// The parse error.
        source: tracing_subscriber::filter::ParseError,
    },
    /// A bare word is not a log level. `EnvFilter` would treat it as a target and silence all other targets.
    #[error("invalid log level {word:?}: expected error, warn, info, debug, trace, off or TARGET=LEVEL")]
    NoLevel {
        /// The word.
        word: String,
    },
    /// The process already has a subscriber.
    #[error("this process already has a log subscriber")]
    AlreadyInstalled,
    /// This handle's subscriber has been dropped.
    #[error("the log subscriber is gone")]
    Gone,
}

/// Changes the filter of a running process.
#[derive(Clone, Debug)]
pub struct LogLevel(reload::Handle<EnvFilter, Registry>);

impl LogLevel {
    /// Replaces the filter.
    ///
    /// # Errors
    /// See [`TelemetryError`].
    pub fn set(&self, filter: &str) -> Result<(), TelemetryError> {
        self.0.reload(parse(filter)?).map_err(|_| TelemetryError::Gone)
    }

    /// The current filter, as text.
    #[must_use]
    pub fn current(&self) -> String {
        let filter = self.0.with_current(ToString::to_string).unwrap_or_default();
        Vec::from_iter(filter.split(',').filter(|part| *part != AUTOMERGE_LEVEL)).join(",")
    }
}

/// Waits up to a second for queued log lines when it is dropped. Keep it until the process ends.
#[derive(Debug)]
#[must_use]
pub struct LogGuard(Option<Arc<LogQueue>>);

impl Drop for LogGuard {
    fn drop(&mut self) {
        if let Some(queue) = &self.0 {
            queue.drain(DRAIN_TIMEOUT);
        }
    }
}

/// Installs a log that never blocks its callers. If the reader of standard error falls 1 MiB behind, lines are
/// dropped and counted in `starling_log_lines_dropped`.
///
/// # Errors
/// See [`TelemetryError`].
pub fn install_non_blocking(filter: &str, format: LogFormat) -> Result<(LogLevel, LogGuard), TelemetryError> {
    match LogQueue::start(io::stderr()) {
        Ok(queue) => Ok((install_with(filter, format, Arc::clone(&queue))?, LogGuard(Some(queue)))),
        // A process that cannot start a thread cannot run a node either, and needs a log to report that.
        Err(_) => Ok((install(filter, format)?, LogGuard(None))),
    }
}

/// Installs a log that writes synchronously. Prefer [`install_non_blocking`] in a process that runs a node.
///
/// # Errors
/// See [`TelemetryError`].
pub fn install(filter: &str, format: LogFormat) -> Result<LogLevel, TelemetryError> {
    install_with(filter, format, io::stderr)
}

fn install_with<W>(filter: &str, format: LogFormat, writer: W) -> Result<LogLevel, TelemetryError>
where
    W: for<'a> fmt::MakeWriter<'a> + Send + Sync + 'static,
{
    let (filter, handle) = reload::Layer::new(parse(filter)?);
    let style = match format {
        LogFormat::Json => Style::Json,
        LogFormat::Text if io::stderr().is_terminal() => Style::Terminal,
        LogFormat::Text => Style::Text,
    };
    let colour =
        style == Style::Terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let lines = lines(style, colour, writer);
    Registry::default().with(filter).with(lines).try_init().map_err(|_| TelemetryError::AlreadyInstalled)?;
    Ok(LogLevel(handle))
}

/// Validates a filter.
///
/// # Errors
/// [`TelemetryError::BadFilter`] and [`TelemetryError::NoLevel`].
pub fn check(filter: &str) -> Result<(), TelemetryError> {
    parse(filter).map(drop)
}

fn lines<S, W>(style: Style, colour: bool, writer: W) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    W: for<'a> fmt::MakeWriter<'a> + Send + Sync + 'static,
{
    let layer = fmt::layer().with_writer(writer);
    match style {
        Style::Json => {
            layer.json().flatten_event(true).map_event_format(|format| Named { format, style }).boxed()
        }
        Style::Text | Style::Terminal => layer
            .with_ansi(colour)
            .event_format(Named { format: fmt::format().with_ansi(colour), style })
            .boxed(),
    }
}

/// Automerge opens an `info` span for each column of each change. Formatting those costs time, and logs nothing.
const AUTOMERGE_LEVEL: &str = "automerge=warn";

fn parse(filter: &str) -> Result<EnvFilter, TelemetryError> {
    let mut parts: Vec<&str> = filter.split(',').map(|part| level(part.trim())).collect::<Result<_, _>>()?;
    let enables_info =
        parts.iter().any(|part| part.parse().is_ok_and(|all: LevelFilter| all >= LevelFilter::INFO));
    if enables_info && !parts.iter().any(|part| part.starts_with("automerge")) {
        parts.push(AUTOMERGE_LEVEL);
    }
    EnvFilter::try_new(parts.join(","))
        .map_err(|source| TelemetryError::BadFilter { filter: filter.to_owned(), source })
}

/// Checks one filter directive. A bare word must be a level, and is normalised to `EnvFilter`'s name for it.
fn level(part: &str) -> Result<&str, TelemetryError> {
    // These characters mark TARGET=LEVEL, or part of a span with its fields in brackets.
    if part.contains(['=', '[', ']', '{', '}']) || part.parse::<LevelFilter>().is_ok() {
        return Ok(part);
    }
    if part.eq_ignore_ascii_case("warning") {
        return Ok("warn");
    }
    Err(TelemetryError::NoLevel { word: part.to_owned() })
}

#[cfg(test)]
mod tests {
    use std::{
        io::Write,
        sync::{Arc, Mutex},
    };

    use starling_crdt::base::identity::Identity;
    use starling_crdt::charter::Label;

    use super::*;

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("no writer panics").extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Lines {
        fn text(&self) -> String {
            String::from_utf8(self.0.lock().expect("no writer panics").clone()).expect("text")
        }
    }

    #[test]
    fn a_filter_set_later_is_obeyed_and_a_bad_one_changes_nothing() {
        let written = Lines::default();
        let writer = written.clone();
        let (filter, handle) = reload::Layer::new(parse("warn").expect("a filter"));
        let level = LogLevel(handle);
        let subscriber =
            Registry::default().with(filter).with(lines(Style::Json, false, move || writer.clone()));
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!("first");
            assert!(matches!(level.set("no such=filter=at all"), Err(TelemetryError::BadFilter { .. })));
            assert_eq!(level.current(), "warn");
            tracing::info!("second");
            level.set("info").expect("a filter");
            tracing::info!(answer = 42, "third");
        });
        let text = written.text();
        assert_eq!(text.lines().count(), 1, "{text}");
        let line: serde_json::Value = serde_json::from_str(text.trim()).expect("a JSON line");
        assert_eq!(
            (&line["message"], &line["answer"], &line["level"]),
            (&"third".into(), &42.into(), &"INFO".into())
        );
    }

    #[test]
    fn a_word_that_is_no_level_is_refused_and_never_a_silent_log() {
        for filter in ["inof", "info,starling_node", "starling_node::network", "warn,,debgu"] {
            assert!(matches!(parse(filter), Err(TelemetryError::NoLevel { .. })), "{filter}");
        }
        for (filter, read) in [
            ("warning", "warn"),
            ("INFO", "automerge=warn,info"),
            ("automerge=debug,info", "automerge=debug,info"),
            ("off", "off"),
            ("starling_node=debug, warning", "starling_node=debug,warn"),
            ("info,[step{space=a}]=trace", "automerge=warn,info,[step{space=a}]=trace"),
        ] {
            assert_eq!(parse(filter).expect(filter).to_string(), read);
        }
    }

    #[test]
    fn a_known_key_or_peer_id_is_logged_with_its_name() {
        let [member, stranger] = [201, 202].map(|seed| Identity::from_seed(&[seed; 32]).key());
        let peer = crate::network::address::peer_id_text(&member);
        recognise_peer_ids(crate::network::address::author_of_peer_id);
        remember_names([(member.0, Label::new(r#"b" x="#).expect("a name"))].into());
        let logged = |style| {
            let written = Lines::default();
            let writer = written.clone();
            let subscriber = Registry::default().with(lines(style, false, move || writer.clone()));
            tracing::subscriber::with_default(
                subscriber,
                || tracing::info!(%member, %peer, author = %stranger, "away"),
            );
            written.text()
        };
        let json: serde_json::Value = serde_json::from_str(&logged(Style::Json)).expect("a JSON line");
        assert_eq!([&json["member"], &json["peer"]], [&member.to_string(), &peer]);
        assert_eq!([&json["member_name"], &json["peer_name"]], [r#"b" x="#; 2]);
        assert_eq!(json.get("author_name"), None);

        let name = r#""b\" x=""#;
        let short = &member.to_string()[..12];
        let text =
            format!("member={member} peer={peer} author={stranger} member_name={name} peer_name={name}\n");
        let terminal = format!("member={name} ({short}) peer={name} ({short}) author={stranger}\n");
        for (style, fields) in [(Style::Text, text), (Style::Terminal, terminal)] {
            assert_eq!(logged(style).split_once(": away ").expect("the message").1, fields);
        }
    }

    #[test]
    fn a_line_for_people_has_no_colour_where_none_is_wanted() {
        let written = Lines::default();
        let writer = written.clone();
        let subscriber = Registry::default().with(lines(Style::Text, false, move || writer.clone()));
        tracing::subscriber::with_default(subscriber, || tracing::warn!("plain"));
        let text = written.text();
        assert!(text.contains("WARN") && text.contains("plain") && !text.contains('\u{1b}'), "{text:?}");
    }
}
