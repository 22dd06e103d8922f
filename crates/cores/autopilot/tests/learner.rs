//! What the learner does: forecasts, corrections, its budget, lessons, and the guards around it.

use autopilot::{Access, Learning, Lesson, Pilot, learner_hash};

use crate::cluster::Cluster;
use crate::limits::line;

fn cluster() -> Cluster {
    Cluster::three()
}

fn learning(cluster: &Cluster, prefix: &str) -> Learning {
    cluster.pilot.explain(prefix).unwrap().learning.unwrap()
}

/// Reports a latency for `count` requests under `app/`.
fn time(cluster: &Cluster, member: usize, access: Access, count: u64, latency_ms: u64) {
    (0..count).for_each(|_| cluster.nodes[member - 1].observer.time(access, "app", "key", latency_ms * 1_000_000));
}

/// Numbers below a bound that look random.
fn noise() -> impl FnMut(u32) -> u32 {
    let mut state = 1_u64;
    move |bound| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as u32 % bound
    }
}

/// Virginia writes all the time, and Tokyo reads for `reading` seconds of each period. Returns the rounds of reads that
/// began without a lease, and the other rounds that began with one.
fn periodic(
    cluster: &mut Cluster,
    seconds: std::ops::Range<usize>,
    (period, reading): (usize, usize),
) -> (usize, usize) {
    let (mut missed, mut wasted) = (0, 0);
    for second in seconds {
        let (is_reading, is_leased) = (second % period < reading, !cluster.plan().is_empty());
        missed += usize::from(is_reading && !is_leased);
        wasted += usize::from(!is_reading && is_leased);
        cluster.write(1, "app/job/", 10);
        cluster.read(3, "app/job/", if is_reading { 40 } else { 0 });
        cluster.round();
    }
    (missed, wasted)
}

#[test]
fn a_lease_is_ready_before_periodic_reads_begin() {
    for (period, reading, lead) in [(30, 8, 4), (600, 60, 40)] {
        let mut cluster = cluster();
        assert!(periodic(&mut cluster, 0..4 * period - 50, (period, reading)).0 > 0);
        let (missed, wasted) = periodic(&mut cluster, 4 * period - 50..6 * period, (period, reading));
        assert!(missed == 0 && wasted <= 4 * lead, "period {period}: {missed}, {wasted}");
        assert_eq!(
            (learning(&cluster, "app/job/").period_s, cluster.pilot.statistics().periodic_ranges),
            (Some(period), 1)
        );
        assert!(cluster.ledger.iter().all(|decision| decision.model == Some(learner_hash())));
    }
}

#[test]
fn a_range_that_is_idle_between_its_jobs_is_remembered() {
    let (mut cluster, mut missed) = (cluster(), Vec::new());
    for second in 0..6000 {
        if second % 1200 < 30 {
            missed.extend(cluster.plan().is_empty().then_some(second));
            cluster.read(3, "app/job/", 20);
        }
        cluster.round();
    }
    assert!(cluster.reasons().contains(&"idle") && missed.iter().all(|second| *second < 3600), "{missed:?}");
}

#[test]
fn the_next_pilot_continues_from_a_lesson() {
    let mut cluster = cluster();
    periodic(&mut cluster, 0..200, (30, 8));
    let lessons = cluster.nodes[1].follower.lessons();
    cluster.pilot = Pilot::new(1 << 32);
    periodic(&mut cluster, 200..201, (30, 8));
    assert_eq!(learning(&cluster, "app/job/").period_s, None);
    for lesson in &lessons {
        cluster.pilot.resume(&minicbor::decode(&minicbor::to_vec(lesson).unwrap()).unwrap());
    }
    assert_eq!((periodic(&mut cluster, 201..250, (30, 8)).0, learning(&cluster, "app/job/").period_s), (0, Some(30)));
}

