//! `Replica::step`, a compatibility wrapper around `Replica::advance` for callers of the API of release 0.1.

use crate::replica::Replica;
use crate::replica::interface::effect::Effect;
use crate::replica::interface::event::{Action, Event};
use crate::replica::interface::input::Input;
use crate::store::{Store, StoreError};
use crate::time::Now;

impl<S: Store> Replica<S> {
    /// Like [`Self::advance`], with the inputs and effects of 0.1 only.
    ///
    /// # Errors
    /// [`StoreError`] as for [`Self::advance`].
    pub fn step(&mut self, now: Now, inputs: Vec<Input>) -> Result<Vec<Effect>, StoreError> {
        let actions = self.advance(now, inputs.into_iter().map(Event::from).collect())?;
        Ok(actions.into_iter().filter_map(Action::into_effect).collect())
    }
}
