//! Tests of adaptive suspicion timeouts and of membership state after a restart.

use super::*;

#[test]
fn unchanged_members_are_not_stored_again() {
    let mut presence = presence(3);
    presence.on_heartbeat(at(0), &mut rng(), heard(2, 1));
    let recorded = |presence: &mut Presence, millis| presence.take_dirty(now(millis), Everybody::Too).len();
    assert_eq!((recorded(&mut presence, 1), recorded(&mut presence, 600_000)), (1, 0));
    presence.on_heartbeat(at(601_000), &mut rng(), heard(2, 2));
    assert_eq!((recorded(&mut presence, 602_000), recorded(&mut presence, 603_000)), (1, 0));
}

#[test]
fn many_reports_of_one_loss_raise_the_health_penalty_once() {
    let suspicion_timeout = |reporters: std::ops::Range<u8>| {
        let mut presence = presence(9);
        let counter = presence.schedule.counter;
        for seed in reporters {
            let lost = vec![LossReport { author: who(1).key(), counter }];
            let report = VerifiedHeartbeat::sign(heartbeat(seed, 1, lost), &who(seed));
            presence.on_heartbeat(at(0), &mut rng(), report);
        }
        presence.on_peer_up(at(1), who(9).key());
        presence.on_peer_down(at(2), &mut rng(), who(9).key());
        presence.member(who(9).key()).and_then(|member| member.deadline)
    };
    assert_eq!(suspicion_timeout(2..8), suspicion_timeout(2..3));
    assert!(suspicion_timeout(2..3) > suspicion_timeout(2..2));
}

#[test]
fn a_recent_recovery_lengthens_the_suspicion_timeout() {
    let mut presence = presence(3);
    let member = who(2).key();
    presence.on_peer_up(at(0), member);
    let mut away = Vec::new();
    // A link that breaks every ten seconds and recovers after six.
    for flap in 0..6 {
        let start = 100_000 + flap * 10_000;
        presence.on_peer_down(at(start), &mut rng(), member);
        away.extend(pass(&mut presence, start, start + 6_000));
        presence.on_peer_up(at(start + 6_000), member);
    }
    assert_eq!(away.len(), 1, "only the first break is told: {away:?}");
    presence.on_peer_down(at(300_000), &mut rng(), member);
    let late = pass(&mut presence, 300_000, 320_000);
    assert_eq!(late[0].0, 304_000, "a minute later it is trusted as before");
}

#[test]
fn a_paused_node_restarts_suspicion_timeouts_once() {
    let mut presence = presence(3);
    for member in [2, 3] {
        presence.on_peer_up(at(0), who(member).key());
        presence.on_peer_down(at(1_000), &mut rng(), who(member).key());
    }
    // The node is suspended for an hour.
    let awake = 3_600_000;
    assert_eq!(presence.tick(at(awake)), []);
    presence.on_heartbeat(at(awake + 500), &mut rng(), heard(2, 9));
    let changes = pass(&mut presence, awake, awake + 14_000);
    let recorded: Vec<_> =
        changes.iter().map(|(at, change)| (*at - awake, change.author, change.to)).collect();
    assert_eq!(
        recorded,
        [(8_000, who(3).key(), State::Away)],
        "twice the patience, for the one that is gone"
    );
    // Repeated pauses do not postpone the timeout indefinitely.
    presence.on_peer_up(at(awake + 20_000), who(3).key());
    presence.on_peer_down(at(awake + 21_000), &mut rng(), who(3).key());
    let mut now = awake + 21_000;
    while state(&presence, 3).0 != State::Away {
        now += 60_000;
        presence.tick(at(now));
        assert!(now < awake + 400_000);
    }
}

#[test]
fn being_reported_lost_lengthens_the_suspicion_timeout() {
    let mut presence = presence(3);
    let counter = presence.schedule.counter;
    presence.on_heartbeat(at(2_000), &mut rng(), reports(2, 1, 1, counter));
    presence.on_peer_up(at(2_000), who(3).key());
    presence.on_peer_down(at(3_000), &mut rng(), who(3).key());
    let changes = pass(&mut presence, 3_000, 16_000);
    assert_eq!(changes.first().map(|(at, change)| (*at, change.to)), Some((11_000, State::Away)));
}

#[test]
fn only_transitions_between_alive_and_suspect_count_as_suspicion() {
    use State::{Alive, Away, Left, Suspect};
    for (from, to, doubt) in [
        (Alive, Suspect, true),
        (Suspect, Alive, true),
        (Suspect, Away, false),
        (Away, Alive, false),
        (Alive, Left, false),
        (Left, Alive, false),
    ] {
        let change = StateChange { author: who(2).key(), from, to, reason: Reason::Silent };
        assert_eq!(change.is_suspicion(), doubt, "{from:?} {to:?}");
    }
}

