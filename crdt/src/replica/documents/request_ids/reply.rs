//! The stored reply to a write with a request ID, which a retry of that write gets again.
//!
//! It has the fields of `Written`, and an editor's next base. That is under a key that older releases skip, as are a
//! counter's value, the unit and the other results of a transaction.

use minicbor::{Decode, Encode};

use crate::base::codec;
use crate::base::id::{ChangeHash, Position};
use crate::replica::interface::output::{WriteOutcome, Written};
use crate::store::StoreError;
use crate::store::tables::record;

#[derive(Encode, Decode)]
#[cbor(map)]
struct StoredReply {
    #[n(0)]
    heads: Vec<ChangeHash>,
    #[n(1)]
    position: Position,
    #[n(2)]
    changed: bool,
    #[n(3)]
    created: bool,
    #[n(4)]
    next_base: Option<Vec<ChangeHash>>,
    #[n(5)]
    others: Option<Vec<Written>>,
    #[n(6)]
    unit: Option<String>,
    #[n(7)]
    counter: Option<i64>,
}

pub(super) fn encode(outcome: &WriteOutcome) -> Vec<u8> {
    let Written { heads, position, changed, created } = outcome.written.clone();
    codec::encode(&StoredReply {
        heads,
        position,
        changed,
        created,
        next_base: outcome.next_base.clone(),
        others: Some(outcome.others.clone()).filter(|others| !others.is_empty()),
        unit: outcome.unit.clone(),
        counter: outcome.counter,
    })
}

pub(super) fn decode(bytes: &[u8]) -> Result<WriteOutcome, StoreError> {
    let StoredReply { heads, position, changed, created, next_base, others, unit, counter } =
        record(bytes, "request reply")?;
    Ok(WriteOutcome {
        is_replay: true,
        written: Written { heads, position, changed, created },
        next_base,
        others: others.unwrap_or_default(),
        unit,
        counter,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::StoreId;

    #[test]
    fn replies_survive_an_upgrade_and_a_rollback() {
        let heads = vec![ChangeHash([1; 32])];
        let position = Position { store: StoreId([2; 16]), commit: 3 };
        let written = Written { heads, position, changed: true, created: false };
        let mut outcome = decode(&codec::encode(&written)).expect("a released reply");
        assert_eq!(encode(&outcome), codec::encode(&written));
        outcome.next_base = Some(vec![ChangeHash([4; 32])]);
        outcome.counter = Some(-7);
        outcome.others = vec![written.clone()];
        outcome.unit = Some("u0123456789ab".to_owned());
        assert_eq!(decode(&encode(&outcome)).as_ref(), Ok(&outcome));
        assert_eq!(record::<Written>(&encode(&outcome), "reply").ok(), Some(written));
    }
}