#[test]
fn an_erasure_drops_the_lessons_of_its_directories() {
    let mut cluster = cluster();
    cluster.run(30, |cluster| {
        cluster.read(3, "app/config/", 20);
        cluster.write(2, "app/ada/", 40);
    });
    let prefixes = |cluster: &Cluster| cluster.nodes[1].follower.lessons().into_iter().map(|lesson| lesson.prefix);
    let lessons = cluster.nodes[1].follower.lessons();
    assert!(prefixes(&cluster).any(|prefix| prefix.len() > "app/".len()));
    for key in ["ada/key1", "config/key1"] {
        cluster.nodes.iter_mut().for_each(|node| _ = node.follower.erase("app", key));
    }
    // These were on their way.
    lessons.into_iter().for_each(|lesson| cluster.nodes[1].follower.remember(lesson));
    cluster.run(100, |_| {});
    assert_eq!((prefixes(&cluster).collect::<Vec<_>>(), cluster.pilot.summaries().len()), (vec!["app/".to_owned()], 1));
}

#[test]
fn a_malformed_lesson_is_ignored_and_an_absurd_one_does_no_harm() {
    let mut taught = cluster();
    periodic(&mut taught, 0..80, (30, 8));
    let good = taught.nodes[1].follower.lessons().into_iter().find(|lesson| lesson.prefix == "app/").unwrap();
    type Damage = fn(&mut Lesson);
    let damages: [(Damage, bool); 8] = [
        (|lesson| lesson.members.truncate(2), false),
        (|lesson| lesson.averages.truncate(2), false),
        (|lesson| lesson.histories.clear(), false),
        (|lesson| lesson.records[0].1[0][0] = f32::NAN, false),
        (|lesson| lesson.histories[0] = (u32::MAX, vec![255; 10_001].into()), true),
        (|lesson| (lesson.time_ms, lesson.rounds) = (u64::MAX, u32::MAX), true),
        (|lesson| lesson.records.fill((-1.0, [[-1e20; 9]; 9])), true),
        (|lesson| lesson.fits = [[-5.0; 5]; 2], true),
    ];
    for (number, (damage, is_usable)) in damages.into_iter().enumerate() {
        let (mut cluster, mut lesson) = (cluster(), good.clone());
        damage(&mut lesson);
        cluster.pilot.resume(&lesson);
        cluster.run(20, |cluster| cluster.read(3, "app/job/", 100));
        assert_eq!(learning(&cluster, "app/job/").observed_s > 20, is_usable, "damage {number}");
        assert_eq!(cluster.plan(), ["app/ [3]"], "damage {number}");
    }
}

#[test]
fn the_largest_lesson_fits_into_a_request() {
    let name = format!("app/{}/", "x".repeat(250));
    let mut cluster = Cluster::new(line(32));
    cluster.run(11, |cluster| cluster.write(1, &name, 20));
    let mut lesson = Lesson { prefix: name, ..cluster.nodes[1].follower.lessons().remove(0) };
    lesson.histories.fill((599, vec![0; 300 * 64].into()));
    assert!(minicbor::to_vec(&lesson).unwrap().len() + 16 < types::limits::MESH_REQUEST_LEN_MAX);
}

#[test]
fn explain_compares_the_predicted_saving_with_the_measured_one() {
    let mut cluster = cluster();
    cluster.run(30, |cluster| {
        cluster.read(3, "app/", 50);
        time(cluster, 3, Access::Read, 50, if cluster.plan().is_empty() { 147 } else { 40 });
    });
    let Learning { forecast, weights, last_change, .. } = learning(&cluster, "app/");
    assert!((forecast[2].reads - 50.0).abs() < 1.0 && forecast[0].reads == 0.0, "{forecast:?}");
    assert!((weights.iter().map(|weight| weight.reads).sum::<f64>() - 1.0).abs() < 1e-9, "{weights:?}");
    let change = last_change.unwrap();
    let savings = [change.predicted_saving_ms, change.measured_saving_ms.unwrap()].map(f64::round);
    assert_eq!((savings, change.measured_ms), ([146.0, 107.0], Some(40.0)));
    assert!(cluster.pilot.statistics().measured_ms.is_some_and(|ms| (40.0..50.0).contains(&ms)));
}

