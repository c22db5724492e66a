//! Runs the table of `docs/concepts/merging.md`, and the further rows in `rows.md`.

use starling_crdt::document::{Document, Edit, read_automerge_file};
use starling_testkit::mesh::Mesh;

use super::{Node, command, heal, json, shown_document};

/// One row of a table. Each field is the code spans of a cell.
pub(super) struct Row {
    pub(super) start: Vec<String>,
    pub(super) sides: [Vec<String>; 2],
    pub(super) results: Vec<String>,
    pub(super) conflicts: Vec<String>,
}

pub(super) fn rows() -> Vec<Row> {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/concepts/merging.md"))
        .expect("the page")
        + include_str!("rows.md");
    let code = |cell: &str| {
        Vec::from_iter(cell.split('`').skip(1).step_by(2).map(|span| span.trim_matches('\'').to_owned()))
    };
    let row = |line: &str| match line.split('|').collect::<Vec<_>>()[..] {
        ["", start, a, b, result, conflict, ""] if line.contains('`') => Some(Row {
            start: code(start),
            sides: [code(a), code(b)],
            results: code(result),
            conflicts: code(conflict),
        }),
        _ => None,
    };
    let rows = Vec::from_iter(page.lines().filter_map(row));
    assert!(rows.len() >= 64, "only {} rows were found", rows.len());
    rows
}

impl Row {
    /// Describes how a document differs from the row's result, if it does.
    pub(super) fn mismatch(&self, document: &Document, case: &str) -> Option<String> {
        let shown = document.existing_value(None).expect("readable");
        let listed = Vec::from_iter(
            document.conflicts().expect("readable").iter().map(|conflict| conflict.pointer.to_string()),
        );
        let is_expected = match &shown {
            Some(shown) => self.results.iter().any(|result| json(result) == *shown),
            None => self.results.is_empty(),
        };
        let shown = shown.map(|shown| shown.to_text()).unwrap_or_default();
        (!is_expected || listed != self.conflicts).then(|| {
            format!(
                "{case}: {} {} gives {shown} and {listed:?}",
                self.start.concat(),
                self.sides.clone().map(|side| side.join(", ")).join(" | ")
            )
        })
    }
}

/// Returns true if the command counts once when several nodes run it.
fn is_declarative(text: &str) -> bool {
    matches!(command(text), Edit::Put { .. } | Edit::Set { .. } | Edit::Unset { .. } | Edit::Remove)
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Start {
    OnePut,
    /// Every node puts the start, and they sync.
    EqualPuts,
    /// Every node puts the start, and they sync only at the end.
    UnsyncedPuts,
}

#[test]
fn every_row_holds_whichever_node_wins_ties_after_equal_puts_and_with_a_third_node() {
    let mut mismatches = Vec::new();
    for row in rows() {
        let repeatable = (0..2).filter(|side| row.sides[*side].iter().all(|text| is_declarative(text)));
        // The third node does nothing, or the same as one of the others.
        for repeats in repeatable.map(Some).chain([None]) {
            for start in [Start::OnePut, Start::EqualPuts, Start::UnsyncedPuts] {
                for actors in [[1, 2, 3], [3, 2, 1], [2, 3, 1]] {
                    let mut nodes = actors.map(Node::new);
                    let creators = match (start, repeats) {
                        (Start::OnePut, _) => 1,
                        (Start::UnsyncedPuts, None) => 2,
                        _ => 3,
                    };
                    nodes[..creators]
                        .iter_mut()
                        .for_each(|node| row.start.iter().for_each(|start| node.put(&json(start))));
                    if start != Start::UnsyncedPuts {
                        heal(&mut nodes);
                    }
                    for (node, side) in nodes.iter_mut().zip([0, 1].into_iter().chain(repeats)) {
                        row.sides[side].iter().for_each(|text| node.run(text));
                    }
                    heal(&mut nodes);
                    mismatches.extend(
                        row.mismatch(&nodes[0].document, &format!("{start:?}, {actors:?}, {repeats:?}")),
                    );
                    nodes[0].check_conflicts();
                    assert_eq!(
                        read_automerge_file(&nodes[0].document.to_automerge_file()),
                        Ok(nodes[0].value())
                    );
                }
            }
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
fn every_row_holds_if_one_side_is_a_put_from_a_stale_base() {
    let mut mesh = Mesh::new(1, 1);
    let mut mismatches = Vec::new();
    let mut tried = 0;
    mesh.restart(0);
    let space = mesh.create_space(0);
    for row in rows() {
        for [direct, stale] in [[&row.sides[0], &row.sides[1]], [&row.sides[1], &row.sides[0]]] {
            let ([start], [stale]) = (&row.start[..], &stale[..]) else { continue };
            // A put removes and inserts where a set of one element replaces its record. The table has rows for both.
            if !is_declarative(stale) || stale == "rm" || stale.starts_with("set /u/0 {") {
                continue;
            }
            tried += 1;
            let name = format!("d{tried}");
            let mut client = Node::new(1);
            client.put(&json(start));
            client.run(stale);
            let base = mesh.put(0, space, &name, start).heads;
            direct
                .iter()
                .for_each(|text| drop(mesh.write(0, space, &name, command(text)).expect("a valid edit")));
            let put = Edit::Put { value: client.value(), base: Some(base) };
            let written = mesh.write(0, space, &name, put).expect("a valid edit");
            assert_eq!(written.opened_conflict(), !row.conflicts.is_empty(), "{start} {direct:?} {stale}");
            mismatches.extend(row.mismatch(&shown_document(&mesh, 0, space, &name), stale));
        }
    }
    assert!(tried >= 50 && mismatches.is_empty(), "{tried} cases\n{}", mismatches.join("\n"));
}
