//! A whole node on a disk that loses power, returns errors or fills up at every operation of a fixed workload. The node
//! must reopen with every acknowledged write, continue, and reach the same state as without the fault.
//!
//! Reads are numerous and similar, so only a sample of them fail. `STARLING_TEST_READ_ERRORS=1000000` covers all of
//! them.

use std::io::ErrorKind;

use crate::life::{Life, STEPS, Shown, undisturbed};
use starling_store::RedbStore;
use starling_store::backend::{Lasting, Loss, LossyBackend, Plan};

/// Attempts per step after a single disk error: the first may fail, and the next reloads the store.
const ATTEMPTS: usize = 3;

/// Default number of reads at which an error is injected.
const READ_ERRORS: u64 = 200;

/// Outcomes for each crash point: all unsynced data lost, none lost, and two random mixes of kept, lost and torn
/// writes.
fn damages(at: u64) -> [Loss; 4] {
    [Loss::All, Loss::Nothing, Loss::Some { seed: 2 * at }, Loss::Some { seed: 2 * at + 1 }]
}

/// Runs the workload until a step is not acknowledged. Returns the number of acknowledged steps.
fn live(disk: &LossyBackend) -> usize {
    let Ok(mut life) = Life::on(disk, 1) else { return 0 };
    (0..STEPS).take_while(|step| life.step(*step)).count()
}

/// Runs the workload from step `from`, inclusive, to the end.
#[track_caller]
fn live_on(life: &mut Life<RedbStore>, from: usize, oracle: &[Shown], story: &str) {
    for step in from..STEPS {
        assert!(life.step(step), "{story}: step {step} after all is well");
    }
    assert_eq!(life.shown().unwrap(), oracle[STEPS], "{story}: at the end");
    life.assert_sound(story);
}

#[track_caller]
fn reopened(disk: &LossyBackend, starts: u8, story: &str) -> Life<RedbStore> {
    Life::on(disk, starts).unwrap_or_else(|why| panic!("{story}: the node does not start: {why:?}"))
}

/// Counts the disk modifications and reads of a fault-free run, excluding shutdown.
fn operations() -> (u64, u64) {
    let disk = LossyBackend::new();
    let mut life = Life::on(&disk, 1).unwrap();
    assert!((0..STEPS).all(|step| life.step(step)));
    let done = (disk.operations(), disk.reads());
    assert!(done.0 > 50, "only {} places where the disk can fail", done.0);
    done
}

/// Samples the reads at which to inject an error, out of `reads` in total.
fn failing_reads(reads: u64) -> impl Iterator<Item = u64> {
    let wanted = std::env::var("STARLING_TEST_READ_ERRORS")
        .map_or(READ_ERRORS, |count| count.parse().expect("a number of reads"));
    (0..reads).step_by(reads.div_ceil(wanted).max(1) as usize)
}

#[test]
fn a_power_cut_at_every_operation_loses_no_acknowledged_write() {
    let oracle = undisturbed();
    let mut in_flight_kept = 0;
    for at in 0..operations().0 {
        let disk = LossyBackend::new();
        disk.cut_power_after(at);
        let acknowledged = live(&disk);
        for (number, loss) in (0..).zip(damages(at)) {
            let story = format!("power cut after {at} operations in step {acknowledged}, {loss:?}");
            let disk = disk.restart(loss);
            let mut life = reopened(&disk, 2, &story);
            let shown = life.shown().unwrap();
            let next = oracle.get(acknowledged + 1);
            assert!(shown == oracle[acknowledged] || Some(&shown) == next, "{story}: {shown:?}");
            in_flight_kept += usize::from(shown != oracle[acknowledged]);
            life.assert_sound(&story);
            // The rest of the workload is the same for every outcome, so run it for only one per crash point, in
            // rotation.
            if number == at % 4 {
                live_on(&mut life, acknowledged, &oracle, &story);
                drop(life);
                let life = reopened(&disk.restart(Loss::All), 3, &story);
                assert_eq!(life.shown().unwrap(), oracle[STEPS], "{story}: after another power cut");
            }
        }
    }
    // Without this the test would also pass for a disk that never keeps anything unsynced.
    assert!(in_flight_kept > 0, "no cut hit between the last write and the sync");
}