#[test]
fn measured_latencies_decide_whether_conflicts_are_worth_a_home() {
    // The formulas predict about 125 ms for these writes without a home, and 153 ms with one.
    for (latency_ms, plan) in [(120, vec![]), (200, vec!["app/ [] @1"])] {
        let mut cluster = cluster();
        cluster.run(60, |cluster| {
            for member in 1..=3 {
                cluster.request(member, Access::Write, "app/", 5, 10);
                time(cluster, member, Access::Write, 10, if cluster.plan().is_empty() { latency_ms } else { 153 });
            }
        });
        assert_eq!(cluster.plan(), plan, "{:?}", learning(&cluster, "app/"));
    }
}

#[test]
fn a_settled_load_gets_a_home_when_its_keys_become_contended() {
    let mut cluster = cluster();
    for (rounds, keys, latency_ms, plan) in [(150, 1_000_000, 103, vec![]), (30, 5, 195, vec!["app/ [] @1"])] {
        cluster.run(rounds, |cluster| {
            for member in 1..=3 {
                cluster.request(member, Access::Write, "app/", keys, 100);
                time(cluster, member, Access::Write, 100, if cluster.plan().is_empty() { latency_ms } else { 153 });
            }
        });
        assert_eq!(cluster.plan(), plan, "{:?}", learning(&cluster, "app/"));
    }
    assert_eq!(cluster.ledger.len(), 1);
}

#[test]
fn even_writes_of_distinct_keys_cause_no_decision_however_noisy_the_measurements() {
    let (mut cluster, mut noise) = (Cluster::new(line(5)), noise());
    for _ in 0..600 {
        cluster.round_trips_ms = line(5);
        cluster.round_trips_ms.iter_mut().flatten().for_each(|ms| *ms += noise(4) * noise(300));
        for member in 1..=5 {
            let count = 6 + u64::from(noise(13));
            cluster.write(member, "app/", count);
            time(&cluster, member, Access::Write, count, (60 + noise(4) * noise(900)).into());
        }
        cluster.round();
    }
    assert_eq!(cluster.ledger, []);
}

/// Tokyo reads, and `added_ms` is added to its latency without and with a lease. Returns the rounds with a lease, and
/// the rounds in which the range was barred.
fn delayed_reads(cluster: &mut Cluster, rounds: usize, added_ms: (u64, u64)) -> (usize, usize) {
    let (mut leased, mut barred) = (0, 0);
    for _ in 0..rounds {
        cluster.read(3, "app/", 50);
        time(cluster, 3, Access::Read, 50, if cluster.plan().is_empty() { 146 + added_ms.0 } else { added_ms.1 });
        cluster.round();
        leased += cluster.plan().len();
        barred += cluster.pilot.statistics().barred_ranges;
    }
    assert!(!cluster.pilot.statistics().is_suspended);
    (leased, barred)
}

#[test]
fn a_lease_ends_if_it_measures_worse_than_none_but_not_because_the_machines_are_slow() {
    let (leased, barred) = delayed_reads(&mut cluster(), 200, (0, 300));
    assert!(leased < 25 && barred > 170, "{leased}, {barred}");
    let (leased, barred) = delayed_reads(&mut cluster(), 200, (200, 200));
    assert!(leased > 195 && barred == 0, "{leased}, {barred}");
}

#[test]
fn machines_that_become_slow_interrupt_a_lease_only_once() {
    let mut cluster = cluster();
    cluster.nodes[2].may_hold = false;
    delayed_reads(&mut cluster, 100, (0, 0));
    cluster.nodes[2].may_hold = true;
    delayed_reads(&mut cluster, 100, (0, 0));
    // Only a few rounds without the lease can show that the delay is the machines' own.
    let (_, barred) = delayed_reads(&mut cluster, 600, (300, 300));
    assert_eq!((cluster.plan(), cluster.ledger.len()), (vec!["app/ [3]".to_owned()], 3));
    assert!(barred < 60, "{barred}");
}

