//! The habits and mistakes of someone who is new to Starling.

use crate::support::running::TIMEOUT;
use crate::support::spaces::{member_of, node_with_shop};
use crate::support::terminal::on_terminal;
use crate::support::{Node, Ran, run, run_with_input, until};

fn typed(node: &Node, line: &str) -> Ran {
    node.run(&Vec::from_iter(line.split(' ')))
}

#[test]
fn common_spellings_mean_what_the_documented_ones_do() {
    let (_home, node) = node_with_shop("a");
    for name in ["app/a", "app/b", "other"] {
        node.run(&["put", name, r#"{"t":{"$text":""}}"#]).expect(0);
    }
    for (habit, documented) in [
        ("ls --prefix app/", "ls app/"),
        ("-o json ls app/ --prefix -n 1", "ls app/ --limit 1 --output json"),
        ("export --prefix=app/", "export app/"),
        ("sql select(name)from(docs) --prefix app/", "sql app/ select(name)from(docs)"),
        ("log -n2 -ojson", "history --limit 2 --output json"),
    ] {
        assert_eq!(
            typed(&node, habit).expect(0).stdout,
            typed(&node, documented).expect(0).stdout,
            "{habit}"
        );
    }
    typed(&node, "export --prefix").expect(2);
    typed(&node, "ls other --prefix app/").expect(2);
    typed(&node, "splice other /t 0 0 -o").expect(0);
    assert_eq!(typed(&node, "get other /t --raw").line(), "-o");
}

#[test]
fn a_mistake_or_a_command_without_effect_is_explained_in_a_pipe() {
    let (_home, node) = node_with_shop("a");
    let files = tempfile::tempdir().unwrap();
    let file = files.path().join("web.json");
    std::fs::write(&file, "{}").unwrap();
    let file = file.display();
    typed(&node, &format!("import {file} --prefix app/")).expect(0);
    for (line, code, expected) in [
        ("conflicts /app --fail-if-any", 2, "no name can start with \"/app\""),
        ("history --prefix app//", 2, "try app/"),
        ("rm --prefix /app/ --yes", 2, "try app/"),
        ("rm --prefix absent/ --yes", 0, "nothing to delete"),
        ("rm absent --if-exists", 0, "nothing to delete"),
        ("batch", 0, "nothing was changed"),
        (&format!("apply {} --prefix app/", files.path().display()), 0, "nothing was changed"),
        ("export absent/", 0, "nothing was exported"),
        ("space create shop --exist-ok", 0, "nothing was created"),
        ("dismiss struck", 0, "nothing was dismissed"),
        ("set app/web / 1", 2, "the empty name"),
        ("config show", 0, "the running node was started with"),
        ("put app/web {} --if-absent", 5, "the document already exists"),
        ("put foo bar", 2, r#"starling put foo '{"value":"bar"}'"#),
        (&format!("put foo {file}"), 2, &format!("starling put foo @{file}")),
        ("get --prefix app/", 2, "starling ls app/ --values"),
        ("rm app/web /field", 2, "starling patch"),
        ("join ticket", 2, "starling join - < FILE"),
        ("wait --nodes 9 --timeout 1ms", 6, "only 0 other members"),
        ("put foo {} --confirm 3 --timeout 1ms", 6, "ask for fewer nodes"),
    ] {
        let stderr = typed(&node, line).expect(code).stderr;
        assert!(stderr.contains(expected) && !stderr.contains("undo"), "{line}: {stderr}");
    }
}

#[test]
fn a_guess_by_spelling_is_never_destructive() {
    for (words, unwanted) in
        [(&["revoek"][..], "'revoke'"), (&["erse"], "'erase'"), (&["space", "leav"], "'leave'")]
    {
        assert!(!run(words).expect(2).stderr.contains(unwanted), "{words:?}");
    }
    assert!(run(["statsu"]).expect(2).stderr.contains("'status'"));
    assert!(run(["-o", "json", "del", "a"]).expect(2).failure()["next"].to_string().contains("starling rm"));
}

#[test]
fn an_outage_and_its_conflicts_get_advice_that_works() {
    let (home, office) = node_with_shop("office");
    let (other_home, shop) = member_of(&office, "warehouse");
    for name in ["web", "it's"] {
        office.run(&["put", name, r#"{"n":0}"#, "--confirm", "1", "--timeout", "1m"]).expect(0);
    }
    shop.kill();
    typed(&office, "set web /n -1").expect(0);
    typed(&office, "rm it's").expect(0);
    office.kill();
    let shop = Node::start(other_home.path(), &["--name", "warehouse"]);
    typed(&shop, "set web /n 2").expect(0);
    typed(&shop, "set it's /n 2").expect(0);
    let advice = typed(&shop, "status --check").expect(8).stderr;
    assert!(
        advice.lines().next().unwrap().contains("starling doctor") && advice.contains("--admin-key"),
        "{advice}"
    );

    let office = Node::start(home.path(), &["--name", "office"]);
    office
        .run(&["peers", "add", typed(&shop, "status -o json").json()["listen"][0].as_str().unwrap()])
        .expect(0);
    let conflicts = || typed(&office, "conflicts").stdout;
    until("both conflict", TIMEOUT, || conflicts().contains("web") && conflicts().contains("it's"));
    typed(&office, "resolve web /m 5").expect(3);
    typed(&office, "set web /m 4").expect(0);
    let stderr = typed(&office, "resolve web /m 5").expect(0).stderr;
    assert!(stderr.contains("no conflict at /m") && stderr.contains("still in conflict: /n"), "{stderr}");

    let screen = |words: &[&str]| on_terminal(words, 80, home.path(), home.path()).expect(0).stdout;
    let listed = screen(&["conflicts"]);
    for after in listed.split("by office:\n").skip(1) {
        let mut shell = std::process::Command::new("sh");
        let command = after.lines().next().unwrap().replacen("starling", r#""$0" --data-dir "$1""#, 1);
        shell.args(["-c", &command, env!("CARGO_BIN_EXE_starling")]).arg(home.path());
        run_with_input(shell, "").expect(0);
    }
    assert_eq!(conflicts(), "", "{listed}");
    assert_eq!(typed(&office, "get web /n").line(), "-1");
    typed(&office, "get it's").expect(3);

    office.kill();
    let history = screen(&["history", "web"]);
    assert!(history.contains("office") && history.contains("warehouse"), "{history}");
}
