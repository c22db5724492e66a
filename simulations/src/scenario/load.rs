//! Loading and validation of scenario files.
//!
//! Reads a file and those it extends, and merges them. Then checks keys, types and ranges against the format
//! description, and runs the semantic checks in `lint`. A loaded scenario is self-contained: it can be serialised,
//! hashed and replayed without any file.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use super::network::Topology;
use super::shape::{check, suggestion};
use super::tree::{self, Diagnostic, Node, Position};
use super::{Scenario, application, format, lint, shipped, verbatim};

/// Maximum number of files in one chain of `extends`.
const EXTENDS_MAX: usize = 8;

/// Maximum size of one file. The largest built-in scenario has about 2 kB.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A validated scenario and its source.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The scenario.
    pub scenario: Scenario,
    /// The path as the user gave it, or the name of a built-in scenario. It appears in the replay command.
    pub label: String,
    /// The whole scenario as TOML, merged with the files that it extends.
    pub toml: String,
    /// SHA-256 of `toml`, in hex.
    pub digest: String,
}

impl Loaded {
    /// Returns true if the scenario is a drill, which only real processes can run.
    pub(crate) fn is_drill(&self) -> bool {
        self.scenario.bootstrap
    }
}

/// Loads a scenario from a file or, if there is no such file, the built-in scenario of that name.
///
/// # Errors
/// Every error found, sorted by file and position.
pub fn load(path: &Path) -> Result<Loaded, Vec<Diagnostic>> {
    let label = path.to_string_lossy().into_owned();
    if !path.exists() {
        if let Some(shipped) = shipped::find(&label) {
            return load_text(&label, shipped.text, None);
        }
        let known = shipped::all().map(|shipped| shipped.name);
        let words = format!("no such file or built-in scenario{}", suggestion(&label, known));
        return Err(vec![Position::start(&label).complain(words)]);
    }
    let text = read_file(path, &label).map_err(|complaint| vec![complaint])?;
    load_text(&label, &text, Some(path))
}

/// Loads a scenario from text. `path` is its location, for resolving relative paths.
///
/// # Errors
/// Every error found.
pub fn load_text(label: &str, text: &str, path: Option<&Path>) -> Result<Loaded, Vec<Diagnostic>> {
    let mut merged = extended(label, text, path).map_err(|complaint| vec![complaint])?;
    let mut found = Vec::new();
    application::add_defaults(&mut merged);
    check(&merged, &format::SCENARIO, &mut found);
    if found.is_empty() {
        application::embed_data(&mut merged, &mut found);
    }
    if found.is_empty() {
        match merged.plain().try_into::<Scenario>() {
            Ok(mut scenario) => {
                read_pairs(&mut scenario, &merged, path, &mut found);
                found.extend(lint::lint(&scenario, &merged));
                if found.is_empty() {
                    return Ok(complete(label, scenario, merged.plain()));
                }
            }
            Err(error) => found.push(merged.place.complain(error.message())),
        }
    }
    found.sort();
    found.dedup();
    Err(found)
}

/// Serialises the scenario, with the verbatim keys of its `file`, and computes its digest.
fn complete(label: &str, scenario: Scenario, mut file: toml::Value) -> Loaded {
    let toml = match verbatim::split_off(&mut file, &format::SCENARIO) {
        None => toml::to_string(&scenario),
        Some(written) => toml::Value::try_from(&scenario).and_then(|mut value| {
            verbatim::merge(&mut value, written);
            toml::to_string(&value)
        }),
    };
    let toml = toml.unwrap_or_default();
    let digest = digest(&toml);
    Loaded { scenario, label: label.to_owned(), toml, digest }
}

/// SHA-256 of a serialised scenario, in hex.
pub(crate) fn digest(toml: &str) -> String {
    Sha256::digest(toml).iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(super) fn read_file(path: &Path, label: &str) -> Result<String, Diagnostic> {
    let cannot = |error: &dyn std::fmt::Display| {
        Position::start(label).complain(format!("the file cannot be read: {error}"))
    };
    // Bound the read itself: a device file reports size zero and may never end.
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(|error| cannot(&error))?;
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| cannot(&error))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(cannot(&format!("it is larger than {FILE_BYTES_MAX} bytes")));
    }
    starling_api::text::decode(bytes).map_err(|error| cannot(&format!("line {}: {error}", error.line)))
}

