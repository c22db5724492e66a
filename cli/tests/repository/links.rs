//! Checks that the relative links in Markdown files lead to a file and a heading, and that the manual lists every page.

use std::fs;
use std::path::Path;

use crate::tree::{Source, files, root};

/// The lines outside of code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut is_fenced = false;
    text.lines().filter(move |line| {
        is_fenced ^= line.trim_start().starts_with("```");
        !is_fenced
    })
}

fn links(text: &str) -> impl Iterator<Item = &str> {
    let targets = prose(text).flat_map(|line| line.split("](").skip(1));
    targets.filter_map(|rest| Some(rest.split_once(')')?.0)).filter(|link| !link.contains("://"))
}

/// The anchor that GitHub and mdBook give a heading.
fn anchor(line: &str) -> Option<String> {
    let title = line.strip_prefix('#')?.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    Some(title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect())
}

fn broken(page: &Source) -> Vec<String> {
    let leads_somewhere = |link: &str| {
        let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
        let own = root().join(&page.path);
        let target = if file.is_empty() { own } else { own.with_file_name(file) };
        let has_heading = |text: String| prose(&text).filter_map(anchor).any(|found| found == wanted);
        if wanted.is_empty() { target.exists() } else { fs::read_to_string(target).is_ok_and(has_heading) }
    };
    links(&page.text)
        .filter(|link| !leads_somewhere(link))
        .map(|link| format!("{}: {link}", page.path))
        .collect()
}

#[test]
fn links_lead_to_a_file_and_a_heading() {
    assert_eq!(Vec::from_iter(files("md").iter().flat_map(broken)), Vec::<String>::new());
    let planted = Source::planted("README.md", "[a](#limits) [b](#gone) [c](gone.md)\n```\n[d](e)\n```");
    assert_eq!(broken(&planted), ["README.md: #gone", "README.md: gone.md"]);
}

#[test]
fn the_tables_of_contents_have_every_page() {
    let manual = links(include_str!("../../../docs/SUMMARY.md")).map(|link| Path::new("docs").join(link));
    let internals = links(include_str!("../../../docs/internals/SUMMARY.md"))
        .map(|link| Path::new("docs/internals").join(link));
    let listed = Vec::from_iter(manual.chain(internals));
    let is_missing =
        |path: &String| path.starts_with("docs/") && !listed.iter().any(|page| page == Path::new(path));
    assert_eq!(
        Vec::from_iter(files("md").into_iter().map(|page| page.path).filter(is_missing)),
        ["docs/SUMMARY.md", "docs/internals/SUMMARY.md"]
    );
}
