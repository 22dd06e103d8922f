//! The data plane: one thread that moves packets between TUN devices.
//!
//! Packets are read from a region's device, given a delivery time by the link
//! model, kept in a heap, and written to the destination's device when due.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender};

use anyhow::Result;

use crate::control::{Reply, Request};
use crate::link::{Link, Params};
use crate::tun::{Tun, VNET_HDR};
use crate::uplink::Uplink;

/// Packets read from one device before looking at the clock for due ones.
const BATCH: usize = 16;
/// Largest packet: a full segmentation-offload packet with its header.
const MAX_PACKET: usize = 65_536 + VNET_HDR;

/// Monotonic time in nanoseconds.
pub fn now_ns() -> u64 {
    // SAFETY: timespec is plain data and the clock always exists.
    unsafe {
        let mut ts: libc::timespec = std::mem::zeroed();
        libc::clock_gettime(libc::CLOCK_MONOTONIC, &mut ts);
        ts.tv_sec as u64 * 1_000_000_000 + ts.tv_nsec as u64
    }
}

struct InFlight {
    from: usize,
    to: usize,
    data: Box<[u8]>,
}

pub struct Engine {
    pub regions: Vec<String>,
    tuns: Vec<Tun>,
    /// `links[from][to]`.
    links: Vec<Vec<Link>>,
    /// `uplinks[from]`.
    uplinks: Vec<Uplink>,
    /// First two bytes of the emulated network's addresses.
    prefix: [u8; 2],
    heap: BinaryHeap<Reverse<(u64, u64, usize)>>,
    slots: Vec<Option<InFlight>>,
    free: Vec<usize>,
    seq: u64,
    in_flight_bytes: usize,
    max_in_flight: usize,
    rng: fastrand::Rng,
    /// Wait for the last part of a delay by polling rather than sleeping.
    spin_ns: u64,
    pub ignored: u64,
}

pub struct Options {
    pub prefix: [u8; 2],
    pub seed: u64,
    pub spin_ns: u64,
    pub max_in_flight: usize,
    /// Each region gets a copy.
    pub uplink: Uplink,
}

/// A control request with the way back for its answer.
pub struct Call {
    pub request: Request,
    pub reply: Sender<Reply>,
}

impl Engine {
    pub fn new(regions: Vec<String>, tuns: Vec<Tun>, params: Vec<Vec<Params>>, o: Options) -> Self {
        Self {
            uplinks: vec![o.uplink; regions.len()],
            regions,
            tuns,
            links: params.into_iter().map(|row| row.into_iter().map(Link::new).collect()).collect(),
            prefix: o.prefix,
            heap: BinaryHeap::new(),
            slots: Vec::new(),
            free: Vec::new(),
            seq: 0,
            in_flight_bytes: 0,
            max_in_flight: o.max_in_flight,
            rng: fastrand::Rng::with_seed(o.seed),
            spin_ns: o.spin_ns,
            ignored: 0,
        }
    }

    pub fn links(&self) -> &[Vec<Link>] {
        &self.links
    }

    pub fn links_mut(&mut self) -> &mut [Vec<Link>] {
        &mut self.links
    }

    /// Runs until `stop` is set. `wake` becomes readable when `calls` has
    /// something, or when the engine should look at `stop`.
    pub fn run(&mut self, calls: &Receiver<Call>, wake: &OwnedFd, stop: &Arc<AtomicBool>) -> Result<()> {
        let mut fds: Vec<libc::pollfd> = self
            .tuns
            .iter()
            .map(|t| t.fd())
            .chain([wake.as_raw_fd()])
            .map(|fd| libc::pollfd { fd, events: libc::POLLIN, revents: 0 })
            .collect();
        let wake_at = fds.len() - 1;
        let mut scratch = vec![0u8; MAX_PACKET];
        while !stop.load(Ordering::Relaxed) {
            self.deliver_due();
            let wait = self.heap.peek().map(|Reverse((at, ..))| {
                let left = at.saturating_sub(now_ns());
                left.saturating_sub(self.spin_ns)
            });
            let ts =
                wait.map(|ns| libc::timespec { tv_sec: (ns / 1_000_000_000) as _, tv_nsec: (ns % 1_000_000_000) as _ });
            let ts_ptr = ts.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
            // SAFETY: fds and the timespec are valid for the length of the call.
            let n = unsafe { libc::ppoll(fds.as_mut_ptr(), fds.len() as _, ts_ptr, std::ptr::null()) };
            if n <= 0 {
                continue;
            }
            if fds[wake_at].revents != 0 {
                let mut b = [0u8; 8];
                // SAFETY: wake is an event counter, read 8 bytes at a time.
                unsafe { libc::read(wake.as_raw_fd(), b.as_mut_ptr().cast(), 8) };
                for c in calls.try_iter() {
                    let answer = crate::control::apply(self, &c.request);
                    c.reply.send(answer).ok();
                }
            }
            for (from, fd) in fds.iter().enumerate().take(wake_at) {
                if fd.revents & libc::POLLIN != 0 {
                    self.take_in(from, &mut scratch);
                    self.deliver_due();
                }
            }
        }
        Ok(())
    }

    fn take_in(&mut self, from: usize, scratch: &mut [u8]) {
        for _ in 0..BATCH {
            let n = match self.tuns[from].read(scratch) {
                Ok(Some(n)) => n,
                Ok(None) | Err(_) => return,
            };
            let head = if self.tuns[from].offload { VNET_HDR } else { 0 };
            let Some(to) = self.route(&scratch[head.min(n)..n]) else {
                self.ignored += 1;
                continue;
            };
            if self.in_flight_bytes + n > self.max_in_flight {
                self.links[from][to].stats.dropped_queue += 1;
                continue;
            }
            let Ok(at) = self.uplinks[from].admit(&mut self.links[from][to], now_ns(), n - head, &mut self.rng) else {
                continue;
            };
            self.in_flight_bytes += n;
            let pkt = InFlight { from, to, data: scratch[..n].into() };
            let slot = match self.free.pop() {
                Some(s) => {
                    self.slots[s] = Some(pkt);
                    s
                }
                None => {
                    self.slots.push(Some(pkt));
                    self.slots.len() - 1
                }
            };
            self.seq += 1;
            self.heap.push(Reverse((at, self.seq, slot)));
        }
    }

    /// The region a packet is for, from its IPv4 destination.
    fn route(&self, packet: &[u8]) -> Option<usize> {
        if packet.len() < 20 || packet[0] >> 4 != 4 || packet[16..18] != self.prefix {
            return None;
        }
        let to = usize::from(packet[18]).checked_sub(1)?;
        (to < self.tuns.len()).then_some(to)
    }

    fn deliver_due(&mut self) {
        let mut now = now_ns();
        let mut done = 0;
        while let Some(&Reverse((at, _, slot))) = self.heap.peek() {
            if at > now {
                return;
            }
            self.heap.pop();
            let pkt = self.slots[slot].take().expect("a queued packet has a slot");
            self.free.push(slot);
            self.in_flight_bytes -= pkt.data.len();
            let link = &mut self.links[pkt.from][pkt.to];
            link.note_delivery(now - at);
            if self.tuns[pkt.to].write(&pkt.data).is_err() {
                link.stats.dropped_write += 1;
            }
            done += 1;
            if done % BATCH == 0 {
                now = now_ns();
                if done >= BATCH * 16 {
                    return; // let the readers have a turn
                }
            } else if done % 4 == 0 {
                now = now_ns();
            }
        }
    }
}
