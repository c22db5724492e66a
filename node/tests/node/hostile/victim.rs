//! A node process under attack, with access to its log and metrics.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command as Process, Stdio};
use std::time::Duration;

use serde_json::Value;
use starling_api::client::WriteOptions;
use starling_api::{Client, NodeAddress};
use tokio::time::{Instant, sleep};

/// The log line and metric that one bad message must cause.
#[derive(Clone, Debug)]
pub struct Expected {
    /// The stable event name of the log line.
    pub event: &'static str,
    /// The code in it, if it has one.
    pub code: Option<&'static str>,
    /// The metric that is incremented. `{}` is a placeholder for the code.
    pub metric: &'static str,
    /// The kind and code of the sender's protocol violation. `None` if an honest node may send such a message.
    pub offence: Option<(&'static str, &'static str)>,
}

impl Expected {
    pub fn metric(&self) -> String {
        self.metric.replace("{}", self.code.unwrap_or_default())
    }
}

/// A generous timeout. Reaching it fails the test.
pub const DEADLINE: Duration = Duration::from_secs(30);
pub const LOOK_PAUSE: Duration = Duration::from_millis(20);

/// A node with a space of its own, that logs as JSON.
pub struct Victim {
    process: Child,
    pub client: Client,
    log: PathBuf,
}

impl Drop for Victim {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Victim {
    pub async fn start(directory: &Path) -> Self {
        let data = directory.join("data");
        let log = directory.join("log");
        let process = Process::new(env!("CARGO_BIN_EXE_starlingd"))
            .env_clear()
            .env("STARLING_DATA_DIR", &data)
            .env("STARLING_PROFILE", "local")
            .env("STARLING_LISTEN", "/ip4/127.0.0.1/tcp/0")
            .env("STARLING_LOG_FORMAT", "json")
            .env("STARLING_LOG_LEVEL", "info,starling_node=debug")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log).expect("a log"))
            .spawn()
            .expect("the program was built");
        let victim = Self { process, client: Client::new(NodeAddress::Unix(data.join("api.sock"))), log };
        let give_up = Instant::now() + DEADLINE;
        while victim.client.create_space("shop").await.is_err() {
            assert!(Instant::now() < give_up, "it does not serve: {}", victim.log());
            sleep(LOOK_PAUSE).await;
        }
        victim
    }

    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// The log's lines of one event, and of one code if it has one.
    pub fn lines(&self, event: &str, code: Option<&str>) -> Vec<Value> {
        let log = self.log();
        let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let wanted = |line: &Value| line["event"] == event && code.is_none_or(|code| line["code"] == code);
        lines.filter(wanted).collect()
    }

    /// Reads a metric by its name and labels. Zero if it is absent.
    pub async fn metric(&self, metric: &str) -> u64 {
        let metrics_text = self.client.metrics().await.expect("the node serves its figures");
        let value = metrics_text.lines().find_map(|line| line.strip_prefix(metric)?.strip_prefix(' '));
        value.map_or(0, |value| value.parse().expect("a number"))
    }

    /// Returns the current number of matching log lines and the metric's value.
    pub async fn reported(&self, expected: &Expected) -> (usize, u64) {
        (self.lines(expected.event, expected.code).len(), self.metric(&expected.metric()).await)
    }

    /// Waits until the log line count and the metric exceed `before`, and asserts that each rose by exactly one.
    pub async fn assert_reported_once(&self, name: &str, expected: &Expected, before: (usize, u64)) {
        let wanted = (before.0 + 1, before.1 + 1);
        let give_up = Instant::now() + DEADLINE;
        loop {
            let reported = self.reported(expected).await;
            if reported.0 >= wanted.0 && reported.1 >= wanted.1 {
                assert_eq!(reported, wanted, "{name}: said or counted more than once: {}", self.log());
                return;
            }
            let log = self.log();
            assert!(
                Instant::now() < give_up,
                "{name}: {expected:?} heard {reported:?}, not {wanted:?}: {log}"
            );
            sleep(LOOK_PAUSE).await;
        }
    }

    /// Waits until a document equals `json`.
    pub async fn shows(&self, name: &str, json: &Value) {
        let give_up = Instant::now() + DEADLINE;
        loop {
            let read = self.client.document("shop", name).await;
            if read.as_ref().is_ok_and(|document| document.value == *json) {
                return;
            }
            assert!(Instant::now() < give_up, "{name} is {read:?}, not {json}: {}", self.log());
            sleep(LOOK_PAUSE).await;
        }
    }

    /// Asserts that the node still serves local writes and reads.
    pub async fn works(&self, name: &str) {
        let honest = serde_json::json!({ "written": name });
        let options = WriteOptions::default();
        self.client.put("shop", "honest", honest.to_string(), &options).await.expect("it takes writes");
        self.shows("honest", &honest).await;
    }

    /// Asserts that the log contains no panic.
    pub fn is_sound(&self) {
        assert!(!self.log().contains("panicked"), "{}", self.log());
    }
}
