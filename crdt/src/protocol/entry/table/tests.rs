use super::*;
use crate::base::codec::encode;
use crate::base::id::SpaceId;
use crate::base::identity::Identity;
use crate::document::Json;
use crate::protocol::gossip::Frame;
use crate::protocol::sync::{Request, encode_message};

fn skewed(seconds: u64, skew: i64) -> Now {
    Now { monotonic: Moment(seconds * 1_000_000), wall: WallTime((seconds as i64 + skew) * 1_000) }
}

fn at(seconds: u64) -> Now {
    skewed(seconds, 0)
}

fn sign(author: u8, version: Version) -> Signed<Version> {
    Signed::sign(&Identity::from_seed(&[author; 32]), SpaceId([1; 32]), version)
}

fn put(table: &mut Table, now: Now, author: u8, ttl: u64) -> Signed<Version> {
    let value = Json::parse(format!(r#"{{"by":{author}}}"#)).unwrap();
    let put = Put::new("svc".parse().unwrap(), &value, Duration::from_secs(ttl)).unwrap();
    let version = sign(author, table.next_version(now.wall, Identity::from_seed(&[author; 32]).key(), put));
    table.insert(now, version.clone(), Source::Local).unwrap();
    version
}

fn shown(table: &mut Table, now: Now) -> Option<String> {
    table.tick(now);
    table.shown(&"svc".parse().unwrap()).map(|entry| entry.value)
}

#[test]
fn a_tolerated_skew_does_not_change_the_lifetime() {
    let version = put(&mut Table::default(), at(100), 1, 5);
    for skew in [-30, 0, 30] {
        let mut table = Table::default();
        table.insert(skewed(100, skew), version.clone(), Source::Gossip).unwrap();
        assert!(shown(&mut table, skewed(104, skew)).is_some(), "{skew}");
        assert!(shown(&mut table, skewed(105, skew)).is_none(), "{skew}");
    }
    for skew in [-31, 35] {
        let taken = Table::default().insert(skewed(100, skew), version.clone(), Source::Gossip);
        assert_eq!(taken, Err(Rejection::Untimely));
    }
}

#[test]
fn a_replay_never_outlives_expiry_plus_skew() {
    let mut witness = Table::default();
    let version = put(&mut witness, at(0), 1, 60);
    for source in [Source::Gossip, Source::Sync { remaining_ms: u32::MAX }] {
        assert_eq!(shown(&mut witness, at(80)), None);
        assert_eq!(witness.insert(at(80), version.clone(), source), Err(Rejection::Stale));
        let mut restarted = Table::default();
        restarted.insert(at(80), version.clone(), source).unwrap();
        assert_eq!(shown(&mut restarted, at(90)), None);
        assert!(restarted.is_empty() && restarted.next_wakeup().is_none());
        assert_eq!(restarted.digest(), Digest::default());
        assert_eq!(restarted.insert(at(90), version.clone(), source), Err(Rejection::Untimely));
    }
}

#[test]
fn a_removal_is_kept_while_the_removed_version_could_return() {
    let mut table = Table::default();
    let long = put(&mut table, at(0), 1, 3_600);
    put(&mut table, at(0), 1, 0);
    assert_eq!(shown(&mut table, at(3_000)), None);
    assert_eq!(table.insert(at(3_000), long, Source::Gossip), Err(Rejection::Stale));
}

#[test]
fn two_authors_do_not_take_turns_and_the_survivor_shows() {
    let mut table = Table::default();
    put(&mut table, at(0), 1, 10);
    put(&mut table, at(1), 2, 10);
    put(&mut table, at(5), 1, 10);
    assert_eq!(shown(&mut table, at(6)).unwrap(), r#"{"by":2}"#);
    assert_eq!(shown(&mut table, at(11)).unwrap(), r#"{"by":1}"#);
}

#[test]
fn a_suspend_expires_entries_and_a_corrected_clock_blocks_no_put() {
    let mut table = Table::default();
    put(&mut table, at(0), 1, 60);
    assert_eq!(shown(&mut table, skewed(1, 3_600)), None);
    put(&mut table, skewed(1, 3_600), 1, 60);
    assert_eq!(put(&mut table, at(2), 1, 60).time, at(2).wall);
}

#[test]
fn invalid_versions_and_extreme_times_are_rejected() {
    let good = Version::clone(&put(&mut Table::default(), at(0), 1, 5));
    for bad in [
        Version { value: "[]".into(), ..good.clone() },
        Version { value: format!(r#"{{"a":"{}"}}"#, "x".repeat(VALUE_BYTES_MAX)), ..good.clone() },
        Version { retain_ms: u32::MAX, ..good.clone() },
        Version { retain_ms: 0, ..good.clone() },
        Version { modified: WallTime(1), ..good.clone() },
        Version { time: WallTime(i64::MAX), ..good.clone() },
        Version { time: WallTime(i64::MIN), modified: WallTime(i64::MIN), ..good },
    ] {
        assert!(Table::default().insert(at(1), sign(1, bad.clone()), Source::Gossip).is_err(), "{bad:?}");
    }
}

#[test]
fn count_and_rate_are_limited_per_author() {
    let good = Version::clone(&put(&mut Table::default(), at(0), 1, 5));
    let named =
        |author, n: usize| sign(author, Version { name: format!("n{n}").parse().unwrap(), ..good.clone() });
    for (source, slack) in [(Source::Local, 1), (Source::Gossip, 2)] {
        let mut table = Table::default();
        let most = NAMES_PER_AUTHOR_MAX * slack;
        (0..most).for_each(|n| table.insert(at(0), named(1, n), source).unwrap());
        assert_eq!(table.insert(at(0), named(1, most), source), Err(Rejection::TooManyNames));
        let key = ("n0".parse().unwrap(), named(1, 0).author());
        let refreshes = (0..).take_while(|_| table.charge(Moment(0), &key, source).is_ok()).count();
        assert_eq!(most + refreshes, PUTS_PER_AUTHOR.burst as usize * slack);
        assert_eq!(table.insert(at(0), named(2, 0), source), Ok(()));
        table.tick(at(35));
        put(&mut table, at(35), 1, 5);
    }
}

#[test]
fn messages_match_the_documented_vectors() {
    let mut table = Table::default();
    let space = SpaceId([1; 32]);
    put(&mut table, at(1_699_999_990), 1, 60);
    let envelope = put(&mut table, at(1_700_000_000), 1, 30).into_envelope();
    let digest = Request::EntryDigest { space, digest: Box::new(table.digest()), is_reply: true };
    for (name, bytes) in [
        ("frame", encode(&Frame::Entry(envelope.clone()))),
        ("digest", encode_message(&digest)),
        ("page", encode_message(&Request::Entries { space, entries: vec![(envelope, 30_000)] })),
    ] {
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let line = format!("entry {name} = {hex}\n");
        assert!(include_str!("../../../../../docs/internals/protocol.md").contains(&line), "{line}");
    }
}
