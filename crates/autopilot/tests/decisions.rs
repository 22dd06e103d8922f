//! What the policies decide, and when they do not.

use autopilot::{Access, Pilot, Policy, Replay, Scope};
use types::command::{AutopilotMode, Holders, PutZone};

use crate::cluster::Cluster;

const POLICIES: [AutopilotMode; 2] = [AutopilotMode::Optimizer, AutopilotMode::Learned];

/// Tokyo reads `app/config/`, and holds its lease.
fn leased(mode: AutopilotMode) -> Cluster {
    let mut cluster = Cluster::three(mode);
    cluster.run(5, |cluster| cluster.read(3, "app/config/", 5));
    assert_eq!(cluster.plan(), ["app/config/ [3]"]);
    cluster
}

#[test]
fn a_read_mostly_prefix_is_leased_and_its_written_neighbour_is_not() {
    for mode in POLICIES {
        let mut cluster = Cluster::three(mode);
        cluster.run(60, |cluster| {
            cluster.read(3, "app/config/", 5);
            (1..=3).for_each(|member| cluster.write(member, "app/events/", 20));
        });
        assert_eq!((cluster.plan(), cluster.reasons()), (vec!["app/config/ [3]".to_owned()], vec!["load"]));
        let decision = &cluster.ledger[0];
        assert_eq!((decision.bucket.as_str(), decision.before_us / 1000, decision.after_us / 1000), ("app", 146, 0));
        let explained = cluster.pilot.explain("app/config/flags.json").unwrap();
        assert_eq!((explained.range.prefix.as_str(), explained.range.scope), ("app/config/", Scope::Whole));
        assert!((explained.members[2].reads - 5.0).abs() < 0.1 && explained.members[0].reads == 0.0, "{explained:?}");
        assert!(explained.runner_up.unwrap().mean_ms > 100.0 && explained.range.choice.mean_ms < 1.0);
        assert_eq!(cluster.pilot.explain("app/").unwrap().parts.len(), 2);
        assert_eq!(cluster.pilot.explain("other/"), None);
    }
}

#[test]
fn directories_with_the_same_traffic_share_one_lease_until_one_of_them_is_written() {
    for mode in POLICIES {
        let mut cluster = Cluster::three(mode);
        let reads =
            |cluster: &Cluster| ["site/css/", "site/img/"].iter().for_each(|prefix| cluster.read(3, prefix, 10));
        cluster.run(10, reads);
        assert_eq!(cluster.plan(), ["site/ [3]"]);
        cluster.run(10, |cluster| {
            reads(cluster);
            cluster.write(2, "site/log/", 40);
        });
        assert_eq!(cluster.plan(), ["site/css/ [3]", "site/img/ [3]"]);
        assert!(cluster.reasons().contains(&"regrouped"));
    }
}

#[test]
fn the_lease_follows_the_load() {
    for mode in POLICIES {
        let mut cluster = Cluster::three(mode);
        for member in [2, 3, 1] {
            cluster.run(30, |cluster| {
                cluster.read(member, "sun/", 190);
                cluster.write(member, "sun/", 10);
            });
            // Virginia's writes wait for London anyway, so the learned policy leaves London its lease.
            let other = if (mode, member) == (AutopilotMode::Learned, 1) { ", 2" } else { "" };
            assert_eq!(cluster.plan(), [format!("sun/ [{member}{other}]")]);
        }
        assert!(cluster.ledger.len() <= 5, "{:?}", cluster.ledger);
    }
}

#[test]
fn writes_of_distinct_keys_and_occasional_reads_cause_no_decision() {
    for mode in POLICIES {
        let mut cluster = Cluster::three(mode);
        for round in 0..200 {
            (1..=3).for_each(|member| cluster.write(member, "logs/", 50));
            cluster.read(3, "rare/", u64::from(round % 10 == 0));
            cluster.round();
        }
        assert_eq!(cluster.ledger, []);
    }
}

#[test]
fn contended_keys_get_a_home_and_keep_it() {
    for mode in POLICIES {
        let mut cluster = Cluster::three(mode);
        cluster.run(60, |cluster| (1..=3).for_each(|member| cluster.request(member, Access::Write, "hot/", 3, 150)));
        assert_eq!((cluster.plan(), cluster.ledger.len()), (vec!["hot/ [] @1".to_owned()], 1));
    }
}

