//! What kind of world a seed gives: distances, disks, clocks, timers, and which faults there are (swarm
//! testing: what is rare in one run is common in another).

use driver::Timers;

use super::Options;
use super::queue::MS;
use crate::latency::Regions;
use crate::random::Random;

/// The kinds of faults.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Fault {
    /// A process ends, and starts again after a while.
    Crash,
    /// Every process ends at once.
    CrashAll,
    /// A process stops for a while, and does not know it.
    Pause,
    /// A stream breaks.
    Break,
    /// Nothing passes in one direction.
    OneWay,
    /// Two sides do not hear each other.
    Partition,
    /// A machine is heard and hears nothing.
    HalfDeaf,
    /// A link is slow.
    SlowLink,
    /// A disk is slow, or hangs.
    SlowDisk,
    /// A disk is full: the next flush fails.
    FullDisk,
    /// A wall clock is set forth or back.
    Jump,
    /// An oscillator changes its rate.
    Drift,
    /// A machine is gone for good.
    Gone,
    /// A disk is replaced by an older copy of itself.
    RollBack,
    /// The nearest quorum is another one.
    Prefer,
    /// Someone is wrongly suspected, or wrongly found slow.
    Suspect,
    /// Nothing reaches a machine for a moment, but its links stay up and lose nothing.
    Stall,
}

impl Fault {
    /// All kinds.
    pub(crate) const ALL: [Self; 17] = [
        Self::Crash,
        Self::CrashAll,
        Self::Pause,
        Self::Break,
        Self::OneWay,
        Self::Partition,
        Self::HalfDeaf,
        Self::SlowLink,
        Self::SlowDisk,
        Self::FullDisk,
        Self::Jump,
        Self::Drift,
        Self::Gone,
        Self::RollBack,
        Self::Prefer,
        Self::Suspect,
        Self::Stall,
    ];
}

/// What a seed decides before anything happens.
pub(crate) struct Plan {
    /// One-way delays in ns.
    pub(crate) delays: Vec<Vec<u64>>,
    /// They are those between regions of a cloud.
    pub(crate) is_earthly: bool,
    /// In per mille of the delay.
    pub(crate) jitter: u64,
    /// Datagrams lost and doubled, of 1000.
    pub(crate) loss: u64,
    pub(crate) doubling: u64,
    /// A flush takes between the two, in ns.
    pub(crate) flush: (u64, u64),
    /// How long a runtime may collect inputs before it ends its turn, in ns.
    pub(crate) batch: u64,
    /// Those of the drivers: the production values in a third of the runs, else shorter ones that fit the distances.
    pub(crate) timers: Timers,
    /// How long the mesh takes to report a broken connection as down.
    pub(crate) link_timeout: u64,
    /// The bytes of a journal that are kept in memory for peers.
    pub(crate) tail_len: usize,
    /// The least time that a state transfer takes, and the most that it takes beyond that.
    pub(crate) transfer_min: u64,
    pub(crate) transfer: u64,
    /// The budget of a journal for members that are behind, in records.
    pub(crate) retained_records: u64,
    pub(crate) checkpoint: u64,
    /// Time-outs of the cores in the storm.
    pub(crate) give_up: u64,
    pub(crate) recover: u64,
    /// The same before and after it, long enough for anything.
    pub(crate) calm_give_up: u64,
    pub(crate) calm_recover: u64,
    pub(crate) fetch: u64,
    pub(crate) read: u64,
    /// The factor by which links misreport their round trips during the storm.
    pub(crate) round_trip_factor: u64,
    pub(crate) clients: usize,
    pub(crate) operations: u64,
    /// Between an answer and the next ask.
    pub(crate) think: u64,
    /// How long a client waits before it gives up.
    pub(crate) patience: u64,
    /// How long faults happen at most.
    pub(crate) storm: u64,
    /// Mean time between faults.
    pub(crate) calm: u64,
    /// How long most of them last.
    pub(crate) fault_len: u64,
    /// Weights of [`Fault::ALL`].
    pub(crate) faults: [u64; Fault::ALL.len()],
}

impl Plan {
    /// The plan of a seed.
    pub(crate) fn new(options: &Options, nodes: usize) -> Self {
        let Options { seed, is_calm, plot, .. } = *options;
        let mut random = Random::new(seed, "group plan");
        let drawn = delays(&mut random, nodes);
        let measured = regions(seed, nodes).filter(|_| plot.is_none());
        let is_earthly = measured.is_some();
        let mut delays = measured.unwrap_or(drawn);
        if plot.is_some() {
            // A term is a multiple of the round trip, and must be long enough to suspect the holder and go on without it.
            delays.iter_mut().flatten().for_each(|delay| *delay = 30 * MS + *delay / 8);
        }
        let longest = delays.iter().flatten().copied().max().unwrap_or(MS);
        let base = longest.max(2 * MS);
        let flush_least = *random.pick(&[MS / 10, MS / 2, MS]);
        let flush_most = flush_least * *random.pick(&[1, 2, 8, 40]);
        let trip = 2 * base + 3 * flush_most;
        let usual = [10, 1, 5, 6, 4, 4, 3, 4, 3, 2, 4, 3, 1, 5, 6, 6, 3];
        let mut weights = usual.map(|weight| if random.one_in(3) { 0 } else { weight * (1 + random.below(3)) });
        if is_calm || random.one_in(20) {
            weights = [0; Fault::ALL.len()];
        }
        // In some runs nobody waits for anybody: recoveries meet commits, and one another, all the time.
        let is_hasty = random.one_in(3);
        let haste = |usual: u64| if is_hasty { usual / 8 + MS / 10 } else { usual };
        let plan = Self {
            jitter: *random.pick(&[0, 50, 300, 2000, 20_000]),
            loss: *random.pick(&[0, 0, 20, 200]),
            doubling: *random.pick(&[0, 20, 200]),
            flush: (flush_least, flush_most),
            batch: *random.pick(&[0, 0, MS / 20, MS]),
            timers: timers(&mut random, longest, trip),
            link_timeout: *random.pick(&[0, 4 * trip, 30 * trip, u64::MAX]),
            tail_len: *random.pick(&[0, 0, 4_000, 1 << 20]),
            transfer: *random.pick(&[10 * MS, 10 * MS, 8 * trip]),
            transfer_min: 0,
            retained_records: 0,
            checkpoint: *random.pick(&[20, 60, 200, 1000]) * MS,
            give_up: haste(trip * (1 + random.below(3)) + 5 * MS),
            recover: haste(trip * (2 + random.below(4)) + 10 * MS),
            calm_give_up: 2 * trip + 5 * MS,
            calm_recover: 4 * trip + 20 * MS,
            fetch: trip * (1 + random.below(2)),
            read: trip * (1 + random.below(2)),
            round_trip_factor: *random.pick(&[0, 1, 1, 4]),
            clients: 2 + random.index(8),
            operations: 60 + random.below(200),
            think: *random.pick(&[0, 2, 10, 50]) * MS,
            patience: trip * 20 + 300 * MS,
            storm: 60 * trip + 1500 * MS,
            calm: trip * *random.pick(&[1, 4, 12]),
            fault_len: trip * *random.pick(&[2, 6, 20]),
            delays,
            is_earthly,
            faults: weights,
        };
        if plot.is_some() { plan.directed() } else { plan.with_catching_up(seed, trip) }
    }

