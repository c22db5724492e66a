//! Tests that each kind of fault fires, is counted and violates no invariant. A requested fault that has no effect must
//! be named, and end the run with exit code 1.

use starling_simulations::record::{RunRecord, Verdict};
use starling_simulations::runner;
use starling_simulations::scenario::load_text;

/// Five nodes on two sites, with four writes a second for twenty seconds.
const BASE: &str = r#"
version = 1
name = "one-fault"
summary = "One fault."
learn = "What it does."
duration = "20s"
drain = "40s"

[[group]]
name = "east"
count = 3

[[group]]
name = "west"
count = 2

[workload]
rate = 4.0
documents = 4

[expect]
no_lost_writes = true
false_offences_max = 0
"#;

/// Each fault's TOML, and the unit in which its effects are counted.
const FAULTS: [(&str, &str); 40] = [
    ("kind = 'partition'\nshape = 'halves'", "frames, dials and connections cut"),
    ("kind = 'partition'\nshape = 'halves'\nsides = ['east', 'west']", "frames, dials and connections cut"),
    ("kind = 'partition'\nshape = 'ways'\ncount = 3", "frames, dials and connections cut"),
    ("kind = 'partition'\nshape = 'isolate'\ncount = 2", "frames, dials and connections cut"),
    ("kind = 'partition'\nshape = 'bridge'", "frames, dials and connections cut"),
    ("kind = 'partition'\nshape = 'one-way'\nsides = ['east', 'west']", "frames, dials and connections cut"),
    ("kind = 'partition'\nshape = 'non-transitive'", "frames, dials and connections cut"),
    ("kind = 'partition'\nshape = 'swizzle-clog'", "frames, dials and connections cut"),
    (
        "kind = 'partition'\nshape = 'halves'\nflap = { cut = '1s', whole = '1s' }",
        "frames, dials and connections cut",
    ),
    ("kind = 'partition'\nshape = 'ways'\ncount = 2\nheal_over = '4s'", "frames, dials and connections cut"),
    ("kind = 'loss'\nrate = 0.3", "frames lost"),
    ("kind = 'burst'\nrate = 0.3\nlength = 5", "frames lost"),
    ("kind = 'duplicate'\nrate = 0.3", "frames doubled"),
    ("kind = 'reorder'\nrate = 0.3", "frames overtaken"),
    ("kind = 'slow'\nlatency = { distribution = 'constant', mean = '500ms' }", "frames delayed"),
    ("kind = 'narrow'\nbandwidth = '32kbit'", "frames delayed"),
    ("kind = 'corrupt'\nrate = 0.05", "frames damaged"),
    ("kind = 'pause'\non = { random = 2 }", "processes stopped for a while"),
    ("kind = 'crash'\non = 'west-0'", "processes killed"),
    ("kind = 'kill-in-io'\nstep = 3\non = 'west-0'", "processes killed"),
    ("kind = 'restart'\non = { percent = 40 }", "processes restarted"),
    ("kind = 'wipe'\non = 'west-0'", "disks emptied"),
    ("kind = 'restore'\nage = '4s'\non = 'west-0'", "backups restored"),
    ("kind = 'clone'\non = 'west-0'", "twins started"),
    ("kind = 'churn'\nup = '2s'\ndown = '1s'\non = 'west'", "processes killed"),
    ("kind = 'clock-offset'\nby = '1h'\non = 'west'", "clocks set"),
    ("kind = 'clock-drift'\nppm = 10000\non = 'west'", "clocks set"),
    ("kind = 'clock-step'\nby = '-1d'\non = 'west-0'", "clocks set"),
    ("kind = 'lose-unsynced'\non = 'west-0'", "machines without power"),
    ("kind = 'torn-write'\non = 'west-0'", "machines without power"),
    ("kind = 'io-error'\nrate = 0.5\non = 'west-0'", "commits failed"),
    ("kind = 'disk-full'\non = 'west-0'", "commits refused"),
    ("kind = 'bit-rot'\nbits = 20\non = 'west-0'", "bits flipped"),
    ("kind = 'hostile'\ndoes = 'garbage'\non = 'west-0'", "hostile acts"),
    ("kind = 'hostile'\ndoes = 'forge'\non = 'west-0'", "hostile acts"),
    ("kind = 'hostile'\ndoes = 'alter'\non = 'west-0'", "hostile acts"),
    ("kind = 'hostile'\ndoes = 'replay'\non = 'west-0'", "hostile acts"),
    ("kind = 'hostile'\ndoes = 'withhold'\non = 'west-0'", "hostile acts"),
    ("kind = 'hostile'\ndoes = 'orphan-flood'\non = 'west-0'", "hostile acts"),
    ("kind = 'hostile'\ndoes = 'poison'\non = 'west-0'", "hostile acts"),
];