#[test]
fn a_lease_ends_when_its_holder_is_idle_down_or_not_allowed() {
    for mode in POLICIES {
        let mut idle = leased(mode);
        idle.run(300, |_| {});
        assert_eq!((idle.reasons(), idle.pilot.statistics().ranges), (vec!["load", "idle"], 0), "{mode:?}");
        let mut down = leased(mode);
        down.nodes[2].is_up = false;
        down.run(2, |_| {});
        assert_eq!(down.plan().len(), 1, "two reports may be lost");
        down.run(10, |_| {});
        assert_eq!(down.reasons(), ["load", "unavailable"]);
        assert_eq!(down.nodes[2].follower.plan().placements, [], "a member without a pilot drops the plan");
        let mut forbidden = leased(mode);
        forbidden.nodes[2].may_hold = false;
        forbidden.run(10, |cluster| cluster.read(3, "app/config/", 500));
        assert_eq!((forbidden.plan().len(), forbidden.reasons()), (0, vec!["load", "unavailable"]));
    }
}

#[test]
fn zones_set_by_hand_win_whether_they_are_wider_or_narrower() {
    for mode in POLICIES {
        for zone in ["", "app/", "app/config/", "app/config/secret"] {
            let mut cluster = leased(mode);
            cluster.manual = vec![PutZone { zone: zone.to_owned(), holders: Holders::Everyone, home: None }];
            assert_eq!(
                cluster.nodes[2].follower.zones(cluster.manual.clone()),
                cluster.manual,
                "before the pilot knows"
            );
            cluster.run(5, |cluster| cluster.read(3, "app/config/", 50));
            assert_eq!((cluster.plan().len(), cluster.reasons()), (0, vec!["load", "manual"]), "{zone}");
        }
    }
}

#[test]
fn a_decision_takes_effect_only_once_it_is_recorded() {
    for mode in POLICIES {
        let mut cluster = Cluster::three(mode);
        cluster.is_ledger_down = true;
        cluster.run(10, |cluster| cluster.read(3, "app/", 50));
        assert_eq!(cluster.plan().len(), 0);
        cluster.is_ledger_down = false;
        cluster.run(1, |cluster| cluster.read(3, "app/", 50));
        assert_eq!(cluster.plan(), ["app/ [3]"]);
    }
}

#[test]
fn a_new_pilot_keeps_the_plan() {
    for mode in POLICIES {
        let mut cluster = leased(mode);
        cluster.pilot = Pilot::new(2);
        cluster.run(20, |cluster| cluster.read(3, "app/config/", 5));
        assert_eq!((cluster.plan(), cluster.ledger.len()), (vec!["app/config/ [3]".to_owned()], 1));
        assert_eq!(cluster.pilot.plan().unwrap().placements[0].range, cluster.ledger[0].range);
    }
}

#[test]
fn an_erased_key_leaves_no_part_of_its_name() {
    for mode in POLICIES {
        let mut cluster = Cluster::three(mode);
        cluster.run(5, |cluster| ["people/ada/", "other/bob/"].iter().for_each(|prefix| cluster.read(3, prefix, 20)));
        assert_eq!(cluster.plan(), ["other/bob/ [3]", "people/ada/ [3]"]);
        for node in &mut cluster.nodes {
            assert!(node.follower.erase("people", "ada/key1") && node.follower.is_draining());
        }
        cluster.run(10, |cluster| cluster.read(3, "other/bob/", 20));
        assert!(cluster.plan().contains(&"other/bob/ [3]".to_owned()) && cluster.reasons().contains(&"erased"));
        let frames: Vec<_> = cluster.pilot.frames_after(0).collect();
        let everything = format!("{:?}", (cluster.pilot.summaries(), cluster.plan(), &cluster.ledger, frames));
        assert!(!everything.contains("ada") && !cluster.nodes[0].follower.is_draining(), "{everything}");
    }
}

#[test]
fn a_trace_replays_to_what_the_pilot_predicted() {
    let mut cluster = Cluster::three(AutopilotMode::Optimizer);
    cluster.run(25, |cluster| cluster.read(3, "app/config/", 20));
    let (mut off, mut optimizer) = (Replay::new(Policy::Off), Replay::new(Policy::Optimizer));
    for frame in cluster.pilot.frames_after(0) {
        off.feed(frame).and(optimizer.feed(frame)).unwrap();
    }
    assert_eq!((off.requests, off.decisions, optimizer.decisions), (500.0, 0, 1));
    let predicted = cluster.pilot.statistics();
    assert!((off.mean_ms() - predicted.off_ms).abs() < 0.01 && off.mean_ms() > 146.0);
    assert!((optimizer.mean_ms() - predicted.optimizer_ms).abs() < 1.0 && optimizer.mean_ms() < 15.0);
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
        assert!(optimizer.feed(&frame).is_err(), "{frame:?}");
    }
}
