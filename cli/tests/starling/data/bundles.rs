//! `apply --bundle` and `sync --bundle`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use crate::support::json_schema::fits;
use crate::support::spaces::node_with_shop;
use crate::support::{Node, run_with_input};

#[test]
fn files_change_together_or_not_at_all() {
    let (_home, node) = node_with_shop("one");
    let root = tempfile::tempdir().expect("a directory");
    let [source, out, reloads] =
        ["source", "out", "reloads"].map(|name| format!("{}/{name}", root.path().display()));
    let apply = |files: &[(&str, u32)]| {
        let _ = fs::remove_dir_all(&source);
        for (name, mode) in files {
            let path = root.path().join("source").join(name);
            fs::create_dir_all(path.parent().expect("a parent"))
                .and_then(|()| fs::write(&path, "SECRET"))
                .expect("a file");
            fs::set_permissions(path, fs::Permissions::from_mode(*mode)).expect("a mode");
        }
        let applied = node.run(&["apply", &source, "--bundle", "web", "--output", "json"]).expect(0);
        fits("document-diff", &applied.json());
        assert!(!applied.stdout.contains("SECRET"));
    };
    let check = format!("diff -r {source} $STARLING_NEW");
    let exec = format!("echo >> {reloads}");
    let sync = |exit| {
        node.run(&["sync", "web", "--bundle", "--once", "--to", &out, "--check", &check, "--exec", &exec])
            .expect(exit)
    };
    let mode =
        |name: &str| fs::metadata(format!("{out}/{name}")).expect("a file").permissions().mode() & 0o777;
    node.run(&["put", "web2", "{}"]).expect(0);
    for (name, wanted) in
        [("a", 0o644), ("a/b/c", 0o644), ("a/d", 0o700), ("a", 0o600), ("a", 0o755), ("a", 0o644)]
    {
        apply(&[(name, wanted)]);
        sync(0);
        // The record shows the effect of the umask.
        assert_eq!(mode(name) & 0o744, wanted & (mode(".starling-sync") | 0o100) & 0o744, "{name}");
    }
    fs::write(format!("{out}/z"), "mine").expect("a file");
    apply(&[("b", 0o644), ("z", 0o644)]);
    sync(1);
    node.run(&["rm", "web"]).expect(0);
    sync(1);
    node.run(&["sync", "web", "--once", "--adopt", "--to", &out]).expect(2);
    node.run(&["apply", &source, "--bundle", "web2"]).expect(2);
    let read = |name| fs::read_to_string(format!("{out}/{name}")).unwrap_or_default();
    assert_eq!(["a", "b", "z", "../reloads"].map(read), ["SECRET", "", "mine", &"\n".repeat(6)]);
}

#[test]
fn a_key_in_a_closed_directory_stays_private_and_a_failed_write_changes_no_file() {
    let (home, node) = node_with_shop("one");
    let path = |name: &str| format!("{}/{name}", home.path().display());
    let write = |name: &str, text: &str, mode| {
        fs::write(path(name), text)
            .and_then(|()| fs::set_permissions(path(name), fs::Permissions::from_mode(mode)))
            .expect("a file")
    };
    let apply = || node.run(&["apply", &path("source"), "--bundle", "web"]).expect(0).stderr;
    let sync = ["sync", "web", "--bundle", "--once", "--to", &path("out")];
    fs::create_dir_all(path("source/tls/new")).expect("a directory");
    write("source/a", "old", 0o644);
    write("source/b", "old", 0o644);
    write("source/tls/new/key", "old", 0o644);
    apply();
    fs::set_permissions(path("source/tls"), fs::Permissions::from_mode(0o750)).expect("a mode");
    assert!(apply().contains("tls/new/key: only its mode changes: now private"));
    node.run(&sync).expect(0);
    node.run(&["sync", "web", "--once", "--to", &path("plain")]).expect(0);
    for name in ["out/tls/new/key", "plain/web.json"] {
        assert_eq!(fs::metadata(path(name)).expect("a file").permissions().mode() & 0o777, 0o600, "{name}");
    }

    let listing = || {
        std::collections::BTreeSet::from_iter(
            fs::read_dir(path("out")).expect("a directory").flatten().map(|entry| entry.path()),
        )
    };
    let before = listing();
    write("out/.starling-sync.new9", "left by a kill", 0o600);
    write("source/a", "new", 0o644);
    fs::remove_file(path("source/b"))
        .and_then(|()| fs::create_dir(path("source/maps")))
        .expect("a directory");
    write("source/maps/large", &"x".repeat(100_000), 0o644);
    apply();
    let command = node.command(&sync);
    let limited = std::process::Command::new("sh")
        .args(["-c", "trap '' XFSZ; ulimit -f 32; exec \"$0\" \"$@\""])
        .arg(command.get_program())
        .args(command.get_args())
        .envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .output()
        .expect("a shell");
    assert!(String::from_utf8_lossy(&limited.stderr).contains("maps/large"), "{limited:?}");
    assert_eq!((listing(), fs::read(path("out/a")).expect("a file")), (before, b"old".into()));
    node.run(&sync).expect(0);
    assert_eq!(fs::read(path("out/a")).expect("a file"), b"new");
}