    /// Draws what is kept for members that are behind, and how long a state transfer takes.
    fn with_catching_up(mut self, seed: u64, trip: u64) -> Self {
        let mut random = Random::new(seed, "group catching up");
        self.retained_records = *random.pick(&[0, 0, 30, u64::MAX]);
        self.transfer_min = *random.pick(&[0, 0, 0, 2 * self.checkpoint]);
        self.timers.replay_window_len = *random.pick(&[200, 4_000, Timers::DEFAULT.replay_window_len]);
        self.timers.replay_stall_ns = trip * *random.pick(&[0, 2, 8]);
        self.timers.extension_ns = *random.pick(&[0, 2 * self.timers.notice_ns]);
        self
    }

    /// Removes what would disturb a plot.
    fn directed(self) -> Self {
        Self {
            jitter: self.jitter.min(50),
            loss: 0,
            give_up: self.calm_give_up,
            recover: self.calm_recover,
            round_trip_factor: 1,
            operations: 10,
            storm: 2 * self.storm,
            faults: [0; Fault::ALL.len()],
            ..self
        }
    }
}

fn timers(random: &mut Random, longest: u64, trip: u64) -> Timers {
    if random.one_in(3) {
        return Timers::DEFAULT;
    }
    let silence = 3 * trip + 60 * MS + random.below(200 * MS);
    let (connect_ns, preference_ns) = (10 * MS + 3 * longest, *random.pick(&[20, 50]) * MS);
    Timers {
        heartbeat_busy_ns: *random.pick(&[2, 5, 10]) * MS,
        suspect_min_ns: silence,
        suspect_max_ns: 2 * silence,
        suspect_unread_ns: 2 * silence,
        // Sometimes shorter than a round trip, as the production value is between distant regions.
        connect_ns: *random.pick(&[connect_ns, connect_ns, longest.max(5 * MS)]),
        hello_ns: 2 * trip + 20 * MS,
        preference_ns,
        notice_ns: 2 * connect_ns,
        rollback_check_ns: 500 * MS,
        bootstrap_ns: *random.pick(&[0, 8 * trip]),
        snapshot_ns: preference_ns,
        trim_ns: 20 * MS,
        // Short enough for the faults of a run to make members lag.
        lag_ns: 15 * preference_ns,
        echo_margin_ns: 0,
        ..Timers::DEFAULT
    }
}

/// Machines on a plane: symmetric delays that keep the triangle inequality, from one room to the whole Earth.
fn delays(random: &mut Random, nodes: usize) -> Vec<Vec<u64>> {
    let extent = *random.pick(&[MS / 2, 3 * MS, 20 * MS, 80 * MS]);
    let places: Vec<(u64, u64)> = (0..nodes).map(|_| (random.below(extent), random.below(extent))).collect();
    let delay = |a: &(u64, u64), b: &(u64, u64)| MS / 20 + a.0.abs_diff(b.0) + a.1.abs_diff(b.1);
    places.iter().map(|a| places.iter().map(|b| delay(a, b)).collect()).collect()
}

/// In one run of four: some regions of a cloud, half of the measured round trips apart. Drawn by itself, and from what
/// is built in, so that a seed alone decides.
fn regions(seed: u64, nodes: usize) -> Option<Vec<Vec<u64>>> {
    let mut random = Random::new(seed, "group regions");
    let is_chosen = random.one_in(4);
    let maps: Vec<Regions> =
        [Regions::aws(5), Regions::gcp(7)].into_iter().filter(|map| is_chosen && map.count() >= nodes).collect();
    if maps.is_empty() {
        return None;
    }
    let map = random.pick(&maps);
    let mut places: Vec<(u64, usize)> = (0..map.count()).map(|place| (random.word(), place)).collect();
    places.sort_unstable();
    let places: Vec<usize> = places.into_iter().take(nodes).map(|(_, place)| place).collect();
    let delay = |a: usize, b: usize| map.one_way_ns(a, b).max(MS / 20);
    Some(places.iter().map(|a| places.iter().map(|b| delay(*a, *b)).collect()).collect())
}
