//! Black-box histories on three replicas, in which every written scalar is a unique token.
//!
//! A token must be shown, or listed under its author, unless a write that could see it has replaced it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use starling_crdt::base::id::SpaceId;
use starling_crdt::document::{Conflict, Document, Edit, Json, Pointer, compare};
use starling_testkit::draws::Draws;
use starling_testkit::mesh::Mesh;

use super::random::for_seeds;
use super::{json, shown_document};

const DOCUMENTS: usize = 6;
const START: &str =
    r#"{"a":0,"tills":{"x":{"a":0},"y":{"a":0}},"items":[{"id":-1,"a":0},{"id":-2}],"tags":[-3,-4]}"#;

fn tokens(value: &Json) -> BTreeSet<i64> {
    match value {
        Json::Integer(token) if *token > 0 => [*token].into(),
        Json::List(items) => items.iter().flat_map(tokens).collect(),
        Json::Map(members) => members.values().flat_map(tokens).collect(),
        _ => BTreeSet::new(),
    }
}

/// Changes one place of a value. New scalars are `token`.
fn mutate(value: &mut Json, draws: &mut Draws, token: i64) {
    match value {
        Json::Map(members) => {
            let keys = Vec::from_iter(members.keys().filter(|key| *key != "id").cloned());
            let key = keys.get(draws.below(keys.len() + 1)).cloned().unwrap_or_else(|| "b".to_owned());
            match (members.get_mut(&key), draws.below(6)) {
                (Some(_), 0) => drop(members.remove(&key)),
                (Some(inner), _) if inner.depth() > 0 => mutate(inner, draws, token),
                _ => drop(members.insert(key, Json::Integer(token))),
            }
        }
        Json::List(items) => {
            let at = draws.below(items.len() + 1);
            let has_records = items.iter().any(|item| item.depth() > 0);
            match (items.get_mut(at), draws.below(4)) {
                (Some(_), 0) => drop(items.remove(at)),
                (Some(inner), _) => mutate(inner, draws, token),
                (None, _) if has_records => items.push(json(&format!(r#"{{"id":{token}}}"#))),
                (None, _) => items.push(Json::Integer(token)),
            }
        }
        _ => *value = Json::Integer(token),
    }
}

/// One document's writes, and what they must preserve.
#[derive(Default)]
struct Ledger {
    name: String,
    /// The node that wrote each token that must survive.
    authors: BTreeMap<i64, usize>,
    /// The versions that each node has shown.
    versions: [Vec<Document>; 3],
    log: Vec<String>,
}

impl Ledger {
    /// Makes one random write on a node.
    fn write(&mut self, mesh: &mut Mesh, node: usize, space: SpaceId, draws: &mut Draws) {
        let current = shown_document(mesh, node, space, &self.name);
        self.versions[node].push(current.clone());
        let earlier = self.versions[node][draws.below(self.versions[node].len())].clone();
        let token = self.log.len() as i64 + 1;
        let conflicts = current.conflicts().unwrap();
        let value = |document: &Document| document.existing_value(None).unwrap();
        let mut mutated = |base: &Document| {
            let mut wanted = value(base).unwrap_or_else(|| json(START));
            mutate(&mut wanted, draws, token);
            wanted
        };
        let on_current = mutated(&current);
        let on_earlier = mutated(&earlier);
        let (base, wanted, edit) = match (draws.below(16), conflicts.get(draws.below(conflicts.len() + 1))) {
            (0, _) if value(&current).is_some() => (&current, None, Edit::Remove),
            (1, _) if value(&earlier).is_some() => {
                (&current, value(&earlier), Edit::Revert { to: earlier.heads() })
            }
            (2..=5, Some(Conflict { pointer, values, .. })) => {
                self.authors.retain(|token, _| {
                    !values.iter().flat_map(|listed| &listed.value).any(|value| tokens(value).contains(token))
                });
                let value = values[draws.below(values.len())].value.clone();
                (&current, None, Edit::Resolve { pointer: pointer.clone(), value })
            }
            (6..=8, _) => (
                &earlier,
                Some(on_earlier.clone()),
                Edit::Put { value: on_earlier, base: Some(earlier.heads()) },
            ),
            _ => (&current, Some(on_current.clone()), Edit::Put { value: on_current, base: None }),
        };
        let is_resolve = matches!(edit, Edit::Resolve { .. });
        let written = mesh.write(node, space, &self.name, edit.clone()).unwrap();
        let after = shown_document(mesh, node, space, &self.name);
        let text = |value: Option<Json>| value.map_or_else(String::new, |value| value.to_text());
        let wanted = if is_resolve { value(&after) } else { wanted };
        let kind = format!("{edit:?}");
        self.log.push(format!(
            "{token} on {node}: {kind:.7} {} to {} shows {}",
            text(value(base)),
            text(wanted.clone()),
            text(value(&after))
        ));
        self.replace(base, wanted.as_ref());
        self.authors.extend(
            wanted.iter().flat_map(tokens).find(|written| *written == token).map(|token| (token, node)),
        );
        let has_conflicts = !after.conflicts().unwrap().is_empty();
        if conflicts.is_empty() {
            assert_eq!(has_conflicts, written.opened_conflict(), "\n{}", self.log.join("\n"));
        }
    }

    /// Releases the tokens that a write replaces: those that it removes from its base, and the hidden ones there.
    fn replace(&mut self, base: &Document, wanted: Option<&Json>) {
        let read = base.read(None, None).unwrap();
        let empty = json("{}");
        let mut replaced = &tokens(&read) - &wanted.map(tokens).unwrap_or_default();
        // Positions shift, so a write to a list counts for all of it.
        let outside_lists = |pointer: &Pointer| {
            Vec::from_iter(pointer.steps().iter().take_while(|step| step.parse::<usize>().is_err()).cloned())
        };
        let places = Vec::from_iter(
            compare(&read, wanted.unwrap_or(&empty)).iter().map(|found| outside_lists(&found.pointer)),
        );
        for conflict in base.conflicts().unwrap() {
            if wanted.is_none()
                || places.iter().any(|place| outside_lists(&conflict.pointer).starts_with(place))
            {
                replaced
                    .extend(conflict.values[1..].iter().flat_map(|listed| &listed.value).flat_map(tokens));
            }
        }
        self.authors.retain(|token, _| !replaced.contains(token));
    }

    fn check(&self, mesh: &Mesh, space: SpaceId) {
        let document = shown_document(mesh, 0, space, &self.name);
        let shown = document.read(None, None).unwrap();
        let conflicts = document.conflicts().unwrap();
        let mut witness = mesh.nodes[0].reader.witness(space).unwrap();
        let mut listed = BTreeSet::new();
        for value in conflicts.iter().flat_map(|conflict| &conflict.values) {
            let author = witness.author(value.actor).unwrap();
            listed.extend(value.value.iter().flat_map(tokens).map(|token| (token, author)));
        }
        for (token, node) in &self.authors {
            assert!(
                tokens(&shown).contains(token) || listed.contains(&(*token, mesh.nodes[*node].key)),
                "{token} is lost (listed under another author: {})\n{}\n{}",
                listed.iter().any(|(other, _)| other == token),
                self.log.join("\n"),
                shown.to_text()
            );
        }
    }
}

#[test]
fn every_acknowledged_token_is_shown_or_listed_under_its_author() {
    for_seeds(4, |draws| {
        let mut mesh = Mesh::new(3, 1);
        let space = mesh.shared_space();
        let mut ledgers = Vec::from_iter(
            (0..DOCUMENTS).map(|number| Ledger { name: format!("d{number}"), ..Ledger::default() }),
        );
        for (number, ledger) in ledgers.iter().enumerate() {
            (0..=number % 3).for_each(|node| drop(mesh.put(node, space, &ledger.name, START)));
        }
        mesh.run(Duration::from_secs(2));
        for round in 0..4 {
            mesh.partition(&[0, 1], &[2]);
            mesh.partition(&[0], &[1]);
            for ledger in &mut ledgers {
                (0..=draws.below(6)).for_each(|_| ledger.write(&mut mesh, draws.below(3), space, draws));
            }
            // After the last round, and sometimes before, all nodes sync. Otherwise one stays apart.
            let apart = if round == 3 { 3 } else { draws.below(4) };
            mesh.heal();
            if apart < 3 {
                mesh.partition(&[apart], &[(apart + 1) % 3, (apart + 2) % 3]);
            }
            mesh.run(Duration::from_secs(10));
            if apart == 3 {
                mesh.assert_converged(space);
                ledgers.iter().for_each(|ledger| ledger.check(&mesh, space));
            }
        }
    });
}
