//! The network: directed links with delay, jitter, loss and cuts, and the connections over them.

use super::queue::{Instant, MS};
use crate::random::Random;

/// The largest jitter of a network that works, in per mille.
pub(crate) const JITTER_CALM: u64 = 300;

/// One direction between two machines.
#[derive(Clone)]
struct Link {
    /// One-way delay in ns.
    delay: u64,
    /// Nothing passes until then.
    blocked_until: Instant,
    /// Delay is multiplied until then.
    slow_until: Instant,
    /// By this.
    slowness: u64,
    /// The current connection between the two machines.
    connection: u64,
    /// Since when this direction of the connection delivers nothing. Only a new connection mends it.
    broken_since: Option<Instant>,
    /// When the last frame of each [`Lane`] arrives.
    last: [Instant; 2],
}

/// The two streams of a connection. Each keeps the order of its frames.
#[derive(Clone, Copy)]
pub(crate) enum Lane {
    Ordered,
    Urgent,
}

/// All links.
pub(crate) struct Net {
    links: Vec<Vec<Link>>,
    /// Largest part of the delay, in per mille, that chance adds.
    pub(crate) jitter: u64,
    /// Of 1000 datagrams, so many are lost.
    pub(crate) loss: u64,
    /// Of 1000 datagrams, so many come twice.
    pub(crate) doubling: u64,
    /// The additional delay of the ordered lanes, in ns.
    pub(crate) backlog: u64,
    /// Whether the urgent lanes keep the order of all frames, as the mesh does.
    pub(crate) orders_urgent: bool,
    /// A fifth of the packets to and from this machine is lost, and sent again after a timeout.
    pub(crate) lossy: Option<usize>,
    /// Bodies fill the links of this machine, whose routers queue its packets for up to 50 ms and drop one in twenty.
    pub(crate) full: Option<usize>,
    /// The time of the current event.
    pub(crate) now: Instant,
}

impl Net {
    pub(crate) fn new(delays: &[Vec<u64>], jitter: u64) -> Self {
        let link = |delay: &u64| Link {
            delay: *delay,
            blocked_until: 0,
            slow_until: 0,
            slowness: 1,
            connection: 0,
            broken_since: Some(0),
            last: [0; 2],
        };
        let links = delays.iter().map(|row| row.iter().map(link).collect()).collect();
        Self { links, jitter, loss: 0, doubling: 0, backlog: 0, orders_urgent: false, lossy: None, full: None, now: 0 }
    }

    /// The usual one-way delay.
    pub(crate) fn delay(&self, from: usize, to: usize) -> u64 {
        self.links[from][to].delay
    }

    /// Whether bodies fill the link between two machines.
    pub(crate) fn is_full(&self, one: usize, other: usize) -> bool {
        self.full.is_some_and(|at| at == one || at == other)
    }

    /// Whether anything passes at `now`.
    pub(crate) fn passes(&self, from: usize, to: usize, now: Instant) -> bool {
        self.links[from][to].blocked_until <= now
    }

    /// Whether a connection still delivers from one machine to the other.
    pub(crate) fn carries(&self, from: usize, to: usize, connection: u64) -> bool {
        let link = &self.links[from][to];
        link.connection == connection && link.broken_since.is_none()
    }

    /// Since when the connection between two machines is broken in at least one direction.
    pub(crate) fn broken_since(&self, one: usize, other: usize) -> Option<Instant> {
        [self.links[one][other].broken_since, self.links[other][one].broken_since].into_iter().flatten().min()
    }

    /// One direction of a connection breaks, and the frames in flight on it are lost.
    pub(crate) fn reset(&mut self, from: usize, to: usize) {
        self.links[from][to].broken_since.get_or_insert(self.now);
    }

    /// Replaces one direction of a connection. Returns the new connection's number, and when `to` learns of it.
    pub(crate) fn connect(&mut self, from: usize, to: usize, random: &mut Random) -> (u64, Instant) {
        let up = self.datagram(from, to, self.now, random);
        let link = &mut self.links[from][to];
        (link.connection, link.broken_since, link.last) = (link.connection + 1, None, [up; 2]);
        (link.connection, up)
    }

    /// Both lanes deliver nothing for a while, but lose nothing, and the connection stays up.
    pub(crate) fn stall(&mut self, from: usize, to: usize, until: Instant) {
        let link = &mut self.links[from][to];
        link.last = link.last.map(|last| last.max(until));
    }

    fn flight(&self, from: usize, to: usize, now: Instant, random: &mut Random) -> u64 {
        let link = &self.links[from][to];
        let factor = if link.slow_until > now { link.slowness } else { 1 };
        let mut delay = link.delay * factor;
        while self.lossy.is_some_and(|at| at == from || at == to) && random.one_in(5) {
            delay += 2 * link.delay + 30 * MS;
        }
        if self.is_full(from, to) {
            delay += random.below(50 * MS);
            while random.one_in(20) {
                delay += 2 * link.delay + 80 * MS;
            }
        }
        delay + random.below(delay * self.jitter / 1000 + 1)
    }

    /// When a datagram sent now arrives.
    pub(crate) fn datagram(&self, from: usize, to: usize, now: Instant, random: &mut Random) -> Instant {
        now + self.flight(from, to, now, random)
    }

    /// When a frame sent now on a lane arrives: after all before it.
    pub(crate) fn in_order(&mut self, from: usize, to: usize, lane: Lane, random: &mut Random) -> Instant {
        let backlog = if matches!(lane, Lane::Ordered) { self.backlog } else { 0 };
        let arrival = self.datagram(from, to, self.now, random) + backlog;
        let last = &mut self.links[from][to].last[lane as usize];
        *last = arrival.max(*last + 1);
        *last
    }

    /// Makes the frame that was just sent on a lane, and so all behind it, arrive no earlier than `arrival`.
    pub(crate) fn delay_until(&mut self, from: usize, to: usize, lane: Lane, arrival: Instant) -> Instant {
        let last = &mut self.links[from][to].last[lane as usize];
        *last = arrival.max(*last);
        *last
    }

    /// Nothing passes for a while, and the stream is lost.
    pub(crate) fn cut(&mut self, from: usize, to: usize, until: Instant) {
        let link = &mut self.links[from][to];
        link.blocked_until = link.blocked_until.max(until);
        self.reset(from, to);
    }

    /// What was cut passes again.
    pub(crate) fn mend(&mut self, from: usize, to: usize, now: Instant) {
        let link = &mut self.links[from][to];
        link.blocked_until = link.blocked_until.min(now);
    }

    /// Everything takes longer for a while.
    pub(crate) fn slow(&mut self, from: usize, to: usize, until: Instant, slowness: u64) {
        let link = &mut self.links[from][to];
        link.slow_until = until;
        link.slowness = slowness;
    }

    /// All links are good again.
    pub(crate) fn heal(&mut self, now: Instant) {
        for link in self.links.iter_mut().flatten() {
            link.blocked_until = link.blocked_until.min(now);
            link.slow_until = link.slow_until.min(now);
        }
        self.loss = 0;
        self.doubling = 0;
        self.jitter = self.jitter.min(JITTER_CALM);
    }

    /// The longest one-way delay.
    pub(crate) fn longest(&self) -> u64 {
        self.links.iter().flatten().map(|link| link.delay).max().unwrap_or(MS)
    }
}