#[test]
fn changes_that_measure_worse_than_predicted_end_even_if_no_choice_lasts() {
    let (mut cluster, mut since_lease) = (cluster(), 2);
    let (mut paid_ms, mut off_ms, mut slow_writes) = (0, 0, 0);
    for second in 0..600 {
        let is_leased = !cluster.plan().is_empty();
        since_lease = if is_leased { 0 } else { since_lease + 1 };
        // A dropped lease delays London's writes for two more rounds, which is longer than the formulas assume.
        let (member, access, count, [paid, off]) = match second % 4 {
            0 | 1 => (3, Access::Read, 20, [if is_leased { 60 } else { 146 }, 146]),
            _ => (2, Access::Write, 20, [if since_lease <= 2 { 220 } else { 80 }, 80]),
        };
        cluster.request(member, access, "app/", 1_000_000, count);
        // Slow writes end in the next round.
        time(&cluster, 2, Access::Write, slow_writes, 220);
        slow_writes = if paid == 220 { count } else { 0 };
        time(&cluster, member, access, count - slow_writes, paid);
        (paid_ms, off_ms) = (paid_ms + paid, off_ms + off);
        cluster.round();
    }
    assert!(cluster.ledger.len() > 4 && paid_ms * 100 <= off_ms * 105, "{paid_ms}, {off_ms}, {}", cluster.ledger.len());
}

#[test]
fn a_load_that_turns_against_every_lease_costs_at_most_five_percent() {
    let mut cluster = cluster();
    cluster.run(900, |cluster| match cluster.plan().is_empty() {
        true => cluster.read(3, "app/", 20),
        false => cluster.write(2, "app/", 60),
    });
    let statistics = cluster.pilot.statistics();
    assert!(statistics.learned_ms < 1.05 * statistics.off_ms && cluster.ledger.len() > 1, "{statistics:?}");
}

#[test]
fn a_steady_load_with_noisy_counts_and_delays_settles() {
    let (mut cluster, mut noise, mut settled) = (cluster(), noise(), Vec::new());
    let round_trips_ms = cluster.round_trips_ms.clone();
    for round in 0..600 {
        cluster.round_trips_ms.clone_from(&round_trips_ms);
        cluster.round_trips_ms.iter_mut().flatten().for_each(|ms| *ms += noise(40));
        // Tokyo's lease saves about as much as it costs.
        cluster.read(3, "app/", (0..20).map(|_| u64::from(noise(4) == 0)).sum());
        cluster.write(1, "app/", (0..40).map(|_| u64::from(noise(4) == 0)).sum());
        cluster.round();
        if round == 120 {
            settled.clone_from(&cluster.ledger);
        }
    }
    assert_eq!(cluster.ledger, settled);
}

#[test]
fn the_forecast_decides_only_where_that_has_paid() {
    let mut steady = cluster();
    steady.run(100, |cluster| cluster.read(3, "app/", 20));
    let mut moving = cluster();
    periodic(&mut moving, 0..200, (30, 8));
    assert_eq!([&steady, &moving].map(|cluster| learning(cluster, "app/").follows_forecast), [false, true]);
}

#[test]
fn a_slow_pilot_keeps_to_the_best_fixed_choice() {
    let mut slow = cluster();
    slow.clock_step_ns = 6_000_000;
    periodic(&mut slow, 0..100, (30, 8));
    let decisions = slow.ledger.len();
    periodic(&mut slow, 100..200, (30, 8));
    assert!(slow.pilot.statistics().is_suspended && !learning(&slow, "app/").follows_forecast);
    assert_eq!((slow.plan(), slow.ledger.len()), (vec!["app/ [3]".to_owned()], decisions));
}

#[test]
fn a_home_is_used_for_a_detour_that_is_clearly_shorter() {
    // Member 5 reaches the others quickly only through member 1.
    let mut round_trips_ms = line(5);
    (1..4).for_each(|other| (round_trips_ms[4][other], round_trips_ms[other][4]) = (600, 600));
    let mut cluster = Cluster::new(round_trips_ms);
    cluster.run(20, |cluster| cluster.write(5, "app/", 50));
    assert_eq!(cluster.plan(), ["app/ [] @1"]);
}
