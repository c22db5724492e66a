//! Expands the short forms in a scenario file before it is checked: `latency = "40ms"`, and a partition that has two
//! `sides` and no `shape`.

use super::tree::{Node, Value};

pub(super) fn expand(file: &mut Node) {
    let Value::Table(members) = &mut file.value else { return };
    for key in ["network", "fault"] {
        if let Some((_, node)) = members.get_mut(key) {
            expand_below(node);
        }
    }
}

fn expand_below(node: &mut Node) {
    let has_halves = node.member("kind").and_then(Node::text) == Some("partition")
        && node
            .member("sides")
            .is_some_and(|sides| matches!(&sides.value, Value::List(sides) if sides.len() == 2));
    let place = &node.place;
    let word =
        |word: &str| (place.clone(), Node { place: place.clone(), value: Value::Text(word.to_owned()) });
    match &mut node.value {
        Value::List(items) => items.iter_mut().for_each(expand_below),
        Value::Table(members) => {
            if has_halves {
                members.entry("shape".to_owned()).or_insert_with(|| word("halves"));
            }
            if let Some((key, latency)) = members.get_mut("latency").filter(|(_, it)| it.text().is_some()) {
                let mean = ("mean".to_owned(), (key.clone(), latency.clone()));
                latency.value = Value::Table([("distribution".to_owned(), word("constant")), mean].into());
            }
            members.values_mut().for_each(|(_, member)| expand_below(member));
        }
        _ => {}
    }
}
