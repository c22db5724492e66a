//! Verification of a space's own rows: its record, statements, incarnations and change feed.

use std::collections::BTreeMap;

use super::authors::Authors;
use super::{Fault, Finding};
use crate::base::id::{Actor, SpaceId};
use crate::charter::{Charter, Genesis, VerifiedStatement, causal_order};
use crate::history::incarnation::{Incarnation, VerifiedIncarnation};
use crate::store::tables::{DocumentRecord, SpaceIndex, SpaceRecord, changed_key, record, walk_prefix};
use crate::store::{StoreError, StoreRead, Table};

/// The space and record of a row in [`Table::Spaces`].
pub(super) fn record_of(key: &[u8], value: &[u8]) -> Result<(SpaceId, SpaceRecord), String> {
    let id = SpaceId::from_slice(key).ok_or("a space key is malformed")?;
    let damaged = |error: StoreError| format!("space {id} cannot be read: {error}");
    let stored: SpaceRecord = record(value, "space record").map_err(damaged)?;
    let genesis: Genesis = record(&stored.genesis, "genesis").map_err(damaged)?;
    if genesis.space_id() != id {
        return Err(format!("space {id} holds the genesis of another space"));
    }
    Ok((id, stored))
}

/// Verification state of one space.
pub(super) struct SpaceCheck {
    index: SpaceIndex,
    pub(super) authors: Authors,
    charter: Charter,
    wrong: Fault,
}

impl SpaceCheck {
    /// Reads statements and incarnations, setting invalid ones aside.
    pub(super) fn open(store: &dyn StoreRead, id: SpaceId, stored: &SpaceRecord) -> Result<Self, StoreError> {
        let genesis: Genesis = record(&stored.genesis, "genesis")?;
        let mut check = Self {
            index: stored.index,
            authors: Authors::new(id, stored.index),
            charter: Charter::new(genesis),
            wrong: Fault::default(),
        };
        check.statements(store)?;
        check.read_incarnations(store)?;
        Ok(check)
    }

    fn add_finding(&mut self, code: &'static str, what: impl Into<String>) {
        let space = Some(self.authors.space);
        let what = what.into();
        self.wrong.findings.push(Finding { code, space, document: None, what, mendable: true });
    }

