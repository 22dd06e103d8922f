//! What the pilot decides, and when it does not.

use autopilot::{Access, Pilot, Policy, Replay, Scope};
use types::ReplicaId;
use types::command::{Holders, PutZone};

use crate::cluster::Cluster;

/// Tokyo reads `app/config/`, and holds the bucket's lease.
fn leased() -> Cluster {
    let mut cluster = Cluster::three();
    cluster.run(5, |cluster| cluster.read(3, "app/config/", 5));
    assert_eq!(cluster.plan(), ["app/ [3]"]);
    cluster
}

fn zone(zone: &str, holders: Holders) -> PutZone {
    PutZone { zone: zone.to_owned(), holders, home: None }
}

#[test]
fn a_read_mostly_prefix_is_leased_and_its_written_neighbour_is_not() {
    let mut cluster = Cluster::three();
    cluster.run(60, |cluster| {
        cluster.read(3, "app/config/", 5);
        (1..=3).for_each(|member| cluster.write(member, "app/events/", 20));
    });
    assert!(
        cluster.is_local(3, "app/config/flags.json") && !cluster.is_local(3, "app/events/1"),
        "{:?}",
        cluster.plan()
    );
    let decision = cluster.ledger.iter().find(|decision| !decision.holders.is_empty()).unwrap();
    assert_eq!((decision.bucket.as_str(), decision.before_us / 1000, decision.after_us / 1000), ("app", 146, 0));
    let explained = cluster.pilot.explain("app/config/flags.json").unwrap();
    assert_eq!((explained.range.scope, cluster.ledger.len() <= 2), (Scope::Whole, true));
    assert!((explained.members[2].reads - 5.0).abs() < 0.1 && explained.members[0].reads == 0.0, "{explained:?}");
    assert!(explained.runner_up.unwrap().mean_ms > 100.0 && explained.range.choice.mean_ms < 1.0);
    assert_eq!(cluster.pilot.explain("app/").unwrap().parts.len(), 1);
    assert_eq!(cluster.pilot.explain("other/"), None);
}

#[test]
fn busy_logs_become_exceptions_and_the_rarely_read_rest_of_their_bucket_stays_local() {
    let mut cluster = Cluster::three();
    let mut remote_rounds = 0;
    for round in 0..400 {
        (0..10).for_each(|number| cluster.read(3, &format!("site/{}/", (10 * round + number) % 300), 1));
        if (30..200).contains(&round) {
            ["site/logs/", "site/traces/"].iter().for_each(|prefix| cluster.write(2, prefix, 200));
        }
        cluster.round();
        remote_rounds += usize::from(!cluster.is_local(3, "site/never-read/k"));
        if round == 199 {
            assert_eq!(cluster.plan(), ["site/ [3]", "site/logs/ []", "site/traces/ []"]);
        }
    }
    assert_eq!(remote_rounds, 0);
    assert_eq!((cluster.plan(), cluster.reasons().last()), (vec!["site/ [3]".to_owned()], Some(&"regrouped")));
}

#[test]
fn an_exception_must_also_pay_for_the_listings_that_it_takes_the_lease_from() {
    for (listings, has_exception) in [(0, true), (10, false)] {
        let mut cluster = Cluster::three();
        cluster.run(60, |cluster| {
            cluster.read(3, "table/data/", 20);
            cluster.write(2, "table/log/", 2);
            (0..listings).for_each(|_| cluster.nodes[2].observer.count_listing("table", ""));
        });
        assert_eq!(!cluster.is_local(3, "table/log/1"), has_exception, "{:?}", cluster.plan());
    }
}

#[test]
fn a_listing_is_priced_against_all_writes_under_its_prefix() {
    let read_ms = |listings: u64| {
        let mut cluster = Cluster::three();
        cluster.run(30, |cluster| {
            cluster.write(3, "table/log/", 5);
            cluster.read(3, "table/", 10 - listings);
            (0..listings).for_each(|_| cluster.nodes[2].observer.count_listing("table", ""));
        });
        cluster.pilot.explain("table/").unwrap().range.choice.read_ms
    };
    assert!(read_ms(0) < 1.0 && read_ms(10) > 30.0, "{} {}", read_ms(0), read_ms(10));
}

#[test]
fn directories_that_are_written_and_then_read_become_no_exceptions() {
    let mut cluster = Cluster::three();
    for batch in 0..20 {
        let directory = format!("pipe/{batch}/");
        cluster.run(8, |cluster| cluster.write(1, &directory, 10));
        assert!(!cluster.plan().iter().any(|placed| placed.starts_with(&directory)), "{:?}", cluster.plan());
        cluster.run(8, |cluster| cluster.read(3, &directory, 20));
    }
    assert!(!cluster.ledger.is_empty());
}

