//! The pilot prices each member's durable response, and avoids a slow member.

use autopilot::{Access, Avoided};

use crate::cluster::Cluster;

#[test]
fn a_slow_member_alone_loses_its_lease_and_gets_it_back() {
    let mut cluster = Cluster::three();
    let load = |cluster: &Cluster| {
        for (member, node) in (1..).zip(&cluster.nodes) {
            cluster.read(member, "site/", 10);
            let latency_ns = if node.is_slow { 3_000_000_000 } else { 500_000 };
            (0..10).for_each(|_| node.observer.time(Access::Read, "site", "key", latency_ns));
        }
    };
    cluster.run(5, load);
    (cluster.nodes[2].is_slow, cluster.nodes[2].delay_ms) = (true, 502);
    for _ in 0..60 {
        cluster.run(1, load);
        assert_eq!(cluster.plan(), ["site/ [1, 2]"]);
    }
    let avoided = Avoided { replica: 3, reason: "slow", delay_ms: Some(500.0) };
    assert_eq!(cluster.pilot.explain("site/").unwrap().avoided, [avoided]);
    (cluster.nodes[2].is_slow, cluster.nodes[2].delay_ms) = (false, 2);
    cluster.run(1, load);
    assert_eq!(cluster.plan(), ["site/ [1, 2, 3]"]);
    assert_eq!((cluster.reasons(), cluster.pilot.avoided()), (vec!["load", "unavailable", "load"], vec![]));
}

#[test]
fn one_member_cannot_make_the_others_look_slow() {
    let mut cluster = Cluster::three();
    cluster.nodes[2].accuses = true;
    cluster.run(5, |cluster| cluster.read(2, "site/", 10));
    assert_eq!((cluster.plan(), cluster.pilot.avoided()), (vec!["site/ [2]".to_owned()], vec![]));
}

#[test]
fn a_holders_delay_is_priced_unless_all_members_share_it() {
    for (delays_ms, is_leased) in [([2, 2, 2], true), ([2, 2, 150], false), ([150, 150, 150], true)] {
        let mut cluster = Cluster::three();
        cluster.nodes.iter_mut().zip(delays_ms).for_each(|(node, delay_ms)| node.delay_ms = delay_ms);
        cluster.run(5, |_| {});
        cluster.run(20, |cluster| {
            cluster.read(3, "app/", 10);
            cluster.write(1, "app/", 10);
        });
        assert_eq!(cluster.is_local(3, "app/key"), is_leased, "{delays_ms:?}");
    }
}

#[test]
fn a_slow_member_is_no_home() {
    let mut cluster = Cluster::three();
    let load = |cluster: &Cluster| (1..=3).for_each(|member| cluster.request(member, Access::Write, "hot/", 3, 150));
    cluster.run(60, load);
    assert_eq!(cluster.plan(), ["hot/ [] @1"]);
    cluster.nodes[0].is_slow = true;
    cluster.run(1, load);
    assert!(!cluster.plan().concat().contains("@1"), "{:?}", cluster.plan());
}
