//! A member that cannot vote in time is not ready, and each rule about that is needed.

use dace::SlowMutant;
use driver::{LagMutant, Readiness};
use sim::group::lag::LagScene;
use sim::group::{Options, Violation, run};

type Ran = Result<LagScene, Box<Violation>>;

/// The last member receives 500 kbit/s, and the others twenty times as much.
fn narrow(group: (usize, usize), mutant: Option<LagMutant>) -> LagScene {
    LagScene::new(1, group, (10_000, 500), mutant).unwrap()
}

/// Two seconds of writes that take the last member over half a minute, and six more seconds.
fn after_burst(group: (usize, usize), mutant: Option<LagMutant>) -> Ran {
    let mut scene = narrow(group, mutant);
    scene.run(2, 8_000)?;
    scene.run(6, 0)?;
    Ok(scene)
}

fn check_of(ran: Ran) -> Option<&'static str> {
    ran.err().map(|violation| violation.check)
}

#[test]
fn a_member_behind_a_narrow_link_is_not_ready_until_it_has_caught_up_under_writes() {
    for group in [(3, 1), (5, 2)] {
        let mut scene = after_burst(group, None).unwrap();
        assert_eq!(scene.readiness(), Some(Readiness::Lagging));
        scene.run(90, 130).unwrap();
        assert_eq!((scene.readiness(), scene.onsets), (Some(Readiness::Ready), 1));
    }
    let [with, without] = [None, Some(LagMutant::IgnoresLag)].map(|mutant| {
        let mut scene = LagScene::new(1, (3, 1), (40_000, 2_000), mutant).unwrap();
        scene.run(25, 4_000).err().map(|violation| violation.check)
    });
    assert_eq!((with, without), (None, Some("lag")));
}

#[test]
fn fetched_commands_do_not_hide_the_lag() {
    let mut scene = narrow((3, 1), None);
    scene.hurry_bodies();
    assert_eq!(scene.run(2, 8_000).and_then(|()| scene.run(10, 0)).unwrap_err().check, "lag");
}

#[test]
fn fetches_add_little_to_a_backlog() {
    let sent = [None, Some(SlowMutant::UnlimitedHedgedFetches), Some(SlowMutant::AnswersEveryFetch)].map(|mutant| {
        let mut scene = narrow((3, 1), None);
        scene.slow_mutant = mutant;
        scene.run(2, 8_000).and_then(|()| scene.run(30, 250)).unwrap();
        scene.sent_len()
    });
    assert!(sent[0] * 11 / 10 < sent[1].min(sent[2]), "{sent:?}");
}

#[test]
fn a_member_lags_on_when_the_majority_loses_a_member() {
    let mut scene = after_burst((3, 1), None).unwrap();
    scene.kill(1).unwrap();
    scene.run(10, 0).unwrap();
    assert_eq!(scene.readiness(), Some(Readiness::Lagging));
    scene.run(60, 0).unwrap();
    assert_eq!(scene.readiness(), Some(Readiness::Ready));
}

#[test]
fn equal_overload_excludes_nobody() {
    // The first window of admission alone takes these links 14 s.
    let exclusions = [None, Some(LagMutant::ComparesWithWriter)].map(|mutant| {
        let mut scene = LagScene::new(1, (3, 1), (300, 300), mutant).unwrap();
        scene.run(1, 8_000).and_then(|()| scene.run(30, 900)).unwrap();
        scene.exclusions
    });
    assert!(exclusions[0] == 0 && exclusions[1] > 0, "{exclusions:?}");
}

#[test]
fn members_that_each_lag_behind_another_all_keep_serving() {
    let found = [None, Some(LagMutant::ExcludesAll)].map(|mutant| {
        let mut scene = LagScene::new(1, (3, 1), (10_000, 10_000), mutant).unwrap();
        scene.narrow_all_round(1_000);
        scene.run(14, 6_000).unwrap();
        (scene.onsets, scene.exclusions)
    });
    assert_eq!(found, [(3, 0), (3, 3)]);
}

