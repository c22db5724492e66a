//! Tests of hubs, NAT, profiles, and the causes and checks that a report states.

use starling_simulations::record::{RunRecord, Verdict};
use starling_simulations::report::terminal::{Colour, summary};
use starling_simulations::report::{explain::explain, page::page};
use starling_simulations::runner::Stage;
use starling_simulations::scenario::load_text;

const STAR: &str = "
version = 1
name = 'star'
summary = 'Three shops behind NAT.'
learn = 'They depend on the hub.'
duration = '60s'
drain = '60s'
group = [{ name = 'hub', count = 1 }, { name = 'shop', count = 3, nat = true }]
workload = { documents = 2, writers = 'shop' }
expect = { no_lost_writes = true }
";

const HUB_RESTART: &str = "[[fault]]\nkind = 'restart'\non = 'hub'\nat = '20s'\nfor = '20s'\n";

fn run(text: &str) -> RunRecord {
    let loaded = load_text("star.toml", text, None).unwrap_or_else(|found| panic!("{found:#?}"));
    Stage::load(&loaded).and_then(|stage| stage.run(1)).expect("it runs")
}

#[test]
fn shops_that_cannot_dial_each_other_wait_for_their_hub() {
    let shops_waited = |text: &str| {
        let record = run(&format!("{text}{HUB_RESTART}"));
        assert_eq!(record.verdict, Verdict::Held, "{}", explain(&record));
        record.waits.into_iter().find(|waited| waited.node > 0 && waited.longest_us > 10_000_000)
    };
    assert_eq!(shops_waited(STAR).map(|waited| waited.fault), Some(Some(0)));
    let flat = STAR.replace("nat = true", "nat = false");
    assert_eq!(shops_waited(&flat), None);
    assert!(
        shops_waited(&format!("{flat}network.link = [{{ from = 'shop', to = 'shop', loss = 1.0 }}]\n"))
            .is_some()
    );
}

#[test]
fn the_profile_decides_how_soon_a_dead_host_is_noticed() {
    let text = STAR.replace("no_lost_writes = true", "away_within = '12s'");
    let crash = "fault = [{ kind = 'crash', on = 'hub', at = '10s', for = '45s' }]";
    let verdicts =
        ["lan", "wan"].map(|profile| run(&format!("{text}profile = '{profile}'\n{crash}")).verdict);
    assert_eq!(verdicts, [Verdict::Held, Verdict::Violated]);
}

#[test]
fn a_fault_is_not_blamed_for_what_fails_without_it() {
    let record =
        run(&format!("{STAR}network.link = [{{ from = 'shop-0', to = 'all', loss = 1.0 }}]\n{HUB_RESTART}"));
    assert_eq!(record.verdict, Verdict::Violated);
    assert!(explain(&record).contains("Likely cause: the packet loss"), "{}", explain(&record));
    assert!(record.violations.iter().all(|violation| violation.fault.is_none()));
    assert!(record.missed.iter().all(|missed| missed.until_us.is_some() || missed.fault.is_none()));
    assert_eq!(
        record.expectations[0].measured,
        Some(record.writes.acknowledged.to_string()),
        "each counts once"
    );
}

#[test]
fn of_two_faults_the_one_that_matters_is_blamed() {
    let text = STAR.replace("no_lost_writes = true", "propagation_p99_max = '5s'");
    let record = run(&format!("{text}{HUB_RESTART}[[fault]]\nkind = 'clock-step'\nby = '1s'\nat = '50s'"));
    assert!(explain(&record).contains("Likely cause: restart at hub-0."), "{}", explain(&record));
}

#[test]
fn a_property_without_checks_is_shown_as_not_checked() {
    let record = run(STAR);
    assert!(page(&record, &[]).contains("determinism</td><td>not checked"));
    let text = summary(&[record], &[], Colour::Off);
    assert!(
        text.contains("not checked: forks-do-not-split, idempotence, revocation-holds, determinism"),
        "{text}"
    );
}

#[test]
fn a_hub_carries_the_confirmations_and_member_states_of_thirty_shops() {
    let record = run("extends = 'hub-and-shops'");
    assert_eq!(record.verdict, Verdict::Held, "{}", explain(&record));
    for name in ["confirmations-succeed", "accurate-membership"] {
        assert!(
            record.properties.iter().any(|property| property.name == name && property.checks >= 10),
            "{name}"
        );
    }
}

#[test]
fn a_confirmation_that_times_out_is_a_violation_only_in_a_healthy_fleet() {
    let text = STAR.replace("documents = 2", "documents = 2, confirm = 2, confirm_timeout = '1ms'");
    assert_eq!(run(&text).violations[0].name, "confirmations-succeed");
    let record =
        run(&format!("{text}fault = [{{ kind = 'pause', on = 'hub', at = '5s', until = 'healed' }}]"));
    assert_eq!(record.verdict, Verdict::Held, "{}", explain(&record));
}

#[test]
fn writes_stored_before_a_restart_or_clone_are_not_late_deliveries() {
    let text = STAR.replace("documents = 2", "documents = 2, from = '5s', until = '15s'");
    let record = run(&format!("{text}{HUB_RESTART}[[fault]]\nkind = 'clone'\non = 'shop-0'\nat = '55s'"));
    assert_eq!((record.missed_total, record.propagation.arrivals), (0, 3 * record.writes.acknowledged));
}

#[test]
fn quiet_shops_notice_within_one_ping_that_their_hub_has_rebooted() {
    let text = STAR
        .replace("count = 3", "count = 12")
        .replace("writers = 'shop'", "writers = 'hub'")
        .replace("no_lost_writes = true", "propagation_p99_max = '12s'");
    let crash = "fault = [{ kind = 'crash', on = 'hub', at = '10s', for = '2s' }]";
    let record = run(&format!("{text}profile = 'wan'\n{crash}"));
    assert_eq!(record.verdict, Verdict::Held, "{}", explain(&record));
}
