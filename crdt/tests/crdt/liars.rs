//! Peers that lie or stay silent during anti-entropy. Their cost is bounded and honest nodes still converge.

use std::hint::black_box;
use std::time::{Duration, Instant};

use minicbor::bytes::ByteVec;
use starling_crdt::base::codec::encode;
use starling_crdt::base::id::{AuthorKey, ChangeHash, DocumentName, SpaceId};
use starling_crdt::charter::Role;
use starling_crdt::history::ItemKey;
use starling_crdt::protocol::rate_limit::{BYTES_SERVED, HISTORY_READ, REFUSALS, REQUESTS};
use starling_crdt::protocol::sync::{
    DocumentHeads, Greeting, OfferedItem, RangeFingerprint, RangeResponse, RefusalCode, Request, Response,
    StatusRequest, Tiles, Want, decode_message, encode_message, greeting_tag,
};

use starling_crdt::replica::{Input, LocalRequest, Reply};
use starling_crdt::store::tables::{FrontierRecord, SpaceIndex, frontier_key, record, walk_prefix};
use starling_crdt::store::{KeyRange, Table};
use starling_testkit::mesh::rogue::{Rogue, put};
use starling_testkit::mesh::{Mesh, REQUEST_TIMEOUT};

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Two honest nodes and a member that is about to lie.
fn scene(seed: u64) -> (Mesh, SpaceId, Rogue) {
    let mut mesh = Mesh::new(3, seed);
    let space = mesh.shared_space();
    for number in 0..40 {
        mesh.put(0, space, &format!("d/{number}"), r#"{"a": 1}"#);
    }
    mesh.run(seconds(2));
    let rogue = Rogue::of(&mesh.nodes[2], space, 90);
    mesh.partition(&[0, 1], &[2]);
    mesh.run(seconds(1));
    (mesh, space, rogue)
}

/// A greeting that differs in everything from the node's own.
fn greeting(asker: AuthorKey, asked: AuthorKey, space: SpaceId) -> Greeting {
    let hash = starling_crdt::base::codec::Signable::new("starling/greeting")
        .bytes(&space.0)
        .bytes(&asker.0)
        .bytes(&asked.0)
        .hash();
    let mut tag = [0; 16];
    tag.copy_from_slice(&hash[..16]);
    Greeting { tag, statements: [1; 8], items: 12_345 }
}

/// Lets the rogue respond with `lie`, and asserts that node 0 sends it a bounded number of requests and that the honest
/// nodes converge.
fn lies(seed: u64, requests_max: usize, mut lie: impl FnMut(&Request, &Rogue) -> Option<Response> + 'static) {
    let (mut mesh, space, rogue) = scene(seed);
    let key = rogue.key();
    let honest = mesh.nodes[0].key;
    mesh.rogue_up(
        0,
        key,
        Box::new(move |request| {
            let request = request.expect("the node asks what can be read");
            let answer = match (&request, lie(&request, &rogue)) {
                (_, Some(answer)) => Some(answer),
                (Request::Hello(_), None) => Some(Response::Hello(vec![greeting(key, honest, space)])),
                (_, None) => None,
            };
            answer.as_ref().map(encode_message)
        }),
    );
    for number in 0..60 {
        mesh.put(number % 2, space, &format!("d/{}", number % 9), &format!(r#"{{"n": {number}}}"#));
        mesh.run(seconds(1));
    }
    mesh.run(seconds(30));
    let asked = mesh.asked_rogues[&key];
    assert!(asked >= 1 && asked <= requests_max, "asked {asked} times");
    assert_eq!(mesh.contents(0, space), mesh.contents(1, space));
    assert_eq!(mesh.contents(0, space).len(), 40);
    match mesh.request(0, LocalRequest::Status) {
        Ok(Reply::Status(status)) => assert_eq!(status.orphans, 0),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_silent_peer_stalls_only_its_own_sync_session() {
    lies(1, 60, |_, _| None);
}

#[test]
fn a_peer_that_is_always_busy_is_asked_seldom() {
    lies(2, 1_000, |_, _| Some(Response::Busy { retry_after_ms: 0 }));
    lies(3, 10, |_, _| Some(Response::Busy { retry_after_ms: u32::MAX }));
}

#[test]
fn a_peer_that_always_promises_more_gets_bounded_requests() {
    lies(4, 200, |request, _| match request {
        Request::Statements { .. } => {
            Some(Response::Statements { statements: vec![], lacking: vec![], more: true, tips: vec![] })
        }
        Request::Reconcile { ranges, .. } => {
            let item = |byte: u8| OfferedItem { key: ItemKey([byte; 16]), seq: 1 << 40, hash: [1; 8] };
            let items = || Some(RangeResponse::Items((0..16).map(item).collect()));
            Some(Response::Ranges(ranges.ranges().iter().map(|_| items()).collect()))
        }
        Request::Fetch { .. } => Some(Response::Deltas { incarnations: vec![], deltas: vec![], more: true }),
        Request::Offer { .. } | Request::TakeStatements { .. } => Some(Response::Done),
        _ => None,
    });
}

#[test]
fn a_non_member_cannot_refuse_a_join() {
    let mut mesh = Mesh::new(2, 31);
    let space = mesh.create_space(0);
    let ticket = mesh.invite(0, space, Role::Writer);
    let stranger = AuthorKey([0xaa; 32]);
    let refusal = Response::Refused { code: RefusalCode::JoinRefused, reason: "pay first".into() };
    mesh.rogue_up(1, stranger, Box::new(move |_| Some(encode_message(&refusal))));
    mesh.request(1, LocalRequest::Join { ticket: Box::new(ticket), awaited: None }).unwrap();
    mesh.run(seconds(5));
    assert!(mesh.asked_rogues.contains_key(&stranger));
    let Ok(Reply::Status(status)) = mesh.request(1, LocalRequest::Status) else { panic!("it says") };
    assert_eq!(status.spaces[0].join_refused, None);
}

fn part(start: ItemKey, end: Option<ItemKey>) -> RangeFingerprint {
    RangeFingerprint { start, end, fingerprint: 99 }
}

#[test]
fn parts_that_do_not_tile_lead_nowhere() {
    let mut turn = 0;
    lies(5, 3_000, move |request, _| match request {
        Request::Statements { .. } => {
            Some(Response::Statements { statements: vec![], lacking: vec![], more: false, tips: vec![] })
        }
        Request::Reconcile { ranges, .. } => {
            let parts = |range: &RangeFingerprint| {
                let lies = [
                    // Parts that start before or at the range, end after it, leave a gap, or cover everything again.
                    Tiles::of(&[part(ItemKey::LOWEST, Some(range.start)), part(range.start, range.end)]),
                    Tiles::of(&[
                        part(ItemKey::LOWEST, Some(ItemKey([255; 16]))),
                        part(ItemKey([255; 16]), None),
                    ]),
                    Tiles::of(&[part(range.start, range.end)]),
                    Tiles::of(&[part(ItemKey::LOWEST, None)]),
                ];
                let possible: Vec<Tiles> = lies.into_iter().flatten().collect();
                turn += 1;
                possible.into_iter().cycle().nth(turn % 4).map(RangeResponse::Parts)
            };
            Some(Response::Ranges(ranges.ranges().iter().map(parts).collect()))
        }
        _ => None,
    });
}

#[test]
fn parts_that_always_differ_end_after_bounded_rounds() {
    lies(6, 3_000, |request, _| match request {
        Request::Statements { .. } => {
            Some(Response::Statements { statements: vec![], lacking: vec![], more: false, tips: vec![] })
        }
        Request::Reconcile { ranges, .. } => {
            let halves = |range: &RangeFingerprint| {
                let low = u128::from_be_bytes(range.start.0);
                let high = range.end.map_or(u128::MAX, |end| u128::from_be_bytes(end.0));
                let middle = ItemKey((low + (high - low) / 2).to_be_bytes());
                let parts = Tiles::of(&[part(ItemKey::LOWEST, Some(middle)), part(middle, None)]);
                parts.map(RangeResponse::Parts)
            };
            Some(Response::Ranges(ranges.ranges().iter().map(halves).collect()))
        }
        _ => None,
    });
}

#[test]
fn a_response_of_the_wrong_kind_is_an_offence() {
    let (mut mesh, _, rogue) = scene(7);
    mesh.rogue_up(0, rogue.key(), Box::new(|_| Some(encode_message(&Response::Done))));
    mesh.run(seconds(5));
    assert!(mesh.nodes[0].effects.iter().any(|effect| effect.contains("unexpected_answer")));
}

#[test]
fn newer_answers_and_kinds_are_nobodys_offence() {
    for answer in [
        [encode(&7_u32), encode(&Response::Done)].concat(),
        [encode(&0_u32), vec![0x82, 0x18, 99, 0x80]].concat(),
    ] {
        let (mut mesh, _, rogue) = scene(8);
        let before = mesh.nodes[0].effects.len();
        mesh.rogue_up(0, rogue.key(), Box::new(move |_| Some(answer.clone())));
        mesh.run(seconds(5));
        let effects = &mesh.nodes[0].effects[before..];
        assert!(effects.iter().any(|effect| effect.contains("SyncRefused")), "{effects:?}");
        assert!(!effects.iter().any(|effect| effect.contains("Offence")), "{effects:?}");
    }
    let (mut mesh, _, rogue) = scene(9);
    mesh.rogue_up(0, rogue.key(), Box::new(|_| Some(vec![0, 0xff, 0xff])));
    mesh.run(seconds(5));
    assert!(mesh.nodes[0].effects.iter().any(|effect| effect.contains("malformed_answer")));
}

#[test]
fn requests_that_cannot_be_read_get_a_reason() {
    let (mut mesh, space, rogue) = scene(10);
    mesh.rogue_up(0, rogue.key(), Box::new(|_| None));
    let mut ask = |bytes: &[u8]| {
        let request = mesh.nodes[0].replica.validator().validate_request(bytes);
        let input = Input::Request { peer: rogue.key(), id: 7, request };
        mesh.give(0, input).join("\n")
    };
    let answered = |effects: &str, code: RefusalCode| {
        let answer = effects.lines().find(|line| line.starts_with("SendResponse")).expect("an answer");
        let bytes = answer.split_once("body: [").unwrap().1.split_once(']').unwrap().0;
        let bytes: Vec<u8> = bytes.split(", ").map(|byte| byte.parse().unwrap()).collect();
        match decode_message(&bytes).unwrap() {
            Response::Refused { code: found, reason } => assert_eq!(found, code, "{reason}"),
            other => panic!("{other:?}"),
        }
    };
    let newer = ask(&[1, 0]);
    answered(&newer, RefusalCode::Unsupported);
    let unknown = ask(&[0, 0x82, 0x18, 99, 0x80]);
    answered(&unknown, RefusalCode::Unsupported);
    assert!(!newer.contains("Offence") && !unknown.contains("Offence"));
    let whole = Tiles::of(&[part(ItemKey::LOWEST, Some(ItemKey([8; 16]))), part(ItemKey([9; 16]), None)]);
    let ranges = whole.expect("two ranges, and a gap between them");
    let good = encode_message(&Request::Reconcile { space, salt: 1, ranges });
    assert!(!ask(&good).contains("Offence"));
    // The second cut comes before the first.
    let mut falling = good.clone();
    let second = falling.windows(16).rposition(|bytes| bytes == [9; 16]).expect("the second cut");
    falling[second..second + 16].fill(7);
    for garbage in [&[0, 0x61][..], &falling] {
        let garbage = ask(garbage);
        answered(&garbage, RefusalCode::Malformed);
        assert!(garbage.contains("Offence"));
    }
}

#[test]
fn a_request_flood_is_refused_and_only_its_excess_is_an_offence() {
    let (mut mesh, _, rogue) = scene(14);
    mesh.rogue_up(0, rogue.key(), Box::new(|_| None));
    let validator = mesh.nodes[0].replica.validator();
    let mut ask = |count: u64| {
        let before = mesh.nodes[0].effects.len();
        for id in 0..count {
            let request = Ok(validator.validate(Request::Hello(vec![])));
            mesh.send_now(0, Input::Request { peer: rogue.key(), id, request });
        }
        mesh.step(0);
        let effects = &mesh.nodes[0].effects[before..];
        let answers = effects.iter().filter(|effect| effect.starts_with("SendResponse")).count();
        assert_eq!(answers as u64, count, "everybody who asks is answered");
        effects.iter().filter(|effect| effect.contains("offence: Flood")).count()
    };
    let burst = REQUESTS.burst + REFUSALS.burst;
    assert_eq!(ask(burst), 0);
    assert_eq!(ask(3), 3);
}

#[test]
fn a_peer_over_budget_gets_no_ranges_until_its_retry_time() {
    let (mut mesh, space, rogue) = scene(19);
    mesh.rogue_up(0, rogue.key(), Box::new(|_| None));
    let answered = |mesh: &mut Mesh, ranges: &Tiles| {
        let request = Request::Reconcile { space, salt: 1, ranges: ranges.clone() };
        let effects = mesh.ask_node(0, rogue.key(), 1, request).join("\n");
        effects.contains(&format!("body: {:?}", encode_message(&Response::Ranges(vec![]))))
    };
    let all = Tiles::of(&[part(ItemKey::LOWEST, None)]).expect("one range");
    // An empty set of ranges covers no items and costs nothing.
    let none = Tiles::default();
    // Each item costs 72 bytes, so this request exhausts the budget.
    let items = vec![ItemKey::LOWEST; usize::try_from(BYTES_SERVED.burst / 72).unwrap()];
    mesh.ask_node(0, rogue.key(), 1, Request::Look(StatusRequest { space, items }));
    assert!(answered(&mut mesh, &none));
    assert!(!answered(&mut mesh, &all));
    assert!(!answered(&mut mesh, &none), "it was told to wait");
    mesh.run(seconds(1));
    assert!(answered(&mut mesh, &none));
}

#[test]
fn a_peer_over_budget_causes_no_reads_until_its_retry_time() {
    let (mut mesh, space, rogue) = scene(21);
    mesh.rogue_up(0, rogue.key(), Box::new(|_| None));
    let items = vec![ItemKey::LOWEST; usize::try_from(BYTES_SERVED.burst / 72).unwrap()];
    mesh.ask_node(0, rogue.key(), 1, Request::Look(StatusRequest { space, items }));
    let wants: Vec<Want> = offers(&mesh, 0).iter().map(|held| Want { key: held.key, after: 0 }).collect();
    // A store fault then shows that the node read the deltas.
    let rows = mesh.nodes[0].store().rows(Table::Deltas, KeyRange::ALL, 1).unwrap();
    mesh.nodes[0].damage(Table::Deltas, rows[0].0.clone());
    let mut ask = || {
        let fetch = Request::Fetch { space, wants: wants.clone(), bytes_max: None };
        let effects = mesh.ask_node(0, rogue.key(), 1, fetch);
        let busy = format!("body: {:?}", encode_message(&Response::Busy { retry_after_ms: 0 }));
        assert!(effects.iter().any(|effect| effect.contains(&busy)), "{effects:?}");
        effects.iter().any(|effect| effect.contains("StoreFault"))
    };
    assert!(ask());
    assert!(!ask(), "it was told to wait");
}

#[test]
fn an_outsider_learns_nothing_and_cannot_distinguish_spaces() {
    let (mut mesh, space, _) = scene(11);
    let outsider = AuthorKey([7; 32]);
    let mut ask = |request: Request| mesh.ask_node(0, outsider, 1, request).join("\n");
    let ranges = Tiles::of(&[part(ItemKey::LOWEST, None)]).expect("one range");
    let questions = |space: SpaceId| {
        vec![
            Request::Statements { space, tips: vec![], after: 0 },
            Request::Reconcile { space, salt: 1, ranges: ranges.clone() },
            Request::Fetch { space, wants: vec![Want { key: ItemKey([0; 16]), after: 0 }], bytes_max: None },
            Request::Offer { space, items: vec![] },
            Request::Confirm { space, documents: vec![], items: None },
        ]
    };
    for (held, other) in questions(space).into_iter().zip(questions(SpaceId([8; 32]))) {
        assert_eq!(ask(held), ask(other));
    }
    let hello = ask(Request::Hello(vec![]));
    assert_eq!(hello, ask(Request::Hello(vec![Greeting { tag: [0; 16], statements: [0; 8], items: 0 }])));
}

/// Returns the shortest of 20 run times of `work`.
fn fastest(mut work: impl FnMut()) -> Duration {
    let times = (0..20).map(|_| {
        let began = Instant::now();
        work();
        began.elapsed()
    });
    times.min().expect("some")
}

#[test]
fn a_greeting_in_many_unknown_spaces_costs_one_hash_for_each_that_is_held() {
    const SPACES: usize = 96;
    let mut mesh = Mesh::new(1, 20);
    for _ in 0..SPACES {
        mesh.now += 1_000;
        mesh.create_space(0);
    }
    let own = mesh.nodes[0].key;
    let stranger = AuthorKey([7; 32]);
    let mut asked = |request: Request| fastest(|| drop(mesh.ask_node(0, stranger, 1, request.clone())));
    let greeting = |number: usize| Greeting { tag: [number as u8; 16], statements: [0; 8], items: 0 };
    let hello = asked(Request::Hello((0..SPACES).map(greeting).collect()));
    let other = asked(Request::Offer { space: SpaceId([8; 32]), items: vec![] });
    // Hashing every pair of greeting and space would take 9,216 hashes.
    let hashes = fastest(|| {
        for _ in 0..1_500 {
            black_box(greeting_tag(black_box(SpaceId([8; 32])), stranger, own));
        }
    });
    assert!(
        hello < other + hashes,
        "{hello:?}, where another question takes {other:?} and hashes {hashes:?}"
    );
}

#[test]
fn offers_without_end_are_planned_within_bounds_and_fetched_once() {
    let (mut mesh, space, rogue) = scene(12);
    let key = rogue.key();
    let fetched = std::rc::Rc::new(std::cell::RefCell::new(Vec::new()));
    let seen = fetched.clone();
    mesh.rogue_up(
        0,
        key,
        Box::new(move |request| {
            let answer = match request.unwrap() {
                Request::Hello(_) => Response::Hello(vec![]),
                Request::Fetch { wants, .. } => {
                    seen.borrow_mut().push(wants.len());
                    Response::Deltas { incarnations: vec![], deltas: vec![], more: false }
                }
                _ => Response::Done,
            };
            Some(encode_message(&answer))
        }),
    );
    // Send all offers while the first request is in flight.
    for round in 0..100_u32 {
        let item = |number: u32| {
            let mut bytes = [0; 16];
            bytes[..4].copy_from_slice(&(round * 2_000 + number).to_be_bytes());
            OfferedItem { key: ItemKey(bytes), seq: 9, hash: [0; 8] }
        };
        let request = Request::Offer { space, items: (0..2_000).map(item).collect() };
        mesh.ask_node(0, key, u64::from(round), request);
    }
    mesh.run(seconds(5));
    let fetched = fetched.borrow();
    assert!(fetched.iter().all(|wants| *wants <= 1_024));
    assert_eq!(fetched.iter().sum::<usize>(), 65_536, "bounded, and fetched in {} requests", fetched.len());
}

#[test]
fn foreign_and_malformed_deltas_in_an_answer_do_not_spoil_the_rest() {
    let (mut mesh, space, rogue) = scene(13);
    let key = rogue.key();
    let honest = mesh.nodes[0].key;
    let change = rogue.change(1, 1, &[], vec![put("x", 1)]);
    let good = ByteVec::from(encode(&rogue.delta("brought", &[&change])));
    let certificate = rogue.incarnation.certificate().clone();
    let item = ItemKey::of(&"brought".parse().unwrap(), rogue.actor());
    mesh.rogue_up(
        0,
        key,
        Box::new(move |request| {
            let answer = match request.unwrap() {
                Request::Hello(_) => Response::Hello(vec![greeting(key, honest, space)]),
                Request::Statements { .. } => {
                    Response::Statements { statements: vec![], lacking: vec![], more: false, tips: vec![] }
                }
                Request::Reconcile { ranges, .. } => {
                    let offered = OfferedItem { key: item, seq: 1, hash: [0; 8] };
                    let items = || Some(RangeResponse::Items(vec![offered]));
                    Response::Ranges(ranges.ranges().iter().map(|_| items()).collect())
                }
                Request::Fetch { .. } => Response::Deltas {
                    incarnations: vec![certificate.clone()],
                    deltas: vec![ByteVec::from(vec![0xff]), good.clone()],
                    more: false,
                },
                _ => Response::Done,
            };
            Some(encode_message(&answer))
        }),
    );
    mesh.run(seconds(60));
    assert_eq!(mesh.document(0, space, "brought").unwrap().0, r#"{"x":1}"#);
    assert_eq!(mesh.document(1, space, "brought"), mesh.document(0, space, "brought"));
}

#[test]
fn a_busy_peer_is_asked_about_the_same_ranges_again() {
    let (mut mesh, space, rogue) = scene(18);
    let key = rogue.key();
    let honest = mesh.nodes[0].key;
    let asked = std::rc::Rc::new(std::cell::RefCell::new(Vec::new()));
    let seen = asked.clone();
    mesh.rogue_up(
        0,
        key,
        Box::new(move |request| {
            let answer = match request.unwrap() {
                Request::Hello(_) => Response::Hello(vec![greeting(key, honest, space)]),
                Request::Statements { .. } => {
                    Response::Statements { statements: vec![], lacking: vec![], more: false, tips: vec![] }
                }
                Request::Reconcile { salt, ranges, .. } => {
                    let equal = vec![None; ranges.ranges().len()];
                    seen.borrow_mut().push((salt, ranges));
                    let is_first = seen.borrow().len() == 1;
                    if is_first { Response::Busy { retry_after_ms: 200 } } else { Response::Ranges(equal) }
                }
                _ => Response::Done,
            };
            Some(encode_message(&answer))
        }),
    );
    mesh.run(seconds(20));
    let asked = asked.borrow();
    assert!(asked.len() > 1 && asked[0] == asked[1], "{asked:?}");
}

/// Everything a node holds, as it would offer it.
fn offers(mesh: &Mesh, index: usize) -> Vec<OfferedItem> {
    let mut offers = Vec::new();
    walk_prefix(mesh.nodes[index].store(), Table::Frontiers, &SpaceIndex(0).all(), |key, value| {
        let (document, actor) = frontier_key(key).expect("a frontier key");
        let tip: FrontierRecord = record(value, "frontier record")?;
        offers.push(OfferedItem { key: ItemKey::of(&document, actor), seq: tip.seq, hash: [0; 8] });
        Ok(())
    })
    .unwrap();
    offers
}

#[test]
fn what_a_peer_offers_and_never_sends_comes_from_others() {
    let (mut mesh, space, rogue) = scene(15);
    mesh.gossip_loss = 100;
    mesh.rogue_up(
        0,
        rogue.key(),
        Box::new(|request| match request.unwrap() {
            Request::Hello(_) => Some(encode_message(&Response::Hello(vec![]))),
            Request::Fetch { .. } => None,
            _ => Some(encode_message(&Response::Done)),
        }),
    );
    mesh.put(1, space, "kept/back", "{}");
    let items = offers(&mesh, 1);
    for round in 0..1_200 {
        mesh.ask_node(0, rogue.key(), round, Request::Offer { space, items: items.clone() });
        mesh.run(Duration::from_millis(100));
    }
    assert!(mesh.document(0, space, "kept/back").is_some(), "it did not come in two minutes");
}

#[test]
fn slow_peers_do_not_keep_others_from_being_repaired() {
    let mut mesh = Mesh::new(6, 16);
    let space = mesh.shared_space();
    mesh.partition(&[0, 1], &[2, 3, 4, 5]);
    mesh.run(seconds(1));
    mesh.gossip_loss = 100;
    mesh.rogue_latency = REQUEST_TIMEOUT - 500_000;
    let honest = mesh.nodes[0].key;
    let rows = mesh.nodes[0].store().rows(Table::Statements, KeyRange::ALL, 1).unwrap();
    for index in 2..6 {
        let key = mesh.nodes[index].key;
        let statement = ByteVec::from(rows[0].1.clone());
        // Always respond with the same statement and `more: true`.
        let answers = move |request| match request {
            Ok(Request::Hello(_)) => Response::Hello(vec![greeting(key, honest, space)]),
            Ok(Request::Statements { .. }) => {
                let statements = vec![statement.clone()];
                Response::Statements { statements, lacking: vec![], more: true, tips: vec![] }
            }
            _ => Response::Done,
        };
        mesh.rogue_up(0, key, Box::new(move |request| Some(encode_message(&answers(request)))));
    }
    // Run until each rogue has received a request.
    mesh.run(seconds(120));
    for round in 0..3 {
        let name = format!("waits/{round}");
        mesh.put(1, space, &name, "{}");
        mesh.run(seconds(150));
        assert!(mesh.document(0, space, &name).is_some(), "round {round}: it did not come");
    }
}

#[test]
fn confirming_old_changes_is_charged_for_the_history_read() {
    const DOCUMENTS: u64 = 10;
    let (mut mesh, space, rogue) = scene(17);
    mesh.partition(&[0], &[1]);
    let text = "x".repeat(900_000);
    let mut asked = Vec::new();
    for number in 0..DOCUMENTS {
        let document = format!("large/{number}");
        let mut old = mesh.put(0, space, &document, "{}").heads;
        // The first document gets a summary of five parts, which a load does not read.
        for part in 0..if number == 0 { 9 } else { 4 } {
            old = mesh.set(0, space, &document, &format!("/{part}"), &format!(r#""{text}""#)).heads;
        }
        let now = mesh.set(0, space, &document, "/last", "1").heads;
        asked.push((DocumentName::new(document).unwrap(), old, now));
    }
    // The restart empties the caches.
    mesh.restart(0);
    mesh.rogue_up(0, rogue.key(), Box::new(|_| None));
    let ask = |mesh: &mut Mesh, document: &DocumentName, heads: &[ChangeHash]| {
        let documents = vec![DocumentHeads { document: document.clone(), heads: heads.to_vec() }];
        let request = Request::Confirm { space, documents, items: None };
        let effects = mesh.ask_node(0, rogue.key(), 1, request).join("\n");
        let confirmed = encode_message(&Response::Confirmed(vec![true, true]));
        effects.contains(&format!("body: {confirmed:?}"))
    };
    assert!(asked.iter().all(|(document, _, now)| ask(&mut mesh, document, now)), "that is at hand");
    let confirmed_count =
        asked.iter().filter(|(document, old, _)| ask(&mut mesh, document, old)).count() as u64;
    assert_eq!(confirmed_count, HISTORY_READ.burst / 3_600_000, "loading each reads 3.6 MB");
    mesh.run(seconds(10));
    let (document, old, _) = &asked[asked.len() - 1];
    assert!(ask(&mut mesh, document, old), "later there is room again");
}
