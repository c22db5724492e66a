//! Runs the tables of `docs/merging.md`.

use starling_crdt::document::read_automerge_file;

use super::{Node, heal, json};

fn code(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

#[test]
fn every_row_of_the_manual_holds_whichever_node_wins_ties() {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/merging.md"))
        .expect("the page");
    let mut rows = 0;
    for row in page.lines().filter(|line| line.contains('`')) {
        let ["", start, a, b, result, conflict, ""] = row.split('|').collect::<Vec<_>>()[..] else {
            continue;
        };
        rows += 1;
        println!("{row}");
        for actors in [[1, 2], [2, 1]] {
            let mut nodes = actors.map(Node::new);
            code(start).for_each(|start| nodes[0].put(&json(start)));
            heal(&mut nodes);
            for (node, commands) in nodes.iter_mut().zip([a, b]) {
                code(commands).for_each(|command| node.run(command));
            }
            heal(&mut nodes);
            let (shown, is_deleted) = (nodes[0].value(), nodes[0].document.is_deleted(None));
            assert_eq!(is_deleted, result.trim() == "none");
            assert!(is_deleted || code(result).any(|result| json(result) == shown), "{}", shown.to_text());
            let listed: Vec<_> =
                nodes[0].conflicts().iter().map(|conflict| conflict.pointer.to_string()).collect();
            assert_eq!(listed, code(conflict).map(|pointer| pointer.trim_matches('\'')).collect::<Vec<_>>());
            nodes[0].check_conflicts();
            assert_eq!(read_automerge_file(&nodes[0].document.to_automerge_file()), Ok(shown));
        }
    }
    assert!(rows >= 40, "only {rows} rows were found");
}