#[test]
fn member_states_survive_a_restart() {
    let mut before = presence(5);
    before.on_heartbeat(at(0), &mut rng(), heard(2, 7));
    let mut leaving = heartbeat(3, 5, vec![]);
    leaving.leaving = true;
    before.on_heartbeat(at(1_000), &mut rng(), VerifiedHeartbeat::sign(leaving, &who(3)));
    before.on_peer_up(at(1_000), who(4).key());
    before.on_peer_down(at(2_000), &mut rng(), who(4).key());
    pass(&mut before, 0, 6_500);
    assert!(before.is_dirty());
    let stored = before.take_dirty(now(10_000), Everybody::Too);
    assert_eq!(stored.len(), 3, "of the fifth nothing was ever heard");
    assert!(!before.is_dirty());

    // Restart an hour later by the wall clock, with a new monotonic clock.
    let start = Now { monotonic: Moment(5), wall: WallTime(now(10_000).wall.0 + 3_600_000) };
    let mut after = Presence::new(SPACE, who(1).key(), 1_000, start.monotonic);
    after.set_members(start.monotonic, (1..=5).map(|seed| who(seed).key()));
    for (author, record) in stored {
        let bytes = crate::base::codec::encode(&record.expect("it is a member"));
        after.restore(start, author, crate::base::codec::decode(&bytes, "record").expect("as written"));
    }
    assert_eq!(state(&after, 2), (State::Suspect, Reason::Remembered));
    assert_eq!(state(&after, 3), (State::Left, Reason::Farewell));
    assert_eq!(state(&after, 4), (State::Away, Reason::ConnectionLost));
    assert_eq!(state(&after, 5), (State::Away, Reason::NeverHeard));
    let seen = |author| after.member(who(author).key()).expect("a member");
    let heard_ago = |author| seen(author).heard.map(|heard| heard.age(start.monotonic));
    assert_eq!(heard_ago(2), Some(SECOND * 3_610));
    assert_eq!(seen(3).since.age(start.monotonic), SECOND * 3_609);
    assert_eq!(seen(2).counter(), 7, "an older beacon is known as such");

    // A silent member becomes away, and its next heartbeat makes it alive again.
    let mut quiet = after;
    let member = who(2).key();
    let mut changes = Vec::new();
    for seconds in 1..=15 {
        changes.extend(quiet.tick(start.monotonic + SECOND * seconds));
    }
    assert_eq!(
        changes.iter().map(|change| (change.author, change.to)).collect::<Vec<_>>(),
        [(member, State::Away)]
    );
    let back = quiet.on_heartbeat(start.monotonic + SECOND * 20, &mut rng(), heard(2, 8));
    assert_eq!(back.len(), 1);
}

#[test]
fn a_stored_record_never_overrides_a_received_heartbeat() {
    let mut presence = presence(3);
    presence.on_heartbeat(at(0), &mut rng(), heard(2, 7));
    let stale = StoredMember {
        state: State::Left,
        reason: Reason::Farewell,
        since: now(0).wall,
        heard: Some(now(0).wall),
        heartbeat: Some(heard(3, 4).to_bytes()),
        clock_offset_ms: None,
    };
    presence.restore(now(0), who(2).key(), stale.clone());
    assert_eq!(state(&presence, 2), (State::Alive, Reason::Heard));
    presence.restore(now(0), who(2).key(), stale.clone());
    // A stored heartbeat by another author is ignored.
    let other = StoredMember { heartbeat: Some(heard(2, 9).to_bytes()), ..stale.clone() };
    presence.restore(now(0), who(3).key(), other);
    let seen = presence.member(who(3).key()).expect("a member");
    assert_eq!((seen.state, seen.heartbeat.clone(), seen.heard), (State::Left, None, None));
    presence.restore(now(0), who(9).key(), stale);
    assert!(presence.member(who(9).key()).is_none());
}

#[test]
fn all_members_are_stored_again_after_an_uncertain_commit() {
    let mut before = presence(4);
    before.on_heartbeat(at(0), &mut rng(), heard(2, 7));
    before.on_peer_up(at(0), who(3).key());
    let stored = before.take_dirty(now(1), Everybody::Too);
    assert_eq!(stored.len(), 2);
    // The commit of these records failed, and the store also has a row for a non-member.
    let mut read = presence(4);
    for (author, record) in stored {
        read.restore(now(2), author, record.expect("a member"));
    }
    let gone = StoredMember {
        state: State::Away,
        reason: Reason::Silent,
        since: now(0).wall,
        heard: None,
        heartbeat: None,
        clock_offset_ms: None,
    };
    read.restore(now(2), who(9).key(), gone);
    read.resume(before);
    assert_eq!(state(&read, 3), (State::Alive, Reason::Connected), "it is as it was");
    assert!(read.is_dirty());
    let recorded = read.take_dirty(now(3), Everybody::Not);
    let mut recorded: Vec<_> = recorded.into_iter().map(|(author, row)| (author, row.is_some())).collect();
    let mut expected = vec![(who(2).key(), true), (who(3).key(), true), (who(9).key(), false)];
    recorded.sort();
    expected.sort();
    assert_eq!(recorded, expected, "of who was never heard there is nothing to tell");
}

#[test]
fn a_loss_is_not_reported_again_after_three_unrefuted_reports() {
    for (reporters, last_counter, is_reported) in [(2, 7, true), (3, 7, false), (3, 8, true)] {
        let mut presence = presence(9);
        let member = who(9).key();
        presence.on_peer_up(at(0), member);
        presence.on_heartbeat(at(0), &mut rng(), heard(9, 7));
        for reporter in 2..2 + reporters {
            presence.on_heartbeat(at(1), &mut rng(), reports(reporter, 1, 9, 7));
        }
        presence.on_heartbeat(at(2), &mut rng(), heard(9, last_counter));
        presence.on_peer_down(at(3), &mut rng(), member);
        assert_eq!(state(&presence, 9), (State::Suspect, Reason::ConnectionLost));
        assert_eq!(presence.schedule.lost.contains_key(&member), is_reported);
    }
}

#[test]
fn a_late_acknowledgement_withdraws_the_prompt_for_a_heartbeat() {
    let mut presence = presence(2);
    let member = who(2).key();
    presence.on_heartbeat(at(0), &mut rng(), heard(2, 7));
    presence.on_unanswered(at(100), member);
    assert!(presence.heartbeat_due(at(1_000)));
    presence.on_progress(at(200), member, Progress { fingerprint: 1, documents: 1, changes: 1 });
    assert!(!presence.heartbeat_due(at(1_000)));
}
