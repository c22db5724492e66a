//! Changes that nobody honest writes, one in each file here. `README.md` says what is wrong with each and what
//! becomes of it; the tests of the core and of the node replay them all.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use automerge::{Change, ExpandedChange};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

/// What nothing is wrong with, so that the others are refused for what the table says and nothing else.
pub const TAKEN: &str = "taken";

static TABLE: LazyLock<String> =
    LazyLock::new(|| fs::read_to_string(directory().join("README.md")).expect("the table of cases"));

/// What the honest author wrote first, in one change: the block of JSON above the table.
pub fn base() -> &'static str {
    TABLE.split("```json").nth(1).and_then(|rest| rest.split("```").next()).expect("it is shown")
}

/// A line of the table.
pub struct Case {
    pub file: &'static str,
    /// What becomes of it: [`TAKEN`], or the code with which it is refused.
    pub verdict: &'static str,
    /// What a node says that refuses it earlier than a document would.
    pub node_says: Option<&'static str>,
}

/// Whom and what the files name, in hex.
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
        let [_, file, _, verdict, node_says, _] = cells[..] else { return None };
        let node_says = (!node_says.is_empty()).then_some(node_says);
        file.contains('.').then_some(Case { file, verdict, node_says })
    };
    TABLE.lines().filter_map(case).collect()
}

impl Case {
    /// The change, as made by and on top of what is named.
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

/// A change in automerge's own JSON form. What it leaves out is as in an honest author's first change on top of
/// [`base`].
fn encoded(text: &str, names: &Names) -> Vec<u8> {
    let mut change = json!({
        "actor": names.hostile, "seq": 1, "startOp": 9, "time": 0, "message": null, "deps": [names.base],
    });
    let said: Map<String, Value> = serde_json::from_str(text).expect("an object");
    change.as_object_mut().expect("an object").extend(said);
    let change: ExpandedChange = serde_json::from_value(change).expect("a change as automerge writes it");
    Change::from(change).raw_bytes().to_vec()
}

/// A chunk in hex with comments. `CHECKSUM` is that of all that follows it.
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