#[test]
fn an_error_at_any_one_operation_costs_a_repetition_and_nothing_else() {
    let (changes, reads) = operations();
    let oracle = undisturbed();
    let fail = Plan::Fail(ErrorKind::Other, Lasting::Once);
    for at in (0..changes).chain(failing_reads(reads).map(|read| changes + read)) {
        let disk = LossyBackend::new();
        let story = if at < changes {
            disk.plan_after(at, fail);
            format!("error once after {at} changes of the disk")
        } else {
            disk.plan_after_reads(at - changes, fail);
            format!("error once after {} reads", at - changes)
        };
        let mut life = match Life::on(&disk, 1) {
            Ok(life) => life,
            Err(_) => reopened(&disk, 2, &story),
        };
        for step in 0..STEPS {
            let done = (0..ATTEMPTS).any(|_| life.step(step));
            assert!(done, "{story}: step {step} is never acknowledged");
        }
        assert!(disk.fired(), "{story}: it never came to that");
        assert_eq!(life.shown().unwrap(), oracle[STEPS], "{story}: at the end");
        life.assert_sound(&story);
        drop(life);
        let life = reopened(&disk.restart(Loss::All), 3, &story);
        assert_eq!(life.shown().unwrap(), oracle[STEPS], "{story}: after a power cut");
    }
}

/// Runs the workload, healing the disk after the first failed step.
fn live_through(disk: &LossyBackend, oracle: &[Shown], story: &str) {
    let mut life = Life::on(disk, 1).unwrap_or_else(|_| {
        disk.heal();
        reopened(disk, 2, story)
    });
    for step in 0..STEPS {
        let done = (0..ATTEMPTS).any(|_| {
            let done = life.step(step);
            if !done {
                disk.heal();
            }
            done
        });
        assert!(done, "{story}: step {step} is never acknowledged after all is well");
    }
    assert!(disk.fired(), "{story}: it never came to that");
    disk.heal();
    live_on(&mut life, STEPS, oracle, story);
    drop(life);
    let life = reopened(&disk.restart(Loss::All), 3, story);
    assert_eq!(life.shown().unwrap(), oracle[STEPS], "{story}: after a power cut");
}

#[test]
fn a_disk_that_reads_nothing_from_any_read_on_is_lived_through() {
    let oracle = undisturbed();
    for at in failing_reads(operations().1) {
        let disk = LossyBackend::new();
        disk.plan_after_reads(at, Plan::Fail(ErrorKind::Other, Lasting::ForGood));
        live_through(&disk, &oracle, &format!("no reads after {at}"));
    }
}

/// The last commit's outcome is unknown until the disk returns. Until then the node relies on its in-memory state.
#[test]
fn a_disk_that_is_gone_for_a_while_from_any_operation_on_is_lived_through() {
    let oracle = undisturbed();
    for at in 0..operations().0 {
        let disk = LossyBackend::new();
        disk.plan_after(at, Plan::Vanish);
        live_through(&disk, &oracle, &format!("gone after {at} operations"));
    }
}

/// Injects a persistent fault at every operation. The node must refuse writes but serve reads, and continue once the
/// disk is healed.
fn gets_through(plan: Plan, oracle: &[Shown]) {
    for at in 0..operations().0 {
        let story = format!("{plan:?} after {at} operations");
        let disk = LossyBackend::new();
        disk.plan_after(at, plan);
        let mut step = 0;
        if let Ok(mut life) = Life::on(&disk, 1) {
            while step < STEPS && life.step(step) {
                step += 1;
            }
            for _ in 0..2 {
                // The space may be durable without having been acknowledged, in which case step 0 has nothing to do.
                let refused = step == 0 || step == STEPS || !life.step(step);
                assert!(refused, "{story}: step {step} goes through after all");
                let shown = life.shown().unwrap_or_else(|why| panic!("{story}: reads fail: {why}"));
                let next = oracle.get(step + 1);
                assert!(shown == oracle[step] || Some(&shown) == next, "{story}: {shown:?}");
            }
            disk.heal();
            live_on(&mut life, step, oracle, &story);
            drop(life);
            let life = reopened(&disk.restart(Loss::All), 2, &story);
            assert_eq!(life.shown().unwrap(), oracle[STEPS], "{story}: after a power cut");
        } else {
            // The process exits and is restarted on the healed disk.
            disk.heal();
            live_on(&mut reopened(&disk, 2, &story), 0, oracle, &story);
        }
    }
}

#[test]
fn a_disk_that_takes_no_writes_from_any_operation_on_is_lived_through() {
    gets_through(Plan::Fail(ErrorKind::Other, Lasting::ForGood), &undisturbed());
}

#[test]
fn a_disk_that_is_full_from_any_operation_on_is_lived_through() {
    gets_through(Plan::Fill, &undisturbed());
}

#[test]
fn a_life_that_lost_a_write_would_be_noticed() {
    let oracle = undisturbed();
    let disk = LossyBackend::new();
    let mut life = Life::on(&disk, 1).unwrap();
    for step in [0, 1, 3] {
        assert!(life.step(step));
    }
    assert_ne!(life.shown().unwrap(), oracle[4]);
}
