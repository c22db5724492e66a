//! The layout of a fleet: its spaces, with the members and the documents of each.
//!
//! Every node is a member of the *shared* space. A `[[space]]` table adds one further space, or one per node of a
//! group. Documents are numbered across all spaces and each name ends with its number, so a name alone identifies a
//! document.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::Deserialize;
use starling_crdt::base::id::{DocumentName, IdError};
use starling_crdt::document::Json;

use super::{Role, Scenario, Selector, Workload};

/// The number of the shared space.
pub(crate) const SHARED: usize = 0;

/// The placeholder for a node's name, in a prefix or in the name of a space.
pub(crate) const NODE: &str = "{node}";

/// Maximum documents in all spaces together.
pub(crate) const DOCUMENTS_MAX: u32 = 1_000_000;

/// A member's rights in one space.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rights {
    pub(crate) role: Role,
    /// Limits writes to the documents whose names start with it.
    pub(crate) prefix: Option<String>,
}

impl Rights {
    fn of_node(node: &str, role: Role, prefix: Option<&str>) -> Self {
        Self { role, prefix: prefix.map(|prefix| prefix.replace(NODE, node)) }
    }

    /// Returns true if the member may write this document.
    pub(crate) fn may_write(&self, document: &str) -> bool {
        self.role != Role::Reader && self.prefix.as_ref().is_none_or(|prefix| document.starts_with(prefix))
    }
}

/// A `[[space]]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Space {
    pub(super) name: String,
    pub(super) per: Option<Selector>,
    pub(super) members: Vec<Members>,
    pub(crate) workload: Workload,
}

/// Members of a `[[space]]` that have the same rights.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(super) struct Members {
    pub(super) nodes: Selector,
    #[serde(default)]
    pub(super) role: Role,
    pub(super) prefix: Option<String>,
}

/// One space of the fleet.
#[derive(Clone, Debug)]
pub(crate) struct SpacePlan {
    pub(crate) name: String,
    /// The index of the `[[space]]` table that declares it. `None` for the shared space.
    pub(crate) table: Option<usize>,
    /// The members, by node index.
    pub(crate) members: BTreeMap<usize, Rights>,
    /// Those of them that join during the run.
    pub(crate) late: BTreeSet<usize>,
    /// The numbers of the documents under each write prefix.
    documents: BTreeMap<Option<String>, Range<u32>>,
    /// The user's own initial documents.
    pub(crate) data: Vec<(DocumentName, Json)>,
    /// Set if the writers of the whole space are ephemeral.
    pub(crate) gone_after: Option<std::time::Duration>,
}

impl SpacePlan {
    /// A shared space without prefixes.
    pub(crate) fn shared(roles: &[Role], documents: u32) -> Self {
        let members = roles.iter().map(|role| Rights { role: *role, prefix: None }).enumerate().collect();
        Self {
            name: "fleet".into(),
            table: None,
            members,
            late: BTreeSet::new(),
            documents: BTreeMap::from([(None, 0..documents)]),
            data: Vec::new(),
            gone_after: None,
        }
    }

    /// The member that creates the space: the first admin, or without one the first that may write every document.
    pub(crate) fn founder(&self) -> Option<usize> {
        let writers =
            self.members.iter().filter(|(node, rights)| rights.may_write("") && !self.late.contains(node));
        writers.min_by_key(|(_, rights)| rights.role != Role::Admin).map(|(node, _)| *node)
    }

