//! Checks that a member that was offline converges through anti-entropy.

use starling_crdt::admin::verify::verify;
use starling_crdt::base::address::Address;
use starling_crdt::protocol::sync::{Response, decode_message};
use starling_crdt::replica::{Input, Output, Replica};
use starling_crdt::store::{MemoryStore, Store};

use super::{BEGINNING, Shown, decode_request, now, open, shown};

/// Rounds of half a second: two minutes in total, which is enough for anti-entropy to finish.
const ROUNDS_MAX: u64 = 240;

/// Rounds after which the two are compared: 1, 2, 4 and so on, and at the end.
fn is_time_to_look(round: u64) -> bool {
    round.is_power_of_two() || round == ROUNDS_MAX
}

/// One of the two replicas and its pending inputs.
struct Side<'r, S: Store> {
    replica: &'r mut Replica<S>,
    inputs: Vec<Input>,
}

impl<S: Store> Side<'_, S> {
    /// Runs one step and delivers its messages to the other side. Requests to any other peer fail.
    fn step<T: Store>(&mut self, at: u64, other: &mut Side<'_, T>) {
        let own = self.replica.key();
        let peer = other.replica.key();
        let outputs = self.replica.advance(now(at), std::mem::take(&mut self.inputs)).expect("memory");
        for output in outputs {
            match output {
                Output::SendRequest { peer: asked, id, body } if asked == peer => {
                    other.inputs.push(decode_request(other.replica, own, id, &body));
                }
                Output::SendRequest { peer, id, .. } => {
                    let answer = Err("nobody is there".to_owned());
                    self.inputs.push(Input::Response { peer, id, answer });
                }
                Output::SendResponse { peer: asker, id, body } if asker == peer => {
                    decode_message::<Response>(&body).expect("a replica's answer is readable");
                    let answer = other.replica.validator().validate_response(&body);
                    other.inputs.push(Input::Response { peer: own, id, answer: Ok(answer) });
                }
                _ => {}
            }
        }
    }
}

/// Connects `replica` to a twin that holds the initial state, and runs anti-entropy.
///
/// # Panics
/// If they do not end up with the same documents.
pub fn agrees<S: Store>(replica: &mut Replica<S>, mut at: u64) {
    let store = MemoryStore::new(starling_crdt::base::id::StoreId([3; 16]));
    let mut filled = store.clone();
    filled.commit(&BEGINNING.twin_rows).expect("memory");
    let mut twin = open(store.clone(), 3, 200, at);
    let address = || Address::new("mem").expect("an address");
    let up = |peer, inbound| {
        vec![
            Input::PeerUp { peer, address: address(), inbound },
            Input::identified(peer, starling_crdt::base::feature::VERSION),
        ]
    };
    let own = replica.key();
    let peer = twin.key();
    let mut here = Side { replica, inputs: up(peer, false) };
    let mut there = Side { replica: &mut twin, inputs: up(own, true) };
    let mut last: Option<(Shown, Shown)> = None;
    for round in 1..=ROUNDS_MAX {
        at += 500_000;
        here.step(at, &mut there);
        there.step(at, &mut here);
        if is_time_to_look(round) {
            let both = (shown(here.replica), shown(there.replica));
            let equal = both.0 == both.1;
            last = Some(both);
            if equal {
                break;
            }
        }
    }
    let (ours, theirs) = last.expect("they are compared at the end");
    assert_eq!(ours, theirs, "two minutes of repair leave a difference");
    let report = verify(&store, None).expect("memory");
    assert!(report.is_sound(), "{:?}", report.findings);
}
