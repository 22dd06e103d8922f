//! Runs [`Rules`] against a model of uploads, moves, downloads, backups, and members that lag or are silent. A tick is a
//! minute. All members collect in one store, and no body may leave it while it is referenced, moving or being read.

use std::collections::BTreeMap;
use std::time::Duration;

use types::Timestamp;
use types::limits::PLACEMENT_AGE_NS_MAX;
use types::object::PlacementId;

use super::{Readers, Rules, Unreferenced};

const SEEDS: u64 = 200;
const MEMBERS: usize = 3;
/// Ticks with clients and faults, and further ticks in which all garbage must go.
const BUSY: usize = 600;
const CALM: usize = 400;
/// A request pins a body within this many ticks of finding it.
const DELAY: usize = 4;
const SILENCE_MAX: usize = 10;

#[test]
fn only_garbage_is_deleted_and_all_of_it() {
    for seed in 0..SEEDS {
        assert_eq!(World::run(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn each_protection_is_needed() {
    for (mutant, loss) in [
        (Protection::UploadAge, Loss::Object),
        (Protection::CommandAge, Loss::Object),
        (Protection::MovePin, Loss::Move),
        (Protection::ReleaseDelay, Loss::Download),
        (Protection::OrphanDelay, Loss::Download),
        (Protection::DownloadPin, Loss::Download),
        (Protection::SnapshotPin, Loss::Backup),
        (Protection::BackupPause, Loss::Backup),
        (Protection::LaggingState, Loss::Download),
        (Protection::FailedRequest, Loss::Download),
        (Protection::Silence, Loss::Download),
        (Protection::UnbrokenSilence, Loss::Download),
    ] {
        assert!((0..SEEDS).any(|seed| World::run(seed, Some(mutant)) == Err(loss)), "{mutant:?} is not missed");
    }
}

/// A mutant lacks one of these.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Protection {
    /// An orphan is old, measured by the collector's watermark.
    UploadAge,
    /// A command that names an old body is refused.
    CommandAge,
    MovePin,
    ReleaseDelay,
    OrphanDelay,
    DownloadPin,
    SnapshotPin,
    /// Collection pauses until a backup has pinned its snapshot.
    BackupPause,
    /// A member may read what its own state still refers to.
    LaggingState,
    /// A member whose request fails may read anything.
    FailedRequest,
    Silence,
    /// Two short silences do not count as a long one.
    UnbrokenSilence,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Loss {
    Object,
    Move,
    Download,
    Backup,
    /// Garbage is left at the end.
    Space,
}

/// One bit for each body.
type Bodies = u128;

#[derive(Default)]
struct World {
    random: u64,
    mutant: Option<Protection>,
    /// Only the collector of vaults delays orphans.
    is_vault: bool,
    now: usize,
    placed_at: Vec<usize>,
    /// The bodies whose commands arrive at each tick.
    commands: BTreeMap<usize, Bodies>,
    stored: Bodies,
    objects: Bodies,
    moving: Bodies,
    /// The committed references at each tick.
    log: Vec<Bodies>,
    members: [Member; MEMBERS],
}

#[derive(Default)]
struct Member {
    executed: usize,
    lags_until: usize,
    silent_until: usize,
    silent_for: usize,
    silent_total: usize,
    /// It was silent for too long, so its reads may fail until it has caught up.
    is_given_up: bool,
    reads: Vec<Read>,
    /// Since when each body is known to be unreferenced, and whether it was released.
    candidates: BTreeMap<usize, (usize, bool)>,
    sweep: Option<Sweep>,
}

struct Read {
    bodies: Bodies,
    is_backup: bool,
    pinned_at: usize,
    until: usize,
}

struct Sweep {
    rules: Rules,
    bodies: Vec<(usize, Unreferenced)>,
    readers: Readers,
    asked: usize,
}

impl World {
    fn run(seed: u64, mutant: Option<Protection>) -> Result<(), Loss> {
        let mut world = Self { random: seed, mutant, is_vault: seed.is_multiple_of(2), ..Self::default() };
        for now in 0..BUSY + CALM {
            world.now = now;
            world.write();
            for member in 0..MEMBERS {
                world.follow(member);
                world.read(member);
            }
            for _ in 0..world.below(24) {
                let member = world.below(MEMBERS);
                world.collect(member);
            }
            world.check()?;
        }
        if world.stored == world.objects { Ok(()) } else { Err(Loss::Space) }
    }

    fn check(&self) -> Result<(), Loss> {
        let reads = self.members.iter().flat_map(|member| &member.reads);
        let reads = reads.map(|read| (read.bodies, if read.is_backup { Loss::Backup } else { Loss::Download }));
        let mut needs = [(self.objects, Loss::Object), (self.moving, Loss::Move)].into_iter().chain(reads);
        needs.find(|(bodies, _)| bodies & !self.stored != 0).map_or(Ok(()), |(_, loss)| Err(loss))
    }

    /// Begins uploads and moves, and commits the commands of one tick.
    fn write(&mut self) {
        if self.placed_at.len() < Bodies::BITS as usize && self.happens(10) {
            let body: Bodies = 1 << self.placed_at.len();
            self.placed_at.push(self.now);
            self.stored |= body;
            self.moving |= if self.happens(4) { body } else { 0 };
            let takes_max = if self.happens(2) { 5 } else { 200 };
            let arrival = self.now + self.below(takes_max);
            *self.commands.entry(arrival).or_default() |= body;
        }
        for body in each(self.commands.remove(&self.now).unwrap_or_default()) {
            let is_late = time(self.now - self.placed_at[body]).0 > PLACEMENT_AGE_NS_MAX;
            let is_refused = is_late && self.has(Protection::CommandAge) && self.moving & (1 << body) == 0;
            let is_abandoned = self.happens(8);
            self.objects |= Bodies::from(!is_refused && !is_abandoned) << body;
            self.moving &= !(1 << body);
        }
        if self.happens(15) {
            self.objects &= !self.one_of(self.objects);
        }
        self.log.push(self.objects | if self.has(Protection::MovePin) { self.moving } else { 0 });
    }

    /// Executes the log at a member, unless a fault holds it back.
    fn follow(&mut self, at: usize) {
        let now = self.now;
        if self.happens(300) {
            self.members[at].lags_until = now + self.below(150);
        }
        if self.happens(80) {
            self.members[at].silent_until = now + self.below(2 * SILENCE_MAX);
        }
        let misses_releases = self.is_vault && self.happens(3);
        let member = &mut self.members[at];
        member.silent_for = if now < member.silent_until { member.silent_for + 1 } else { 0 };
        member.silent_total += member.silent_for.min(1);
        while member.executed < now && now >= member.lags_until.max(member.silent_until) {
            let (before, after) = (self.log[member.executed], self.log[member.executed + 1]);
            member.candidates.retain(|body, _| after & (1 << body) == 0);
            member
                .candidates
                .extend(each(before & !after).filter(|_| !misses_releases).map(|body| (body, (now, true))));
            member.executed += 1;
        }
    }

    /// Begins and ends the downloads and backups of a member.
    fn read(&mut self, at: usize) {
        let (now, member) = (self.now, &mut self.members[at]);
        member.is_given_up |= member.silent_for >= SILENCE_MAX;
        member.is_given_up &= member.executed < now;
        member.reads.retain(|read| now < read.until && !member.is_given_up);
        let (state, is_current) = (self.log[member.executed], member.executed == now);
        if member.is_given_up || !self.happens(6) {
            return;
        }
        let is_backup = is_current && self.happens(20);
        let (bodies, unpinned_max) = match is_backup {
            true => (state, 4 * DELAY),
            // The delay begins at the collector, so it does not cover a request at a member that lags.
            false => (self.one_of(state), if is_current { DELAY } else { 1 }),
        };
        let pinned_at = now + self.below(unpinned_max);
        let until = pinned_at + 1 + self.below(15);
        self.members[at].reads.push(Read { bodies, is_backup, pinned_at, until });
    }

    /// One step of a sweep: it reads the references, asks one member, or deletes.
    fn collect(&mut self, at: usize) {
        self.members[at].sweep = match self.members[at].sweep.take() {
            None => self.begin_sweep(at),
            Some(mut sweep) if sweep.asked < MEMBERS => {
                self.ask(sweep.asked, &mut sweep.readers);
                Some(Sweep { asked: sweep.asked + 1, ..sweep })
            }
            Some(Sweep { rules, bodies, readers, .. }) => {
                for (body, facts) in bodies {
                    self.stored &= !(Bodies::from(rules.may_delete(id(body), facts, &readers)) << body);
                }
                None
            }
        };
    }

    fn begin_sweep(&mut self, at: usize) -> Option<Sweep> {
        let (now, executed) = (self.now, self.members[at].executed);
        let limit = |protection, ticks| minutes(if self.has(protection) { ticks } else { 0 });
        let rules = Rules {
            watermark: if self.has(Protection::UploadAge) { time(executed) } else { Timestamp(u64::MAX) },
            release_delay: limit(Protection::ReleaseDelay, DELAY),
            orphan_delay: limit(Protection::OrphanDelay, if self.is_vault { DELAY } else { 0 }),
            silence_max: limit(Protection::Silence, SILENCE_MAX),
        };
        let (mut bodies, mut readers) = (Vec::new(), Readers::default());
        for body in each(self.stored & !self.log[executed]) {
            let facts = match *self.members[at].candidates.entry(body).or_insert((now, false)) {
                (since, true) => Unreferenced::Released(minutes(now - since)),
                (since, false) => Unreferenced::Orphan(minutes(now - since), time(self.placed_at[body])),
            };
            readers.unused.extend(rules.is_due(facts).then(|| id(body)));
            bodies.push((body, facts));
        }
        (!readers.unused.is_empty()).then_some(Sweep { rules, bodies, readers, asked: 0 })
    }

    fn ask(&mut self, at: usize, readers: &mut Readers) {
        let (fails, member) = (self.happens(10), &self.members[at]);
        if member.silent_for > 0 {
            let silence = if self.has(Protection::UnbrokenSilence) { member.silent_for } else { member.silent_total };
            readers.silence = readers.silence.into_iter().chain([minutes(silence)]).min();
            return;
        }
        let under = |protection, bodies: Bodies| if self.has(protection) { bodies } else { 0 };
        let mut used = under(Protection::LaggingState, self.log[member.executed]);
        for read in &member.reads {
            used |= match (read.is_backup, self.now >= read.pinned_at) {
                (true, true) => under(Protection::SnapshotPin, read.bodies),
                (true, false) => under(Protection::BackupPause, Bodies::MAX),
                (false, true) => under(Protection::DownloadPin, read.bodies),
                (false, false) => 0,
            };
        }
        let used = if fails { under(Protection::FailedRequest, Bodies::MAX) } else { used };
        readers.unused.retain(|body| used & (1 << body.0[0]) == 0);
    }

    fn has(&self, protection: Protection) -> bool {
        self.mutant != Some(protection)
    }

    fn happens(&mut self, one_in: usize) -> bool {
        self.now < BUSY && self.below(one_in) == 0
    }

    fn one_of(&mut self, bodies: Bodies) -> Bodies {
        each(bodies).nth(self.below(bodies.count_ones().max(1) as usize)).map_or(0, |body| 1 << body)
    }

    /// A linear congruential generator.
    fn below(&mut self, limit: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % limit
    }
}

fn each(mut bodies: Bodies) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let first = bodies.trailing_zeros() as usize;
        bodies &= bodies.checked_sub(1)?;
        Some(first)
    })
}

fn id(body: usize) -> PlacementId {
    PlacementId([body as u8; 16])
}

fn minutes(ticks: usize) -> Duration {
    Duration::from_secs(60 * ticks as u64)
}

fn time(ticks: usize) -> Timestamp {
    Timestamp(minutes(ticks).as_nanos() as u64)
}
