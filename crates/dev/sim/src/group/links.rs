//! The simulated mesh: connections come and go, and carry the drivers' frames.

use std::collections::BTreeMap;

use driver::{Feed, FeedStep, Frame, Piece, Start, Tail};
use types::{Epoch, ReplicaId};

use super::check::Checked;
use super::event::{Arrival, Event, Turn};
use super::net::Lane;
use super::queue::MS;
use super::world::{Phase, World};

/// What a process has of the network.
pub(crate) struct Transport {
    /// The connection to each machine, as far as this process knows.
    pub(crate) connections: Vec<Option<u64>>,
    tails: BTreeMap<Epoch, Tail>,
    /// By session: the reader, the epoch, and the position.
    feeds: BTreeMap<u64, (usize, Epoch, Feed)>,
    /// Whether the state of a peer is arriving.
    pub(crate) is_transferring: bool,
}

impl Transport {
    pub(crate) fn new(nodes: usize) -> Self {
        Self { connections: vec![None; nodes], tails: BTreeMap::new(), feeds: BTreeMap::new(), is_transferring: false }
    }

    pub(crate) fn close_epoch(&mut self, epoch: Epoch) {
        self.tails.remove(&epoch);
    }

    /// A flush has ended. Returns the readers that have waited for it.
    pub(crate) fn flushed(&mut self, epoch: Epoch, position: u64) -> Vec<ReplicaId> {
        self.tails.get_mut(&epoch).map(|tail| tail.flushed(position)).unwrap_or_default()
    }

    /// Whether a journal is being fed to a machine.
    pub(crate) fn feeds(&self, peer: usize) -> bool {
        self.feeds.values().any(|(to, ..)| *to == peer)
    }
}

impl World {
    /// Replaces the broken connections of a machine where both directions work again, and reports the others as down once
    /// they time out.
    pub(crate) fn dial(&mut self, at: usize) -> Checked {
        self.adapt_timers();
        let period = (10 * MS + self.net.longest()).max(self.timers.heartbeat_busy_ns) + self.random.below(10 * MS);
        self.turn_after(at, period, Turn::Dial);
        let (now, clock) = (self.queue.now(), self.clock(at));
        for peer in (0..self.machines.len()).filter(|peer| *peer != at) {
            let Some(since) = self.net.broken_since(at, peer) else { continue };
            let (replica, has_timed_out) = (self.replica(peer), now - since >= self.plan.link_timeout);
            if let Some(life) = self.life(at).filter(|_| has_timed_out)
                && life.transport.connections[peer].take().is_some()
            {
                life.observed.link_changed(peer);
                life.driver.handle_link_down(clock, replica);
                self.coverage.links_down += 1;
                self.trace.say(now, || format!("r{at} loses its link to r{replica}", at = at + 1));
                self.drain(at)?;
            }
            let is_awake = self.machines[at].is_awake() && self.machines[peer].is_awake();
            if is_awake && self.hears(at, peer) && self.hears(peer, at) {
                for (from, to) in [(at, peer), (peer, at)] {
                    self.capacity.reconnect(from, to);
                    let (connection, up) = self.net.connect(from, to, &mut self.random);
                    self.queue.at(up, Event::Arrival { from, to, arrival: Arrival::Up(connection) });
                }
            }
        }
        Ok(())
    }

