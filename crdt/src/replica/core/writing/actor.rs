//! The actor under which this process writes in a space.

use crate::base::id::{Actor, SpaceId};
use crate::base::planted::is_planted;
use crate::history::incarnation::VerifiedIncarnation;
use crate::replica::core::Core;
use crate::replica::documents::spare_actors::SpareActors;
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::space::OwnIncarnation;
use crate::replica::state::step::Step;
use crate::store::Table;

impl Core {
    /// Returns this process's actor in the space. Creates an incarnation at the first write and after this node's
    /// rights change.
    pub(crate) fn own_actor(&mut self, step: &mut Step<'_>, space: SpaceId) -> Result<Actor, Refusal> {
        let own_key = self.identity.key();
        let rights = self.space(space)?.charter.rights_of(own_key);
        let space = self.spaces.get_mut(&space).ok_or(Refusal::UnknownSpace(space))?;
        if let Some(own) = space.own.as_ref().filter(|own| own.rights == rights) {
            return Ok(own.incarnation.actor());
        }
        let tips = space.charter.tips_for(own_key);
        let nonce = (self.nonces)();
        let nonce = if is_planted("reuse-incarnation") { [0; 16] } else { nonce };
        let incarnation = VerifiedIncarnation::sign(&self.identity, space.id, nonce, tips);
        let actor = incarnation.actor();
        step.transaction.put(Table::Incarnations, space.index.incarnation(actor), incarnation.certificate());
        space.own = Some(OwnIncarnation {
            incarnation,
            created_at: step.now.monotonic,
            rights,
            spares: SpareActors::default(),
            writes: 0,
        });
        Ok(actor)
    }
}