/// The instantaneous kinds.
const INSTANTANEOUS: [&str; 3] = ["'clone'", "'clock-step'", "'bit-rot'"];

fn run(text: &str) -> RunRecord {
    let loaded = load_text("one-fault.toml", text, None).unwrap_or_else(|found| panic!("{text}\n{found:#?}"));
    runner::Stage::load(&loaded).and_then(|stage| stage.run(1)).expect("the run begins")
}

fn with(fault: &str) -> String {
    let lasts = if INSTANTANEOUS.iter().any(|kind| fault.contains(kind)) { "" } else { "for = '8s'\n" };
    format!("{BASE}\n[[fault]]\n{fault}\nat = '5s'\n{lasts}")
}

fn details(record: &RunRecord) -> String {
    format!("{:?} {:?} {:#?}", record.undecided, record.faults, record.violations)
}

#[test]
fn every_kind_of_fault_fires_and_is_counted_and_the_invariants_hold() {
    for (fault, counted) in FAULTS {
        let record = run(&with(fault));
        assert_eq!(record.verdict, Verdict::Held, "{fault}: {}", details(&record));
        let [recorded] = record.faults.as_slice() else { panic!("{fault}: one fault is told") };
        assert!(recorded.fired > 0 && recorded.counted == counted, "{fault}: {recorded:?}");
        assert_eq!((recorded.occurrences, recorded.spans.len()), (1, 1), "{fault}");
        assert!(fault.contains(&format!("'{}'", recorded.kind)), "{fault}: {recorded:?}");
    }
}

#[test]
fn a_fleet_may_begin_with_nodes_that_only_read() {
    let record = run(&BASE.replace("count = 3", "count = 3\nrole = 'reader'"));
    assert_eq!(record.verdict, Verdict::Held, "{}", details(&record));
}

#[test]
fn a_partition_has_the_sides_of_its_shape() {
    let rows: [(&str, &[usize]); 7] = [
        ("shape = 'halves'\nsides = ['east', 'west']", &[3, 2]),
        ("shape = 'ways'\ncount = 3", &[2, 2, 1]),
        ("shape = 'isolate'\ncount = 2", &[2]),
        ("shape = 'isolate'\nsides = ['west']", &[2]),
        // One node is on both sides.
        ("shape = 'bridge'", &[3, 3]),
        ("shape = 'one-way'", &[3, 2]),
        ("shape = 'non-transitive'", &[2, 1, 1, 1]),
    ];
    for (shape, sizes) in rows {
        let record = run(&with(&format!("kind = 'partition'\n{shape}")));
        let [band] = record.bands.as_slice() else { panic!("{shape}: {:?}", record.bands) };
        assert_eq!(band.sides.iter().map(Vec::len).collect::<Vec<_>>(), sizes, "{shape}");
        assert_eq!((band.from_us, band.to_us), (5_000_000, 13_000_000), "{shape}");
    }
}

#[test]
fn a_clone_is_on_the_side_of_its_original() {
    let cut = with("kind = 'partition'\nshape = 'halves'\nsides = ['east', 'west']");
    let record = run(&format!("{cut}\n[[fault]]\nkind = 'clone'\non = 'west-0'\nat = '2s'\n"));
    assert_eq!(record.bands[0].sides, [vec![0, 1, 2], vec![3, 4, 5]]);
    let meanwhile = record.divergence.iter().filter(|at| (8_000_000..13_000_000).contains(&at.at_us));
    let states: Vec<u64> = meanwhile.map(|at| at.states).collect();
    assert!(states.len() > 10 && states.iter().all(|states| *states > 1), "{states:?}");
}

#[test]
fn delays_at_an_isolated_clone_are_attributed_to_the_partition() {
    let cut = with("kind = 'partition'\nshape = 'isolate'\nsides = ['west-0']");
    let twin = "kind = 'clone'\non = 'west-0'\nat = '2s'";
    let slow = "kind = 'slow'\nlatency = { distribution = 'constant', mean = '100ms' }\non = 'east'";
    let record = run(&format!("{cut}\n[[fault]]\n{twin}\n\n[[fault]]\n{slow}\nat = '5s'\nfor = '8s'\n"));
    let blamed: Vec<Option<u32>> =
        record.waits.iter().filter(|waited| waited.node == 5).map(|waited| waited.fault).collect();
    assert!(blamed.contains(&Some(0)) && !blamed.contains(&Some(2)), "{blamed:?}");
}

