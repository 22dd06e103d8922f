//! Sending votes only to the members that wait for them saves frames and costs no latency. Pacing prevents a collapse.

use sim::group::traffic::{Load, Traffic, run};

const WRITES: Load = Load {
    group: (5, 2),
    is_distant: true,
    is_leased: false,
    rate: 500,
    read_percent: 0,
    keys: 1_000_000,
    duration_ms: 1_000,
    defers: true,
    flush_ms: 1,
    cost_us: 0,
    is_paced: false,
};

/// Runs a load with and without deferring, and checks that deferring adds at most 5 % to the latency.
#[expect(clippy::print_stdout, reason = "the figures are shown with --nocapture")]
fn compare(load: Load) -> (Traffic, Traffic) {
    let [deferred, prompt] = [true, false].map(|defers| run(Load { defers, ..load }).unwrap());
    println!("{load:?}\n  deferred: {deferred:?}\n  prompt:   {prompt:?}");
    assert!(deferred.write_us > 0 || load.rate == 0);
    assert!(deferred.write_us * 100 <= prompt.write_us * 105, "{load:?}: {deferred:?} against {prompt:?}");
    assert!(deferred.read_us * 100 <= prompt.read_us * 105, "{load:?}: {deferred:?} against {prompt:?}");
    (deferred, prompt)
}

#[test]
fn five_members_send_far_fewer_frames_under_load() {
    for is_distant in [true, false] {
        let (deferred, prompt) = compare(Load { is_distant, ..WRITES });
        assert!(deferred.frames_per_second * 3 <= prompt.frames_per_second * 2, "{deferred:?} against {prompt:?}");
    }
}

#[test]
fn light_writes_are_as_fast_in_every_kind_of_group() {
    for group in [(3, 1), (5, 1), (5, 2)] {
        for is_distant in [true, false] {
            compare(Load { group, is_distant, rate: 40, ..WRITES });
        }
    }
}

#[test]
fn contended_writes_and_reads_are_as_fast() {
    for (is_distant, rate) in [(true, 60), (false, 300)] {
        let contended = Load { is_distant, rate, keys: 4, ..WRITES };
        compare(Load { group: (3, 1), ..contended });
        compare(contended);
        compare(Load { read_percent: 50, ..contended });
        compare(Load { read_percent: 50, is_leased: true, ..contended });
    }
}

#[test]
fn an_idle_group_sends_little_but_heartbeats() {
    let idle = run(Load { rate: 0, duration_ms: 4_000, ..WRITES }).unwrap();
    assert!((2..=9).contains(&idle.frames_per_second), "{idle:?}");
}

/// Runs a load with and without pacing.
#[expect(clippy::print_stdout, reason = "the figures are shown with --nocapture")]
fn pace(load: Load) -> [Traffic; 2] {
    let [paced, unpaced] = [true, false].map(|is_paced| run(Load { is_paced, ..load }).unwrap());
    println!("{load:?}\n  paced:   {paced:?}\n  unpaced: {unpaced:?}");
    [paced, unpaced]
}

#[test]
fn a_light_load_is_not_paced_and_flushes_little_but_awaited_records() {
    let [paced, unpaced] = pace(Load { rate: 25, duration_ms: 4_000, cost_us: 10, ..WRITES });
    assert!(paced.write_us * 100 <= unpaced.write_us * 101, "{paced:?} against {unpaced:?}");
    assert!(paced.flushes <= 700 && paced.frames_per_second <= 35, "{paced:?}");
}

#[test]
fn a_heavy_load_shares_flushes_and_proposals() {
    let [paced, unpaced] = pace(Load { rate: 800, cost_us: 10, ..WRITES });
    assert!(paced.proposals <= 85 && 3 * paced.flushes <= 2 * unpaced.flushes, "{paced:?} against {unpaced:?}");
    assert!(paced.write_us * 100 <= unpaced.write_us * 105, "{paced:?} against {unpaced:?}");
}

#[test]
fn slow_members_keep_their_quorums() {
    let [paced, unpaced] = pace(Load { rate: 300, duration_ms: 3_000, flush_ms: 100, cost_us: 10, ..WRITES });
    // The first writes of the load still take the slow path, before any vote has shown the delay.
    assert!(
        paced.slow_percent <= 10 && paced.slow_percent * 2 <= unpaced.slow_percent,
        "{paced:?} against {unpaced:?}"
    );
    assert!(paced.write_us < unpaced.write_us, "{paced:?} against {unpaced:?}");
}