#[test]
fn one_range_serves_a_thousand_buckets_apart_from_the_written_one() {
    let mut cluster = Cluster::three();
    let load = |cluster: &Cluster| {
        (0..1000).for_each(|bucket| cluster.read(2 + bucket % 2, &format!("bucket{bucket}/"), 1));
        cluster.write(1, "logs/", 50);
    };
    cluster.run(10, load);
    assert!(cluster.is_local(3, "bucket999/k") && !cluster.is_local(3, "logs/k"), "{:?}", cluster.plan());
    assert!(cluster.ledger.len() <= 3 && cluster.ledger.iter().any(|decision| decision.bucket.is_empty()));
    assert_eq!(cluster.pilot.explain("bucket999/k").unwrap().range.prefix, "");
    let (plan, decisions) = (cluster.plan(), cluster.ledger.len());
    cluster.pilot = Pilot::new(1 << 32);
    cluster.run(5, |_| {});
    assert_eq!((cluster.plan(), cluster.ledger.len()), (plan, decisions), "a new pilot keeps it");
}

#[test]
fn before_cluster_version_7_only_buckets_are_decided() {
    let mut cluster = Cluster::three();
    cluster.has_exceptions = false;
    cluster.run(20, |cluster| {
        ["app/config/", "site/"].iter().for_each(|prefix| cluster.read(3, prefix, 5));
        cluster.write(2, "app/events/", 50);
    });
    assert_eq!(cluster.plan(), ["site/ [3]"]);
}

#[test]
fn the_lease_follows_the_load() {
    // Virginia's writes wait for London anyway, so London keeps its lease. Tokyo keeps one only if it can pause it.
    for (has_pauses, others) in [(false, ", 2"), (true, ", 2, 3")] {
        let mut cluster = Cluster::three();
        cluster.has_pauses = has_pauses;
        for member in [2, 3, 1] {
            cluster.run(30, |cluster| {
                cluster.read(member, "sun/", 190);
                cluster.write(member, "sun/", 10);
            });
            let other = if member == 1 { others } else { "" };
            assert_eq!(cluster.plan(), [format!("sun/ [{member}{other}]")]);
        }
        assert!(cluster.ledger.len() <= 6, "{:?}", cluster.ledger);
    }
}

#[test]
fn unwritten_data_is_leased_at_its_second_read_and_writes_of_distinct_keys_cause_no_decision() {
    let mut cluster = Cluster::three();
    for round in 0..400 {
        (1..=3).for_each(|member| cluster.write(member, "logs/", 50));
        cluster.read(3, "rare/", u64::from(round % 100 == 0));
        cluster.round();
        assert_eq!(cluster.ledger.len(), usize::from(round >= 100), "round {round}");
    }
    assert_eq!(cluster.plan(), ["rare/ [3]"]);
}

#[test]
fn rarely_read_data_is_leased_soon_after_it_was_loaded() {
    let mut cluster = Cluster::three();
    cluster.run(60, |cluster| cluster.write(2, "archive/", 1000));
    for round in 0..130 {
        cluster.run(1, |cluster| cluster.read(3, "archive/", u64::from(round % 30 == 0)));
    }
    assert_eq!(cluster.plan(), ["archive/ [3]"]);
}

#[test]
fn a_member_that_becomes_an_arbiter_is_no_longer_a_home() {
    let mut cluster = Cluster::three();
    for is_arbiter in [false, true] {
        cluster.nodes[0].is_arbiter = Some(is_arbiter);
        cluster.run(60, |cluster| (1..=3).for_each(|member| cluster.request(member, Access::Write, "hot/", 3, 150)));
        assert_eq!(cluster.plan().iter().any(|placed| placed.ends_with("@1")), !is_arbiter);
    }
}

#[test]
fn contended_keys_get_a_home_and_keep_it() {
    let mut cluster = Cluster::three();
    cluster.run(60, |cluster| (1..=3).for_each(|member| cluster.request(member, Access::Write, "hot/", 3, 150)));
    assert_eq!((cluster.plan(), cluster.ledger.len()), (vec!["hot/ [] @1".to_owned()], 1));
}

#[test]
fn a_lease_ends_when_its_holder_is_idle_down_or_not_allowed() {
    let mut idle = leased();
    idle.run(700, |_| {});
    assert_eq!((idle.reasons(), idle.pilot.statistics().ranges), (vec!["load", "idle"], 0));
    let mut down = leased();
    down.nodes[2].is_up = false;
    down.run(2, |_| {});
    assert_eq!(down.plan().len(), 1, "two reports may be lost");
    down.run(10, |_| {});
    assert_eq!(down.reasons(), ["load", "unavailable"]);
    assert_eq!(down.nodes[2].follower.plan().placements, [], "a member without a pilot drops the plan");
    let mut forbidden = leased();
    forbidden.nodes[2].may_hold = false;
    forbidden.run(10, |cluster| cluster.read(3, "app/config/", 500));
    assert_eq!((forbidden.plan().len(), forbidden.reasons()), (0, vec!["load", "unavailable"]));
}

