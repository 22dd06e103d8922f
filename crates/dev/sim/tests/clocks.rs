//! Wall clocks that step, and delays that must not be taken for skew.

use driver::ClockFault;
use sim::group::ClockScene;

const HOUR: i64 = 3_600_000;
/// A write that needs no timeout takes less than this, at a one-way delay of 20 ms.
const NORMAL_MS: u64 = 200;

fn scenes() -> impl Iterator<Item = (ClockScene, usize)> {
    [(3, 1), (5, 1), (5, 2)].into_iter().zip(0..).map(|(size, seed)| (ClockScene::new(seed, size, 20).unwrap(), size.0))
}

/// Each of the machines writes at the usual speed, with a timestamp that is `offset_ms` from the true time.
#[track_caller]
fn assert_normal(scene: &mut ClockScene, machines: std::ops::Range<usize>, offset_ms: std::ops::Range<i64>) {
    for at in machines {
        let write = scene.write(at).unwrap();
        assert!(write.latency_ms < NORMAL_MS && offset_ms.contains(&write.offset_ms), "machine {at}: {write:?}");
        assert_eq!(scene.report(at).fault, None, "machine {at}");
    }
}

fn around(offset_ms: i64) -> std::ops::Range<i64> {
    offset_ms - 1_000..offset_ms + 1_000
}

#[test]
fn timestamps_follow_when_all_clocks_step_forward() {
    for gap_ms in [0, 3_000] {
        for (mut scene, nodes) in scenes() {
            for at in 0..nodes {
                scene.step([at], 2 * HOUR);
                scene.wait(gap_ms).unwrap();
            }
            scene.wait(2_000).unwrap();
            assert_normal(&mut scene, 0..nodes, around(2 * HOUR));
            scene.finish().unwrap();
        }
    }
}

#[test]
fn service_continues_when_all_clocks_step_back_and_after_restarts() {
    for gap_ms in [0, 3_000] {
        for (mut scene, nodes) in scenes() {
            for at in 0..nodes {
                scene.step([at], -2 * HOUR);
                scene.wait(gap_ms).unwrap();
            }
            scene.wait(16_000).unwrap();
            // Timestamps never go back. They lose an eighth of a second per second.
            assert_normal(&mut scene, 0..nodes, -6_000..-1_000);
            for machines in (0..nodes).map(|at| at..at + 1).chain(std::iter::once(0..nodes)) {
                scene.restart(machines).unwrap();
                scene.wait(10_000).unwrap();
                assert_normal(&mut scene, 0..nodes, -60_000..0);
            }
            scene.finish().unwrap();
        }
    }
}

#[test]
fn one_wrong_clock_is_reported_and_moves_no_timestamp() {
    let cases = [(8 * HOUR, Some(ClockFault::Skewed)), (-8 * HOUR, Some(ClockFault::Skewed))];
    for (by_ms, fault) in cases.into_iter().chain([(5_000, Some(ClockFault::Ahead)), (-5_000, None)]) {
        for (mut scene, nodes) in scenes() {
            scene.step([0], by_ms);
            for restarts in [0..0, 0..1] {
                scene.restart(restarts).unwrap();
                scene.wait(10_000).unwrap();
                assert_eq!(scene.report(0).fault, fault, "{by_ms} ms");
                assert_normal(&mut scene, usize::from(fault.is_some())..nodes, around(0));
            }
            let seen = scene.report(1).peers[0];
            assert!((seen.offset_ns / 1_000_000 - by_ms).abs() <= 20 && seen.error_ns < 25_000_000, "{seen:?}");
            scene.step([0], -by_ms);
            scene.wait(2_000).unwrap();
            assert_normal(&mut scene, 0..nodes, around(0));
            scene.finish().unwrap();
        }
    }
}

#[test]
fn clocks_that_are_wrong_one_after_the_other_are_no_majority() {
    let mut scene = ClockScene::new(0, (3, 1), 20).unwrap();
    for at in (0..3).cycle().take(9) {
        scene.step([at], HOUR);
        scene.wait(1_130).unwrap();
        scene.step([at], -HOUR);
    }
    scene.wait(2_000).unwrap();
    assert_normal(&mut scene, 0..3, around(0));
}

#[test]
fn a_step_of_days_is_followed_only_after_a_restart() {
    let (mut scene, year) = (ClockScene::new(0, (3, 1), 20).unwrap(), 365 * 24 * HOUR);
    scene.step(0..3, year);
    scene.wait(40_000).unwrap();
    // Timestamps gain an eighth of a second per second.
    assert_normal(&mut scene, 0..3, 0..7_000);
    scene.step(0..3, -year);
    scene.wait(50_000).unwrap();
    assert_normal(&mut scene, 0..3, around(0));
    scene.step(0..3, year);
    scene.restart(0..3).unwrap();
    scene.wait(10_000).unwrap();
    assert_normal(&mut scene, 0..3, around(year));
}

#[test]
fn a_correct_clock_is_not_called_skewed_by_a_majority_that_is_days_ahead() {
    let mut scene = ClockScene::new(0, (3, 1), 20).unwrap();
    scene.step(0..2, 100 * 24 * HOUR);
    scene.wait(40_000).unwrap();
    assert_eq!([0, 1, 2].map(|at| scene.report(at).fault), [None; 3]);
    assert!(scene.write(0).unwrap().offset_ms < 7_000);
}

#[test]
fn distance_is_not_skew_but_skew_beyond_it_is_refused() {
    let mut scene = ClockScene::new(0, (3, 1), 1_000).unwrap();
    // The limit is 500 ms plus half the round trip.
    for (by_ms, fault) in [(0, None), (1_400, None), (200, Some(ClockFault::Ahead)), (-1_600, None)] {
        scene.step([0], by_ms);
        scene.wait(20_000).unwrap();
        assert_eq!(scene.report(0).fault, fault, "after a step of {by_ms} ms");
        for at in usize::from(fault.is_some())..3 {
            let write = scene.write(at).unwrap();
            assert!(write.latency_ms < 4_500, "machine {at}: {write:?}");
        }
    }
    scene.finish().unwrap();
}

#[test]
fn a_backlog_on_the_journal_streams_is_not_skew() {
    let mut scene = ClockScene::new(0, (3, 1), 20).unwrap();
    scene.queue_journals(1_200);
    for _ in 0..10 {
        scene.wait(1_000).unwrap();
        assert_eq!([0, 1, 2].map(|at| scene.report(at).fault), [None; 3]);
    }
    scene.write(0).unwrap();
    scene.step([0], 700);
    scene.wait(10_000).unwrap();
    assert_eq!(scene.report(0).fault, Some(ClockFault::Ahead), "the backlog does not raise the limit");
}
