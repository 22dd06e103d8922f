//! Memory and time stay bounded, whatever the keys and however large the group.

use autopilot::{Access, Counts, Observer, Plan, Report};
use types::ReplicaId;

use crate::cluster::Cluster;

/// Members on a line, 30 ms apart.
pub(crate) fn line(members: u32) -> Vec<Vec<u32>> {
    (0..members).map(|from| (0..members).map(|to| 30 * from.abs_diff(to)).collect()).collect()
}

#[test]
fn every_request_is_counted_once_under_a_proper_prefix_of_its_key() {
    let observer = Observer::default();
    observer.count(Access::Read, "app", "before");
    assert_eq!(observer.take(0, &Plan::default()).prefixes, []);
    let long = format!("a/{}/x", "ü".repeat(400));
    for key in ["", "top", "a/", "a/b", "a/b/c/d/e/f", "//", &long] {
        observer.count(Access::Read, "app", key);
    }
    observer.count(Access::Read, &"b".repeat(300), "a/b");
    let report = observer.take(2_000_000_000, &Plan::default());
    let mut counted: Vec<_> = report.prefixes.iter().map(|counts| (counts.prefix.as_str(), counts.reads)).collect();
    counted.sort_unstable();
    assert_eq!((report.window_ms, counted), (2000, vec![("app/", 3), ("app//", 1), ("app/a/", 2), ("app/a/b/c/", 1)]));
}

#[test]
fn a_listing_counts_for_the_directory_that_contains_its_keys_and_an_erased_directory_for_its_bucket() {
    let observer = Observer::default();
    observer.take(0, &Plan::default());
    for prefix in ["", "a", "a/", "a/b", "c/"] {
        observer.count_listing("app", prefix);
    }
    let mut report = observer.take(1, &Plan::default());
    assert_eq!(reads(&report), [("app/", 2), ("app/a/", 2), ("app/c/", 1)]);
    report.forget(|prefix| prefix == "app/a/");
    assert_eq!(reads(&report), [("app/", 2), ("app/", 2), ("app/c/", 1)]);
}

fn reads(report: &Report) -> Vec<(&str, u32)> {
    let mut reads: Vec<_> = report.prefixes.iter().map(|counts| (counts.prefix.as_str(), counts.reads)).collect();
    reads.sort_unstable();
    reads
}

#[test]
fn only_the_busiest_new_directories_are_looked_up_and_empty_ones_count_for_an_ancestor() {
    let mut cluster = Cluster::three();
    cluster.run(1, |cluster| cluster.read(3, "app/ada/", 1));
    let counts = |prefix: &str, reads| Counts { prefix: prefix.to_owned(), reads, ..Counts::default() };
    let mut prefixes = vec![counts("app/ada/", 5), counts("app/new/", 6), counts("app/new/empty/", 7)];
    prefixes.extend((0..100).map(|number| counts(&format!("app/{number}/"), 1)));
    let report = Report { prefixes, ..Report::default() };
    let fold = |cluster: &Cluster| {
        let (mut reports, mut lookups) = ([(ReplicaId(3), report.clone())], 0);
        let has_objects = |bucket: &str, directory: &str| {
            lookups += 1;
            Ok::<_, ()>((bucket, directory) == ("app", "new/"))
        };
        cluster.pilot.fold_empty_directories(&mut reports, has_objects).unwrap();
        assert_eq!(lookups, 32);
        let [(_, folded)] = reports;
        folded
    };
    assert_eq!(reads(&fold(&cluster))[100..], [("app/ada/", 5), ("app/new/", 6), ("app/new/", 7)]);
    cluster.pilot.forget(|prefix| prefix == "app/ada/");
    assert_eq!(reads(&fold(&cluster))[100..], [("app/", 5), ("app/new/", 6), ("app/new/", 7)]);
}

#[test]
fn threads_lose_no_count() {
    let observer = Observer::default();
    observer.take(0, &Plan::default());
    #[expect(clippy::disallowed_methods, reason = "the test is about threads")]
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| (0..5000).for_each(|n| observer.count(Access::Write, "app", &format!("{}/x", n % 500))));
        }
    });
    assert_eq!(observer.take(1, &Plan::default()).prefixes.iter().map(|counts| counts.writes).sum::<u32>(), 20_000);
}

#[test]
fn a_flood_of_directories_takes_bounded_memory_and_hides_no_busy_one() {
    let padding = "x".repeat(75);
    let allocated = allocation_counter::measure(|| {
        let mut cluster = Cluster::new(line(9));
        for round in 0..8 {
            cluster.read(9, "app/config/", 10);
            for (member, number) in (1..=9).flat_map(|member| (0..600).map(move |number| (member, number))) {
                let directory = format!("{round}-{member}-{number}{padding}/");
                cluster.write(member, &format!("app/{}", directory.repeat(3)), 1);
            }
            cluster.round();
        }
        assert_eq!((cluster.plan(), cluster.pilot.statistics().ranges), (vec!["app/config/ [9]".to_owned()], 255));
    });
    // The observers of all nine members, and the pilot.
    assert!(allocated.bytes_max < 16 << 20 && Observer::LEN_MAX < 1 << 20, "{allocated:?}");
}

#[test]
fn a_plan_has_at_most_64_ranges() {
    let mut cluster = Cluster::three();
    cluster.has_exceptions = false;
    cluster.run(12, |cluster| (0..80).for_each(|bucket| cluster.read(3, &format!("bucket{bucket}/"), 10)));
    assert_eq!((cluster.plan().len(), cluster.ledger.len()), (64, 64));
}

#[test]
fn a_far_busier_range_displaces_the_placement_that_saves_least() {
    let mut cluster = Cluster::three();
    cluster.has_exceptions = false;
    let load = |cluster: &Cluster| {
        cluster.read(3, "quiet/", 10);
        (0..63).for_each(|bucket| cluster.read(3, &format!("bucket{bucket}/"), 15));
    };
    let mut run_until = |is_done: &dyn Fn(&Cluster) -> bool, hot_reads: u64| {
        let is_reached = (0..100).any(|_| {
            cluster.read(3, "hot/", hot_reads);
            cluster.run(1, load);
            is_done(&cluster)
        });
        assert!(is_reached, "{:?}", cluster.plan());
    };
    run_until(&|cluster| cluster.plan().len() == 64, 0);
    run_until(&|cluster| cluster.plan().contains(&"hot/ [3]".to_owned()), 200);
    cluster.run(20, |cluster| {
        cluster.read(3, "hot/", 200);
        load(cluster);
    });
    assert!(!cluster.plan().contains(&"quiet/ [3]".to_owned()));
    assert_eq!((cluster.plan().len(), cluster.ledger.len()), (64, 66));
}

#[test]
fn in_the_largest_group_the_busiest_readers_get_leases() {
    let mut cluster = Cluster::new(line(32));
    cluster
        .run(6, |cluster| (1..=32).for_each(|member| cluster.read(member, "app/", if member > 23 { 50 } else { 5 })));
    assert_eq!(cluster.plan(), ["app/ [24, 25, 26, 27, 28, 29, 30, 31, 32]"]);
}
