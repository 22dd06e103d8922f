//! A region's uplink: one queue and one bandwidth cap for all packets that leave the region.

use crate::line::Line;
use crate::link::{Drop, Link};

#[derive(Debug, Clone)]
pub struct Uplink {
    /// Bits per second; 0 is no cap.
    rate_bps: u64,
    /// Longest wait in the queue, after which packets drop.
    queue_ns: u64,
    line: Line,
}

impl Uplink {
    pub fn new(rate_bps: u64, queue_ns: u64) -> Self {
        Self { rate_bps, queue_ns, line: Line::default() }
    }

    /// Passes a packet through the uplink and then through `link`, and returns its delivery time.
    /// A packet that the link drops has still used the uplink, as on a real path.
    pub fn admit(&mut self, link: &mut Link, now: u64, len: usize, rng: &mut fastrand::Rng) -> Result<u64, Drop> {
        let Some(sent) = self.line.send(now, len, self.rate_bps, self.queue_ns) else {
            link.stats.dropped_queue += 1;
            return Err(Drop::Queue);
        };
        link.admit(sent, len, rng)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::tests::{MS, plain};

    /// A packet of 1,000 bytes takes a millisecond.
    const RATE_BPS: u64 = 8_000_000;

    fn send(uplink: &mut Uplink, link: &mut Link, now: u64) -> Result<u64, Drop> {
        uplink.admit(link, now, 1000, &mut fastrand::Rng::with_seed(1))
    }

    #[test]
    fn all_destinations_share_the_rate_and_the_queue() {
        let mut uplink = Uplink::new(RATE_BPS, 2 * MS);
        let (mut near, mut far) = (Link::new(plain(10 * MS)), Link::new(plain(50 * MS)));
        assert_eq!(send(&mut uplink, &mut near, 0), Ok(11 * MS));
        assert_eq!(send(&mut uplink, &mut far, 0), Ok(52 * MS));
        assert_eq!(send(&mut uplink, &mut near, 0), Ok(13 * MS));
        assert_eq!(send(&mut uplink, &mut far, 0), Err(Drop::Queue));
        assert_eq!((near.stats.dropped_queue, far.stats.dropped_queue, far.stats.bytes), (0, 1, 1000));
        // The dropped packet took no time, and an idle uplink saves none up.
        assert_eq!(send(&mut uplink, &mut far, MS), Ok(54 * MS));
        assert_eq!(send(&mut uplink, &mut near, 100 * MS), Ok(111 * MS));
    }

    #[test]
    fn a_slower_link_caps_only_its_own_packets() {
        let mut uplink = Uplink::new(RATE_BPS, 50 * MS);
        let (mut slow, mut other) = (Link::new(plain(0)), Link::new(plain(0)));
        slow.overlay.rate_bps = Some(RATE_BPS / 10);
        assert_eq!(send(&mut uplink, &mut slow, 0), Ok(11 * MS));
        assert_eq!(send(&mut uplink, &mut slow, 0), Ok(21 * MS));
        assert_eq!(send(&mut uplink, &mut other, 0), Ok(3 * MS));
    }

    #[test]
    fn packets_for_a_cut_link_use_the_uplink() {
        let mut uplink = Uplink::new(RATE_BPS, 50 * MS);
        let (mut cut, mut other) = (Link::new(plain(0)), Link::new(plain(0)));
        cut.overlay.cut = true;
        assert_eq!(send(&mut uplink, &mut cut, 0), Err(Drop::Cut));
        assert_eq!(send(&mut uplink, &mut other, 0), Ok(2 * MS));
    }

    #[test]
    fn an_uplink_without_a_cap_adds_nothing() {
        let (mut uplink, mut link) = (Uplink::new(0, 0), Link::new(plain(10 * MS)));
        for _ in 0..3 {
            assert_eq!(send(&mut uplink, &mut link, 5), Ok(5 + 10 * MS));
        }
    }
}
