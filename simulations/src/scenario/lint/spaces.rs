//! Semantic checks of a scenario's write prefixes and `[[space]]` tables.

use std::collections::BTreeSet;

use starling_api::member::Nodes;
use starling_crdt::base::limits::SPACES_MAX;
use starling_crdt::charter::{Label, Prefix};

use super::Lint;
use crate::scenario::layout::{self, DOCUMENTS_MAX, NODE, Space, SpacePlan};
use crate::scenario::{NODES_MAX, Role, Selector};

/// Maximum further spaces in a fleet: two for each node of the largest one.
const FURTHER_SPACES_MAX: usize = 2 * NODES_MAX as usize;
/// Maximum bytes of a prefix as written. The rest of a document's name is left for a node's name, a space's name and a
/// number.
const PREFIX_BYTES_MAX: usize = 256;

impl Lint<'_> {
    pub(super) fn spaces(&mut self) {
        let before = self.found.len();
        for (index, group) in self.scenario.groups.iter().enumerate() {
            self.prefix(group.role, group.prefix.as_deref(), &["group", &index.to_string(), "prefix"]);
        }
        let mut count = 0;
        for (index, space) in self.scenario.spaces.iter().enumerate() {
            count += space.per.as_ref().map_or(1, |per| per.candidates(self.scenario).len());
            if count > FURTHER_SPACES_MAX {
                let words = format!("a scenario can declare at most {FURTHER_SPACES_MAX} spaces");
                return self.complain(&["space", &index.to_string()], words);
            }
            self.space(space, &index.to_string());
        }
        self.unsupported_with_prefixes();
        // The remaining checks expand the tables, and would only repeat the errors so far.
        if self.found.len() == before && (count > 0 || self.scenario.has_prefixes()) {
            let spaces = layout::spaces(self.scenario);
            self.layout_limits(&spaces);
            self.expanded_spaces(&spaces);
        } else if self.found.len() == before
            && self.scenario.groups.iter().any(|group| group.joins.is_some())
            && let Some(shared) = layout::spaces(self.scenario).first()
            && let Some((key, words)) = self.fault_of_space(shared, &[])
        {
            self.complain_of(shared, &[key], words);
        }
    }

    fn prefix(&mut self, role: Role, prefix: Option<&str>, path: &[&str]) {
        let Some(prefix) = prefix else { return };
        let fixed = prefix.replacen(NODE, "n", 1);
        if role != Role::Writer {
            self.complain(path, "only a writer can have a prefix: it limits writes, not reads");
        } else if fixed.contains(['{', '}']) {
            self.complain(path, format!("a prefix can have only one placeholder, {NODE}"));
        } else if prefix.len() > PREFIX_BYTES_MAX {
            self.complain(path, format!("a prefix is at most {PREFIX_BYTES_MAX} bytes long"));
        } else if let Err(error) = Prefix::new(fixed) {
            self.complain(path, error.to_string());
        }
    }

    fn space(&mut self, space: &Space, index: &str) {
        let path = |key| ["space", index, key];
        let mut members = BTreeSet::new();
        for (place, entry) in space.members.iter().enumerate() {
            let place = place.to_string();
            let path = |key| ["space", index, "members", place.as_str(), key];
            self.fixed_selector(&entry.nodes, &path("nodes"));
            self.prefix(entry.role, entry.prefix.as_deref(), &path("prefix"));
            let nodes = entry.nodes.candidates(self.scenario);
            if nodes.iter().any(|node| members.contains(node)) {
                self.complain(&path("nodes"), "a node is listed twice in this space");
            }
            members.extend(nodes);
        }
        if let Some(per) = &space.per {
            self.fixed_selector(per, &path("per"));
            if !per.candidates(self.scenario).iter().all(|node| members.contains(node)) {
                self.complain(
                    &path("per"),
                    "these nodes must also be in \"members\", which gives their role",
                );
            }
        }
        let placeholders_left = space.name.replace(NODE, "").contains(['{', '}']);
        if space.name.contains(NODE) != space.per.is_some() || placeholders_left {
            let words = format!("a name must contain {NODE} if \"per\" is set, and no placeholder otherwise");
            self.complain(&path("name"), words);
        }
        self.workload(&space.workload, &path("workload"));
    }

    /// Checks a selector that must give the same nodes for every seed.
    pub(super) fn fixed_selector(&mut self, selector: &Selector, path: &[&str]) {
        self.selector(selector, path);
        if selector.percent.is_some() || selector.random.is_some() {
            self.complain(path, "these cannot be drawn at random: name groups or nodes");
        }
    }

    /// Reports the features whose checks assume writers without a prefix.
    fn unsupported_with_prefixes(&mut self) {
        let scenario = self.scenario;
        let rows: [(&[&str], bool); 5] = [
            (&["retention"], scenario.retention.is_some()),
            (&["erase"], !scenario.erase.is_empty()),
            (&["equivocate"], !scenario.equivocate.is_empty()),
            (&["workload", "races"], scenario.workload.races > 0),
            (&["workload", "entries"], scenario.workload.entries > 0),
        ];
        for (path, _) in rows.into_iter().filter(|(_, is_used)| *is_used && scenario.has_prefixes()) {
            self.complain(path, "this cannot be combined with a group's \"prefix\"");
        }
    }

    fn layout_limits(&mut self, spaces: &[SpacePlan]) {
        let nodes = self.scenario.nodes();
        let mut held = vec![0; nodes.len()];
        spaces.iter().flat_map(|space| space.members.keys()).for_each(|node| held[*node] += 1);
        if let Some((node, held)) = nodes.iter().zip(held).find(|(_, held)| *held > SPACES_MAX) {
            let words =
                format!("{} would be in {held} spaces, but a node holds at most {SPACES_MAX}", node.name);
            self.complain(&["space"], words);
        }
        if let Some(space) = spaces.iter().find(|space| space.documents().end > DOCUMENTS_MAX) {
            let words =
                format!("all spaces and prefixes together can have at most {DOCUMENTS_MAX} documents");
            self.complain_of(space, &["workload", "documents"], words);
        }
    }

    /// Reports the first faulty space of each table, since its other spaces usually have the same fault.
    fn expanded_spaces(&mut self, spaces: &[SpacePlan]) {
        let one = |selector: &Selector| selector.candidates(self.scenario).first().copied();
        let revocations = self.scenario.revoke.iter();
        let revocations: Vec<_> =
            revocations.filter_map(|event| one(&event.by).zip(one(&event.member))).collect();
        let mut names = BTreeSet::new();
        let mut reported = BTreeSet::new();
        for space in spaces {
            let fault = if space.table.is_some() && !names.insert(&space.name) {
                Some(("name", format!("there are two spaces called {:?}", space.name)))
            } else {
                self.fault_of_space(space, &revocations)
            };
            if let Some((key, words)) = fault.filter(|_| reported.insert(space.table)) {
                self.complain_of(space, &[key], words);
            }
        }
        for copies in spaces.chunk_by(|one, other| one.table == other.table) {
            if copies.iter().all(|space| space.documents().is_empty()) {
                let words = "none of these nodes is a member that can write".into();
                self.complain_of(&copies[0], &["workload", "writers"], words);
            }
        }
    }

    /// The key and the description of a space's first fault. `revocations` are pairs of an admin and a member.
    fn fault_of_space(
        &self,
        space: &SpacePlan,
        revocations: &[(usize, usize)],
    ) -> Option<(&'static str, String)> {
        let name = &space.name;
        let others = space.members.len().saturating_sub(1);
        let Some(founder) = space.founder() else {
            let key = if space.table.is_some() { "members" } else { "group" };
            let when = if space.late.is_empty() { "" } else { ", that does not join later" };
            return Some((
                key,
                format!("a space needs a founder: an admin, or a writer without a prefix{when}"),
            ));
        };
        // The shared space has its own checks for the rest.
        space.table?;
        let is_refused = |(admin, member): &(usize, usize)| {
            let lacks_right = |rights: &layout::Rights| rights.role != Role::Admin && *admin != founder;
            space.members.contains_key(member) && space.members.get(admin).is_some_and(lacks_right)
        };
        if let Err(error) = Label::new(name.as_str()) {
            Some(("name", format!("{name:?} is an invalid name: {error}")))
        } else if matches!(self.scenario.workload.confirm, Some(Nodes::AtLeast(count)) if count as usize > others)
        {
            Some((
                "members",
                format!("a writer in {name:?} has only {others} other nodes to confirm its writes"),
            ))
        } else if revocations.iter().any(is_refused) {
            Some(("members", format!("a node that revokes a member of {name:?} must be an admin there")))
        } else {
            None
        }
    }

    /// Reports an error at a key of a space's table, or of the file for the shared space.
    fn complain_of(&mut self, space: &SpacePlan, keys: &[&str], words: String) {
        let index = space.table.map(|table| table.to_string());
        let table = index.iter().flat_map(|index| ["space", index.as_str()]);
        self.complain(&table.chain(keys.iter().copied()).collect::<Vec<_>>(), words);
    }
}

