//! Lets the last member fall behind, and checks what its readiness says about it.
//!
//! The group runs with the production timers, and all checks of the random runs apply.

use dace::SlowMutant;
use driver::{LagMutant, Rates, Readiness};
use types::Op;

use super::capacity::Capacity;
use super::check::{Ask, Checked, Violation, ensure};
use super::net::Net;
use super::overload::calm_world;
use super::queue::{Instant, MS};
use super::traffic::play_to;
use super::world::World;

const SECOND: u64 = 1_000 * MS;
/// The time between two looks at the members.
const STEP: u64 = 100 * MS;
const BODY_LEN: u64 = 16 * 1024;
/// A ready member has read what a majority had this long ago: the driver's limit, and the time that its probes take.
const LAG_MAX: u64 = 7 * SECOND;
/// The same once the group has been offered more than its links carry.
const OVERLOADED_LAG_MAX: u64 = 17 * SECOND;
/// A ready member has not waited this long for a state.
const STATE_WAIT_MAX: u64 = 1_500 * MS;

/// A group whose first member gets all writes.
pub struct LagScene {
    world: World,
    mutant: Option<LagMutant>,
    writes: u64,
    kbit: u64,
    lag_max: u64,
    /// The first members, which get the writes in turn.
    writers: u64,
    /// How far a majority had read the first member's journal at each look.
    delivered: Vec<(Instant, u64)>,
    /// Each member at the last look.
    seen: Vec<Seen>,
    /// How often any member has ceased to be ready.
    pub exclusions: u64,
    /// How often any member has begun to lag.
    pub onsets: u64,
    /// A rule about slow members to remove.
    pub slow_mutant: Option<SlowMutant>,
}

#[derive(Clone, Copy, Default)]
struct Seen {
    is_ready: bool,
    is_lagging: bool,
    needs_state_since: Option<Instant>,
}

impl LagScene {
    /// The links to the last member carry `last_kbit`, and all others `kbit`.
    pub fn new(
        seed: u64,
        group: (usize, usize),
        (kbit, last_kbit): (u64, u64),
        mutant: Option<LagMutant>,
    ) -> Result<Self, Box<Violation>> {
        let (nodes, mut capacity) = (group.0, Capacity::unlimited(group.0));
        capacity.has_admission = true;
        for (to, pipe) in capacity.pipes.iter_mut().flat_map(|row| row.iter_mut().enumerate()) {
            (pipe.rate, pipe.queue) = (125 * if to == nodes - 1 { last_kbit } else { kbit }, 50 * MS);
        }
        let net = Net::new(&vec![vec![10 * MS; nodes]; nodes], 0);
        let mut world = calm_world(seed, group, catalog::LOGIC_VERSION, net, capacity)?;
        // After a checkpoint of the others, a state transfer would take the place of the backlog.
        world.plan.checkpoint = 3_600 * SECOND;
        let seen = vec![Seen::default(); nodes];
        let mut scene = Self {
            world,
            mutant,
            writes: 0,
            kbit,
            lag_max: LAG_MAX,
            writers: 1,
            delivered: Vec::new(),
            seen,
            exclusions: 0,
            onsets: 0,
            slow_mutant: None,
        };
        scene.run(3, 0)?;
        Ok(scene)
    }

    /// Offers writes at this rate. It violates the check `lag` if a member is ready although it is far behind.
    pub fn run(&mut self, seconds: u64, kbit: u64) -> Checked {
        let (began, before) = (self.world.queue.now(), self.writes);
        if kbit > self.kbit {
            self.lag_max = OVERLOADED_LAG_MAX;
        }
        for step in 1..=seconds * SECOND / STEP {
            for life in self.world.machines.iter_mut().filter_map(|machine| machine.life.as_mut()) {
                life.driver.set_lag_mutant(self.mutant);
                life.driver.set_slow_mutant(self.slow_mutant);
            }
            while (self.writes - before) * BODY_LEN * 8 < kbit * step * STEP / MS {
                self.write()?;
            }
            play_to(&mut self.world, began + step * STEP)?;
            self.look()?;
        }
        Ok(())
    }

    /// From now on every member gets writes, and its link to the next member carries only `kbit`.
    pub fn narrow_all_round(&mut self, kbit: u64) {
        let nodes = self.seen.len();
        (0..nodes).for_each(|from| self.world.capacity.pipes[from][(from + 1) % nodes].rate = 125 * kbit);
        self.writers = nodes as u64;
    }