/// Parses a file and merges it over the files that it extends.
fn extended(label: &str, text: &str, path: Option<&Path>) -> Result<Node, Diagnostic> {
    let mut layers = vec![tree::read(label, text)?];
    let mut here = path.map(Path::to_path_buf);
    let mut seen = BTreeSet::from([identity(label, here.as_deref())]);
    while let Some((place, base)) = base_of(layers.last()) {
        let beside = here.as_deref().and_then(Path::parent).unwrap_or(Path::new("")).join(&base);
        let (label, text, next) = match shipped::find(&base).filter(|_| !beside.exists()) {
            Some(shipped) => (base.clone(), shipped.text.to_owned(), None),
            None if beside.exists() => {
                let label = beside.to_string_lossy().into_owned();
                (label.clone(), read_file(&beside, &label)?, Some(beside))
            }
            None => {
                let known = shipped::all().map(|shipped| shipped.name);
                let words = format!(
                    "{base:?} is neither a file in this directory nor a built-in scenario{}",
                    suggestion(&base, known)
                );
                return Err(place.complain(words));
            }
        };
        if !seen.insert(identity(&label, next.as_deref())) {
            return Err(place.complain(format!("\"extends\" forms a cycle through {base:?}")));
        }
        if layers.len() >= EXTENDS_MAX {
            return Err(place.complain(format!("extends more than {EXTENDS_MAX} files in a row")));
        }
        layers.push(tree::read(&label, &text)?);
        here = next;
    }
    layers.iter_mut().for_each(super::shorthand::expand);
    let layered = layers.into_iter().rev().map(Node::without_extends).reduce(|base, own| own.over(base));
    layered.ok_or_else(|| Position::start(label).complain("the file is empty"))
}

/// The position and value of a file's `extends` key.
fn base_of(layer: Option<&Node>) -> Option<(Position, String)> {
    let node = layer?.member("extends")?;
    node.text().map(|base| (node.place.clone(), base.to_owned()))
}

/// The canonical identity of a file, for detecting cycles.
fn identity(label: &str, path: Option<&Path>) -> PathBuf {
    path.and_then(|path| path.canonicalize().ok()).unwrap_or_else(|| PathBuf::from(label))
}

