//! Maps each actor of a space to its author and rights, so that store verification can check who wrote a change and
//! whether they were allowed to.

use std::collections::BTreeMap;

use crate::base::id::{Actor, DocumentName, SpaceId};
use crate::charter::{Charter, Right, Role};
use crate::history::incarnation::VerifiedIncarnation;
use crate::store::tables::SpaceIndex;

/// The author behind an actor.
struct Author {
    incarnation: VerifiedIncarnation,
    /// Rights granted by the statements that its incarnation cites, or by the remaining charter if some are missing.
    rights: Vec<Right>,
}

/// Authors of a space, by actor.
pub(crate) struct Authors {
    pub(super) space: SpaceId,
    pub(super) index: SpaceIndex,
    by_actor: BTreeMap<Actor, Author>,
}

impl Authors {
    pub(crate) fn new(space: SpaceId, index: SpaceIndex) -> Self {
        Self { space, index, by_actor: BTreeMap::new() }
    }

    /// Adds an incarnation, with the rights that the charter gives it.
    pub(crate) fn learn(&mut self, charter: &Charter, incarnation: VerifiedIncarnation) {
        let author = incarnation.author();
        let cited = charter.rights_at(author, incarnation.tips());
        let rights = cited.unwrap_or_else(|_| charter.rights_of(author));
        self.by_actor.insert(incarnation.actor(), Author { incarnation, rights });
    }

    /// The certificate of an actor.
    pub(super) fn incarnation(&self, actor: Actor) -> Option<&VerifiedIncarnation> {
        self.by_actor.get(&actor).map(|author| &author.incarnation)
    }

    /// Returns true if the statements that its incarnation cites let the actor write the document.
    pub(super) fn may_write(&self, actor: Actor, document: &DocumentName) -> bool {
        let author = self.by_actor.get(&actor);
        author.is_some_and(|author| author.rights.iter().any(|right| right.allows(Role::Writer, document)))
    }
}