    fn statements(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        let mut rows = Vec::new();
        walk_prefix(store, Table::Statements, &self.index.all(), |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            Ok(())
        })?;
        let mut statements = BTreeMap::new();
        let mut valid_rows = Vec::new();
        for (key, value) in rows {
            match VerifiedStatement::from_bytes(&value) {
                Ok(statement)
                    if key == self.index.statement(statement.id())
                        && statement.space == self.authors.space =>
                {
                    valid_rows.push((key, value, statement.id()));
                    statements.insert(statement.id(), statement);
                }
                Ok(statement) => {
                    self.add_finding(
                        "statement",
                        format!("statement {} is stored under the wrong key", statement.id()),
                    );
                    self.wrong.repair.set_aside(Table::Statements, &key, &value);
                }
                Err(error) => {
                    self.add_finding("statement", format!("a statement cannot be read: {error}"));
                    self.wrong.repair.set_aside(Table::Statements, &key, &value);
                }
            }
        }
        for statement in causal_order(statements) {
            // Statements with missing dependencies are reported below.
            self.charter.restore(statement);
        }
        for (key, value, id) in valid_rows {
            let known =
                self.charter.statement(id).is_some() || self.charter.void().any(|(void, _)| void == id);
            if !known {
                self.add_finding("statement", format!("statement {id} depends on missing statements"));
                self.wrong.repair.set_aside(Table::Statements, &key, &value);
            }
        }
        Ok(())
    }

    fn read_incarnations(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        let prefix = self.index.all();
        let mut damaged = Vec::new();
        walk_prefix(store, Table::Incarnations, &prefix, |key, value| {
            let actor = key.get(prefix.len()..).and_then(Actor::from_slice);
            let read = record::<Incarnation>(value, "incarnation").ok();
            let verified = read.and_then(|incarnation| VerifiedIncarnation::verify(incarnation).ok());
            match (actor, verified) {
                (Some(actor), Some(verified))
                    if verified.actor() == actor && verified.space() == self.authors.space =>
                {
                    self.authors.learn(&self.charter, verified);
                }
                (actor, _) => damaged.push((actor, key.to_vec(), value.to_vec())),
            }
            Ok(())
        })?;
        for (actor, key, value) in damaged {
            let actor = actor.map_or_else(|| "nobody".to_owned(), |actor| actor.to_string());
            self.add_finding("incarnation", format!("the incarnation of actor {actor} cannot be read"));
            self.wrong.repair.set_aside(Table::Incarnations, &key, &value);
        }
        Ok(())
    }

    /// Reports and sets aside a row whose key names no document.
    pub(super) fn malformed_key(&mut self, table: Table, key: &[u8], value: &[u8]) {
        self.add_finding("key", format!("a key in the table {} is malformed", table.name()));
        self.wrong.repair.set_aside(table, key, value);
    }

    /// Checks that each change feed row matches its document's last commit.
    pub(super) fn check_change_feed(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        let mut stale = Vec::new();
        walk_prefix(store, Table::Changed, &self.index.all(), |key, value| {
            let of_document = changed_key(key).map(|(commit, name)| {
                let row = store.value(Table::Documents, &self.index.document(name.as_str()))?;
                let known = row.and_then(|row| record::<DocumentRecord>(&row, "document record").ok());
                Ok::<bool, StoreError>(known.is_some_and(|known| known.commit == commit))
            });
            if !of_document.transpose()?.unwrap_or(false) {
                stale.push((key.to_vec(), value.to_vec()));
            }
            Ok(())
        })?;
        for (key, value) in stale {
            self.add_finding("order", "a change index entry does not match any document's last change");
            self.wrong.repair.set_aside(Table::Changed, &key, &value);
        }
        Ok(())
    }

    /// Takes the findings and repairs collected since the last call.
    pub(super) fn take_wrong(&mut self) -> Fault {
        std::mem::take(&mut self.wrong)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::codec::encode;
    use crate::base::id::StoreId;
    use crate::base::identity::Identity;
    use crate::base::limits::STATEMENTS_WAITING_MAX;
    use crate::base::time::WallTime;
    use crate::charter::{Invite, Label, Role, StatementBody};
    use crate::store::{MemoryStore, Store, WriteBatch};

    #[test]
    fn a_charter_of_more_statements_than_may_wait_is_sound() {
        let founder = Identity::from_seed(&[1; 32]);
        let name = Label::new("fleet").unwrap();
        let genesis = Genesis::new(name, WallTime(0), [9; 16], vec![founder.key()]).unwrap();
        let id = genesis.space_id();
        let index = SpaceIndex(0);
        let mut rows = WriteBatch::default();
        let stored = SpaceRecord { index, genesis: encode(&genesis), epoch_key: [7; 32], ticket: None };
        let mut charter = Charter::new(genesis);
        // Each cites the previous one, but the store returns them in hash order.
        for _ in 0..STATEMENTS_WAITING_MAX + 512 {
            let invite_key = founder.key();
            let role = Role::Reader;
            let invite = Invite { invite_key, role, prefix: None, uses: None, expires: None };
            let invite = charter.issue(&founder, WallTime(0), StatementBody::Invite(invite)).unwrap();
            rows.put(Table::Statements, index.statement(invite.id()), invite.to_bytes());
            charter.insert(invite).unwrap();
        }
        let mut store = MemoryStore::new(StoreId([1; 16]));
        store.commit(&rows).unwrap();
        let mut check = SpaceCheck::open(&store, id, &stored).unwrap();
        assert_eq!(check.take_wrong(), Fault::default());
    }
}
