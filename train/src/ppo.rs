//! Trains the model by proximal policy optimization (PPO) in the fast model.
//!
//! While training, the policy draws a candidate from a softmax over the corrected scores. Each trace is played several
//! times, and a decision's advantage is its return minus the mean return of all plays from the same round on. That
//! removes the variance that comes from the load, and needs no value network.

use anyhow::Result;
use autopilot::{
    CANDIDATES_MAX, CORRECTION_MAX, DECISION_MS, FEATURES, Forecast, Layer, Model, Parameters, Position, Scores,
    Shortlist,
};
use candle_core::{D, Device, Tensor, Var};
use candle_nn::{AdamW, Optimizer as _, ParamsAdamW};
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::scenario::{TRAINING, Trace};

const WIDTHS: [usize; 4] = [FEATURES, 32, 32, 1];
const TRACES: usize = 16;
const PLAYS: usize = 4;
const ROUNDS: usize = 96;
const BATCH: usize = 512;
const DISCOUNT: f64 = 0.85;
const CLIP: f32 = 0.2;
const LEARNING_RATE: f64 = 3e-3;
/// The softmax temperature at the beginning and at the end, in units of a shortlist's scale.
const TEMPERATURE: (f64, f64) = (0.04, 0.015);
/// The model is not used beyond this margin around the inputs that it has seen.
const RANGE_MARGIN: f32 = 0.25;

struct Step {
    shortlist: Shortlist,
    action: usize,
    log_probability: f64,
    advantage: f64,
}

/// Returns the model file.
pub fn train(seed: u64, iterations: usize) -> Result<Vec<u8>> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut variables = Vec::new();
    for pair in WIDTHS.windows(2) {
        // The last layer starts at zero, which is the optimizer.
        let bound = if pair[1] == 1 { 0.0 } else { (3.0 / pair[0] as f32).sqrt() };
        let weights = (0..pair[0] * pair[1]).map(|_| random.random_range(-bound..=bound)).collect();
        variables.push(Var::from_vec(weights, (pair[0], pair[1]), &Device::Cpu)?);
        variables.push(Var::from_vec(vec![0.0_f32; pair[1]], pair[1], &Device::Cpu)?);
    }
    let mut optimizer = AdamW::new(variables.clone(), ParamsAdamW { weight_decay: 0.01, ..ParamsAdamW::default() })?;
    let mut range = [vec![f32::MAX; FEATURES], vec![f32::MIN; FEATURES]];
    let unbounded = [range[1].clone(), range[0].clone()];
    for iteration in 0..iterations {
        let progress = iteration as f64 / iterations as f64;
        let temperature = TEMPERATURE.0 + (TEMPERATURE.1 - TEMPERATURE.0) * progress;
        let model = Model::from_bytes(&Model::file(&layers(&variables)?, &unbounded)?)?;
        let mut steps = Vec::new();
        for number in 0..TRACES {
            // Large groups are slow to score, and are needed only now and then.
            let sizes: &[usize] = if number == 1 && iteration % 8 == 0 { &[7, 9] } else { &[3, 3, 4, 5] };
            let trace = Trace::new(TRAINING[number % TRAINING.len()], random.random(), sizes, ROUNDS);
            steps.extend(play(&trace, &model, temperature, &mut random));
        }
        for candidate in steps.iter().flat_map(|step| &step.shortlist.candidates) {
            for (at, feature) in candidate.features.iter().enumerate() {
                range[0][at] = range[0][at].min(feature - RANGE_MARGIN);
                range[1][at] = range[1][at].max(feature + RANGE_MARGIN);
            }
        }
        // A decision that was all but certain has no gradient.
        steps.retain(|step| step.log_probability < -0.002);
        steps.shuffle(&mut random);
        optimizer.set_learning_rate(LEARNING_RATE * (1.0 - 0.95 * progress));
        for batch in steps.chunks(BATCH).filter(|batch| batch.len() >= BATCH / 4) {
            optimizer.backward_step(&loss(&variables, batch, temperature)?)?;
        }
        if (iteration + 1) % 100 == 0 {
            eprintln!("iteration {} of {iterations}", iteration + 1);
        }
    }
    Ok(Model::file(&layers(&variables)?, &range)?)
}

fn layers(variables: &[Var]) -> Result<Vec<Layer>> {
    let layer = |pair: &[Var]| Ok(Layer { weights: pair[0].flatten_all()?.to_vec1()?, biases: pair[1].to_vec1()? });
    variables.chunks(2).map(layer).collect()
}