    /// Sends on the urgent lane, which may drop a frame. The frames that open and close streams keep their order. All others
    /// must tolerate more than the mesh does to them: they are also reordered, duplicated, and delivered after a reconnect.
    pub(crate) fn send_urgent(&mut self, from: usize, to: usize, frame: Frame) {
        let Some(connection) = self.life(from).and_then(|life| life.transport.connections[to]) else { return };
        if self.random.below(1000) < self.net.loss {
            self.coverage.lost += 1;
            return;
        }
        let lane = if frame.is_bulky() && !self.capacity.hurries_bodies { Lane::Ordered } else { Lane::Urgent };
        if self.net.orders_urgent
            || matches!(frame, Frame::Hello { .. } | Frame::Want { .. } | Frame::Stop { .. } | Frame::Refused { .. })
        {
            return self.send_in_order(from, to, lane, frame);
        }
        if !self.hears(from, to) {
            self.coverage.lost += 1;
            return;
        }
        let is_doubled = self.random.below(1000) < self.net.doubling;
        self.coverage.doubled += u64::from(is_doubled);
        for frame in [is_doubled.then(|| frame.clone()), Some(frame)].into_iter().flatten() {
            let now = self.queue.now();
            let queued = self.capacity.transmit(now, (from, to), lane, &frame);
            let arrives = self.net.datagram(from, to, now, &mut self.random) + queued;
            self.queue.at(arrives, Event::Arrival { from, to, arrival: Arrival::Stray(connection, Box::new(frame)) });
        }
    }

    fn send_in_order(&mut self, from: usize, to: usize, lane: Lane, frame: Frame) {
        let connection = self.life(from).and_then(|life| life.transport.connections[to]);
        if let Some(connection) = connection.filter(|connection| self.net.carries(from, to, *connection)) {
            let now = self.queue.now();
            let leaves = now + self.capacity.transmit(now, (from, to), lane, &frame);
            self.net.in_order(from, to, lane, &mut self.random);
            let arrives = self.net.delay_until(from, to, lane, leaves + self.net.delay(from, to));
            self.queue.at(arrives, Event::Arrival { from, to, arrival: Arrival::InOrder(connection, Box::new(frame)) });
        }
    }

    /// Something reaches a machine.
    pub(crate) fn arrive(&mut self, from: usize, to: usize, arrival: Arrival) -> Checked {
        if let Arrival::Up(connection) | Arrival::InOrder(connection, _) = arrival
            && !self.net.carries(from, to, connection)
        {
            return Ok(());
        }
        if !self.hears(from, to) {
            // A lane has no gaps: nothing more comes over this connection.
            self.net.reset(from, to);
            return Ok(());
        }
        let (now, clock, replica) = (self.queue.now(), self.clock(to), self.replica(from));
        let Some(life) = self.life(to) else { return Ok(()) };
        match arrival {
            Arrival::Up(connection) => {
                life.transport.connections[from] = Some(connection);
                life.observed.link_changed(from);
                life.driver.handle_link_up(clock, replica);
                self.trace.say(now, || format!("r{to} has link {connection} to r{replica}", to = to + 1));
            }
            // The mesh reports a connection before any frame of it.
            Arrival::Stray(connection, _) if life.transport.connections[from] < Some(connection) => return Ok(()),
            Arrival::InOrder(_, frame) | Arrival::Stray(_, frame) => self.receive(from, to, *frame)?,
        }
        self.drain(to)
    }

    fn receive(&mut self, from: usize, to: usize, frame: Frame) -> Checked {
        let (now, clock, replica) = (self.queue.now(), self.clock(to), self.replica(from));
        let mut heartbeat = None;
        if let Frame::Piece(Piece { session, base, records, beat, is_replayed, .. }) = &frame {
            self.coverage.records_replayed += records.len() as u64 * u64::from(*is_replayed);
            self.coverage.records_read += records.len() as u64;
            self.coverage.bases += u64::from(base.is_some());
            heartbeat = beat.map(|beat| (*session, beat.durable));
            self.trace.mark(&[8, now, from as u64, to as u64, records.len() as u64]);
            self.trace.say(now, || {
                let last = records.last().map(|record| record.header.position);
                format!("r{to} reads of r{replica} in {session}: {base:?}, up to {last:?}, {beat:?}", to = to + 1)
            });
        } else {
            self.coverage.messages += 1;
            self.trace.mark(&[7, now, from as u64, to as u64]);
            self.trace.say(now, || format!("r{to} receives from r{replica}: {frame:?}", to = to + 1));
        }
        if let Some(life) = self.life(to) {
            life.driver.handle_frame(clock, replica, frame);
        }
        self.effects(to)?;
        // If the session is still open, the core has accepted the heartbeat.
        if let (Some((session, durable)), Some(life)) = (heartbeat, self.life(to))
            && let Some(epoch) = life.driver.incoming_epoch(replica, session)
        {
            let counted = life.observed.counted.entry((epoch, from)).or_default();
            *counted = (*counted).max(durable);
            self.coverage.beats += 1;
        }
        Ok(())
    }

