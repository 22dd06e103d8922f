//! Limits failed sign-ins by source address: a burst, and then one for each interval.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

use crate::limits::{SIGN_IN_BURST, SIGN_IN_INTERVAL, SIGN_IN_SOURCES_MAX};

/// Sources that find the table full share this entry.
const OVERFLOW: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// For each source, the time at which all its attempts are forgotten.
#[derive(Default)]
pub(super) struct Throttle(HashMap<IpAddr, Instant>);

impl Throttle {
    /// Counts an attempt, or returns the time until the next one is allowed.
    pub(super) fn admit(&mut self, source: IpAddr, now: Instant) -> Result<(), Duration> {
        self.0.retain(|_, forgotten| *forgotten > now);
        let forgotten = self.0.entry(self.entry_of(source)).or_insert(now);
        let wait = forgotten.duration_since(now).saturating_sub(SIGN_IN_INTERVAL * (SIGN_IN_BURST - 1));
        if !wait.is_zero() {
            return Err(wait);
        }
        *forgotten += SIGN_IN_INTERVAL;
        Ok(())
    }

    /// Takes back an attempt that succeeded. Earlier failures still count, or one valid key would allow guessing at the others.
    pub(super) fn refund(&mut self, source: IpAddr) {
        if let Some(forgotten) = self.0.get_mut(&self.entry_of(source)) {
            *forgotten = forgotten.checked_sub(SIGN_IN_INTERVAL).unwrap_or(*forgotten);
        }
    }

    fn entry_of(&self, source: IpAddr) -> IpAddr {
        // One machine controls a whole /64, and all loopback addresses.
        let network = match source {
            _ if source.is_loopback() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            IpAddr::V4(_) => source,
        };
        if self.0.len() < SIGN_IN_SOURCES_MAX || self.0.contains_key(&network) { network } else { OVERFLOW }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_limited_by_network_and_successes_are_free() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        let address = |text: &str| text.parse().unwrap();
        let (one, neighbour, other) = (address("2001:db8::1"), address("2001:db8::2"), address("2001:db8:1::1"));
        for _ in 0..SIGN_IN_BURST {
            assert_eq!((throttle.admit(one, now), throttle.admit(other, now)), (Ok(()), Ok(())));
            throttle.refund(other);
        }
        assert_eq!((throttle.admit(neighbour, now), throttle.admit(other, now)), (Err(SIGN_IN_INTERVAL), Ok(())));
        assert_eq!(throttle.admit(one, now + SIGN_IN_INTERVAL), Ok(()));
        assert!(throttle.admit(one, now + SIGN_IN_INTERVAL).is_err());
    }

    #[test]
    fn a_full_table_limits_new_sources_together() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        let sources = (1..=SIGN_IN_SOURCES_MAX as u32 + 100).map(|bits| Ipv4Addr::from_bits(bits).into());
        let admitted = sources.filter(|source| throttle.admit(*source, now).is_ok()).count();
        assert_eq!(
            (admitted, throttle.0.len()),
            (SIGN_IN_SOURCES_MAX + SIGN_IN_BURST as usize, SIGN_IN_SOURCES_MAX + 1)
        );
    }
}