    /// The workload that writes to this space.
    pub(crate) fn workload<'a>(&self, scenario: &'a Scenario) -> &'a Workload {
        self.table.map_or(&scenario.workload, |table| &scenario.spaces[table].workload)
    }

    /// The number of the first document that a node writes. `None` if it writes none.
    pub(crate) fn first_document_of(&self, node: usize) -> Option<u32> {
        let rights = self.members.get(&node).filter(|rights| rights.role != Role::Reader)?;
        self.documents.get(&rights.prefix).map(|numbers| numbers.start)
    }

    /// The numbers of all its documents.
    pub(crate) fn documents(&self) -> Range<u32> {
        let start = self.documents.values().next().map_or(0, |numbers| numbers.start);
        start..self.documents.values().next_back().map_or(0, |numbers| numbers.end)
    }

    /// The names of its documents, in the order of their numbers.
    pub(crate) fn document_names(&self) -> impl Iterator<Item = Result<DocumentName, IdError>> {
        let stem = if self.table.is_some() { self.name.as_str() } else { "doc" };
        self.documents.iter().flat_map(move |(prefix, numbers)| {
            let prefix = prefix.as_deref().unwrap_or_default();
            numbers.clone().map(move |number| DocumentName::new(format!("{prefix}{stem}/{number:04}")))
        })
    }

    /// Gives each distinct prefix of `writers` its own `count` documents, numbered from `next`.
    fn add_documents(&mut self, writers: &BTreeSet<usize>, count: u32, next: &mut u32) {
        let writing = self
            .members
            .iter()
            .filter(|(node, rights)| writers.contains(node) && rights.role != Role::Reader);
        let mut prefixes: BTreeSet<_> = writing.map(|(_, rights)| rights.prefix.clone()).collect();
        if self.table.is_none() {
            // Hostile nodes, forks and erasures address the first documents of the shared space.
            prefixes.insert(None);
        }
        for prefix in prefixes {
            let first = std::mem::replace(next, next.saturating_add(count));
            self.documents.insert(prefix, first..*next);
        }
    }
}

/// Every space of a scenario, with the shared space first.
pub(crate) fn spaces(scenario: &Scenario) -> Vec<SpacePlan> {
    let nodes = scenario.nodes();
    let rights =
        nodes.iter().map(|node| Rights::of_node(&node.name, node.group.role, node.group.prefix.as_deref()));
    let mut shared = SpacePlan { members: rights.enumerate().collect(), ..SpacePlan::shared(&[], 0) };
    let mut next = 0;
    let writers = |workload: &Workload| workload.writers.candidates(scenario).into_iter().collect();
    // Beside the scenario's own documents, a prefix gets none of a workload that never writes.
    let is_idle = scenario.workload.rate == 0.0 && !scenario.application.is_empty();
    let writing = if is_idle { BTreeSet::new() } else { writers(&scenario.workload) };
    shared.add_documents(&writing, scenario.workload.documents, &mut next);
    let mut all = vec![shared];
    for (table, space) in scenario.spaces.iter().enumerate() {
        let writers = writers(&space.workload);
        for (name, members) in copies(scenario, space) {
            let mut plan = SpacePlan {
                name,
                table: Some(table),
                members,
                late: BTreeSet::new(),
                documents: BTreeMap::new(),
                data: Vec::new(),
                gone_after: None,
            };
            plan.add_documents(&writers, space.workload.documents, &mut next);
            all.push(plan);
        }
    }
    for plan in &mut all {
        let members = plan.members.keys().copied();
        plan.late = members.filter(|node| nodes[*node].group.joins.is_some()).collect();
    }
    all
}

/// The name and the members of each space that one `[[space]]` table declares.
fn copies(scenario: &Scenario, space: &Space) -> Vec<(String, BTreeMap<usize, Rights>)> {
    let nodes = scenario.nodes();
    let mut common = BTreeMap::new();
    for entry in &space.members {
        for node in entry.nodes.candidates(scenario) {
            common.insert(node, Rights::of_node(&nodes[node].name, entry.role, entry.prefix.as_deref()));
        }
    }
    let Some(per) = &space.per else { return vec![(space.name.clone(), common)] };
    let owners: Vec<_> =
        per.candidates(scenario).iter().filter_map(|node| common.remove_entry(node)).collect();
    let copy = |(owner, rights): (usize, Rights)| {
        let mut members = common.clone();
        members.insert(owner, rights);
        (space.name.replace(NODE, &nodes[owner].name), members)
    };
    owners.into_iter().map(copy).collect()
}