    /// The tail of a journal of a running process.
    pub(crate) fn tail(&mut self, at: usize, epoch: Epoch) -> &mut Tail {
        let life = self.machines[at].life.as_mut().expect("only a running process has effects");
        life.transport.tails.entry(epoch).or_insert_with(|| Tail::new(self.plan.tail_len))
    }

    pub(crate) fn start_feed(
        &mut self,
        at: usize,
        (to, epoch): (usize, Epoch),
        (session, start): (u64, Start),
        first: Vec<Frame>,
    ) {
        first.into_iter().for_each(|frame| self.send_in_order(at, to, Lane::Ordered, frame));
        let feed = Feed::new(self.replica(to), session, start);
        let Some(life) = self.life(at) else { return };
        life.transport.feeds.insert(session, (to, epoch, feed));
        self.coverage.connections += 1;
        self.run_feeds(at, epoch, &[self.replica(to)]);
    }

    pub(crate) fn stop_feed(&mut self, at: usize, session: u64) {
        if let Some(life) = self.life(at) {
            life.transport.feeds.remove(&session);
        }
    }

    /// Sends these readers of a journal all that they have not been sent.
    pub(crate) fn run_feeds(&mut self, at: usize, epoch: Epoch, readers: &[ReplicaId]) {
        let machine = &mut self.machines[at];
        let Some(life) = machine.life.as_mut() else { return };
        let Some(tail) = life.transport.tails.get(&epoch) else { return };
        let (mut pieces, mut failed) = (Vec::new(), Vec::new());
        let feeds = life.transport.feeds.iter_mut();
        for (session, (to, _, feed)) in
            feeds.filter(|(_, (_, of, feed))| *of == epoch && readers.contains(&feed.reader()))
        {
            loop {
                let piece = match feed.next(tail) {
                    FeedStep::Wait => break,
                    FeedStep::Send(piece) => Ok(piece),
                    FeedStep::Read { after, until } => {
                        let records = machine.disk.said_after(epoch, after).into_iter().flatten();
                        let records = records.take_while(|record| record.header.position <= until);
                        feed.handle_read(tail, records.take(1 + self.random.index(64)).cloned().collect())
                    }
                };
                let Ok(piece) = piece else {
                    failed.push((*to, *session));
                    break;
                };
                pieces.push((*to, piece));
            }
        }
        pieces.into_iter().for_each(|(to, piece)| self.send_in_order(at, to, Lane::Ordered, Frame::Piece(piece)));
        for (to, session) in failed {
            let to = self.replica(to);
            self.life(at).into_iter().for_each(|life| life.driver.handle_feed_ended(to, session));
        }
    }

    /// Reports the round trips of a machine's links. During the storm they may be wrong.
    pub(crate) fn measure_links(&mut self, at: usize) {
        if let Some(life) = self.life(at).filter(|life| life.transport.is_transferring) {
            life.driver.handle_fetch_progress();
        }
        for peer in 0..self.machines.len() {
            let (replica, real) = (self.replica(peer), 2 * self.net.delay(at, peer));
            let machine = &mut self.machines[at];
            let round_trip = match (&machine.false_round_trips, self.phase) {
                (Some(wrong), Phase::Storm) => wrong[peer],
                (None, Phase::Storm) => real * self.plan.round_trip_factor,
                _ => real,
            };
            if let Some(life) = machine.life.as_mut().filter(|life| life.transport.connections[peer].is_some()) {
                life.driver.handle_round_trip(replica, Some(round_trip));
                life.driver.handle_shortest_round_trip(replica, round_trip);
                if self.net.is_full(at, peer) {
                    life.driver.handle_full_link(replica);
                }
            }
        }
    }
}
