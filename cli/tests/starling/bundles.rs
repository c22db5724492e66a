//! `apply --bundle` and `sync --bundle`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use crate::node_with_shop;
use crate::schema::fits;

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