/// Plays a trace several times, and returns the decisions with their advantages.
fn play(trace: &Trace, model: &Model, temperature: f64, random: &mut ChaCha8Rng) -> Vec<Step> {
    let mut forecast = Forecast::new(trace.members, Parameters::DEFAULT);
    let mut positions = [Position::default(); PLAYS];
    let mut history: Vec<[(Option<Step>, f64); PLAYS]> = Vec::new();
    for pair in trace.rounds.windows(2) {
        forecast.update(&pair[0].seen);
        let scores = Scores::for_model(&pair[0].network, &forecast);
        history.push(positions.each_mut().map(|position| {
            let shortlist = scores.shortlist(*position);
            let kept = shortlist.optimizer();
            let step = (!shortlist.is_dwelling).then(|| draw(shortlist, model, temperature, random));
            let is_change =
                position.step(step.as_ref().map_or(kept, |step| step.shortlist.candidates[step.action].choice));
            (step, pair[1].network.round_cost(&pair[1].actual, *position) + f64::from(is_change) * DECISION_MS)
        }));
    }
    // Every trace counts alike, whatever its rate of requests.
    let unit = history.iter().flatten().map(|(_, cost)| cost).sum::<f64>().max(1.0) / (history.len() * PLAYS) as f64;
    let (mut returns, mut steps) = ([0.0; PLAYS], Vec::new());
    for round in history.into_iter().rev() {
        returns.iter_mut().zip(&round).for_each(|(sum, (_, cost))| *sum = *sum * DISCOUNT - cost / unit);
        let baseline = returns.iter().sum::<f64>() / PLAYS as f64;
        let scored = round.into_iter().zip(returns);
        steps.extend(
            scored.filter_map(|((step, _), sum)| Some(Step { advantage: (sum - baseline).clamp(-3.0, 3.0), ..step? })),
        );
    }
    steps
}

fn draw(shortlist: Shortlist, model: &Model, temperature: f64, random: &mut ChaCha8Rng) -> Step {
    let logit = |candidate: &autopilot::Candidate| {
        let correction = CORRECTION_MAX * f64::from(model.infer(&candidate.features).unwrap_or(0.0));
        -((candidate.score - shortlist.candidates[0].score) / shortlist.scale + correction) / temperature
    };
    let weights: Vec<f64> = shortlist.candidates.iter().map(|candidate| logit(candidate).exp()).collect();
    let total: f64 = weights.iter().sum();
    let mut left = random.random::<f64>() * total;
    let is_drawn = |weight: &f64| {
        left -= weight;
        left < 0.0
    };
    let action = weights.iter().position(is_drawn).unwrap_or(0);
    Step { action, log_probability: (weights[action] / total).ln(), advantage: 0.0, shortlist }
}

/// PPO's clipped surrogate loss.
fn loss(variables: &[Var], batch: &[Step], temperature: f64) -> Result<Tensor> {
    const ABSENT: f32 = 1e3;
    let (mut features, mut rows, mut scores, mut taken) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for Step { shortlist, action, .. } in batch {
        for at in 0..CANDIDATES_MAX {
            let candidate = shortlist.candidates.get(at);
            rows.push(candidate.map_or(0, |_| (features.len() / FEATURES) as u32));
            features.extend(candidate.iter().flat_map(|candidate| candidate.features));
            let best = shortlist.candidates[0].score;
            scores.push(candidate.map_or(ABSENT, |candidate| ((candidate.score - best) / shortlist.scale) as f32));
            taken.push(f32::from(at == *action));
        }
    }
    let (device, shape) = (&Device::Cpu, (batch.len(), CANDIDATES_MAX));
    let mut values = Tensor::from_slice(&features, (features.len() / FEATURES, FEATURES), device)?;
    for (number, pair) in variables.chunks(2).enumerate() {
        // A product with ones, because the gradient of a broadcast is slow to sum.
        let ones = Tensor::ones((values.dim(0)?, 1), values.dtype(), device)?;
        let inputs = if number == 0 { values } else { values.relu()? };
        values = (inputs.matmul(&pair[0])? + ones.matmul(&pair[1].unsqueeze(0)?)?)?;
    }
    let corrections = values.tanh()?.flatten_all()?.index_select(&Tensor::new(rows, device)?, 0)?.reshape(shape)?;
    let logits = ((Tensor::from_vec(scores, shape, device)? + (corrections * CORRECTION_MAX)?)? / -temperature)?;
    let log_probabilities =
        (candle_nn::ops::log_softmax(&logits, D::Minus1)? * Tensor::from_vec(taken, shape, device)?)?;
    let column = |value: fn(&Step) -> f64| Tensor::from_iter(batch.iter().map(|step| value(step) as f32), device);
    let ratios = (log_probabilities.sum(D::Minus1)? - column(|step| step.log_probability)?)?.exp()?;
    let advantages = column(|step| step.advantage)?;
    let clipped = (ratios.clamp(1.0 - CLIP, 1.0 + CLIP)? * &advantages)?;
    Ok((ratios * advantages)?.minimum(&clipped)?.mean_all()?.neg()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_determines_the_model_and_training_moves_it_from_the_optimizer() {
        let file = train(1, 2).unwrap();
        assert_eq!(file, train(1, 2).unwrap());
        assert_ne!(Model::from_bytes(&file).unwrap().infer(&[0.0; FEATURES]).unwrap(), 0.0);
    }
}
