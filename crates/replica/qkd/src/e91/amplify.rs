//! Privacy amplification: how much of a corrected key is secret, and the hash that extracts that much.

use rand::{Rng, RngExt as _};
use zeroize::Zeroizing;

/// The accepted probability that the key is not secret.
const EPSILON: f64 = 1e-9;
/// Bits of the hash with which Alice and Bob compare their corrected keys.
pub(super) const VERIFICATION_BITS: usize = 64;

/// The number of secret bits in `key_bits` raw bits, by a finite-key bound.
///
/// The `test_bits` disclosed results in the other basis had `error_rate` errors, and error correction disclosed
/// `leaked_bits`. With `n` key bits, `k` test bits and the binary entropy `h`, the result is
/// `n (1 - h(Q + μ)) - leaked - 64 - log2(2 / ε²)`. The term `μ = sqrt((n + k) / (n k) × (k + 1) / k × ln(2 / ε))` covers
/// the chance that the test underestimates the error rate `Q`.
#[must_use]
pub fn secret_len(key_bits: usize, test_bits: usize, error_rate: f64, leaked_bits: usize) -> usize {
    if key_bits == 0 || test_bits == 0 {
        return 0;
    }
    let (n, k) = (key_bits as f64, test_bits as f64);
    let deviation = ((n + k) / (n * k) * (k + 1.0) / k * (2.0 / EPSILON).ln()).sqrt();
    let disclosed = (leaked_bits + VERIFICATION_BITS) as f64 + (2.0 / (EPSILON * EPSILON)).log2();
    (n * (1.0 - entropy((error_rate + deviation).min(0.5))) - disclosed).max(0.0) as usize
}

/// The binary entropy, for 0 < p < 1.
pub(super) fn entropy(p: f64) -> f64 {
    -p * p.log2() - (1.0 - p) * (1.0 - p).log2()
}

/// A random matrix over GF(2) that is constant along its diagonals: a two-universal family of hash functions.
pub(super) struct Toeplitz {
    output_bits: usize,
    /// The diagonals, shifted by each of 0 to 63 bits, so that any column is a slice of whole words.
    shifted: Vec<Vec<u64>>,
}

impl Toeplitz {
    /// `output_bits` is a multiple of 8.
    pub(super) fn new(input_bits: usize, output_bits: usize, random: &mut impl Rng) -> Self {
        let words: Vec<u64> = (0..(input_bits + output_bits) / 64 + 3).map(|_| random.random()).collect();
        let shift = |by: u32| words.windows(2).map(|pair| pair[0] >> by | pair[1].unbounded_shl(64 - by)).collect();
        Self { output_bits, shifted: (0..64).map(shift).collect() }
    }

    /// The sum of the columns that the set bits of `input` select.
    pub(super) fn hash(&self, input: &[bool]) -> Zeroizing<Vec<u8>> {
        let mut sum = vec![0_u64; self.output_bits.div_ceil(64)];
        for (offset, _) in input.iter().rev().enumerate().filter(|(_, bit)| **bit) {
            for (word, column) in sum.iter_mut().zip(&self.shifted[offset % 64][offset / 64..]) {
                *word ^= column;
            }
        }
        Zeroizing::new(sum.iter().flat_map(|word| word.to_le_bytes()).take(self.output_bits / 8).collect())
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::Xoshiro256PlusPlus;

    use super::*;

    #[test]
    fn the_hash_is_the_matrix_product() {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
        let input: Vec<bool> = (0..333).map(|_| random.random()).collect();
        let matrix = Toeplitz::new(input.len(), 136, &mut random);
        let diagonal = |at: usize| matrix.shifted[0][at / 64] >> (at % 64) & 1 == 1;
        let hash = matrix.hash(&input);
        assert_eq!(hash.len(), 17);
        for row in 0..136 {
            let expected = (0..333).filter(|column| input[*column] && diagonal(row + 332 - column)).count() % 2;
            assert_eq!(usize::from(hash[row / 8] >> (row % 8) & 1), expected, "row {row}");
        }
    }

    #[test]
    fn long_blocks_approach_the_asymptotic_rate_and_short_ones_yield_nothing() {
        let rate = |bits: usize, errors: f64| {
            secret_len(bits, bits / 4, errors, (bits as f64 * entropy(errors)) as usize) as f64 / bits as f64
        };
        assert!((rate(1 << 40, 0.03) - (1.0 - 2.0 * entropy(0.03))).abs() < 0.001);
        assert!(rate(10_000, 0.03) < rate(100_000, 0.03));
        assert_eq!(rate(1000, 0.03), 0.0);
        assert_eq!(rate(1 << 40, 0.111), 0.0);
    }
}
