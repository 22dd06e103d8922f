//! Versions of the mesh protocol, and their negotiation.

use core::fmt;

/// The first protocol version with envelopes and the control stream.
pub(super) const ROUTING_VERSION: u16 = 2;
/// The first protocol version whose announcements name transports and UDP faults.
pub(super) const TRANSPORT_VERSION: u16 = 3;
/// The first protocol version in which transfers are limited by bytes, and do not count as requests.
pub(super) const TRANSFERS_VERSION: u16 = 4;

/// The range of protocol versions that a build supports. Two nodes use the highest common version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Versions {
    /// The oldest.
    pub min: u16,
    /// The newest.
    pub max: u16,
}

impl Versions {
    /// The versions that this build supports.
    pub const CURRENT: Self = Self { min: 1, max: 4 };

    /// The version that two nodes use, if there is one.
    #[must_use]
    pub fn common(self, other: Self) -> Option<u16> {
        let best = self.max.min(other.max);
        (best >= self.min.max(other.min)).then_some(best)
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max { write!(f, "{}", self.min) } else { write!(f, "{} to {}", self.min, self.max) }
    }
}