#[test]
fn zones_set_by_hand_win_whether_they_are_wider_or_narrower() {
    let london = || Holders::These(vec![ReplicaId(2)]);
    for (manual, is_around) in [("", true), ("app/", true), ("app/config/", false), ("app/config/secret", false)] {
        let mut cluster = leased();
        cluster.manual = vec![zone(manual, london())];
        assert!(!cluster.is_local(3, "app/config/secret") && cluster.is_local(2, "app/config/secret"), "{manual}");
        cluster.run(5, |cluster| cluster.read(3, "app/config/", 50));
        let expected = if is_around { vec!["load", "manual"] } else { vec!["load"] };
        assert!(cluster.reasons().starts_with(&expected) && !cluster.is_local(3, "app/config/secret"), "{manual}");
        let is_manual = cluster.pilot.explain("app/config/").unwrap().range.scope == Scope::Manual;
        assert_eq!(is_manual, manual != "app/config/secret");
    }
}

#[test]
fn a_manual_zone_keeps_the_holders_of_the_manual_zones_around_it() {
    let mut cluster = Cluster::three();
    let these = |member| Holders::These(vec![ReplicaId(member)]);
    cluster.manual = vec![zone("", these(1)), zone("app/", these(2)), zone("app/hot/", Holders::Nobody)];
    assert_eq!([1, 2, 3].map(|member| cluster.is_local(member, "app/hot/k")), [true, true, false]);
}

#[test]
fn a_decision_takes_effect_only_once_it_is_recorded() {
    let mut cluster = Cluster::three();
    cluster.is_ledger_down = true;
    cluster.run(10, |cluster| cluster.read(3, "app/", 50));
    assert_eq!(cluster.plan().len(), 0);
    cluster.is_ledger_down = false;
    cluster.run(1, |cluster| cluster.read(3, "app/", 50));
    assert_eq!(cluster.plan(), ["app/ [3]"]);
}

#[test]
fn a_new_pilot_keeps_the_plan() {
    let mut cluster = Cluster::three();
    let load = |cluster: &Cluster| {
        ["app/a/", "app/b/"].iter().for_each(|prefix| cluster.read(3, prefix, 5));
        cluster.write(2, "app/logs/", 50);
    };
    cluster.run(80, load);
    let (plan, decisions) = (cluster.pilot.plan(), cluster.ledger.len());
    assert_eq!(cluster.plan(), ["app/ [3]", "app/logs/ []"]);
    cluster.pilot = Pilot::new(1 << 32);
    cluster.run(100, load);
    assert_eq!((cluster.pilot.plan(), cluster.ledger.len()), (plan, decisions));
}

#[test]
fn an_erased_key_leaves_no_part_of_its_name() {
    let mut cluster = Cluster::three();
    cluster.run(10, |cluster| {
        cluster.read(3, "people/ada/photos/", 20);
        cluster.write(2, "people/", 50);
    });
    assert_eq!(cluster.plan(), ["people/ada/ [3]"]);
    for node in &mut cluster.nodes {
        assert!(node.follower.erase("people", "ada/key1") && node.follower.is_draining());
    }
    cluster.run(10, |cluster| cluster.read(3, "other/bob/", 20));
    assert!(cluster.plan() == ["other/ [3]"] && cluster.reasons().contains(&"erased"));
    let frames: Vec<_> = cluster.pilot.frames_after(0).collect();
    let everything = format!("{:?}", (cluster.pilot.summaries(), cluster.plan(), &cluster.ledger, frames));
    assert!(!everything.contains("ada/") && !cluster.nodes[0].follower.is_draining(), "{everything}");
}

#[test]
fn a_trace_replays_to_what_the_pilot_predicted() {
    let mut cluster = Cluster::three();
    cluster.run(25, |cluster| cluster.read(3, "app/config/", 20));
    let (mut off, mut learned) = (Replay::new(Policy::Off), Replay::new(Policy::Learned));
    for frame in cluster.pilot.frames_after(0) {
        off.feed(frame).and(learned.feed(frame)).unwrap();
    }
    assert_eq!((off.requests, off.decisions, learned.decisions), (500.0, 0, 1));
    let predicted = cluster.pilot.statistics();
    assert!((off.mean_ms() - predicted.off_ms).abs() < 0.01 && off.mean_ms() > 146.0);
    assert!((learned.mean_ms() - predicted.learned_ms).abs() < 1.0 && learned.mean_ms() < 15.0);
    let good = cluster.pilot.frames_after(0).last().unwrap();
    let damages: [fn(&mut autopilot::Frame); 5] = [
        |frame| frame.version = 2,
        |frame| frame.members.clear(),
        |frame| frame.faults = usize::MAX,
        |frame| frame.ranges[0].load.reads.push(1.0),
        |frame| frame.round_trips_ms[0][1] = f64::NAN,
    ];
    for damage in damages {
        let mut frame = good.clone();
        damage(&mut frame);
        assert!(learned.feed(&frame).is_err(), "{frame:?}");
    }
}
