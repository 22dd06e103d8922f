//! A simulation of the entanglement-based E91 protocol, from photon pairs to a shared key.
//!
//! A source in the middle of a fibre sends one photon of each entangled pair to Alice and one to Bob. Each measures the
//! polarisation at a randomly chosen angle. After a block of pairs they compare their angles and sort the results:
//!
//! | Alice | Bob | use |
//! | --- | --- | --- |
//! | 0° | 0° | the raw key |
//! | 45° | 45° | disclosed; the error rate bounds what an eavesdropper knows of the raw key |
//! | 0° or 45° | ±22.5° | disclosed; the CHSH test of entanglement |
//!
//! They then correct the errors in Bob's raw key, verify the result, and hash the key down to the length that is secret.
//!
//! The module does no IO, and all randomness comes from the generator that the caller passes.

mod amplify;
mod cascade;
mod channel;

use rand::{Rng, RngExt as _};
use zeroize::Zeroizing;

pub use amplify::secret_len;
pub use channel::{Channel, ChannelError};

use amplify::{Toeplitz, VERIFICATION_BITS};

/// Alice's angles, in degrees; repeats weight the choice.
const ALICE_ANGLES: [f64; 3] = [0.0, 0.0, 45.0];
/// Bob's angles, as indices into [`BOB_DEGREES`].
const BOB_CHOICES: [usize; 8] = [0, 0, 0, 0, 1, 1, 2, 3];
const BOB_DEGREES: [f64; 4] = [0.0, 45.0, 22.5, -22.5];
/// The largest CHSH value that any model without entanglement can reach.
const CLASSICAL_LIMIT: f64 = 2.0;
/// The CHSH value must exceed the classical limit by this many standard errors.
const CHSH_MARGIN: f64 = 5.0;

/// The result of one block.
#[derive(Debug)]
pub struct Block {
    /// The measured CHSH value: 2√2 for perfect entanglement, at most 2 without any.
    pub chsh: f64,
    /// The share of differing results at 45°.
    pub error_rate: f64,
    /// Bits of the raw key.
    pub sifted_bits: usize,
    /// Bits disclosed by error correction.
    pub leaked_bits: usize,
    /// Alice's and Bob's keys, each computed from that side's own measurements.
    pub keys: Result<[Zeroizing<Vec<u8>>; 2], Abort>,
}

/// Why a block yields no key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Abort {
    /// The results do not show entanglement.
    #[error("the CHSH test failed")]
    Chsh,
    /// An eavesdropper might know as much as the block holds.
    #[error("too many errors or too few bits for a secret key")]
    NoSecret,
    /// The keys still differ after error correction.
    #[error("error correction failed")]
    Verification,
}

/// Equal and differing results at one pair of angles.
#[derive(Clone, Copy, Default)]
struct Tally {
    total: usize,
    differing: usize,
}

impl Tally {
    fn error_rate(self) -> f64 {
        self.differing as f64 / self.total.max(1) as f64
    }

    fn correlation(self) -> f64 {
        1.0 - 2.0 * self.error_rate()
    }
}

/// Runs the protocol on `coincidences` detected pairs.
pub fn distil(channel: &Channel, coincidences: usize, random: &mut impl Rng) -> Block {
    let mut tallies = [[Tally::default(); 4]; 2];
    let (mut alice, mut bob) = (Vec::new(), Vec::new());
    let detectors = channel.detectors();
    for _ in 0..coincidences {
        let alice_angle = ALICE_ANGLES[random.random_range(..ALICE_ANGLES.len())];
        let setting = (usize::from(alice_angle > 0.0), BOB_CHOICES[random.random_range(..BOB_CHOICES.len())]);
        let (at_alice, at_bob) = detectors.measure(alice_angle, BOB_DEGREES[setting.1], random);
        if setting == (0, 0) {
            alice.push(at_alice);
            bob.push(at_bob);
        } else {
            tallies[setting.0][setting.1].total += 1;
            tallies[setting.0][setting.1].differing += usize::from(at_alice != at_bob);
        }
    }
    let terms = [tallies[0][2], tallies[0][3], tallies[1][2], tallies[1][3]];
    let chsh = terms[0].correlation() + terms[1].correlation() + terms[2].correlation() - terms[3].correlation();
    // A correlation of n results has a variance of at most 1 / n.
    let standard_error = terms.iter().map(|term| 1.0 / term.total as f64).sum::<f64>().sqrt();
    let (test, mut leaked_bits) = (tallies[1][1], 0);
    let keys = if chsh - CHSH_MARGIN * standard_error > CLASSICAL_LIMIT {
        extract(&alice, &mut bob, test, &mut leaked_bits, random)
    } else {
        Err(Abort::Chsh)
    };
    Block { chsh, error_rate: test.error_rate(), sifted_bits: alice.len(), leaked_bits, keys }
}

/// Error correction, verification and privacy amplification.
fn extract(
    alice: &[bool],
    bob: &mut [bool],
    test: Tally,
    leaked_bits: &mut usize,
    random: &mut impl Rng,
) -> Result<[Zeroizing<Vec<u8>>; 2], Abort> {
    *leaked_bits = cascade::reconcile(alice, bob, test.error_rate(), random);
    let key_bits = secret_len(alice.len(), test.total, test.error_rate(), *leaked_bits) / 8 * 8;
    if key_bits == 0 {
        return Err(Abort::NoSecret);
    }
    let check = Toeplitz::new(alice.len(), VERIFICATION_BITS, random);
    if check.hash(alice) != check.hash(bob) {
        return Err(Abort::Verification);
    }
    let amplifier = Toeplitz::new(alice.len(), key_bits, random);
    Ok([amplifier.hash(alice), amplifier.hash(bob)])
}
