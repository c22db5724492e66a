//! The result of a background load, which the shell only passes back to the replica.

use std::any::Any;
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};

/// The result of [`Load::run`](crate::replica::Load::run).
pub struct LoadResult(Box<dyn Any + Send + Sync + UnwindSafe + RefUnwindSafe>);

impl LoadResult {
    pub(crate) fn new<T: Any + Send + Sync + UnwindSafe + RefUnwindSafe>(outcome: T) -> Self {
        Self(Box::new(outcome))
    }

    pub(crate) fn into_inner<T: Any>(self) -> T {
        *<Box<dyn Any>>::downcast(self.0).expect("every load has the same type of outcome")
    }
}

impl fmt::Debug for LoadResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoadResult").finish_non_exhaustive()
    }
}
