//! The latency model.

use autopilot::{Choice, Load, Member, Network};

#[test]
fn a_write_commits_by_echo_unless_a_holder_is_outside_its_quorum() {
    // Virginia, Dublin, Tokyo, Oregon and Frankfurt.
    let round_trips_ms = [
        [0, 70, 152, 72, 86],
        [70, 0, 204, 127, 24],
        [152, 204, 0, 101, 244],
        [72, 127, 101, 0, 158],
        [86, 24, 244, 158, 0],
    ];
    let round_trips_ms = round_trips_ms.iter().map(|row| row.map(f64::from).to_vec()).collect();
    let network = Network::new(vec![Member { failures_per_hour: 0.0, ..Member::HEALTHY }; 5], 2, round_trips_ms);
    let write_ms = |holders: u32, coordinator: usize| {
        let mut load = Load::idle(5);
        load.writes[coordinator] = 1.0;
        network.cost(&load, Choice { holders, home: None }).writes
    };
    // The fast path is quicker from Virginia.
    let local_ms = write_ms(0, 0) - 86.0;
    let from_dublin = [0, 0b10001, 0b01000, 0b00100].map(|holders| write_ms(holders, 1) - local_ms);
    assert_eq!(from_dublin, [91.0, 91.0, 127.0, 204.0]);
}
