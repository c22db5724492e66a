//! Tests of the records read from each format, and of the messages for bad input.

use std::fs;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{FileFormat, Item, Naming, Reader, Sources, TEXT_BYTES_MAX, YamlWords};

struct Directory(tempfile::TempDir);

impl Directory {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn file(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        path
    }
}

/// Returns the name and body of each record, and the warnings and errors.
fn read(naming: Naming, prefix: &str, paths: &[PathBuf]) -> (Vec<(String, String)>, Vec<String>) {
    read_with(&Reader { naming, prefix: prefix.to_owned(), ..Reader::default() }, None, paths)
}

fn read_with(
    reader: &Reader,
    format: Option<FileFormat>,
    paths: &[PathBuf],
) -> (Vec<(String, String)>, Vec<String>) {
    let mut records = Vec::new();
    let mut faults = Vec::new();
    for item in reader.read(&Sources::find(paths, format, &reader.naming).found) {
        match item {
            Item::Record(record) => records.push((record.name, record.body.to_string())),
            Item::Superseded(_) => {}
            Item::Refused(fault) | Item::Warning(fault) => faults.push(fault.to_string()),
        }
    }
    (records, faults)
}

fn key(field: &str) -> Naming {
    Naming::KeyField(field.to_owned())
}

fn pairs(records: &[(String, String)]) -> Vec<(&str, &str)> {
    records.iter().map(|(name, body)| (name.as_str(), body.as_str())).collect()
}

fn names(records: &[(String, String)]) -> Vec<&str> {
    records.iter().map(|(name, _)| name.as_str()).collect()
}

/// Checks that each warning or error contains its expected text.
#[track_caller]
fn assert_faults(faults: &[String], expected: &[&str]) {
    let are_expected = faults.iter().zip(expected).all(|(fault, expected)| fault.contains(expected));
    assert!(are_expected && faults.len() == expected.len(), "expected {expected:?}, got {faults:?}");
}