/// The spaces of a fleet, indexed by node and by document. The default has only the shared space.
#[derive(Debug, Default)]
pub(crate) struct Layout {
    pub(crate) spaces: Vec<SpacePlan>,
    /// The name of each document, by number.
    names: Vec<DocumentName>,
    /// The space of each document outside the shared space.
    homes: BTreeMap<String, usize>,
    /// The further spaces of each node that has any, in ascending order.
    further: BTreeMap<usize, Vec<usize>>,
}

impl Layout {
    /// Indexes the result of [`spaces`].
    ///
    /// # Errors
    /// [`IdError`] if a prefix gives an invalid document name, which lint rules out.
    pub(crate) fn new(spaces: Vec<SpacePlan>) -> Result<Self, IdError> {
        let mut layout = Self::default();
        for (number, space) in spaces.iter().enumerate() {
            let names = space.document_names().collect::<Result<Vec<_>, _>>()?;
            if number != SHARED {
                layout.homes.extend(names.iter().map(|name| (name.as_str().to_owned(), number)));
                space.members.keys().for_each(|node| layout.further.entry(*node).or_default().push(number));
            }
            layout.names.extend(names);
        }
        Ok(Self { spaces, ..layout })
    }

    /// The name of the document with this number.
    pub(crate) fn name(&self, document: u32) -> &DocumentName {
        &self.names[document as usize]
    }

    /// The space of a document. One that the layout does not list is in the shared space.
    pub(crate) fn space_of(&self, document: &str) -> usize {
        self.homes.get(document).copied().unwrap_or(SHARED)
    }

    /// A node's spaces other than the shared one, in ascending order.
    pub(crate) fn further_spaces(&self, node: usize) -> &[usize] {
        self.further.get(&node).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::load_text;

    const CHAIN: &str = "
        version = 1
        name = 'chain'
        summary = 's'
        learn = 'l'
        duration = '1m'
        group = [{ name = 'hub', count = 1 }, { name = 'shop', count = 2, prefix = '{node}/' }]
        workload = { documents = 1 }
        expect = { no_lost_writes = true }
        [[space]]
        name = 'of-{node}'
        per = 'shop'
        members = [{ nodes = 'hub' }, { nodes = 'shop', prefix = 'sales/' }]
        workload = { documents = 2, writers = 'shop' }
    ";

    fn chain() -> Layout {
        let loaded = load_text("chain", CHAIN, None).unwrap_or_else(|found| panic!("{found:#?}"));
        Layout::new(spaces(&loaded.scenario)).unwrap()
    }

    #[test]
    fn a_space_per_node_has_that_node_and_the_members_outside_its_group() {
        let layout = chain();
        let members = |space: &SpacePlan| space.members.keys().copied().collect::<Vec<_>>();
        let members: Vec<_> = layout.spaces.iter().map(members).collect();
        assert_eq!(members, [vec![0, 1, 2], vec![0, 1], vec![0, 2]]);
        assert_eq!([0, 1, 2].map(|node| layout.further_spaces(node)), [&[1, 2][..], &[1], &[2]]);
    }

    #[test]
    fn each_prefix_that_is_written_has_its_own_documents() {
        let layout = chain();
        let names: Vec<_> =
            layout.names.iter().map(|name| (name.as_str(), layout.space_of(name.as_str()))).collect();
        let expected = [
            ("doc/0000", 0),
            ("shop-0/doc/0001", 0),
            ("shop-1/doc/0002", 0),
            ("sales/of-shop-0/0003", 1),
            ("sales/of-shop-0/0004", 1),
            ("sales/of-shop-1/0005", 2),
            ("sales/of-shop-1/0006", 2),
        ];
        assert_eq!(names, expected);
        let firsts = |space: usize| [0, 1, 2].map(|node| layout.spaces[space].first_document_of(node));
        assert_eq!([firsts(0), firsts(2)], [[Some(0), Some(1), Some(2)], [None, None, Some(5)]]);
    }
}