const KEY: &str = "the-private-key";

/// Deploys the bundle `web`, whose `key` has these contents and this mode.
fn apply_key(node: &Node, home: &Path, key: &str, mode: u32) {
    let source = home.join("source");
    fs::create_dir_all(&source).expect("a directory");
    for (name, text, mode) in [("conf", "public", 0o644), ("key", key, mode)] {
        fs::write(source.join(name), text).expect("a file");
        fs::set_permissions(source.join(name), fs::Permissions::from_mode(mode)).expect("a mode");
    }
    node.run(&["apply", &source.display().to_string(), "--bundle", "web"]).expect(0);
}

#[test]
fn an_exported_file_is_private_if_it_holds_a_private_file() {
    let (home, node) = node_with_shop("one");
    node.run(&["put", "plain", "{}"]).expect(0);
    let is_private = |line: &str, file: &str| {
        let mut shell = Command::new("sh");
        let script = format!("umask 022; \"$0\" --data-dir . {line}");
        shell.args(["-c", &script, env!("CARGO_BIN_EXE_starling")]).current_dir(&node.directory);
        run_with_input(shell, "").expect(0);
        fs::metadata(node.directory.join(file)).expect("a file").permissions().mode() & 0o077 == 0
    };
    apply_key(&node, home.path(), &KEY.repeat(100), 0o600);
    for format in ["json", "automerge"] {
        let line = format!("export --format {format} --dir out");
        assert!(is_private(&line, &format!("out/web.{format}")), "{format}");
        assert!(!is_private(&line, &format!("out/plain.{format}")), "{format}");
    }
    for format in ["json", "ndjson", "csv"] {
        assert!(!is_private(&format!("export plain --format {format} > {format}"), format), "{format}");
        assert!(is_private(&format!("export --format {format} > {format}"), format), "{format}");
    }
    assert!(is_private("backup --without-identity - > backup", "backup"));

    apply_key(&node, home.path(), "public now", 0o644);
    assert!(!is_private("export --dir out", "out/web.json"));
    assert!(
        is_private("export --format automerge --dir out", "out/web.automerge"),
        "its history has the key"
    );
}

#[test]
fn a_sqlite_file_never_keeps_a_private_file() {
    let (home, node) = node_with_shop("one");
    let file = home.path().join("copy.db").display().to_string();
    let sync = || node.run(&["sync", "web", "--sqlite", "--once", "--to", &file]).expect(0);
    let holds_key = || {
        let bytes = ["", "-wal"].map(|suffix| fs::read(format!("{file}{suffix}")).unwrap_or_default());
        String::from_utf8_lossy(&bytes.concat()).contains(KEY)
    };
    let open = || rusqlite::Connection::open(&file).expect("a database");
    let files = || open().query_one("SELECT value ->> 'bundle' FROM docs", [], |row| row.get::<_, String>(0));
    let omitted = Ok(r#"{"conf":{"text":"public"},"key":{"private":true}}"#.to_owned());
    apply_key(&node, home.path(), "none yet", 0o644);
    sync();
    apply_key(&node, home.path(), KEY, 0o600);
    sync();
    assert_eq!((holds_key(), &files()), (false, &omitted));

    // A file of 0.8.0 has the whole document.
    let whole = node.run(&["get", "web"]).expect(0).stdout;
    open().execute("UPDATE docs SET value = json(?1)", [whole]).expect("a row");
    open().execute("UPDATE starling_sync SET value = '2' WHERE key = 'format'", []).expect("a row");
    assert!(holds_key());
    sync();
    assert_eq!((holds_key(), &files()), (false, &omitted));
}
