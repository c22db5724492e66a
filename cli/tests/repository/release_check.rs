//! Checks which parts `tools/release-check.sh` runs, in a small repository whose parts only report that they ran.

use std::fs;
use std::process::{Command, Output};

use tempfile::TempDir;

use crate::skip::skip;
use crate::tree::root;

/// Stands in for `tools/release/parts.sh`. A part fails or edits the tree if a variable names it.
const PARTS: &str = r#"
last_release=last
parts=(always packages source slow)
long_parts=(slow)
declare -A covered=([packages]='deploy
    Cargo.toml' [source]='*.rs')
for name in "${parts[@]}"; do
    eval "check_$name() {
        echo ran $name\${is_long:+-long}
        [[ \${EDITS:-} != $name ]] || echo edited >>README.md
        [[ \${FAILS:-} != $name ]]
        echo ended
    }"
done
"#;

struct Checkout(TempDir);

impl Checkout {
    /// A repository with release 0.9.0, and a later commit that only sets the version 0.10.0.
    fn new() -> Self {
        let checkout = Self(tempfile::tempdir().unwrap());
        fs::create_dir_all(checkout.0.path().join("tools/release")).unwrap();
        fs::write(checkout.0.path().join("tools/release/parts.sh"), PARTS).unwrap();
        fs::copy(root().join("tools/release-check.sh"), checkout.0.path().join("tools/release-check.sh"))
            .unwrap();
        checkout.shell(
            r#"git init -q && mkdir -p deploy node/src && echo target >.gitignore && touch README.md
            echo 'version = "0.9.0"' >Cargo.toml && echo '// Since 0.9.0.' >node/src/lib.rs
            printf 'image: app:0.9.0\n# Since 0.9.0.\n' >deploy/compose.yaml
            git add . && git commit -qm release && git tag last
            sed -i 1s/0.9.0/0.10.0/ Cargo.toml deploy/compose.yaml && git commit -qam start"#,
        );
        checkout
    }

    fn run(&self, script: &str) -> Output {
        let mut bash = Command::new("bash");
        bash.args(["-ec", script])
            .current_dir(&self.0)
            .env_clear()
            .env("PATH", std::env::var("PATH").unwrap());
        for role in ["AUTHOR", "COMMITTER"] {
            bash.env(format!("GIT_{role}_NAME"), "test").env(format!("GIT_{role}_EMAIL"), "test@example.org");
        }
        bash.output().unwrap()
    }

    #[track_caller]
    fn shell(&self, script: &str) -> String {
        let output = self.run(script);
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The parts that a successful check runs.
    #[track_caller]
    fn check(&self, arguments: &str) -> String {
        let printed = self.shell(&format!("tools/release-check.sh {arguments}"));
        Vec::from_iter(printed.lines().filter_map(|line| line.strip_prefix("ran "))).join(" ")
    }
}

fn lacks_git() -> bool {
    Command::new("git").arg("--version").output().inspect_err(|_| skip("git", "the check uses it")).is_err()
}

#[test]
fn a_part_runs_only_if_a_file_that_it_covers_differs_in_more_than_the_version() {
    if lacks_git() {
        return;
    }
    let printed = Checkout::new().shell("tools/release-check.sh");
    assert!(printed.contains("skipped packages: no file that it covers has changed"), "{printed}");
    assert!(printed.contains("skipped slow: it takes too long"), "{printed}");
    for (edit, expected) in [
        ("true", "always"),
        ("echo more >>README.md", "always"),
        ("sed -i s/app/other/ deploy/compose.yaml", "always packages"),
        ("sed -i 1s/0.10.0/0.10.01/ deploy/compose.yaml", "always packages"),
        ("chmod +x deploy/compose.yaml", "always packages"),
        ("mv deploy/compose.yaml compose.yaml", "always packages"),
        ("touch 'deploy/new file'", "always packages"),
        ("echo '[workspace]' >>Cargo.toml", "always packages"),
        ("sed -i 's/=last/=last # 0.9.0/' tools/release/parts.sh", "always"),
        ("sed -i 's/echo ended/echo done/' tools/release/parts.sh", "always packages source"),
        ("echo '// More.' >>node/src/lib.rs", "always source"),
    ] {
        let checkout = Checkout::new();
        checkout.shell(edit);
        assert_eq!(checkout.check(""), expected, "{edit}");
        checkout.shell("git add -A && git commit -qm edit --allow-empty");
        assert_eq!(checkout.check(""), expected, "{edit}, committed");
    }
}

#[test]
fn an_interrupted_check_resumes_at_the_same_commit_and_a_named_part_always_runs() {
    if lacks_git() {
        return;
    }
    let checkout = Checkout::new();
    let failed = checkout.run("FAILS=source tools/release-check.sh all");
    assert_eq!(failed.status.code(), Some(1));
    assert!(failed.stdout.ends_with(b"ran source-long\n"), "a part ends at its first failure: {failed:?}");
    assert_eq!(checkout.check("all"), "source-long slow-long");
    assert_eq!(checkout.check(""), "");
    assert_eq!(checkout.check("slow always"), "slow always");
    assert_eq!(checkout.check("all"), "", "a short form keeps the record of the long one");
    assert_eq!(checkout.check("all source"), "source-long");

    assert!(!checkout.run("FAILS=always tools/release-check.sh always").status.success());
    assert_eq!(checkout.check(""), "always", "a failure ends the record");
    assert_eq!(checkout.check("all"), "always-long", "a short form does not count as the long one");
    checkout.shell("git commit -qm next --allow-empty");
    assert_eq!(checkout.check(""), "always");
}

#[test]
fn a_tree_with_uncommitted_changes_neither_uses_nor_leaves_a_record() {
    if lacks_git() {
        return;
    }
    let checkout = Checkout::new();
    checkout.shell("EDITS=always tools/release-check.sh");
    assert_eq!(checkout.check(""), "always");
    checkout.shell("git checkout -q README.md");
    assert_eq!(checkout.check(""), "always");
    checkout.shell("touch untracked");
    assert_eq!(checkout.check(""), "always");
}

#[test]
fn an_unknown_part_or_release_stops_the_check_before_any_part_runs() {
    if lacks_git() {
        return;
    }
    for script in ["tools/release-check.sh always typo", "git tag -d last >&2; tools/release-check.sh"] {
        let output = Checkout::new().run(script);
        assert!(!output.status.success() && output.stdout.is_empty(), "{output:?}");
    }
}

#[test]
fn each_real_part_exists_and_each_of_its_patterns_matches_a_file() {
    let script = r#"source tools/release/parts.sh
        diff <(printf 'check_%s\n' "${parts[@]}" | sort) <(compgen -A function check_ | sort)
        declare -F $(printf 'check_%s ' "${!covered[@]}" "${long_parts[@]}")
        set -f
        for pattern in ${covered[*]}; do
            find . -name target -prune -o -name node_modules -prune -o -path "./$pattern" -print -quit | grep . ||
                { echo "no file matches $pattern" >&2; exit 1; }
        done"#;
    let output = Command::new("bash").args(["-ec", script]).current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
