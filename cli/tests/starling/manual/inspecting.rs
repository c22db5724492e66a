//! Runs every command of `docs/operate/inspecting.md` in order, on a terminal against a real fleet, and compares the output
//! with the guide.

pub mod fleet;

use std::fs;
use std::time::Duration;

use self::fleet::Fleet;
use crate::inspection::top::Terminal;
use crate::support::expected_output::Hashes;
use crate::support::terminal::on_terminal;
use crate::support::until;

const GUIDE: &str = include_str!("../../../../docs/operate/inspecting.md");

/// Commands whose output is too long for the guide.
const FURTHER: &str = include_str!("inspecting/further.md");

/// Maximum questions in the guide, to keep it short.
const QUESTIONS_MAX: usize = 12;

/// The terminal width used in the guide.
const COLUMNS: u16 = 100;

/// Commands that exit with a non-zero code because of this fleet's faults.
const EXITS: [(&str, i32); 1] = [("doctor", 8)];

const TIMEOUT: Duration = Duration::from_secs(60);

/// A command in the guide and its expected output.
pub struct Shown {
    pub command: String,
    pub output: String,
}

/// Extracts the commands and their output from the guide's code blocks, in order.
pub fn shown(guide: &str) -> Vec<Shown> {
    let mut all: Vec<Shown> = Vec::new();
    let mut inside = false;
    for line in guide.lines() {
        if line.starts_with("```") {
            inside = line == "```" && !inside;
        } else if inside && let Some(command) = line.strip_prefix("$ ") {
            all.push(Shown { command: command.to_owned(), output: String::new() });
        } else if inside && let Some(last) = all.last_mut() {
            last.output += &format!("{line}\n");
        }
    }
    all
}

#[test]
fn every_command_of_the_guide_prints_what_it_shows_on_a_fleet_in_trouble() {
    let home = tempfile::tempdir().expect("a directory");
    let fleet = Fleet::build(home.path());
    let work = home.path().join("work");
    fs::create_dir(&work).expect("a directory");
    let mut hashes = Hashes::default();
    let mut found = String::new();
    for Shown { command, output } in shown(GUIDE).into_iter().chain(shown(FURTHER)) {
        let words: Vec<String> = command.split(' ').map(|word| hashes.translated(word)).collect();
        assert_eq!(words[0], "starling", "{command}");
        if words[1] == "top" {
            top_shows(&fleet, &output);
            continue;
        }
        let exit = EXITS.iter().find(|(name, _)| *name == words[1]).map_or(0, |(_, exit)| *exit);
        fleet.settles();
        let rest: Vec<&str> = words.iter().skip(1).map(String::as_str).collect();
        let ran = on_terminal(&rest, COLUMNS, &work, &fleet.shore.directory);
        // A terminal erases the progress bars.
        let printed: String =
            ran.stdout.split_inclusive('\n').filter_map(|line| line.rsplit("\u{1b}[2K").next()).collect();
        let printed = printed.replace(&fleet.shore.directory.display().to_string(), "/var/lib/starling");
        let compared = hashes.compare(&output, &printed);
        if ran.code != Some(exit) || compared.is_err() {
            found += &format!("$ {command}\n{printed}: exit {:?}, {compared:?}\n\n", ran.code);
        }
    }
    assert!(found.is_empty(), "what the guide shows is not what was printed:\n\n{found}");
}

/// Asserts that `top` shows every word of the guide's screenshot while a document is being written.
fn top_shows(fleet: &Fleet, picture: &str) {
    let is_sign = |c: char| !c.is_alphabetic();
    let words: Vec<&str> =
        picture.split(is_sign).filter(|word| word.len() >= 3 && !word.ends_with("iB")).collect();
    assert!(words.len() > 20, "{picture}");
    let mut terminal = Terminal::start(&fleet.shore, (COLUMNS, 30));
    let mut number = 0;
    for word in words {
        until(&format!("top shows {word}"), TIMEOUT, || {
            number += 1;
            fleet.shore.run(&["set", "config/web", "/replicas", &number.to_string()]).expect(0);
            terminal.sent().contains(word)
        });
    }
    terminal.press("q");
    terminal.ended("0");
}

#[test]
fn the_guide_answers_few_questions_with_one_command_each() {
    let questions: Vec<&str> =
        GUIDE.split("\n## ").skip(1).filter(|part| part.starts_with(|c: char| c.is_ascii_digit())).collect();
    assert!(questions.len() <= QUESTIONS_MAX, "{} questions", questions.len());
    for (number, question) in (1..).zip(&questions) {
        assert!(question.starts_with(&format!("{number}. ")), "{question:.40}");
        assert_eq!(shown(question).len(), 1, "commands of question {number}");
    }
}
