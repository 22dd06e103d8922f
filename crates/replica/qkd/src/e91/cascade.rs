//! Error correction with the Cascade protocol.
//!
//! In each pass the key is shuffled and cut into blocks, and Alice discloses the parity of each block. Where Bob's parity
//! differs, a binary search finds one wrong bit. Correcting it changes the parity of a block in every earlier pass, which
//! reveals further errors.

use rand::Rng;
use rand::seq::SliceRandom as _;

/// Passes in all. The block length doubles from one to the next.
const PASSES: usize = 6;
/// The first pass has about this many errors per block.
const ERRORS_PER_BLOCK: f64 = 0.73;
/// A lower estimate would make the first blocks too long if it were wrong.
const ERROR_RATE_MIN: f64 = 0.005;

struct Pass {
    block_len: usize,
    /// The key's bit at each position of the shuffled key.
    order: Vec<usize>,
    /// The block of each bit of the key.
    block_of: Vec<usize>,
    /// Whether the parities of a block differ.
    differs: Vec<bool>,
}

/// Corrects `bob` towards `alice`, and returns the number of parities that Alice has disclosed.
pub(super) fn reconcile(alice: &[bool], bob: &mut [bool], error_rate: f64, random: &mut impl Rng) -> usize {
    let differs = |bob: &[bool], bits: &[usize]| parity(alice, bits) != parity(bob, bits);
    let first_len = (ERRORS_PER_BLOCK / error_rate.max(ERROR_RATE_MIN)).ceil() as usize;
    let (mut passes, mut disclosed) = (Vec::<Pass>::new(), 0);
    for number in 0..PASSES {
        let block_len = (first_len << number).min(alice.len() / 2).max(1);
        let mut order: Vec<usize> = (0..alice.len()).collect();
        order.shuffle(random);
        let mut block_of = vec![0; order.len()];
        order.iter().enumerate().for_each(|(position, bit)| block_of[*bit] = position / block_len);
        let blocks: Vec<bool> = order.chunks(block_len).map(|bits| differs(bob, bits)).collect();
        disclosed += blocks.len();
        let mut suspects: Vec<(usize, usize)> = (0..blocks.len()).map(|block| (number, block)).collect();
        passes.push(Pass { block_len, order, block_of, differs: blocks });
        while let Some((pass, block)) = suspects.pop() {
            let pass = &passes[pass];
            if !pass.differs[block] {
                continue;
            }
            let mut bits = &pass.order[block * pass.block_len..alice.len().min((block + 1) * pass.block_len)];
            while bits.len() > 1 {
                let (left, right) = bits.split_at(bits.len() / 2);
                disclosed += 1;
                bits = if differs(bob, left) { left } else { right };
            }
            let wrong = bits[0];
            bob[wrong] = !bob[wrong];
            // Earlier passes are searched first: their blocks are shorter, so a search discloses less.
            for (number, pass) in passes.iter_mut().enumerate().rev() {
                let block = pass.block_of[wrong];
                pass.differs[block] = !pass.differs[block];
                suspects.push((number, block));
            }
        }
    }
    disclosed
}

fn parity(key: &[bool], bits: &[usize]) -> bool {
    bits.iter().fold(false, |parity, bit| parity ^ key[*bit])
}

#[cfg(test)]
mod tests {
    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::e91::amplify::entropy;

    #[test]
    fn it_corrects_every_error_and_discloses_little_more_than_the_shannon_limit() {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
        for error_rate in [0.01, 0.03, 0.08] {
            let alice: Vec<bool> = (0..50_000).map(|_| random.random()).collect();
            let mut bob: Vec<bool> = alice.iter().map(|bit| bit ^ random.random_bool(error_rate)).collect();
            let disclosed = reconcile(&alice, &mut bob, error_rate, &mut random);
            assert!(alice == bob);
            let efficiency = disclosed as f64 / (50_000.0 * entropy(error_rate));
            assert!((1.0..1.35).contains(&efficiency), "{efficiency} at {error_rate}");
        }
    }
}
