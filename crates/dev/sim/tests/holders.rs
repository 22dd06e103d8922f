//! Writers wait neither for a slow lease holder nor for one that has stopped reading, and each rule for that is needed.

use dace::SlowMutant;
use sim::group::HolderScene;

/// A write that takes longer has waited for the holder.
const UNLEASED_MS_MAX: u64 = 100;

type Fault = fn(&mut HolderScene);
const SLOW_DISK: Fault = |scene| scene.delay_flushes(Some(500));

/// Writes one after the other for some time. Returns the number of writes that waited for the holder, and when the last began.
fn write_for(scene: &mut HolderScene, duration_ms: u64) -> (u64, u64) {
    let (mut elapsed_ms, mut delayed) = (0, (0, 0));
    while elapsed_ms < duration_ms {
        let latency_ms = scene.write().unwrap();
        delayed = if latency_ms > UNLEASED_MS_MAX { (delayed.0 + 1, elapsed_ms) } else { delayed };
        elapsed_ms += latency_ms;
    }
    delayed
}

/// Returns the scene, for how long the fault has delayed writes, and the lease requests in the seconds after that.
fn afflict(fault: Fault, mutant: Option<SlowMutant>) -> (HolderScene, u64, u64) {
    let mut scene = HolderScene::new(false, false, mutant).unwrap();
    assert!(scene.read().unwrap() && scene.write().unwrap() > UNLEASED_MS_MAX);
    fault(&mut scene);
    let ((_, delayed_ms), requests) = (write_for(&mut scene, 10_000), scene.requests());
    scene.wait(2_000).unwrap();
    let requests = scene.requests() - requests;
    (scene, delayed_ms, requests)
}

#[test]
fn a_slow_holder_loses_a_lease_that_was_set_by_hand_and_gets_it_back() {
    let faults: [(&str, Fault); 4] = [
        ("flushes of 50 ms", |scene| scene.delay_flushes(Some(50))),
        ("flushes of 500 ms", SLOW_DISK),
        ("hung disk", |scene| scene.delay_flushes(None)),
        ("loss", |scene| scene.set_lossy(true)),
    ];
    let outcomes = faults.map(|(name, fault)| {
        let (mut scene, delayed_ms, requests) = afflict(fault, None);
        scene.delay_flushes(Some(0));
        scene.set_lossy(false);
        let mut held = vec![scene.holds()[0]];
        for _ in 0..150 {
            scene.wait(100).unwrap();
            held.push(scene.holds()[0]);
        }
        held.dedup();
        scene.read().unwrap();
        scene.finish().unwrap();
        (name, delayed_ms, requests, held)
    });
    let is_good =
        outcomes.iter().all(|(_, ms, requests, held)| *ms <= 3_000 && *requests == 0 && *held == [false, true]);
    assert!(is_good, "{outcomes:?}");
}

#[test]
fn grantors_refuse_a_slow_holder_that_keeps_asking() {
    let (_, delayed_ms, requests) = afflict(SLOW_DISK, Some(SlowMutant::KeepsAsking));
    assert!(delayed_ms <= 3_000 && requests > 0, "{delayed_ms} ms, {requests} requests");
    let (_, delayed_ms, _) = afflict(SLOW_DISK, Some(SlowMutant::GrantsToSlow));
    assert!(delayed_ms >= 8_000, "{delayed_ms} ms");
}

/// The writes that wait for the holder after its last read.
fn delayed_after_reads(scene: &mut HolderScene) -> u64 {
    (0..4).for_each(|_| assert!(scene.read().unwrap()));
    scene.wait(100).unwrap();
    write_for(scene, 3_000).0
}

#[test]
fn a_holder_pauses_its_lease_for_writes_and_resumes_it_at_the_next_read() {
    // A lease with a second zone is released only once its successor is granted.
    for (has_second_zone, delayed) in [(false, 1), (true, 2)] {
        let mut scene = HolderScene::new(true, has_second_zone, None).unwrap();
        for _ in 0..3 {
            assert_eq!((delayed_after_reads(&mut scene), scene.holds()), (delayed, [false, has_second_zone]));
            assert!(!scene.read().unwrap());
            scene.wait(100).unwrap();
        }
        scene.finish().unwrap();
    }
    for (is_planned, mutant) in
        [(false, None), (true, Some(SlowMutant::NeverPauses)), (true, Some(SlowMutant::IgnoresRelease))]
    {
        let delayed = delayed_after_reads(&mut HolderScene::new(is_planned, false, mutant).unwrap());
        assert!(delayed >= 5, "{mutant:?}: {delayed}");
    }
}

#[test]
fn a_holder_stops_pausing_where_reads_and_writes_alternate() {
    let missed = [None, Some(SlowMutant::NoPauseBackoff)].map(|mutant| {
        let mut scene = HolderScene::new(true, false, mutant).unwrap();
        let is_missed = |_: &u32| {
            scene.wait(500).unwrap();
            scene.write().unwrap();
            !scene.read().unwrap()
        };
        (0..10).filter(is_missed).count()
    });
    assert_eq!(missed, [1, 10]);
}
