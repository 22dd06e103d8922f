//! Model files, and the optimizer taking over from a model.

use autopilot::{FEATURES, Fallback, Layer, Model, ModelError};
use types::command::AutopilotMode;

use crate::cluster::Cluster;

/// The input that says whether a candidate is the current choice.
const IS_CURRENT: usize = 8;

/// A model that adds its full correction to the current choice's score, times `sign`, and subtracts it from all others.
fn file(sign: f32, input_max: f32) -> Vec<u8> {
    let mut weights = vec![0.0; FEATURES];
    weights[IS_CURRENT] = 1.0;
    let layers =
        [Layer { weights, biases: vec![0.0] }, Layer { weights: vec![20.0 * sign], biases: vec![-10.0 * sign] }];
    Model::file(&layers, &[vec![-input_max; FEATURES], vec![input_max; FEATURES]]).unwrap()
}

fn model(sign: f32) -> Model {
    Model::from_bytes(&file(sign, 10.0)).unwrap()
}

#[test]
fn the_built_in_model_loads() {
    Model::builtin().unwrap();
}

/// Leases save nothing here, and a model that dislikes the current choice keeps changing it.
fn even_load(cluster: &Cluster) {
    cluster.read(3, "app/", 10);
    cluster.write(1, "app/", 60);
    cluster.write(3, "app/", 60);
}

#[test]
fn a_damaged_file_is_refused_or_is_the_same_model() {
    let good = file(1.0, 10.0);
    let input = [0.5; FEATURES];
    for len in 0..good.len() {
        assert!(Model::from_bytes(&good[..len]).is_err(), "{len} bytes");
        for bit in [1, 0x40] {
            let mut damaged = good.clone();
            damaged[len] ^= bit;
            if let Ok(parsed) = Model::from_bytes(&damaged) {
                assert_eq!(parsed.infer(&input), model(1.0).infer(&input), "byte {len}");
            }
        }
    }
    let edited = |from: &str, to: &str| {
        let at = good.windows(from.len()).position(|window| window == from.as_bytes()).unwrap();
        Model::from_bytes(&[&good[..at], to.as_bytes(), &good[at + to.len()..]].concat()).unwrap_err()
    };
    assert_eq!(edited("autopilot\":\"1", "autopilot\":\"2"), ModelError::Version("2".to_owned()));
    assert_eq!(edited("entangle", "somebody"), ModelError::Foreign);
    assert_eq!(Model::from_bytes(&vec![0; 1_000_001]), Err(ModelError::TooLarge));
    let range = [vec![0.0; FEATURES], vec![1.0; FEATURES]];
    for weights in [vec![0.0; FEATURES - 1], vec![f32::NAN; FEATURES]] {
        let file = Model::file(&[Layer { weights, biases: vec![0.0] }], &range).unwrap();
        assert_eq!(Model::from_bytes(&file), Err(ModelError::Tensor("layer0.weight".to_owned())));
    }
}

#[test]
fn a_model_cannot_overrule_a_clear_saving() {
    let stubborn = model(-1.0);
    let hash = stubborn.hash();
    let mut cluster = Cluster::three(AutopilotMode::Learned, Some(stubborn));
    cluster.run(10, |cluster| cluster.read(3, "app/", 50));
    assert_eq!((cluster.plan(), cluster.ledger[0].model), (vec!["app/ [3]".to_owned()], Some(hash)));
}

#[test]
fn a_model_in_shadow_changes_nothing() {
    let mut cluster = Cluster::three(AutopilotMode::Shadow, Some(model(1.0)));
    cluster.run(30, even_load);
    let statistics = cluster.pilot.statistics();
    assert!(cluster.ledger.is_empty() && statistics.learned_ms > statistics.optimizer_ms, "{statistics:?}");
}

#[test]
fn the_optimizer_takes_over_from_a_model_that_does_worse() {
    let mut cluster = Cluster::three(AutopilotMode::Learned, Some(model(1.0)));
    cluster.run(50, even_load);
    assert!(cluster.ledger.len() > 10 && cluster.pilot.statistics().fallback.is_none());
    cluster.run(50, even_load);
    assert_eq!(cluster.pilot.statistics().fallback, Some(Fallback::Worse), "{:?}", cluster.pilot.statistics());
    cluster.ledger.clear();
    cluster.run(50, even_load);
    assert_eq!(cluster.ledger, []);
}

#[test]
fn the_optimizer_takes_over_from_a_model_that_is_missing_slow_or_out_of_range() {
    let narrow = Model::from_bytes(&file(1.0, 0.1)).unwrap();
    let cases = [
        (None, 0, Fallback::NoModel),
        (Some(narrow), 0, Fallback::OutOfRange),
        (Some(model(0.0)), 6_000_000, Fallback::Slow),
    ];
    for (model, clock_step_ns, fallback) in cases {
        let mut cluster = Cluster::three(AutopilotMode::Learned, model);
        cluster.clock_step_ns = clock_step_ns;
        cluster.run(10, even_load);
        cluster.run(3, |cluster| cluster.read(3, "other/", 50));
        assert_eq!(cluster.pilot.statistics().fallback, Some(fallback));
        assert_eq!((cluster.plan(), cluster.ledger[0].model), (vec!["other/ [3]".to_owned()], None));
    }
}