    /// Removes the rule that fetched commands queue behind the journal.
    pub fn hurry_bodies(&mut self) {
        self.world.capacity.hurries_bodies = true;
    }

    /// The bytes that all links have been given.
    #[must_use]
    pub fn sent_len(&self) -> u64 {
        self.world.capacity.sent
    }

    /// Ends the process of a member.
    pub fn kill(&mut self, at: usize) -> Checked {
        self.world.crash(at, 0)
    }

    /// Tells the last member that it needs the state of `ms` from now, as a peer's trimmed journal would.
    pub fn trim_ahead_of_last(&mut self, ms: u64) -> Checked {
        let (last, clock, from) = (self.seen.len() - 1, self.world.clock(self.seen.len() - 1), self.world.replica(0));
        let Some(life) = self.world.life(last) else { return Ok(()) };
        let Some(epoch) = life.driver.consensus().newest().map(|newest| newest.epoch) else { return Ok(()) };
        let Some(base) = life.driver.consensus().peer_base(epoch) else { return Ok(()) };
        let cut = types::Timestamp(clock.wall_ns).plus_ns(ms * MS);
        let base = dace::PeerBase { position: u64::from(u32::MAX), cut, ..base };
        let error = life.driver.consensus_mut().handle_base(clock, from, epoch, base);
        ensure(matches!(error, Err(dace::StreamError::Behind(_))), "lag", || format!("the base gives {error:?}"))?;
        self.world.drain(last)
    }

    /// The readiness of the last member.
    #[must_use]
    pub fn readiness(&self) -> Option<Readiness> {
        Some(self.world.machines.last()?.life.as_ref()?.observed.readiness)
    }

    /// The rates that the last member reports if it cannot catch up.
    #[must_use]
    pub fn outpaced(&self) -> Option<Rates> {
        self.world.machines.last()?.life.as_ref()?.driver.lag().outpaced
    }

    fn write(&mut self) -> Checked {
        self.writes += 1;
        let put = self.world.mix.sized_put(format!("k{}", self.writes % (64 * self.writers)), BODY_LEN as usize);
        let mut ask = self.world.mix.write("loader", Op::PutObject(put));
        if let Ask::Write(command) = &mut ask {
            command.request = None;
        }
        self.world.visitor((self.writes % self.writers) as usize, ask).map(drop)
    }

    fn look(&mut self) -> Checked {
        let (now, writer) = (self.world.queue.now(), self.world.replica(0));
        let lives = || self.world.machines.iter().map(|machine| machine.life.as_ref()).enumerate();
        let read = |at: usize| Some(self.world.machines[at].life.as_ref()?.cores().last()?.read_of(writer)?.0);
        let mut positions: Vec<u64> = (1..self.seen.len()).filter_map(read).collect();
        positions.sort_unstable();
        self.delivered.extend(positions.iter().nth_back(self.seen.len() / 2 - 1).map(|position| (now, *position)));
        let due =
            self.delivered.iter().rev().find(|(at, _)| at + self.lag_max <= now).map_or(0, |(_, position)| *position);
        let is_written = self.world.machines[0].life.is_some() && self.writers == 1;
        for (at, life) in lives().filter_map(|(at, life)| Some((at, life?))) {
            let (is_ready, is_lagging, before) =
                (life.observed.readiness.is_ready(), life.driver.lag().is_lagging, self.seen[at]);
            let needs_state_since = life.driver.awaits_transfer().then(|| before.needs_state_since.unwrap_or(now));
            self.seen[at] = Seen { is_ready, is_lagging, needs_state_since };
            self.exclusions += u64::from(before.is_ready && !is_ready);
            self.onsets += u64::from(is_lagging && !before.is_lagging);
            let lacks_state = needs_state_since.is_some_and(|since| since + STATE_WAIT_MAX <= now);
            let is_far_behind = at > 0 && is_written && read(at).is_some_and(|read| read < due);
            ensure(!(is_ready && is_far_behind), "lag", || {
                format!("r{} is ready at {} ms, and far behind: {:?}", at + 1, now / MS, life.driver.lag())
            })?;
            ensure(!(is_ready && lacks_state), "lag", || format!("r{} is ready without a state", at + 1))?;
        }
        Ok(())
    }
}