#[test]
fn a_directory_gives_one_document_per_file_named_by_its_path() {
    let directory = Directory::new();
    directory.file("web/prod.json", "{\n  \"port\": 80\n}\n");
    directory.file("web/test.yaml", "port: 8080\nhosts: [a, b]\n");
    directory.file("db.toml", "port = 5432\nsince = 2026-01-02T03:04:05Z\n");
    directory.file("readme.txt", "not data");
    directory.file("table.csv", "read only when asked for");
    directory.file(".hidden.json", "{}");
    let (records, faults) = read(Naming::PerFile, "config/", &[directory.0.path().to_owned()]);
    assert_eq!(faults, Vec::<String>::new());
    assert_eq!(
        pairs(&records),
        [
            ("config/db", r#"{"port":5432,"since":{"$time":"2026-01-02T03:04:05Z"}}"#),
            ("config/web/prod", r#"{"port":80}"#),
            ("config/web/test", r#"{"hosts":["a","b"],"port":8080}"#),
        ]
    );
    assert_eq!(Sources::find(&[directory.0.path().to_owned()], None, &Naming::PerFile).skipped.len(), 2);
}

#[test]
fn a_record_a_line_is_named_by_a_member() {
    let directory = Directory::new();
    let path = directory.file("r.ndjson", "{\"id\":\"a\",\"n\":18446744073709551615}\n\n{\"id\":7}\n");
    let (records, faults) = read(key("id"), "r/", &[path]);
    assert_eq!(faults, Vec::<String>::new());
    assert_eq!(pairs(&records), [("r/a", r#"{"id":"a","n":18446744073709551615}"#), ("r/7", r#"{"id":7}"#)]);
}

#[test]
fn lists_and_yaml_streams_are_records_too() {
    let directory = Directory::new();
    let list = directory.file("list.json", "[{\"meta\":{\"id\":\"a\"}},\n {\"meta\":{\"id\":\"b\"}}]");
    let stream = directory.file("stream.yml", "meta: {id: c}\n---\nmeta: {id: d}\n");
    let (records, faults) = read(key("/meta/id"), "", &[list, stream]);
    assert_eq!(faults, Vec::<String>::new());
    assert_eq!(names(&records), ["a", "b", "c", "d"]);
}

#[test]
fn splitting_gives_one_document_per_member() {
    let directory = Directory::new();
    let path = directory.file("db.json", "{\"text/css\":{\"x\":1},\n\"text/html\":{},\n\"odd\":3}");
    let (records, faults) = read(Naming::Split, "mime/", std::slice::from_ref(&path));
    assert_eq!(pairs(&records), [("mime/text/css", r#"{"x":1}"#), ("mime/text/html", "{}")]);
    assert_eq!(
        faults,
        [format!(
            "{}:3: a document must be an object, and the member \"odd\" is not; put it inside one, or import the file without --split",
            path.display()
        )]
    );
}

#[test]
fn faults_name_file_and_line_and_stop_nothing() {
    let directory = Directory::new();
    let lines = directory.file("l.ndjson", "{\"id\":\"a\"}\n{broken\n{\"no\":1}\n[1]\n{\"id\":\"z\"}\n");
    let (records, faults) = read(key("id"), "", std::slice::from_ref(&lines));
    assert_eq!(records.len(), 2);
    assert_eq!(faults.len(), 3);
    for (fault, number) in faults.iter().zip([2, 3, 4]) {
        assert!(fault.starts_with(&format!("{}:{number}: ", lines.display())), "{fault}");
    }
    let rows = [
        ("b.json", "{\"a\":\n1,,}", ":2: invalid JSON"),
        ("twice.json", "{\"a\":1,\n\"a\":2}", ":2: invalid JSON"),
        ("large.json", "{\"a\":\n\n99999999999999999999}", ":3: invalid JSON"),
        ("b.yaml", "a: 1\nb: [\n", ": invalid YAML"),
        ("twice.yaml", "a: 1\na: 2\n", ": invalid YAML"),
        ("inf.yaml", "a: .inf\n", "JSON cannot represent"),
        ("b.toml", "a = 1\nb = \n", ":2: invalid TOML"),
        ("list.json", "[1]", "must be an object"),
        ("many.yaml", "a: 1\n---\na: 2\n", "--key-field"),
        ("n.ndjson", "{}\n", "--key-field"),
        ("long.yaml", "serial: 1234567890123456789012345678901234567890", "more than 64 bits"),
        ("tag.yaml", "a: !Ref b", "the tag !Ref"),
        ("cycle.yaml", "a: &a [*a]", "contains it"),
        ("merge.yaml", "<<: 1", "needs a mapping"),
        ("template.yaml", "a: {{ .Values.a }}", "template"),
        ("lines.json", "{}\n{}\n", "--format ndjson"),
        ("f.automerge", "{}", "invalid automerge file"),
        ("f.csv", "id\na\n", "--key-field"),
        ("empty.json", "", "the input is empty"),
        ("nan.json", "{\"a\": NaN}", "NaN cannot be stored"),
        ("fenced.yaml", "```yaml\na: 1\n```", "code fence"),
        ("pasted.toml", "a =\u{a0}1", "no-break space"),
        ("cr.ndjson", "{\"op\":1}\r{}", "CR alone"),
        ("plain.txt", "x", "extension"),
    ];
    for (name, text, expected) in rows {
        let path = directory.file(name, text);
        let (records, faults) = read(Naming::PerFile, "", std::slice::from_ref(&path));
        assert_eq!(records, [], "{name}");
        assert_eq!(faults.len(), 1, "{name}");
        assert!(
            faults[0].starts_with(&path.display().to_string()) && faults[0].contains(expected),
            "{}",
            faults[0]
        );
    }
    let (_, faults) = read(Naming::PerFile, "", &[directory.0.path().join("absent.json")]);
    assert!(faults[0].contains("absent.json"), "{}", faults[0]);
}

#[test]
fn an_endless_line_is_refused_without_being_held() {
    let directory = Directory::new();
    let path = directory.file("long.ndjson", &"x".repeat(TEXT_BYTES_MAX + 10));
    let (records, faults) = read(key("id"), "", &[path]);
    assert_eq!(records, []);
    assert_eq!(faults.len(), 1);
    assert!(faults[0].contains("longer than 64 MiB"), "{}", faults[0]);
}

#[test]
fn yaml_scalars_and_merges_have_known_values() {
    let directory = Directory::new();
    for (yaml, json) in [
        (
            "a: [~, True, -0x10, 0o17, +1, 1e3, .5, 089, inf, 1.2.3]",
            r#"{"a":[null,true,-16,15,1,1000.0,0.5,"089","inf","1.2.3"]}"#,
        ),
        ("a: ['yes', !!str 1, !!float 1, !!int '2', 2026-03-04]", r#"{"a":["yes","1",1.0,2,"2026-03-04"]}"#),
        ("a:\nb: !!str\nc: |\n  text", r#"{"a":null,"b":"","c":"text"}"#),
        ("a: 0\n<<: [&m {a: 1, b: 1}, {b: 2, c: 2}]\nd: *m", r#"{"a":0,"b":1,"c":2,"d":{"a":1,"b":1}}"#),
        ("'<<': {a: 1}", r#"{"<<":{"a":1}}"#),
        ("&k 1.10: {*k : x}", r#"{"1.10":{"1.10":"x"}}"#),
    ] {
        let (records, faults) = read(Naming::PerFile, "", &[directory.file("f.yaml", yaml)]);
        assert_eq!((pairs(&records), faults), (vec![("f", json)], vec![]), "{yaml}");
    }
}

#[test]
fn the_lines_above_the_header_of_a_joined_csv_file_are_no_records() {
    let directory = Directory::new();
    let cases: [(_, _, &[_]); 2] =
        [("sep=,", "sep=,", &[]), ("March", "April", &["from line 1", "repeats the title"])];
    for (first, second, expected) in cases {
        let text = format!("{first}\nid,n\na,1\n{second}\nid,n\nb,2\n");
        let (records, faults) = read(key("id"), "", &[directory.file("f.csv", &text)]);
        assert_eq!(pairs(&records), [("a", r#"{"id":"a","n":"1"}"#), ("b", r#"{"id":"b","n":"2"}"#)]);
        assert_faults(&faults, expected);
    }
}

#[test]
fn csv_is_read_as_spreadsheets_save_it() {
    let directory = Directory::new();
    for separator in [",", ";", "\t", "|"] {
        for title in ["", "sep=_\n", "Prices, March__\n__\n\n", "id__\n"] {
            let text =
                format!("{title}price_ id _\n\"1,50\"_007_\n__\n\n\"a\"\"\nb\"_8_\n").replace('_', separator);
            let (records, faults) = read(key("id"), "", &[directory.file("f.csv", &text)]);
            let rows =
                vec![("007", r#"{"id":"007","price":"1,50"}"#), ("8", r#"{"id":"8","price":"a\"\nb"}"#)];
            assert_eq!(pairs(&records), rows, "{text}");
            let is_skipped = !title.is_empty() && !title.starts_with("sep=");
            assert_faults(&faults, if is_skipped { &["from line 1"] } else { &[] });
        }
    }
}

#[test]
fn a_broken_table_names_the_cause() {
    let directory = Directory::new();
    for (text, cause) in [
        ("name,a\n1,2\n", "no column `id`"),
        ("id,a,b\n1,2,3\n4,5", ":3: expected 3 cells, found 2; the file seems to be cut off"),
        ("id,a\r\n\r\n1,\"Best\" tea\r\n", ":3: invalid CSV: a cell has text or spaces outside"),
        ("id,a,b\n1, \"x, y\"\n", ":2: invalid CSV: a cell has text or spaces outside"),
        ("id,a,a,a 2\n1,2,3,4\n", "`a` appears twice, so the second is imported as `a 3`"),
        ("id,a\n\n1,2,50\n", ":3: expected 2 cells, found 3"),
        ("id,a\nTotal\n", ":2: expected 2 cells, found 1"),
        ("id,a\n,2\n", ":2: the row has no `id`"),
        ("id,a\n1,\"2\n3,4\n", ":2: invalid CSV: a quote is not closed, so the lines up to 3"),
        ("id,a\r1,2\r3,\"4\r5,6\r", ":3: invalid CSV: a quote is not closed"),
        ("id,a\n1,\"2\n3,\"4\n5,6\n", ":2: invalid CSV: a quote is not closed"),
        ("id,a\n1,\"2", ":2: invalid CSV: a quote is not closed"),
        ("id,\"a\n1,2\n", ":1: invalid CSV: a quote is not closed"),
        ("id,a\n1,\"2\n2\"\n,3\n", ":4: the row has no `id`"),
    ] {
        let (_, faults) = read(key("id"), "", &[directory.file("f.csv", text)]);
        assert!(matches!(&faults[..], [fault] if fault.contains(cause)), "{text}: {faults:?}");
    }
}

#[test]
fn a_typed_table_may_have_capitals_and_spaces_after_commas() {
    let (records, faults) = read(key("id"), "", &[Directory::new().file("f.csv", "ID, a,b\n1, x, y\n")]);
    assert_eq!((pairs(&records), faults), (vec![("1", r#"{"ID":"1","a":"x","b":" y"}"#)], vec![]));
}

#[test]
fn a_no_break_space_is_refused_only_where_yaml_needs_a_space() {
    for (text, is_refused) in [
        ("a:\n\u{a0}b: 1\n", true),
        ("a:\n  b:\u{a0}1\n", true),
        ("a: 5\u{a0}km\nb: 'Prix:\u{a0}5'\nc: |\n  \u{a0}x\n", false),
    ] {
        let (records, faults) = read(Naming::PerFile, "", &[Directory::new().file("f.yaml", text)]);
        assert_eq!(records.is_empty(), is_refused, "{text}");
        assert_faults(&faults, if is_refused { &[":2: a no-break space"] } else { &[] });
    }
}

#[test]
fn a_yaml_word_refuses_its_record_unless_its_meaning_is_given() {
    let directory = Directory::new();
    let paths =
        [directory.file("f.yaml", "- {id: a, &k on: 4.20, y: n}\n- {id: b, v: [Off]}\n- {id: c, v: 'no'}")];
    for (yaml_words, second) in [
        (None, None),
        (Some(YamlWords::Booleans), Some("false")),
        (Some(YamlWords::Strings), Some("\"Off\"")),
    ] {
        let (records, faults) =
            read_with(&Reader { naming: key("id"), yaml_words, ..Reader::default() }, None, &paths);
        let second = second.map(|value| format!(r#"{{"id":"b","v":[{value}]}}"#));
        let expected =
            [Some(r#"{"id":"a","on":4.2,"y":"n"}"#), second.as_deref(), Some(r#"{"id":"c","v":"no"}"#)];
        assert!(
            records.iter().map(|(_, body)| body.as_str()).eq(expected.into_iter().flatten()),
            "{records:?}"
        );
        assert_faults(&faults, if yaml_words.is_none() { &[":2: `Off` is a boolean"] } else { &[] });
    }
}

#[test]
fn records_of_one_name_must_be_equal_unless_the_last_is_kept() {
    let directory = Directory::new();
    let paths = [
        directory.file("a.csv", "id,n\nde,21\nfr,20\nde,0\nfr,20\nit,22\n"),
        directory.file("b.csv", "id,n\nfr,20\nit,4\n"),
    ];
    let (records, faults) = read(key("id"), "", &paths);
    assert_eq!(names(&records), ["fr", "it", "fr"]);
    assert_faults(
        &faults,
        &["a.csv:2: another record", "a.csv:4: another record", "b.csv:3: an earlier file"],
    );
    let (records, faults) =
        read_with(&Reader { naming: key("id"), keeps_last: true, ..Reader::default() }, None, &paths);
    assert_eq!((names(&records), faults), (vec!["de", "fr", "it", "fr", "it"], vec![]));
    assert_eq!(records[0].1, r#"{"id":"de","n":"0"}"#);
}

#[test]
fn a_header_is_never_guessed_silently() {
    let directory = Directory::new();
    for (text, expected, causes) in [
        ("ID,language\n1,en\n2,id\n3,fr\n", &["1", "2", "3"][..], &[][..]),
        ("ID,id\n1,a\n", &["a"], &[]),
        ("code,language\n1,en\n2,id\n3,fr\n", &[], &[":3: the header is ambiguous"]),
        (",language\n0,id\n1,fr\n", &[], &[":2: the header is ambiguous"]),
        ("code,language\n\n1,en\n\n2,id\n", &[], &[":5: the header is ambiguous"]),
        ("code;languages\n1;en,id\n2;de,fr\n", &[], &[":2: the header is ambiguous"]),
        ("language\nid\nfr\n", &[], &[":2: the header is ambiguous"]),
        ("Shop,North\nid,a,b\n1,2,3\n", &["1"], &[":2: this row is read as the header"]),
        ("Stock,\nid,a\n1,2\nStock,\nid,a\n", &["1"], &["from line 1", ":4: the row repeats the title"]),
        ("id,a\n1,x\n\u{feff}\"id\",A,\n2,y\n", &["1", "2"], &[]),
        ("id,a\n1,x\na,id\ny,2\n", &["1"], &[":3: the row `a, id` looks like a header"]),
        ("id,a\nid,Indonesian\n", &["id"], &[]),
        ("id\nen\nid\nfr\n", &["en", "fr"], &[":3: the row repeats the header"]),
    ] {
        let (records, faults) = read(key("id"), "", &[directory.file("f.csv", text)]);
        assert_eq!(names(&records), expected, "{text}");
        assert_faults(&faults, causes);
    }
}

#[test]
fn a_given_header_line_settles_an_ambiguous_table() {
    let directory = Directory::new();
    let reader =
        Reader { naming: key("id"), prefix: String::new(), header_line: Some(2), ..Reader::default() };
    for (text, expected, causes) in [
        ("\"Shop,North\nid,a\n1,x\nid,a\na,id\n", &["1", "a"][..], &[][..]),
        ("Languages\nid\nid\n", &["id"], &[]),
        ("id,a\n1,x\n", &[], &[":2: no column `id`"]),
        ("id,a", &[], &[":2: no column `id`"]),
    ] {
        let (records, faults) = read_with(&reader, None, &[directory.file("f.csv", text)]);
        assert_eq!(names(&records), expected, "{text}");
        assert_faults(&faults, causes);
    }
}

#[test]
fn spaces_around_a_quoted_cell_are_padding() {
    let text = "id, \"a\", b\n1, \" x\" , \"Best\" tea\n";
    let (records, faults) = read(key("id"), "", &[Directory::new().file("f.csv", text)]);
    assert_eq!((pairs(&records), faults), (vec![("1", r#"{"a":" x","b":"\"Best\" tea","id":"1"}"#)], vec![]));
}

#[test]
fn a_numeric_key_is_taken_as_it_is_written() {
    let directory = Directory::new();
    for (file, field, text, expected) in [
        (
            "f.ndjson",
            "id",
            "{\"id\":1.50}\n{\"id\":1.5}\n{\"i\\u0064\": 1E3}\n{\"id\":-0}",
            "1.50 1.5 1E3 -0",
        ),
        ("f.json", "/a~1b/1", r#"[{"a/b": [1, 2.0]}]"#, "2.0"),
        (
            "f.yaml",
            "id",
            "- id: 0x1F\n- {a: &a +1.0, id: *a}\n- <<: {id: .50}\n---\nid: 7",
            "0x1F +1.0 .50 7",
        ),
        ("f.toml", "id", "id = 1_000", "1_000"),
        ("f.toml", "/a/0/id", "[[a]]\nid = 1.50 # half", "1.50"),
    ] {
        let (records, faults) = read(key(field), "", &[directory.file(file, text)]);
        assert_eq!((names(&records).join(" "), faults), (expected.to_owned(), vec![]));
    }
}

#[test]
fn toml_that_is_split_reads_as_it_does_whole() {
    let directory = Directory::new();
    let text = "# Shops\nb.x = 1\na = {l = [\n[1],\n]}\n'b'.y = '''\n[c]\n'''\n\n[c.d]\nb = 2\n\
                [[\"\\u0062\".z]]\n [ c ] # again\nl = [\n[\"a\"]]\n[\"\"]\n[[b.z]]\nn = 1";
    let paths = [directory.file("f.toml", text)];
    let (split, faults) = read(Naming::Split, "", &paths);
    let joined = Value::from_iter(split.iter().map(|(name, body)| (name, body.parse::<Value>().unwrap())));
    assert_eq!((joined.to_string(), faults), (read(Naming::PerFile, "", &paths).0.remove(0).1, vec![]));
    for (text, cause) in [
        ("[a]\nx = 1\n[b]\n[a]\n", ":4: invalid TOML"),
        ("[a]\n[b]\nx = [\n[a.c]\n", "invalid TOML"),
        ("= 1\n[a]\n", ":1: invalid TOML"),
        ("[a]\n[b]\nx = nan\n", ":2: b: JSON cannot represent"),
    ] {
        let (records, faults) = read(Naming::Split, "", &[directory.file("f.toml", text)]);
        assert_eq!(records, [], "{text}");
        assert_faults(&faults, &[cause]);
    }
}

fn read_etcd(entries: &[(&[u8], &[u8])]) -> (Vec<(String, String)>, Vec<String>) {
    let entry = |(key, value): &(&[u8], &[u8])| match value {
        [] => json!({"key": STANDARD.encode(key)}),
        _ => json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value)}),
    };
    let dump = json!({"header": {}, "kvs": Vec::from_iter(entries.iter().map(entry))});
    let reader = Reader { naming: Naming::PerFile, prefix: String::new(), ..Reader::default() };
    read_with(&reader, Some(FileFormat::Etcd), &[Directory::new().file("f.json", &dump.to_string())])
}

#[test]
fn an_etcd_key_that_is_no_name_is_escaped_or_reported() {
    for (key, name) in [
        (&b"/s/http://h:80"[..], "s/http:/%2Fh:80"),
        (b"a///b/", "a/%2F%2Fb"),
        (b"/", "%2F"),
        (b"./a/..", "%2E/a/%2E%2E"),
        (b"a\n\xff\xc2\x85", "a%0A%FF%C2%85"),
    ] {
        let (records, faults) = read_etcd(&[(key, b"1")]);
        assert_eq!(names(&records), [name]);
        assert_faults(&faults, &[name]);
    }
    let (records, faults) = read_etcd(&[(b"/a", b"1"), (b"a/", b"2"), (&[b'k'; 513], b"3")]);
    assert_eq!(pairs(&records), [("a", r#"{"value":"1"}"#)]);
    assert_faults(&faults, &[r#"the key "a/" would replace "/a""#, "kkk\" is too long"]);
    let (records, faults) = read_etcd(&[(b"a", b""), (b"b", b"")]);
    assert_eq!(records, []);
    assert_faults(&faults, &["--keys-only"]);
}

#[test]
fn a_consul_key_does_not_replace_that_of_another_namespace() {
    let dump = json!([{"key": "a", "value": "MQ==", "namespace": "x"}, {"key": "a", "value": "Mg==", "namespace": "y"}]);
    let reader = Reader { naming: Naming::PerFile, prefix: String::new(), ..Reader::default() };
    let (records, faults) =
        read_with(&reader, Some(FileFormat::Consul), &[Directory::new().file("f.json", &dump.to_string())]);
    assert_eq!(pairs(&records), [("a", r#"{"value":"1"}"#)]);
    assert_faults(&faults, &[r#"the namespaces "x" and "y""#]);
}

#[test]
fn an_etcd_value_that_is_no_document_is_kept_as_text() {
    let deep = "{\"a\":".repeat(70) + "1" + &"}".repeat(70);
    for value in [
        r#"{"a":1,"a":2}"#,
        r#"{"id":123456789012345678901234567890}"#,
        r#"{"q":{"$text":{"$search":"tea"}}}"#,
        r#"{"$time":"2026-01-01T00:00:00Z"}"#,
        r#"{"n":{"$counter":9223372036854775807}}"#,
        r#"{"a":1e999}"#,
        &deep,
    ] {
        let (records, faults) = read_etcd(&[(b"k", value.as_bytes())]);
        assert_eq!(records, [("k".to_owned(), json!({ "value": value }).to_string())]);
        assert_faults(&faults, &["the value of \"k\" is kept as text"]);
    }
}

#[test]
fn an_etcd_value_larger_than_one_write_is_cut_into_parts() {
    for value in [vec![0xff; 900_000], "\0é".repeat(150_000).into_bytes()] {
        let (records, faults) = read_etcd(&[(b"k", &value)]);
        assert_faults(&faults, &["`parts`"]);
        let body: Value = records[0].1.parse().unwrap();
        assert!(super::steps::plan(&body).is_ok());
        let bytes = |part: &Value| match part.as_str() {
            Some(text) => text.as_bytes().to_vec(),
            None => STANDARD.decode(part["$bytes"].as_str().unwrap()).unwrap(),
        };
        assert!(body["parts"].as_array().unwrap().iter().flat_map(bytes).eq(value));
    }
}

#[test]
fn a_legacy_encoding_is_read_only_when_it_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let paths = [directory.path().join("a.csv")];
    std::fs::write(&paths[0], b"id,name\n1,caf\xe9\n").unwrap();
    let reader = Reader { naming: key("id"), prefix: String::new(), ..Reader::default() };
    let read = |encoding| {
        let mut sources = Sources::find(&paths, None, &reader.naming);
        sources.set_encoding(encoding);
        format!("{:?}", Vec::from_iter(reader.read(&sources.found)))
    };
    assert!(read(encoding_rs::WINDOWS_1252).contains("café"));
    assert!(read(encoding_rs::SHIFT_JIS).contains("--encoding"));
    assert!(read(encoding_rs::UTF_8).contains("--encoding"));
}