#[test]
fn a_partition_may_flap_fall_silent_node_by_node_and_heal_in_stages() {
    let flapping = run(&with("kind = 'partition'\nshape = 'halves'\nflap = { cut = '1s', whole = '1s' }"));
    assert_eq!(flapping.bands.len(), 4, "{:?}", flapping.bands);
    let swizzled = run(&with("kind = 'partition'\nshape = 'swizzle-clog'\ncount = 3"));
    let begins: Vec<u64> = swizzled.bands.iter().map(|band| band.from_us).collect();
    assert!(begins.len() == 3 && begins[0] < begins[1] && begins[1] < begins[2], "{begins:?}");
    let staged = run(&with("kind = 'partition'\nshape = 'halves'\nheal_over = '4s'"));
    assert_eq!(staged.bands[0].to_us, 17_000_000);
}

#[test]
fn the_last_heal_is_when_nothing_is_left_of_the_last_fault() {
    let rows = [
        ("kind = 'partition'\nshape = 'halves'", 13),
        ("kind = 'partition'\nshape = 'halves'\nheal_over = '4s'", 17),
        // The duration ends before the last link or process is back.
        ("kind = 'partition'\nshape = 'halves'\nheal_over = '30s'", 20),
        ("kind = 'churn'\nup = '1s'\ndown = '1h'\non = 'west'", 20),
        // A node that another fault keeps down does not extend the churn.
        (
            "kind = 'restart'\non = 'west'\nat = '12s'\nfor = '4s'\n\n\
             [[fault]]\nkind = 'churn'\nup = '1s'\ndown = '200ms'\non = 'west'",
            16,
        ),
    ];
    for (fault, second) in rows {
        let record = run(&with(fault));
        let over = (record.faults[0].spans[0].to_us, record.timings.healed_us);
        assert_eq!(over, (second * 1_000_000, second * 1_000_000), "{fault}");
    }
}

#[test]
fn a_fault_repeats_up_to_its_until_time_and_ends_at_the_final_heal() {
    let times = |text: &str| -> Vec<(u64, u64)> {
        let record = run(&format!("{BASE}\n[[fault]]\nkind = 'pause'\non = 'east-0'\n{text}\n"));
        let spans = record.faults[0].spans.iter();
        spans.map(|span| (span.from_us / 1_000_000, span.to_us / 1_000_000)).collect()
    };
    assert_eq!(times("at = '2s'\nfor = '1s'\nevery = '5s'\nuntil = '13s'"), [(2, 3), (7, 8), (12, 13)]);
    assert_eq!(times("at = '2s'\nuntil = 'healed'"), [(2, 20)]);
}

#[test]
fn faults_that_meet_at_a_node_do_not_end_each_other() {
    let rows = [
        ("kind = 'kill-in-io'\nstep = 20\non = 'west-0'", 12),
        // A node that churn stopped returns after its down time, or at the final heal.
        ("kind = 'churn'\nup = '100ms'\ndown = '1h'\non = 'west-0'", 19),
    ];
    for (fault, last) in rows {
        let restart = "kind = 'restart'\non = 'west-0'\nat = '5s'\nfor = '2s'";
        let record = run(&format!("{}\n[[fault]]\n{restart}\n", with(fault)));
        // The process stopped before the pending power cut, which must not affect the next process.
        assert!(record.violations.is_empty(), "{fault}: {}", details(&record));
        let samples = record.lag.at_us.iter().zip(&record.lag.missing[3]);
        let mut down: Vec<u64> =
            samples.filter(|(_, missing)| **missing < 0).map(|(at, _)| *at / 1_000_000).collect();
        down.dedup();
        assert_eq!(down, (5..=last).collect::<Vec<u64>>(), "{fault}");
    }
}

#[test]
fn an_input_that_waits_between_two_samples_counts() {
    let record = run(&BASE.replace("[expect]", "[expect]\nqueue_max = 0"));
    let missed: Vec<&str> = record.violations.iter().map(|violation| violation.name.as_str()).collect();
    assert_eq!(missed, ["queue_max"], "{}", details(&record));
}

