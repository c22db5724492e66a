//! Loads a space's charter from the store, and verifies its statements again.

use std::collections::BTreeMap;

use super::{Charter, VerifiedStatement, causal_order};
use crate::store::tables::{SpaceRecord, record, walk_prefix};
use crate::store::{StoreError, StoreRead, Table};

impl Charter {
    /// Reads and verifies the statements of a space. While a replica is running, pass a snapshot.
    ///
    /// # Errors
    /// [`StoreError`], also if a statement is damaged or cites one that is missing.
    pub fn load(store: &dyn StoreRead, space: &SpaceRecord) -> Result<Self, StoreError> {
        let damaged = |what: String| StoreError::Corrupt(format!("a stored statement: {what}"));
        let mut rows = BTreeMap::new();
        walk_prefix(store, Table::Statements, &space.index.all(), |_, value| {
            let statement =
                VerifiedStatement::from_bytes(value).map_err(|error| damaged(error.to_string()))?;
            rows.insert(statement.id(), statement);
            Ok(())
        })?;
        let mut charter = Self::new(record(&space.genesis, "genesis")?);
        for statement in causal_order(rows) {
            let id = statement.id();
            if !charter.restore(statement) {
                return Err(damaged(format!("{id} belongs to another space or cites a missing statement")));
            }
        }
        Ok(charter)
    }

    /// Adds a previously admitted statement, ignoring the size limits because they depend on arrival order. Returns
    /// false if it belongs to another space or cites a missing statement.
    pub(crate) fn restore(&mut self, statement: VerifiedStatement) -> bool {
        if statement.space != self.space || !self.graph.missing(&statement.tips).is_empty() {
            return false;
        }
        match self.authorise(&statement) {
            Ok(authorised) => self.take_effect(statement, authorised),
            Err(reason) => self.graph.set_void(statement.id(), reason),
        }
        true
    }
}
