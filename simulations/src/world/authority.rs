//! Injects revocations and forks into a simulation, on behalf of admins and of equivocating authors.

use starling_crdt::admin::Removal;
use starling_crdt::base::id::{DocumentName, SpaceId, StatementId};
use starling_crdt::charter::Charter;
use starling_crdt::document::{Commit, Document, Edit, Json};
use starling_crdt::history::delta::VerifiedDelta;
use starling_crdt::history::incarnation::VerifiedIncarnation;
use starling_crdt::history::{changes_up_to, frontier};
use starling_crdt::protocol::gossip::{ValidatedDelta, ValidatedFrame};
use starling_crdt::replica::{Input, MessageToken};

use super::World;

impl World {
    pub(crate) fn charter(&self, space: SpaceId, node: usize) -> Option<Charter> {
        let reader = self.nodes[node].reader()?;
        Charter::load(reader.store(), &reader.space(space).ok()?).ok()
    }

    /// Does what `starling revoke --keep-invite` does. Returns the revocation, unless the node is down or refuses.
    pub(crate) fn revoke(&mut self, space: SpaceId, admin: usize, member: usize) -> Option<StatementId> {
        let mut removal = Removal::default();
        removal.members.insert(self.nodes[member].key);
        removal.keep_invites = true;
        let revocation = self.administer(space, admin, |planner| planner.remove(&removal))?;
        self.expect_new_gossip_keys();
        Some(revocation)
    }

    /// Records a removal, after which the members replace their gossip key.
    pub(crate) fn expect_new_gossip_keys(&mut self) {
        self.keys_differ = true;
    }

    /// Hands `receivers` one branch of a fork by `author`, across any partition. Branches with the same `fork` share an
    /// actor. Each builds on the document's first change only, and branch `n` has `n + 1` changes.
    pub(crate) fn send_branch(
        &mut self,
        author: usize,
        name: &DocumentName,
        (fork, branch): (usize, usize),
        receivers: &[usize],
    ) -> Option<VerifiedDelta> {
        let reader = self.nodes[author].reader()?;
        let identity = &self.nodes[author].identity;
        let store = reader.store();
        let index = reader.space(self.space).ok()?.index;
        let tips = frontier(store, index, name).ok()?;
        let held = changes_up_to(store, index, name, &tips, &Default::default(), &|_| false).ok()?;
        let mut document = Document::new();
        document.apply(&[&held.first()?.bytes]);
        let incarnation = VerifiedIncarnation::sign(
            identity,
            self.space,
            (fork as u128).to_be_bytes(),
            self.charter(self.space, author)?.tips(),
        );
        let commit = Commit { actor: incarnation.actor(), time_seconds: 0, message: None };
        let mut changes = Vec::new();
        for seq in 0..=branch {
            let edit = Edit::Set {
                pointer: "/map/fork".parse().ok()?,
                value: Json::String(format!("{branch}.{seq}")),
            };
            changes.push(document.edit(commit, &edit).ok()?.changes.pop()?.bytes);
        }
        let delta = VerifiedDelta::sign(identity, self.space, name.clone(), commit.actor, changes).ok()?;
        let from = identity.key();
        let token = MessageToken(u64::MAX);
        let space = Some(self.space);
        for &node in receivers {
            let frame =
                ValidatedFrame::Delta(ValidatedDelta::Verified(delta.clone(), Some(incarnation.clone())));
            self.deliver(node, Input::Gossip { from, token, space, frame }, 1);
        }
        receivers.iter().any(|node| self.nodes[*node].runs()).then_some(delta)
    }
}
