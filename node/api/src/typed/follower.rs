//! The reading side of a follower. A task keeps its values current: see [`super::local_copy`].

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::timeout;

use super::local_copy::{self, Start, State, Task};
use super::values::decode;
use super::{SpaceClient, SpaceError, background};

/// The documents and expiring entries under a prefix, held in memory and kept current. Created by [`SpaceClient::follow`].
///
/// While its node is down, it keeps its values and reconnects. If it reaches another node that is behind, it keeps its
/// newer values for up to five minutes. A document that does not fit `T` keeps its last good value, and is listed in
/// [`Self::errors`]. The follower stops when its last clone is dropped.
pub struct Follower<T> {
    state: watch::Receiver<State>,
    catch_ups_asked: watch::Sender<u64>,
    catch_ups_done: watch::Receiver<u64>,
    idle_timeout: Duration,
    /// Values are kept as JSON, so that `T` need not be `Clone` or `Send`.
    value_type: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Follower<T> {
    pub(super) async fn start(
        space: SpaceClient,
        prefix: String,
        start: Start,
        idle_timeout: Duration,
    ) -> Result<Self, SpaceError> {
        let (sender, state) = watch::channel(State::default());
        let catch_ups_asked = watch::Sender::new(0);
        let task = Task {
            prefix,
            start,
            check: |name, value| decode::<T>(name, value).map(drop),
            catch_ups_asked: catch_ups_asked.subscribe(),
            catch_ups_done: watch::Sender::new(0),
        };
        let catch_ups_done = task.catch_ups_done.subscribe();
        background::spawn(local_copy::run(space, task, sender));
        let mut follower =
            Self { state, catch_ups_asked, catch_ups_done, idle_timeout, value_type: PhantomData };
        while !follower.state.borrow_and_update().has_initial_state {
            timeout(idle_timeout, follower.changed())
                .await
                .map_err(|_| SpaceError::NotSynced(idle_timeout))??;
        }
        Ok(follower)
    }

    /// The value of a document, by its whole name. It makes no request.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<T> {
        super::values::convert::<T>(self.state.borrow().values.get(name)?).ok()
    }

    /// All values, by their whole names.
    #[must_use]
    pub fn snapshot(&self) -> BTreeMap<String, T> {
        let state = self.state.borrow();
        state
            .values
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), super::values::convert::<T>(value).ok()?)))
            .collect()
    }

    /// The documents whose current value cannot be read as `T`, each with the reason.
    #[must_use]
    pub fn errors(&self) -> BTreeMap<String, Arc<SpaceError>> {
        self.state.borrow().errors.clone()
    }

    /// Waits until a value or an error has changed since `follow` or this method last returned. Several changes can
    /// arrive as one. It is safe to cancel.
    ///
    /// # Errors
    /// [`SpaceError::FollowerStopped`] after a final refusal by the node.
    pub async fn changed(&mut self) -> Result<(), SpaceError> {
        self.state.changed().await.map_err(|_| self.stopped())
    }

    /// Waits until the follower shows every write that its node has accepted so far, such as this program's own.
    ///
    /// # Errors
    /// [`SpaceError::NotSynced`] after 60 s or a longer retry timeout, or [`SpaceError::FollowerStopped`].
    pub async fn catch_up(&self) -> Result<(), SpaceError> {
        self.catch_ups_asked.send_modify(|asked| *asked += 1);
        let asked = *self.catch_ups_asked.borrow();
        let mut done = self.catch_ups_done.clone();
        let outcome = timeout(self.idle_timeout, done.wait_for(|done| *done >= asked)).await;
        outcome.map_err(|_| SpaceError::NotSynced(self.idle_timeout))?.map(drop).map_err(|_| self.stopped())
    }

    fn stopped(&self) -> SpaceError {
        SpaceError::FollowerStopped(self.state.borrow().stopped_by.clone())
    }

    /// Returns false while the values may have only a part of another node's transaction, because the rest has taken
    /// longer than the [hold time](SpaceClient::with_hold).
    #[must_use]
    pub fn is_whole(&self) -> bool {
        !self.state.borrow().is_partial
    }

    /// Returns true while the follower is connected and has caught up with its node. That node may itself be cut off.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.state.has_changed().is_ok() && self.state.borrow().is_current
    }
}

impl<T> Clone for Follower<T> {
    fn clone(&self) -> Self {
        Self {
            state: self.state.clone(),
            catch_ups_asked: self.catch_ups_asked.clone(),
            catch_ups_done: self.catch_ups_done.clone(),
            ..*self
        }
    }
}

impl<T> fmt::Debug for Follower<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Follower").field("values", &self.state.borrow().values.len()).finish_non_exhaustive()
    }
}
