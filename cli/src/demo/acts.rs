//! The script of `starling demo`: a sequence of stages (acts), each a list of claims that are checked against the
//! nodes.

mod crash;
mod cut;
mod gather;
mod heal;
mod load;
mod registry;
mod sides;
mod theft;

use std::time::Duration;

use super::claim::{Act, Claim};

/// Documents that both sides of the partition edit.
pub(super) const PLAN: &str = "demo/plan";
pub(super) const VISITS: &str = "demo/visits";
pub(super) const STOCK: &str = "demo/stock";

/// All acts.
pub(super) const ALL: &[Act] = &[
    Act {
        title: "Five nodes, one space",
        sentence: "Five nodes start on this machine; one creates a space and four join it with a ticket, so there is \
         no server.",
        claims: &[
            claim("nodes-start", "five nodes are running", 20, gather::nodes_start),
            claim("space-created", "the first node creates a space", 5, gather::space_created),
            claim(
                "four-joined",
                "four nodes join with one ticket, and every node lists five members",
                20,
                gather::four_joined,
            ),
            claim("all-connected", "each node connects to the other four", 20, gather::all_connected),
        ],
    },
    Act {
        title: "Real data replicates to every node",
        sentence: "One node imports the MIME type registry, one document per type, and the other four receive it.",
        claims: &[
            claim(
                "registry-imported",
                "the first node stores every record through the batch API",
                60,
                registry::imported,
            ),
            claim(
                "registry-everywhere",
                "all five nodes have every document, with equal heads",
                60,
                registry::everywhere,
            ),
        ],
    },
    Act {
        title: "The network is partitioned, three against two",
        sentence: "Block lists separate the two sides, like a broken link between two sites.",
        claims: &[
            claim(
                "common-ground",
                "three shared documents are on all five nodes before the partition",
                10,
                cut::common_ground,
            ),
            claim("cut", "no connection crosses the partition", 10, cut::cut),
        ],
    },
    Act {
        title: "Both sides keep working",
        sentence: "Every node reads and writes locally; neither side waits for the other, and each sees only its \
         own writes.",
        claims: &[
            claim("written-on-both-sides", "both sides write to the same three documents", 5, sides::written),
            claim(
                "served",
                "each side serves at least 200 reads and 200 writes without a failure",
                20,
                load::served,
            ),
            claim(
                "each-sees-its-own",
                "each side shows its own values and not the other's",
                5,
                sides::each_sees_its_own,
            ),
            claim(
                "absence-noticed",
                "each side detects that the other is unreachable",
                30,
                sides::absence_noticed,
            ),
        ],
    },
    Act {
        title: "A node is killed in the middle of writes",
        sentence: "SIGKILL allows no cleanup, so every acknowledged write must already be on disk.",
        claims: &[claim("killed", "a node is killed while eight clients write to it", 15, crash::killed)],
    },
    Act {
        title: "The network heals",
        sentence: "The blocks are removed; the two sides reconnect and exchange their changes, and no write is lost.",
        claims: &[
            claim(
                "converged",
                "the four running nodes have the same documents, with equal heads",
                30,
                heal::converged,
            ),
            claim(
                "conflict-shown",
                "every node picks the same winner of the conflict and keeps both values with their authors",
                5,
                heal::conflict_shown,
            ),
            claim(
                "counter-summed",
                "the counter includes the increments of both sides",
                5,
                heal::counter_summed,
            ),
            claim(
                "members-merged",
                "edits to different fields of one document are merged",
                5,
                heal::members_merged,
            ),
        ],
    },
    Act {
        title: "The killed node comes back",
        sentence: "It restarts with the same data directory, recovers every acknowledged write and catches up.",
        claims: &[
            claim("restarted", "the killed node restarts with its data directory", 15, crash::restarted),
            claim(
                "nothing-lost",
                "the restarted node has every write it acknowledged",
                10,
                crash::nothing_lost,
            ),
            claim(
                "all-equal",
                "all five nodes have the same documents, including those writes",
                30,
                crash::all_equal,
            ),
        ],
    },
    Act {
        title: "A stolen node is revoked",
        sentence: "The admin revokes it during a partition, so the thief still gets one write to the other side.",
        claims: &[
            claim("revoked", "the admin revokes the node, which then makes a late write", 20, theft::revoked),
            claim("late-write-undone", "the remaining nodes quarantine that write", 30, theft::undone),
        ],
    },
];

/// Returns the total number of claims.
pub(super) fn count() -> usize {
    ALL.iter().map(|act| act.claims.len()).sum()
}

const fn claim(
    name: &'static str,
    description: &'static str,
    within_s: u64,
    check: for<'a> fn(&'a mut super::world::World) -> super::claim::Checking<'a>,
) -> Claim {
    // The timeouts are for an optimised build.
    let slowdown = if cfg!(debug_assertions) { 4 } else { 1 };
    Claim { name, description, within: Duration::from_secs(within_s * slowdown), check }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{ALL, count};

    #[test]
    fn claims_have_names_of_their_own_and_sentences() {
        let names: BTreeSet<_> = ALL.iter().flat_map(|act| act.claims).map(|claim| claim.name).collect();
        assert_eq!(names.len(), count());
        for act in ALL {
            assert!(
                act.sentence.ends_with('.') && act.sentence.matches(". ").count() == 0,
                "{}",
                act.sentence
            );
            assert!(!act.claims.is_empty());
        }
    }
}