/// Reads the pairs of a `file` topology, unless they are inline.
fn read_pairs(scenario: &mut Scenario, merged: &Node, base: Option<&Path>, found: &mut Vec<Diagnostic>) {
    let Topology::File { path, pairs } = &mut scenario.topology else { return };
    if !pairs.is_empty() {
        return;
    }
    let place = &merged.at(&["topology", "path"]).place;
    let beside = |file: Option<&Path>| file.and_then(Path::parent).unwrap_or(Path::new("")).join(&*path);
    // A file beside the loaded scenario overrides the one beside an extended scenario that names it.
    let nearest = beside(base);
    let inherited = beside(Some(Path::new(&*place.file)));
    let file = if !nearest.exists() && inherited.exists() { inherited } else { nearest };
    let label = file.to_string_lossy().into_owned();
    let text = match read_file(&file, &label) {
        Ok(text) => text,
        Err(complaint) => return found.push(place.complain(format!("{label}: {}", complaint.words))),
    };
    for (number, line) in text.lines().enumerate() {
        let words: Vec<&str> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
        match words.as_slice() {
            [] => {}
            [a, b] => pairs.push(((*a).to_owned(), (*b).to_owned())),
            _ => {
                let here = Position { file: label.as_str().into(), line: number + 1, column: 1 };
                found.push(here.complain("expected two node names separated by a space"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WHOLE: &str = r#"
version = 1
name = "t"
summary = "s"
learn = "l"
duration = "1m"

[[group]]
name = "east"
count = 3

[[fault]]
kind = "partition"
shape = "isolate"
count = 1
at = "10s"
for = "10s"

[expect]
converges_within = "30s"
"#;

    fn complaints(text: &str) -> Vec<String> {
        let found = load_text("t.toml", text, None).expect_err("this text has something wrong");
        found.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_whole_scenario_loads_and_survives_being_written_out() {
        let loaded = load_text("t.toml", WHOLE, None).expect("nothing is wrong");
        let again = load_text("t.toml", &loaded.toml, None).expect("what is written can be read");
        assert_eq!(loaded.scenario, again.scenario);
        assert_eq!((&loaded.toml, &loaded.digest), (&again.toml, &again.digest));
    }

    #[test]
    fn every_mistake_is_reported_with_position_and_fix() {
        let rows = [
            ("count = 3", "cuont = 3", "t.toml:10:1: unknown key \"cuont\": did you mean \"count\"?"),
            ("count = 3", "count = 0", "t.toml:10:9: 0 is out of range: 1 to 2000"),
            ("count = 3", "count = \"3\"", "t.toml:10:9: this must be a whole number from 1 to 2000"),
            (
                "\"isolate\"",
                "\"izolate\"",
                "t.toml:14:9: \"izolate\" is not a valid value: did you mean \"isolate\"?",
            ),
            ("kind = \"partition\"", "kind = \"partitoin\"", "did you mean \"partition\"?"),
            ("at = \"10s\"", "at = \"70s\"", "this fault can never fire: the duration ends at 1m"),
            ("at = \"10s\"", "at = \"10s\"\non = \"esat\"", "did you mean \"east\"?"),
            ("at = \"10s\"", "at = \"10s\"\non = []", "this selects no nodes"),
            ("at = \"10s\"", "at = \"10s\"\non = { of = [], random = 1 }", "this selects no nodes"),
            ("at = \"10s\"", "at = \"10s\"\nsides = [\"east-0\"]", "\"count\" has no effect here"),
            (
                "at = \"10s\"",
                "at = \"10s\"\nheal_over = \"5s\"\nflap = { cut = \"1s\", whole = \"1s\" }",
                "\"heal_over\" has no effect here",
            ),
            ("for = \"10s\"", "for = \"ten\"", "\"ten\" is not a duration"),
            ("converges_within = \"30s\"", "", "no expectations"),
            ("converges_within = \"30s\"", "no_lost_writes = false", "no expectations"),
            ("duration = \"1m\"", "", "\"duration\" is missing here"),
            ("for = \"10s\"", "for = \"1ms\"\nevery = \"2ms\"", "it would repeat 25000 times (limit 10000)"),
            (
                "for = \"10s\"",
                "for = \"10s\"\nflap = { cut = \"100us\", whole = \"100us\" }",
                "it would repeat 50000 times (limit 10000)",
            ),
            ("[expect]", "[workload]\nrate = 50000.0\n\n[expect]", "3000000 writes exceed the limit"),
            ("[expect]", "[workload]\nvalue = \"2MiB\"\n\n[expect]", "a value of 2MiB is too large"),
            (
                "[expect]",
                "[workload]\nvalue = \"64KiB\"\nmix = { text = 1 }\n\n[expect]",
                "the limit is 50000B",
            ),
            (
                "[expect]",
                "[topology]\nkind = \"file\"\npath = \"p\"\npairs = [[\"east\", \"east-1\"]]\n\n[expect]",
                "the file names \"east\", which is not a node",
            ),
            (
                "kind = \"partition\"\nshape = \"isolate\"\ncount = 1",
                "kind = \"clock-drift\"\nppm = 200000",
                "200000 is out of range: -100000 to 100000",
            ),
            ("count = 3", "count = 3\nnat = true", "every group is behind NAT"),
            ("[expect]", "[workload]\nconfirm = 3\n[expect]", "only 2 other nodes"),
            ("[expect]", "[workload]\nconfirm = 'most'\n[expect]", "a number of nodes, \"all\" or"),
            ("[expect]", "[workload]\nconfirm_share = 0.5\n[expect]", "need \"confirm\""),
            ("[expect]", "[workload]\nconfirm = 1\nconfirm_timeout = '1h'\n[expect]", "between 1ms and 2m"),
            ("version = 1", "version = 2", "2 is out of range: 1 to 1"),
            ("version = 1", "version = ", "invalid TOML"),
        ];
        for (right, wrong, words) in rows {
            let found = complaints(&WHOLE.replacen(right, wrong, 1));
            assert!(found.iter().any(|line| line.contains(words)), "{wrong}: {found:?}");
        }
    }

    #[test]
    fn one_mistake_gives_one_error_with_a_fix() {
        let second = "[[group]]\nname = \"west\"\ncount = 1\n\n[[fault]]";
        let long = format!("name = \"{}\"", "e".repeat(63));
        let rows = [
            ("count = 3", "cuont = 3", "unknown key \"cuont\": did you mean \"count\"?"),
            ("[[fault]]", "[fault]", "a list of tables: write [[fault]]"),
            ("[[group]]", "[group]", "a list of tables: write [[group]]"),
            ("[[fault]]", "[fault]\nkind = \"pause\"\nat = \"1s\"\nfor = \"1s\"\n[fault]", "write [[fault]]"),
            ("[expect]\nconverges_within = \"30s\"", "", "[expect], such as converges_within = \"90s\""),
            ("duration = \"1m\"", "", "such as duration = \"90s\""),
            ("name = \"east\"", &long, "name is longer than 64 bytes"),
            (
                "kind = \"partition\"\nshape = \"isolate\"\ncount = 1",
                "kind = \"disk-full\"\non = \"esat\"",
                "\"esat\" selects no nodes",
            ),
            ("[[fault]]", &second.replacen("[[group]]", "[group]", 1), "write [[group]]"),
        ];
        for (right, wrong, words) in rows {
            let found = complaints(&WHOLE.replacen(right, wrong, 1));
            assert!(found.len() == 1 && found[0].contains(words), "{wrong}: {found:?}");
        }
    }

    #[test]
    fn a_scenario_that_extends_itself_is_refused() {
        let directory = std::env::temp_dir().join(format!("starling-extends-{}", std::process::id()));
        std::fs::create_dir_all(&directory).expect("a directory for this test");
        let a = directory.join("a.toml");
        let b = directory.join("b.toml");
        std::fs::write(&a, "extends = \"b.toml\"\n").expect("a file");
        std::fs::write(&b, "version = 1\nextends = \"a.toml\"\n").expect("a file");
        let found = load(&a).expect_err("a circle");
        std::fs::remove_dir_all(&directory).expect("the directory goes");
        assert!(found[0].words.contains("cycle"), "{found:?}");
        assert!(found[0].place.file.ends_with("b.toml") && found[0].place.line == 2, "{found:?}");
    }

    #[test]
    fn an_inherited_topology_is_found_beside_the_scenario_and_then_beside_its_base() {
        let directory = tempfile::tempdir().expect("a directory");
        let write =
            |name: &str, text: &str| std::fs::write(directory.path().join(name), text).expect("a file");
        let pairs = || match load(&directory.path().join("own.toml")).expect("it loads").scenario.topology {
            Topology::File { pairs, .. } => pairs,
            other => panic!("{other:?}"),
        };
        std::fs::create_dir(directory.path().join("base")).expect("a directory");
        write(
            "base/base.toml",
            &WHOLE.replacen("[[fault]]", "[topology]\nkind = \"file\"\npath = \"pairs\"\n\n[[fault]]", 1),
        );
        write("own.toml", "extends = \"base/base.toml\"\n");
        write("base/pairs", "east-0 east-1\n");
        assert_eq!(pairs(), [("east-0".to_owned(), "east-1".to_owned())]);
        write("pairs", "east-1 east-0\n");
        assert_eq!(pairs(), [("east-1".to_owned(), "east-0".to_owned())]);
    }

    #[cfg(unix)]
    #[test]
    fn a_file_without_end_is_refused() {
        for text in [
            "extends = \"/dev/zero\"\n".to_owned(),
            WHOLE.replacen("[[fault]]", "[topology]\nkind = \"file\"\npath = \"/dev/zero\"\n\n[[fault]]", 1),
        ] {
            let found = complaints(&text);
            assert!(found[0].contains("it is larger than 1048576 bytes"), "{found:?}");
        }
    }

    #[test]
    fn a_fleet_beyond_every_bound_costs_no_more_than_its_file() {
        let group = |number| format!("[[group]]\nname = \"g{number}\"\ncount = 2000\n\n");
        let groups: String = (0..20_000).map(group).collect();
        let found = complaints(&WHOLE.replacen("[[group]]", &format!("{groups}[[group]]"), 1));
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].contains("40000003 nodes exceed the limit of 2000"), "{found:?}");
    }

    #[test]
    fn extends_replaces_a_table_with_a_different_tag() {
        let base = "version = 1\n[network]\nlatency = { distribution = \"constant\", mean = \"1ms\" }\n\
                    [topology]\nkind = \"tree\"\nfanout = 3\n";
        let own = "[network]\nlatency = { distribution = \"uniform\", min = \"1ms\", max = \"2ms\" }\n\
                   [topology]\nkind = \"tree\"\n";
        let read = |text| tree::read("t.toml", text).expect("it is TOML");
        let merged = read(own).over(read(base));
        assert!(
            merged.at(&["network", "latency"]).member("mean").is_none(),
            "it belongs to another distribution"
        );
        assert!(merged.at(&["topology"]).member("fanout").is_some(), "a table of the same kind is merged");
    }

    #[test]
    fn extends_merges_groups_by_name_and_appends_faults() {
        let name = shipped::SHIPPED[0].name;
        let base = load_text("base", shipped::SHIPPED[0].text, None).expect("shipped").scenario;
        let group = &base.groups[0].name;
        let text = format!(
            "version = 1\nextends = {name:?}\nname = \"own\"\n[[group]]\nname = {group:?}\ncount = 7\n\
             [[fault]]\nkind = \"clock-step\"\nby = \"1h\"\nat = \"1s\"\n"
        );
        let own = load_text("own.toml", &text, None).expect("it loads").scenario;
        assert_eq!((own.groups[0].count, own.groups.len()), (7, base.groups.len()));
        assert_eq!(own.faults.len(), base.faults.len() + 1);
        assert_eq!((own.name.as_str(), &own.learn), ("own", &base.learn));
    }
}
