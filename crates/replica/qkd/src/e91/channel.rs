//! The physical model: a source of entangled photons, a fibre, two detectors, and an optional eavesdropper.

use rand::{Rng, RngExt as _};

/// Attenuation of telecom fibre.
const LOSS_DB_PER_KM: f64 = 0.2;
/// Pairs that the source emits per second.
const PAIRS_PER_S: f64 = 1e7;
/// Share of arriving photons that a detector registers.
const DETECTOR_EFFICIENCY: f64 = 0.6;
/// Two clicks within this time count as one pair.
const COINCIDENCE_WINDOW_S: f64 = 1e-9;

/// The link between two sites.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Channel {
    /// Length of the fibre between the sites.
    pub fibre_km: f64,
    /// Clicks per second of each detector without a photon.
    pub dark_counts_per_s: f64,
    /// Share of the emitted pairs that are entangled; the others give random results.
    pub visibility: f64,
    /// Share of Bob's photons that an eavesdropper measures and sends again.
    pub eavesdropping: f64,
}

/// A parameter of a [`Channel`] is out of range.
#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
#[error("the {name} must be between 0 and {max}")]
pub struct ChannelError {
    name: &'static str,
    max: f64,
}

impl Default for Channel {
    fn default() -> Self {
        Self { fibre_km: 20.0, dark_counts_per_s: 500.0, visibility: 0.98, eavesdropping: 0.0 }
    }
}

impl Channel {
    /// Checks the parameters.
    ///
    /// # Errors
    /// When one is out of range.
    pub fn check(&self) -> Result<(), ChannelError> {
        let ranges = [
            ("fibre length in km", self.fibre_km, 1000.0),
            ("number of dark counts per second", self.dark_counts_per_s, 1e8),
            ("visibility", self.visibility, 1.0),
            ("share of intercepted photons", self.eavesdropping, 1.0),
        ];
        let wrong = ranges.into_iter().find(|(_, value, max)| !(0.0..=*max).contains(value));
        wrong.map_or(Ok(()), |(name, _, max)| Err(ChannelError { name, max }))
    }

    /// How often both detectors click together, per second.
    #[must_use]
    pub fn coincidences_per_s(&self) -> f64 {
        let (paired, accidental) = self.rates();
        paired + accidental
    }

    /// Alice's and Bob's results for one coincidence, with their polarisers at these angles in degrees.
    pub fn measure(&self, alice_degrees: f64, bob_degrees: f64, random: &mut impl Rng) -> (bool, bool) {
        self.detectors().measure(alice_degrees, bob_degrees, random)
    }

    pub(super) fn detectors(&self) -> Detectors {
        let (paired, accidental) = self.rates();
        Detectors { entangled: self.visibility * paired / (paired + accidental), eavesdropping: self.eavesdropping }
    }

    /// Coincidences per second of the two photons of a pair, and of a dark count with any other click. The source
    /// emits one pair at a time; `visibility` stands in for its imperfections.
    fn rates(&self) -> (f64, f64) {
        let detected = DETECTOR_EFFICIENCY * 10_f64.powf(-LOSS_DB_PER_KM * self.fibre_km / 2.0 / 10.0);
        let (photons, dark) = (PAIRS_PER_S * detected, self.dark_counts_per_s);
        (photons * detected, (2.0 * photons * dark + dark * dark) * COINCIDENCE_WINDOW_S)
    }
}

/// The probabilities that decide the results of a coincidence.
pub(super) struct Detectors {
    entangled: f64,
    eavesdropping: f64,
}

impl Detectors {
    /// The pair is in the state (|HH⟩ + |VV⟩)/√2: Alice's result is random, and leaves Bob's photon polarised along it.
    pub(super) fn measure(&self, alice_degrees: f64, bob_degrees: f64, random: &mut impl Rng) -> (bool, bool) {
        let at_alice: bool = random.random();
        if random.random::<f64>() >= self.entangled {
            return (at_alice, random.random());
        }
        let mut photon = polarisation(alice_degrees, at_alice);
        if random.random::<f64>() < self.eavesdropping {
            let guess = if random.random() { 0.0 } else { 45.0 };
            photon = polarisation(guess, passes(photon, guess, random));
        }
        (at_alice, passes(photon, bob_degrees, random))
    }
}

/// The polarisation after a measurement at this angle with this result.
fn polarisation(degrees: f64, passed: bool) -> f64 {
    if passed { degrees } else { degrees + 90.0 }
}

/// Malus's law.
fn passes(photon_degrees: f64, polariser_degrees: f64, random: &mut impl Rng) -> bool {
    random.random::<f64>() < (photon_degrees - polariser_degrees).to_radians().cos().powi(2)
}
