//! Undo decides by history. Different undos add up, and the same undo counts once.

use starling_crdt::document::Annotation;
use starling_crdt::view::ChangeFilter;
use starling_testkit::draws::Draws;

use super::fleet::Fleet;
use super::overdue::{START, random_command};
use super::{Node, command};
use crate::retention::{load_store, save_store};

/// The start, the steps, the result, and then the places left alone and those in conflict (`!`). A step is `split`,
/// `heal`, or a node and its command. Commands are numbered from 1, for `undo`.
const STORIES: &str = r#"
{"n":#10} | 0 inc /n -1; 1 inc /n -1; split; 0 undo 1; 1 undo 2 | {"n":#10} |
{"n":#10} | 0 inc /n -1; split; 0 undo 1; 1 inc /n 5; 1 undo 1; 2 undo 1 | {"n":#15} |
{"n":#10} | 0 inc /n -1; split; 0 undo 1; 1 undo 1; heal; 2 undo 2; 2 undo 3 | {"n":#9} |
{"n":#10} | 0 inc /n -1; split; 0 undo 1; 0 undo 2; 0 undo 1; 1 undo 1 | {"n":#10} |
{"n":#10} | 0 inc /n -1; split; 0 undo 1; 0 set /n #40; 1 undo 1 | {"n":#40} |
{"n":#10} | 0 inc /n -5; 1 set /n #40; 0 undo 1 | {"n":#40} | '/n'
{"n":#10} | 0 inc /n -5; 1 set /n #40; 0 undo 2; 0 undo 1 | {"n":#10} |
{"n":#100} | 0 set /n #1000; 1 set /n #100; 0 undo 1 | {"n":#100} | '/n'
{"n":#100} | 0 set /n #1000; split; 0 inc /n -1; 1 inc /n -1; 2 inc /n -7; 0 undo 1; 1 undo 1; 2 undo 1 | {"n":#91} |
{} | 0 inc /n 500; 1 inc /n 2; 0 undo 1 | {"n":#2} |
{} | 0 inc /n 500; 0 undo 1 | {} |
{} | split; 0 inc /n 500; 1 inc /n 2; heal; 0 undo 1 | {"n":#2} |
{} | split; 0 inc /n 500; 1 inc /n 2; 0 undo 1 | {"n":#2} |
{} | 0 inc /n 500; split; 1 inc /n 2; 0 undo 1 | {} | !'/n'
{"n":#100} | split; 0 rm /n; 0 inc /n 5; 1 inc /n 10; heal; 0 undo 2 | {"n":#10} |
{"m":{"n":#100}} | split; 0 rm /m/n; 0 inc /m/n 5; 1 inc /m/n 10; heal; 2 undo 2; 2 undo 3 | {"m":{"n":#0}} |
{"n":#100} | split; 0 rm /n; 0 inc /n 5; 1 inc /n 10; heal; 0 undo 3 | {"n":#5} |
{"n":#100} | split; 0 rm /n; 0 inc /n 5; 1 inc /n 10; heal; 0 undo 3; 0 undo 2 | {} |
{"n":#100} | split; 0 rm /n; 0 inc /n 5; 1 inc /n 10; heal; 0 undo 2; 0 undo 4 | {"n":#15} |
{} | split; 0 inc /n 5; 1 inc /n 1; 1 inc /n 10; heal; 0 undo 1; 0 undo 3; 0 undo 2 | {} |
{"n":#100} | split; 0 rm /n; 0 inc /n 5; 1 inc /n 10; 1 undo 3; heal; 0 undo 2 | {} |
{"n":#100} | split; 0 rm /n; 0 inc /n 5; 1 inc /n 10; heal; split; 0 undo 2; 1 undo 2 | {"n":#10} |
{"n":#100} | split; 0 rm /n; 0 inc /n 5; 1 inc /n 10; 0 undo 2 | {} | !'/n'
{"n":#1} | 0 rm; 0 inc /n 500; 1 inc /n 2; 0 undo 2 | {"n":#2} |
{"n":#1} | 0 rm; 0 inc /n 500; 0 undo 2 | none |
{"n":#1} | split; 0 rm; 0 inc /n 500; 1 inc /n 20; heal; 0 resolve; 1 inc /n 3; 0 undo 2 | {"n":#23} |
{"n":#1} | 0 rm; 0 inc /n 500; 0 undo 2; 0 undo 1 | {"n":#1} |
{"n":#100} | 0 rm; split; 0 undo 1; 1 inc /n 2 | {"n":#102} |
{"a":1,"n":#100} | 0 rm; split; 0 undo 1; 1 inc /n 2 | {"a":1,"n":#102} |
{"n":#10} | 0 inc /n 100; split; 0 undo 1; 0 undo 2; 1 set /n #10 | {"n":#10} |
{"n":#10} | split; 0 inc /n 100; 0 undo 1; 1 set /n #40 | {"n":#40} |
{"n":#10} | 0 inc /n 100; split; 0 undo 1; 0 inc /n 3; 2 undo 1; 1 set /n #10 | {"n":#13} |
{"n":#10} | 0 set /n #1000; 0 inc /n 5; split; 0 undo 1; 1 undo 2 | {"n":#10} |
{"a":1,"m":{"l":[1]}} | split; 0 rm; 0 undo 1; 1 rm /a; 1 insert /m/l/- 2; heal; 2 set /m/b 3; 0 insert /m/l/- 4; 0 resolve | {"m":{"b":3,"l":[1,2,4]}} |
{} | split; 0 set /m {"a":1}; 1 set /m {"b":1}; heal; split; 0 rm; 0 undo 3; 1 set /m/c 1; heal; 0 resolve | {"m":{"a":1,"b":1,"c":1}} |
{"m":{"a":1}} | 0 rm; split; 0 undo 1; 0 set /m/a 2; 1 set /m {"b":1} | {"m":{"a":2,"b":1}} |
{"a":1} | split; 0 set /a 2; 1 set /a 2; 2 set /a 3; heal; 0 undo 3; 1 undo 1; 2 undo 2; 0 undo 1 | {"a":1} | '/a'
{"a":1} | split; 0 set /a 2; 1 set /a 2; heal; split; 0 undo 1; 1 undo 2; heal; 0 undo 1; 1 undo 2 | {"a":1} | '/a' '/a'
{"l":[7,7]} | 0 set /l [7]; 1 set /l []; split; 0 undo 1; 1 undo 2 | {"l":[7,7]} |
{"l":[{"id":1}]} | split; 0 rm /l/0; 1 set /l/0/a 1; heal; split; 0 resolve /l; 1 resolve /l [{"a":1,"id":1}] | {"l":[{"a":1,"id":1}]} | !'/l'
{"a":1,"l":[1],"n":#1} | 0 rm; split; 0 undo 1; 1 undo 1 | {"a":1,"l":[1],"n":#1} |
{"a":1,"l":[1],"n":#1} | split; 0 rm; 0 undo 1; 1 set /a 2; 1 insert /l/- 2; 2 inc /n 1 | {"a":2,"l":[1,2],"n":#2} | !''
{"a":1,"l":[1]} | split; 0 rm; 0 set /b 1; 1 insert /l/- 2; heal; 2 undo 2 | {"a":1,"l":[1,2]} | !''
{"a":1,"l":[1]} | split; 0 rm; 0 set /b 1; 1 insert /l/- 2; heal; 2 resolve /l; 2 resolve; 2 undo 2 | {"b":1} | ''
{"a":1,"l":[1]} | split; 0 rm; 0 inc /n 1; 1 set /c 2; heal; 2 resolve; 2 undo 2 | {"c":2,"n":#0} |
{"a":1,"l":[1]} | 0 rm; 0 inc /n 1; 1 set /c 2; 2 undo 2 | {"c":2,"n":#0} |
{"a":1} | split; 0 rm; 0 set /b 1; 1 set /c 2; heal; 2 resolve; 2 undo 2 | {"b":1,"c":2} | ''
{"a":1} | split; 0 rm; 0 set /b 1; 1 set /c 2; 2 rm; 2 set /d 3; heal; 2 resolve; 2 undo 2 | {"c":2,"d":3} |
{"a":1} | 0 rm; 1 put {"a":2}; 1 rm; 0 undo 1 | none | ''
{"a":1} | 0 rm; 0 undo 1; 1 undo 2 | none |
{"a":1} | 0 set /a 2; 1 rm; 0 undo 1 | none | ''
{"a":1} | 0 set /a 2; 1 set /a 1; 1 set /a 2; 0 undo 1 | {"a":2} | '/a'
{"a":1} | 0 set /a 2; 1 set /a 3; 0 undo 2; 0 undo 1 | {"a":1} |
{"a":1} | 0 rm /a; 1 set /a 3; 1 rm /a; 0 undo 1 | {} | '/a'
{"a":1,"b":1} | 0 put {"a":2,"b":2}; 1 set /a 3; 0 undo 1 | {"a":3,"b":1} | '/a'
{} | 0 set /m {"a":1}; 1 set /m/a 2; 1 set /m/a 1; 0 undo 1 | {"m":{"a":1}} | '/m'
{"m":{"l":[1]}} | 0 insert /m/l/- 2; 0 rm /m; 0 undo 2; 1 insert /m/l/0 2; 0 undo 1 | {"m":{"l":[2,1]}} |
{"l":[]} | 0 insert /l/- 7; 1 insert /l/- 7; split; 0 undo 1; 1 undo 2 | {"l":[]} |
{"l":[]} | 0 insert /l/- 7; 1 insert /l/- 7; split; 0 undo 1; 1 undo 1 | {"l":[7]} |
{"l":[]} | 0 insert /l/- 7; 1 rm /l/0; 1 insert /l/- 7; 0 undo 1 | {"l":[7]} |
{"l":[]} | 0 insert /l/- 7; 0 undo 1; 1 insert /l/- 8; 0 undo 2; 0 undo 1 | {"l":[8]} |
{"l":[]} | 0 insert /l/0 1; 0 insert /l/0 2; 0 undo 2; 0 undo 1; 0 undo 3; 0 undo 4; 0 undo 2 | {"l":[1]} |
{"t":{"$text":"a"}} | 0 splice /t 1 0 cat; 0 splice /t 1 0 cart; 0 undo 2; 0 undo 1; 0 undo 3; 0 undo 4; 0 undo 2; 0 undo 7; 0 undo 2 | {"t":{"$text":"acat"}} |
{"l":[7,7]} | 0 rm /l/0; 1 rm /l/0; split; 0 undo 1; 1 undo 2 | {"l":[7,7]} |
{"l":[1,{"a":[2]},3]} | 0 rm /l/1; split; 0 undo 1; 1 undo 1; 1 set /l/1/b 4; 2 undo 1 | {"l":[1,{"a":[2],"b":4},3]} |
{"l":[1,2]} | 0 rm /l/1; split; 0 undo 1; 1 undo 1; heal; 2 rm /l/1 | {"l":[1]} |
{"l":[1,2,3]} | 0 set /l [1,3]; 1 set /l [1,2,3,4]; 0 undo 1 | {"l":[1,2,3,4]} |
{"l":[1,2,3,4]} | 0 set /l [1,5,6,4]; 1 set /l/2 9; 0 undo 1 | {"l":[1,2,9,4]} | '/l/2'
{"l":[1,2,3]} | 0 set /l [2,3,1]; 1 rm /l/2; 0 undo 1 | {"l":[2,3]} | '/l'
{"l":[1,2,3]} | 0 set /l [2,3,1]; split; 0 undo 1; 1 undo 1 | {"l":[1,2,3]} |
{"l":[{"id":1,"p":1}]} | 0 set /l/0/p 2; 1 set /l/0 {"id":2,"p":2}; 0 undo 1 | {"l":[{"id":2,"p":2}]} | '/l/0'
{"l":[]} | 0 insert /l/- {"id":2}; 1 set /l/0/a 1; 0 undo 1 | {"l":[{"a":1,"id":2}]} | '/l/0'
{"l":[{"id":1},7]} | 0 rm /l/0; 1 insert /l/- {"id":1,"a":1}; 0 undo 1 | {"l":[7,{"a":1,"id":1}]} | '/l'
{"t":{"$text":"a b c"}} | 0 set /t {"$text":"a x y"}; 1 set /t {"$text":"a x w"}; 0 undo 1 | {"t":{"$text":"a x w"}} | '/t'
{"t":{"$text":"a\nb\nc"}} | 0 set /t {"$text":"a\nx\ny"}; 1 set /t {"$text":"a\nx\nw"}; 0 undo 1 | {"t":{"$text":"a\nb\nw"}} | '/t'
{"t":{"$text":"a\nz\n"}} | 0 set /t {"$text":"a\nn 1\nz\n"}; 1 set /t {"$text":"a\nn 2\nz\n"}; 0 undo 1 | {"t":{"$text":"a\nn 2\nz\n"}} | '/t'
{"t":{"$text":"a"}} | 0 set /t {"$text":"a\nn 1"}; 1 set /t {"$text":"a\nn 2"}; 0 undo 1 | {"t":{"$text":"a\nn 2"}} | '/t'
{"t":{"$text":"a\nz\n"}} | 0 set /t {"$text":"a\nn\nz\n"}; 1 set /t {"$text":"b\nn\ny\n"}; 0 undo 1 | {"t":{"$text":"b\ny\n"}} |
{"t":{"$text":"a b c"}} | 0 set /t {"$text":"a c"}; split; 0 undo 1; 1 splice /t 0 0 z; 1 undo 1 | {"t":{"$text":"za b c"}} |
{"t":{"$text":"a b"}} | 0 set /t {"$text":"a xx"}; 0 set /t {"$text":"a y"}; 0 undo 2; 0 undo 1 | {"t":{"$text":"a b"}} |"#;

/// Expands `#5` to a counter.
pub(super) fn counters(text: &str) -> String {
    let mut parts = text.split('#');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |all, part| {
        let (number, rest) = part.split_at(part.find(|c: char| !c.is_ascii_digit()).unwrap_or(part.len()));
        format!(r#"{all}{{"$counter":{number}}}{rest}"#)
    })
}

fn unit(number: usize) -> String {
    format!("u{number:012}")
}

/// Returns the places that the undos left alone.
fn play(fleet: &mut Fleet, name: &str, steps: &str) -> Vec<String> {
    let mut skipped = Vec::new();
    let mut number = 0;
    for step in steps.split("; ") {
        fleet.wait(1);
        let Some((node, text)) = step.split_once(' ').map(|(node, text)| (node.parse().unwrap(), text))
        else {
            if step == "split" {
                fleet.split()
            } else {
                fleet.heal()
            }
            continue;
        };
        number += 1;
        if let Some(undone) = text.strip_prefix("undo ") {
            let mut filter = ChangeFilter::default();
            filter.unit = Some(unit(undone.parse().unwrap()));
            skipped.extend(
                fleet.undo(node, name, &filter, &unit(number)).iter().map(|place| format!("'{place}'")),
            );
        } else {
            fleet.write(node, name, command(text), Annotation::default().with_unit(&unit(number)).unwrap());
        }
    }
    fleet.heal();
    skipped
}

#[test]
fn each_story_ends_as_told_and_a_prune_changes_nothing() {
    let mut fleet = Fleet::new(3);
    let mut wrong = Vec::new();
    for (rank, story) in counters(STORIES).lines().skip(1).enumerate() {
        let name = format!("d{rank}");
        let cells = Vec::from_iter(story.split('|').map(str::trim));
        fleet.run(0, &name, &format!("put {}", cells[0]));
        let mut places = play(&mut fleet, &name, cells[1]);
        places.extend(
            fleet.document(0, &name).conflicts().unwrap().iter().map(|open| format!("!'{}'", open.pointer)),
        );
        let found = [fleet.shown(&name), places.join(" ")];
        wrong.extend((found != cells[2..]).then(|| format!("{story} gives {}", found.join(" | "))));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_survives_prune(&mut fleet);
}

/// Stories that give another result without the marks of release 0.6.0: the start, the steps, the result, and the
/// number of conflicts.
const MARKED: [(&str, &str, &str, usize); 4] = [
    (r#"{"n":#10}"#, "0 inc /n 100; split; 0 undo 1; 1 set /n #10", r#"{"n":#10}"#, 0),
    (r#"{"a":1}"#, "0 rm; split; 0 undo 1; 1 set /b 2", r#"{"a":1,"b":2}"#, 0),
    (
        r#"{"t":{"$text":"off\n"}}"#,
        r#"split; 0 set /t {"$text":"on\n"}; 0 set /t {"$text":"off\n"}; 1 set /t {"$text":"on\n"}"#,
        r#"{"t":{"$text":"on\n"}}"#,
        0,
    ),
    (
        r#"{"l":[{"id":1}]}"#,
        r#"split; 0 rm /l/0; 1 set /l/0/a 1; heal; split; 0 resolve /l; 1 resolve /l [{"a":1,"id":1}]"#,
        r#"{"l":[{"a":1,"id":1}]}"#,
        1,
    ),
];

fn play_marked(fleet: &mut Fleet, prefix: &str) {
    for (rank, (start, steps, ..)) in MARKED.iter().enumerate() {
        let name = format!("{prefix}{rank}");
        fleet.run(0, &name, &counters(&format!("put {start}")));
        play(fleet, &name, &counters(steps));
    }
}

/// Later releases must read the marks in a change and in a baseline. `STARLING_TEST_RECORD=1` writes the fixture.
#[test]
fn stored_marked_changes_keep_their_values_and_conflicts() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/marked_store.txt");
    if std::env::var_os("STARLING_TEST_RECORD").is_some() {
        let mut fleet = Fleet::new(2);
        play_marked(&mut fleet, "pruned");
        fleet.mesh.set_retention(fleet.space, [20, 40], &[0]);
        fleet.wait_for_prune();
        fleet.stop_pruning();
        play_marked(&mut fleet, "recent");
        save_store(&fleet.mesh, path);
    }
    let mut fleet = Fleet::new(1);
    load_store(&mut fleet.mesh, path);
    for prefix in ["pruned", "recent"] {
        for (rank, (.., value, conflicts)) in MARKED.iter().enumerate() {
            let name = format!("{prefix}{rank}");
            let document = fleet.document(0, &name);
            assert_eq!(document.trimmed_until().is_some(), prefix == "pruned");
            assert_eq!(
                (fleet.shown(&name), document.conflicts().unwrap().len()),
                (counters(value), *conflicts)
            );
        }
    }
}

#[test]
fn stored_changes_without_marks_keep_their_values() {
    let fleet = Fleet::with_unmarked_changes();
    let expected = [r#"{"n":{"$counter":-90}}"#, r#"{"b":2}"#, r#"{"t":{"$text":"off\n"}}"#];
    assert_eq!(["d0", "d1", "d2"].map(|name| fleet.shown(name)), expected);
}

#[test]
fn undoing_by_hash_an_increment_that_created_a_document_again_deletes_it() {
    let mut fleet = Fleet::new(2);
    for (name, before, expected) in [("cleared", "0 rm", "none"), ("emptied", "0 rm; 0 put {}", "{}")] {
        fleet.run(0, name, &counters(r#"put {"n":#1}"#));
        play(&mut fleet, name, before);
        fleet.wait(2);
        let mut filter = ChangeFilter::default();
        filter.hashes = vec![fleet.run(0, name, "inc /n 5").to_string()];
        fleet.heal();
        assert_eq!(fleet.undo(1, name, &filter, &unit(9)), [""; 0]);
        fleet.heal();
        assert_eq!(fleet.shown(name), expected);
    }
    let mut deletion = ChangeFilter::default();
    deletion.unit = Some(unit(1));
    assert_eq!(fleet.undo(0, "cleared", &deletion, &unit(10)), [""; 0]);
    fleet.heal();
    assert_eq!(fleet.shown("cleared"), counters(r#"{"n":#1}"#));
}

pub(super) fn assert_survives_prune(fleet: &mut Fleet) {
    let before = fleet.mesh.contents(0, fleet.space);
    fleet.mesh.set_retention(fleet.space, [10, 100], &[0]);
    fleet.wait(60);
    assert!(fleet.mesh.retention(1, fleet.space).last_prune.is_some());
    assert_eq!(fleet.mesh.contents(1, fleet.space), before);
}

#[test]
fn an_undo_of_more_changes_than_one_write_takes_is_exact_across_a_snapshot() {
    let mut fleet = Fleet::new(2);
    fleet.run(0, "doc", &counters(r#"put {"n":#5}"#));
    let mut filter = ChangeFilter::default();
    filter.hashes = (0..300).map(|_| fleet.run(0, "doc", "inc /n 1").to_string()).collect();
    fleet.split();
    (0..2).for_each(|node| assert_eq!(fleet.undo(node, "doc", &filter, &unit(node)), [""; 0]));
    fleet.heal();
    fleet.run(1, "doc", "inc /n 1");
    fleet.wait(1);
    assert_eq!(fleet.shown("doc"), counters(r#"{"n":#6}"#));
    assert_survives_prune(&mut fleet);
}

#[test]
fn undoing_any_subset_of_independent_edits_on_any_nodes_equals_never_making_them() {
    let mut fleet = Fleet::new(3);
    for seed in 0..super::random::seeds(16) {
        let name = format!("d{seed}");
        let mut draws = Draws(seed);
        let mut twin = Node::new(1);
        let fields = String::from_iter((0..12).map(|rank| format!(r#","f{rank}":{{"a":0}}"#)));
        // Undos are declarative, so two in one line or in equal lines can be listed as a conflict. Both apply.
        let is_one_line = seed % 2 == 1;
        let (content, width) = match is_one_line {
            true => ("ab".repeat(12), 2),
            false => (('c'..='n').map(|letter| format!(r"a{letter}\n")).collect(), 3),
        };
        let numbers = Vec::from_iter(0..24);
        let start = counters(&format!(
            r#"put {{"n":#9,"log":[],"l":{numbers:?},"t":{{"$text":"{content}"}}{fields}}}"#
        ));
        fleet.run(0, &name, &start);
        twin.run(&start);
        let mut undone = Vec::new();
        let mut undone_splices = 0;
        // From back to front, so that no edit moves the place of a later one.
        for rank in (0..12).rev() {
            let text = match draws.below(9) {
                0 | 1 => format!("inc /n {}", 1 + draws.below(2)),
                2 => format!("insert /log/- {}", draws.below(2)),
                3 => format!("set /f{rank}/a 1"),
                4 => format!("rm /f{rank}"),
                5 => format!("rm /l/{}", 2 * rank),
                6 => format!("set /l/{} 99", 2 * rank),
                7 => format!("splice /t {} 1 {}", width * rank, "b".repeat(draws.below(3))),
                _ => format!("inc /c{rank} 3"),
            };
            fleet.wait(1);
            let change = fleet.run(draws.below(3), &name, &text);
            match draws.below(3) {
                0 => twin.run(&text),
                _ => {
                    undone_splices += usize::from(text.starts_with("splice"));
                    undone.push((change, 1 + draws.below(63)));
                }
            }
        }
        // Each bit of the mask stands for one undo: three nodes undo twice each.
        for undo in 0..6 {
            if draws.below(6) == 0 {
                fleet.heal()
            } else {
                fleet.split()
            }
            let mut filter = ChangeFilter::default();
            filter.hashes.extend(
                undone.iter().filter(|(_, mask)| mask >> undo & 1 == 1).map(|(change, _)| change.to_string()),
            );
            if !filter.hashes.is_empty() {
                assert_eq!(fleet.undo(undo % 3, &name, &filter, &unit(undo)), [""; 0], "seed {seed}");
            }
        }
        fleet.heal();
        assert_eq!(fleet.shown(&name), twin.value().to_text(), "seed {seed}");
        let mut conflicts = fleet.document(0, &name).conflicts().unwrap();
        conflicts
            .retain(|conflict| !(is_one_line && undone_splices > 1 && conflict.pointer.to_string() == "/t"));
        assert_eq!(conflicts, [], "seed {seed}");
    }
    assert_survives_prune(&mut fleet);
}

#[test]
fn undoing_any_chain_of_edits_in_parts_and_undoing_that_passes_through_its_values() {
    let mut fleet = Fleet::new(2);
    for seed in 0..super::random::seeds(16) {
        let name = format!("d{seed}");
        let mut draws = Draws(seed);
        let mut values = Vec::new();
        let mut story = Vec::new();
        for part in 0..3 {
            values.push(fleet.shown(&name));
            for rank in 0..6 {
                let text = match draws.below(12) {
                    _ if part + rank == 0 => counters(START),
                    _ if rank == 5 => format!("set /part {part}"),
                    0 => "rm".to_owned(),
                    _ => random_command(&mut draws),
                };
                let edit = (command(&text), Annotation::default().with_unit(&unit(part)).unwrap());
                story.extend(
                    fleet
                        .mesh
                        .write_annotated(draws.below(2), (fleet.space, &name), edit, None)
                        .map(|_| text),
                );
                fleet.wait(1);
            }
        }
        values.push(fleet.shown(&name));
        // Units 3 to 5 undo the parts, and the next three undo those.
        for (number, (undone, value)) in (3..).zip([(2, 2), (1, 1), (0, 0), (5, 1), (4, 2), (3, 3), (2, 2)]) {
            let mut filter = ChangeFilter::default();
            filter.unit = Some(unit(undone));
            let skipped = fleet.undo(draws.below(2), &name, &filter, &unit(number));
            fleet.wait(1);
            assert_eq!(
                (&fleet.shown(&name), skipped),
                (&values[value], vec![]),
                "seed {seed}, unit {number}: {story:?}"
            );
        }
    }
}