#[test]
fn under_overload_a_somewhat_slower_member_may_fall_further_behind_but_not_without_limit() {
    let onsets = [None, Some(LagMutant::IgnoresOverload)].map(|mutant| {
        let mut scene = LagScene::new(1, (3, 1), (8_000, 4_000), mutant).unwrap();
        [16, 44].map(|seconds| {
            scene.run(seconds, 12_000).unwrap();
            scene.onsets
        })
    });
    assert_eq!(onsets, [[0, 1], [1, 1]]);
}

#[test]
fn the_end_of_an_overload_excludes_no_member_that_was_within_its_limit() {
    let mut scene = LagScene::new(1, (3, 1), (8_000, 4_000), None).unwrap();
    scene.run(6, 12_000).and_then(|()| scene.run(30, 0)).unwrap();
    assert_eq!((scene.onsets, scene.exclusions), (0, 0));
}

#[test]
fn repeated_bursts_do_not_make_a_member_flap() {
    let onsets = [None, Some(LagMutant::ReturnsAtOnce)].map(|mutant| {
        let mut scene = narrow((3, 1), mutant);
        (0..8).for_each(|_| scene.run(1, 4_000).and_then(|()| scene.run(12, 0)).unwrap());
        scene.onsets
    });
    assert!(onsets[0] <= 4 && onsets[1] >= 7, "{onsets:?}");
}

#[test]
fn a_member_whose_writer_has_died_is_ready_once_it_has_the_writes() {
    let run = |mutant| -> Ran {
        let mut scene = after_burst((3, 1), mutant)?;
        scene.kill(0)?;
        scene.run(120, 0)?;
        Ok(scene)
    };
    assert_eq!(run(None).unwrap().readiness(), Some(Readiness::Ready));
    assert_eq!(run(Some(LagMutant::WaitsForDeadWriter)).unwrap().readiness(), Some(Readiness::Lagging));
    assert_eq!(check_of(run(Some(LagMutant::SkipsCatchUp))), Some("readiness"));
}

#[test]
fn only_a_lasting_load_above_the_link_outpaces_a_member() {
    let mut scene = narrow((3, 1), None);
    scene.run(45, 1_000).unwrap();
    let rates = scene.outpaced().unwrap();
    assert!((110_000..140_000).contains(&rates.written) && (40_000..63_000).contains(&rates.received), "{rates:?}");

    let verdicts = [None, Some(LagMutant::IgnoresTrend)].map(|mutant| {
        let mut scene = after_burst((3, 1), mutant).unwrap();
        scene.run(26, 130).unwrap();
        (scene.readiness(), scene.outpaced().is_some())
    });
    assert_eq!(verdicts, [(Some(Readiness::Lagging), false), (Some(Readiness::Lagging), true)]);
}

#[test]
fn a_member_that_needs_a_state_is_not_ready() {
    let run = |mutant| -> Ran {
        let mut scene = narrow((3, 1), mutant);
        scene.trim_ahead_of_last(4_000)?;
        scene.run(2, 130)?;
        Ok(scene)
    };
    let mut scene = run(None).unwrap();
    assert_eq!(scene.readiness(), Some(Readiness::NeedsState));
    scene.run(10, 130).unwrap();
    assert_eq!(scene.readiness(), Some(Readiness::Ready));
    assert_eq!(check_of(run(Some(LagMutant::ReadyDuringTransfer))), Some("lag"));
}

#[test]
fn a_need_for_a_state_that_ends_at_once_excludes_nobody() {
    let exclusions = [None, Some(LagMutant::NoTransferGrace)].map(|mutant| {
        let mut scene = narrow((3, 1), mutant);
        scene.trim_ahead_of_last(400).and_then(|()| scene.run(5, 260)).unwrap();
        scene.exclusions
    });
    assert_eq!(exclusions, [0, 1]);
}

#[test]
fn a_writer_that_hears_nobody_leaves_no_reader_lagging() {
    for seed in [654_629_435, 654_631_335] {
        let options = Options { has_bodies: true, ..Options::new(seed, 3, 1) };
        run(options).unwrap_or_else(|failure| panic!("seed {seed}: {:?}", failure.violation));
    }
}