#[cfg(test)]
mod tests {
    use crate::scenario::{load_text, shipped};

    #[test]
    fn each_mistake_in_a_layout_gives_one_error() {
        let sites = shipped::find("sites").expect("it is built in").text;
        let shops = "{ nodes = \"shop\", prefix = \"sales/\" }";
        let hubs = "{ nodes = \"hub\", role = \"admin\" }";
        let again = "[[space]]\nname = 'shop-3'\nmembers = [{ nodes = 'hub' }]\nworkload = { documents = 1 }\n[expect]";
        let copies = "[[space]]\nname = '{node}'\nper = 'shop'\nmembers = [{ nodes = 'all' }]\nworkload.documents = 1\n";
        let rows = [
            ("role = \"reader\"", "role = \"reader\"\nprefix = \"a/\"", "only a writer can have a prefix"),
            ("role = \"admin\"\n", "prefix = \"a/\"\n", "a space needs a founder"),
            ("\"sales/\"", "\"{shop}/\"", "only one placeholder, {node}"),
            ("\"sales/\"", "\"a\\u0007\"", "prefix"),
            ("\"sales/\"", &format!("\"{}\"", "a".repeat(300)), "at most 256 bytes"),
            ("name = \"{node}\"", "name = \"shop\"", "must contain {node}"),
            ("name = \"{node}\"", &format!("name = \"{}{{node}}\"", "a".repeat(64)), "is an invalid name"),
            ("per = \"shop\"", "", "no placeholder otherwise"),
            ("per = \"shop\"", "per = \"shpo\"", "did you mean \"shop\"?"),
            ("per = \"shop\"", "per = { of = [\"shop\"], random = 2 }", "cannot be drawn at random"),
            (shops, "{ nodes = \"shop-0\" }", "must also be in \"members\""),
            (shops, "{ nodes = \"all\" }", "listed twice"),
            (shops, "{ nodes = \"shop\", role = \"reader\" }", "is a member that can write"),
            (hubs, "{ nodes = \"hub\", role = \"reader\" }", "a space needs a founder"),
            (
                hubs,
                "{ nodes = \"hub-1\" }, { nodes = \"hub-0\", role = \"reader\" }",
                "must be an admin there",
            ),
            ("documents = 2,", "documents = 40000,", "at most 1000000 documents"),
            ("documents = 2,", "documents = 2, until = \"1h\",", "within the duration"),
            ("confirm = 1", "confirm = 3", "a writer in \"shop-0\" has only 2 other nodes"),
            ("[expect]", again, "two spaces called \"shop-3\""),
            ("[expect]", &format!("{}[expect]", copies.repeat(140)), "at most 4000 spaces"),
        ];
        for (from, to, expected) in rows {
            let found = load_text("sites", &sites.replacen(from, to, 1), None).map(|_| ()).expect_err(to);
            assert!(matches!(&found[..], [one] if one.words.contains(expected)), "{to}: {found:#?}");
        }
    }

    #[test]
    fn a_node_cannot_be_in_more_spaces_than_it_can_hold() {
        let table = "[[space]]\nname = 'N-{node}'\nper = 'shop'\nmembers = [{ nodes = 'all' }]\nworkload.documents = 1\n";
        let tables =
            (0..super::SPACES_MAX.div_ceil(30)).map(|number| table.replace('N', &number.to_string()));
        let text = format!("extends = 'hub-and-shops'\n{}", tables.collect::<String>());
        let found = load_text("t", &text, None).map(|_| ()).expect_err("too many");
        assert!(found[0].words.starts_with("hub-0 would be in"), "{found:#?}");
    }
}
