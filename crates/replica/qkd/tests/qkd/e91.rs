//! Statistical tests of the E91 simulation, with fixed seeds.

use qkd::e91::{Abort, Block, Channel, distil};
use rand::SeedableRng as _;
use rand::rngs::Xoshiro256PlusPlus;

/// A perfect source and perfect detectors.
const CLEAN: Channel = Channel { fibre_km: 0.0, dark_counts_per_s: 0.0, visibility: 1.0, eavesdropping: 0.0 };

fn run(channel: Channel, coincidences: usize) -> Block {
    distil(&channel, coincidences, &mut Xoshiro256PlusPlus::seed_from_u64(7))
}

fn secret_bits(channel: Channel) -> usize {
    run(channel, 150_000).keys.map_or(0, |[alice, bob]| {
        assert!(alice == bob);
        alice.len() * 8
    })
}

#[test]
fn without_noise_chsh_is_near_2_83_and_both_sides_get_the_same_unbiased_key() {
    let block = run(CLEAN, 300_000);
    assert!((block.chsh - 8_f64.sqrt()).abs() < 0.03, "{}", block.chsh);
    assert_eq!(block.error_rate, 0.0);
    let [alice, bob] = block.keys.unwrap();
    assert!(alice == bob);
    let bits = alice.len() as f64 * 8.0;
    assert!(bits > 0.7 * block.sifted_bits as f64 && bits < (block.sifted_bits - block.leaked_bits) as f64);
    let ones: u32 = alice.iter().map(|byte| byte.count_ones()).sum();
    assert!((f64::from(ones) - bits / 2.0).abs() < 5.0 * bits.sqrt() / 2.0);
}

#[test]
fn a_full_eavesdropper_yields_no_key() {
    let block = run(Channel { eavesdropping: 1.0, ..CLEAN }, 300_000);
    assert!((block.chsh - 2_f64.sqrt()).abs() < 0.05, "{}", block.chsh);
    assert!((block.error_rate - 0.25).abs() < 0.01, "{}", block.error_rate);
    assert_eq!(block.keys.unwrap_err(), Abort::Chsh);
}

#[test]
fn a_partial_eavesdropper_passes_the_chsh_test_and_is_paid_for_in_key_length() {
    let tapped = |eavesdropping| Channel { eavesdropping, ..CLEAN };
    // Half of the intercepted photons were measured in the key's basis, and tell their bit.
    let known_bits = 50_000 / 10 / 2;
    let shortened = secret_bits(tapped(0.1));
    assert!(shortened > 0 && shortened + known_bits < secret_bits(CLEAN), "{shortened}");
    let block = run(tapped(0.45), 300_000);
    assert!(block.chsh > 2.0, "{}", block.chsh);
    assert_eq!(block.keys.unwrap_err(), Abort::NoSecret);
}

/// Entanglement carries no message: no choice of Alice changes the distribution of Bob's results, nor the reverse.
#[test]
fn the_results_of_one_side_do_not_depend_on_the_basis_of_the_other() {
    const PAIRS: usize = 40_000;
    let mut random = Xoshiro256PlusPlus::seed_from_u64(11);
    let five_sigma = 5.0 * 0.5 / (PAIRS as f64).sqrt();
    for channel in [CLEAN, Channel { eavesdropping: 1.0, ..Channel::default() }] {
        for alice in [0.0, 22.5, 45.0, 71.0] {
            for bob in [0.0, 45.0, -22.5] {
                let results: Vec<_> = (0..PAIRS).map(|_| channel.measure(alice, bob, &mut random)).collect();
                let share = |is: fn(&&(bool, bool)) -> bool| results.iter().filter(is).count() as f64 / PAIRS as f64;
                assert!((share(|pair| pair.0) - 0.5).abs() < five_sigma, "Alice at {alice}°, {bob}°");
                assert!((share(|pair| pair.1) - 0.5).abs() < five_sigma, "Bob at {alice}°, {bob}°");
                // Yet the results are correlated, which shows only when they are brought together.
                let expected = (alice - bob).to_radians().cos().powi(2);
                assert!(channel != CLEAN || (share(|pair| pair.0 == pair.1) - expected).abs() < five_sigma);
            }
        }
    }
}

#[test]
fn distance_lowers_the_rate_until_detector_noise_ends_the_key() {
    let at = |fibre_km| Channel { fibre_km, ..Channel::default() };
    let ratio = at(50.0).coincidences_per_s() / at(100.0).coincidences_per_s();
    assert!((ratio - 10.0).abs() < 0.1, "10 dB per 50 km: {ratio}");
    assert!(secret_bits(at(100.0)) > 0);
    assert_eq!(secret_bits(at(600.0)), 0);
    assert_eq!(secret_bits(Channel { dark_counts_per_s: 5e6, ..at(100.0) }), 0);
}

#[test]
fn short_blocks_yield_no_key() {
    for coincidences in [0, 1, 50, 1500] {
        assert!(run(Channel::default(), coincidences).keys.is_err(), "{coincidences}");
    }
}