#[test]
fn writes_that_only_a_lost_disk_had_are_counted() {
    let alone = with("kind = 'partition'\nshape = 'isolate'\nsides = ['west-0']");
    let text = alone.replace("rate = 4.0", "rate = 4.0\nwriters = 'west-0'");
    let wiped = "kind = 'wipe'\non = 'west-0'\nat = '11s'\nfor = '1s'";
    let lost = |text: &str| run(text).writes.lost_with_disks;
    assert_eq!(lost(&text), 0);
    assert!(lost(&format!("{text}\n[[fault]]\n{wiped}\n")) > 0);
}

#[test]
fn a_node_whose_disk_is_too_small_refuses_writes_and_is_named() {
    let small = BASE.replace("count = 2", "count = 2\ndisk = { capacity = '384KiB' }");
    let record = run(&small.replace("rate = 4.0", "rate = 20.0\nvalue = '2KiB'"));
    let full: Vec<&str> = record
        .nodes
        .iter()
        .filter(|node| node.disk_full_us.is_some())
        .map(|node| node.name.as_str())
        .collect();
    assert_eq!(full, ["west-0", "west-1"], "{}", details(&record));
    assert!(record.writes.refused > 0);
    assert_eq!(record.verdict, Verdict::Violated, "they cannot hold what the others wrote");
    let cause = starling_simulations::report::descriptions::cause(&record);
    assert!(cause.contains("The disk of west-"), "{cause}");
    assert!(record.violations.iter().all(|violation| violation.property != Some(13)), "{}", details(&record));
}

#[test]
fn a_fault_that_never_fires_makes_the_run_undecided_and_is_named() {
    let record = run(&with("kind = 'duplicate'\nrate = 0.000001"));
    assert_eq!((record.verdict, record.exit_code()), (Verdict::Undecided, 1), "{}", details(&record));
    assert!(record.undecided.iter().any(|why| why.contains("duplicate")), "{:?}", record.undecided);
}

#[test]
fn a_run_with_nothing_to_check_is_undecided() {
    let all_hostile = with("kind = 'hostile'\ndoes = 'garbage'");
    // Every process is down while clients write.
    let all_down = with("kind = 'restart'").replace("rate = 4.0", "rate = 4.0\nfrom = '6s'\nuntil = '12s'");
    for (text, why) in [(all_hostile, "no honest node"), (all_down, "no write was acknowledged")] {
        let record = run(&text);
        assert_eq!(record.verdict, Verdict::Undecided, "{why}: {}", details(&record));
        assert!(
            record.undecided.iter().any(|details| details.contains(why)),
            "{why}: {:?}",
            record.undecided
        );
    }
}

#[test]
fn a_fault_description_names_the_affected_nodes_and_the_actual_effect() {
    let words = |fault: &str| run(&with(fault)).faults[0].words.clone();
    let never = words("kind = 'kill-in-io'\nstep = 100000\non = 'west-0'");
    assert_eq!(never, "power cut at west-0: disk operation 100000 did not come in time (5 s at most)");
    assert_eq!(words("kind = 'disk-full'\non = ['west', 'east-1']"), "disk full at east-1, west");
    let sides = "kind = 'partition'\nshape = 'halves'\nsides = ['west-0', ['east', 'west-1']]";
    assert_eq!(words(sides), "halves: west-0 | east, west-1");
}

#[test]
fn late_write_totals_are_complete_when_the_list_is_truncated() {
    let full = "kind = 'disk-full'\non = 'east-0'\nat = '2s'\nfor = '15s'";
    let text = with("kind = 'partition'\nshape = 'halves'\nsides = ['east', 'west']")
        .replace("rate = 4.0", "rate = 100.0");
    let record = run(&format!("{text}\n[[fault]]\n{full}\n"));
    let counted: u64 = record.waits.iter().map(|waited| waited.late + waited.never).sum();
    assert_eq!(record.missed_total, counted);
    assert!(record.missed_total > record.missed.len() as u64, "{}", record.missed_total);
    let faults: std::collections::BTreeSet<_> = record.waits.iter().map(|waited| waited.fault).collect();
    assert!(faults.contains(&Some(0)) && faults.contains(&Some(1)), "{:?}", record.waits);
    let explained = starling_simulations::report::explain::explain(&record);
    assert!(explained.contains("of which 1\u{202f}000 are kept"), "{explained}");
    assert!(explained.contains("(disk-full at east-0)"), "{explained}");
}
