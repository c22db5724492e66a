//! Loads the malicious changes in `crdt/tests/hostile_changes`, one per file. Its `README.md` lists each defect and the
//! expected verdict. The tests of the core and the node replay them all.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use automerge::{Change, ExpandedChange};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

/// The verdict of a valid change. Such control cases show that the others are rejected only for their listed defect.
pub const TAKEN: &str = "taken";

static TABLE: LazyLock<String> =
    LazyLock::new(|| fs::read_to_string(directory().join("README.md")).expect("the table of cases"));

/// The honest author's first change: the JSON block above the table.
pub fn base() -> &'static str {
    TABLE.split("```json").nth(1).and_then(|rest| rest.split("```").next()).expect("it is shown")
}

/// A row of the table.
pub struct Case {
    pub file: &'static str,
    /// The expected verdict: [`TAKEN`], or the rejection code.
    pub verdict: &'static str,
    /// The code that a node reports if it rejects the change before a document would.
    pub node_verdict: Option<&'static str>,
}

/// Hex values for the placeholders in the files.
pub struct Names {
    /// The actor that made the change.
    pub hostile: String,
    /// The actor that made [`base`].
    pub honest: String,
    /// The hash of [`base`].
    pub base: String,
}

pub fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/hostile_changes")
}

pub fn cases() -> Vec<Case> {
    let case = |line: &'static str| {
        let cells: Vec<_> = line.split('|').map(|cell| cell.trim().trim_matches('`')).collect();
        let [_, file, _, verdict, node_verdict, _] = cells[..] else { return None };
        let node_verdict = (!node_verdict.is_empty()).then_some(node_verdict);
        file.contains('.').then_some(Case { file, verdict, node_verdict })
    };
    TABLE.lines().filter_map(case).collect()
}

impl Case {
    /// Returns the encoded change, with the placeholders replaced by `names`.
    pub fn bytes(&self, names: &Names) -> Vec<u8> {
        let text = fs::read_to_string(directory().join(self.file)).expect("every case has its file");
        let text = text
            .replace("HOSTILE", &names.hostile)
            .replace("HONEST", &names.honest)
            .replace("STRANGER", &"22".repeat(16))
            .replace("BASE", &names.base);
        if self.file.ends_with(".json") { encoded(&text, names) } else { written_out(&text) }
    }
}

/// Encodes a change from Automerge's JSON form. Omitted fields default to those of an honest author's first change on
/// top of [`base`].
fn encoded(text: &str, names: &Names) -> Vec<u8> {
    let mut change = json!({
        "actor": names.hostile, "seq": 1, "startOp": 9, "time": 0, "message": null, "deps": [names.base],
    });
    let overrides: Map<String, Value> = serde_json::from_str(text).expect("an object");
    change.as_object_mut().expect("an object").extend(overrides);
    let change: ExpandedChange = serde_json::from_value(change).expect("a change as automerge writes it");
    Change::from(change).raw_bytes().to_vec()
}

/// Parses a chunk written in hex with comments. `CHECKSUM` is replaced by the checksum of the following bytes.
fn written_out(text: &str) -> Vec<u8> {
    let digits: String = text.lines().filter_map(|line| line.split('#').next()).collect();
    let digits = digits.replace(char::is_whitespace, "");
    match digits.split_once("CHECKSUM") {
        Some((magic, content)) => {
            let content = bytes(content);
            [&bytes(magic), &Sha256::digest(&content)[..4], &content].concat()
        }
        None => bytes(&digits),
    }
}

fn bytes(hex: &str) -> Vec<u8> {
    let pairs = (0..hex.len()).step_by(2).map(|at| &hex[at..at + 2]);
    pairs.map(|pair| u8::from_str_radix(pair, 16).expect("two hexadecimal digits")).collect()
}
