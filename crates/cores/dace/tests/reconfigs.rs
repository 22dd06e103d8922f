//! Random schedules with reconfigurations: members come and go, under load, with leases, two at once, and with crashes
//! at every step. Whatever happens, all replicas execute one order over all epochs, what was void has no effect
//! anywhere, nothing acknowledged is lost, reads show what could be seen, and once all is well again the newest epoch works.
#![allow(clippy::print_stdout)]
#![allow(clippy::disallowed_methods, reason = "a test may be told by the environment what to do; the core may not")]

use std::collections::BTreeMap;

use dace::{LeaseTiming, Zone};
use proptest::prelude::*;
use types::{Epoch, ReplicaId, Slot, SlotSet};

use crate::epochs::{Cluster, of};

const MS: u64 = 1_000_000;
/// Clocks run up to a tenth too fast or too slow.
const RATE_ERROR_PPM: u64 = 100_000;
/// Replicas that may be added.
const SPARE: u32 = 3;
/// Slots that are written.
const SLOTS: u16 = 2;

#[derive(Clone, Debug)]
enum Step {
    Submit(u32, u16, bool),
    Flush(u32),
    FlushOne(u32, bool),
    Deliver(u32, u32),
    ReadOne(u32, u32, bool),
    Notify(u32, u32),
    Give(u8),
    Advance(u64),
    Tick(u32),
    Want(u32),
    Leased(u32, u16),
    Read(u32, u16),
    Reconfigure(u32, Change),
    Store(u32),
    Trim(u32),
    Install(u32, u32),
    Stop(u32),
    Crash(u32, bool),
    Restart(u32),
    Suspect(u32, u32),
    Prefer(u32, u32),
    /// These, as a mask, and nobody else hear each other for a while.
    Talk(u32),
    Everyone,
    Settle,
}

/// What a Reconfig does to the members.
#[derive(Clone, Copy, Debug)]
enum Change {
    Add,
    Remove(u32),
    Replace(u32),
    Nothing,
    ReplaceAll,
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        4 => Just(Change::Add),
        3 => (0_u32..5).prop_map(Change::Remove),
        5 => (0_u32..5).prop_map(Change::Replace),
        1 => Just(Change::Nothing),
        1 => Just(Change::ReplaceAll),
    ]
}

fn step(n: u32) -> impl Strategy<Value = Step> {
    let r = move || 1..=n + SPARE;
    let m = move || prop_oneof![4 => 1..=n, 1 => 1..=n + SPARE];
    let spans =
        prop_oneof![6 => Just(MS), 4 => Just(15 * MS), 2 => Just(90 * MS), 1 => Just(900 * MS), 1 => Just(2500 * MS)];
    let acts = prop_oneof![
        8 => (m(), 0..SLOTS, prop::bool::weighted(0.1)).prop_map(|(r, slot, star)| Step::Submit(r, slot, star)),
        18 => r().prop_map(Step::Flush),
        4 => (r(), any::<bool>()).prop_map(|(r, newest)| Step::FlushOne(r, newest)),
        40 => (m(), m()).prop_map(|(from, to)| Step::Deliver(from, to)),
        10 => (r(), r()).prop_map(|(from, to)| Step::Deliver(from, to)),
        6 => (m(), m(), any::<bool>()).prop_map(|(from, to, newest)| Step::ReadOne(from, to, newest)),
        4 => (r(), r()).prop_map(|(from, to)| Step::Notify(from, to)),
        6 => (1_u8..5).prop_map(Step::Give),
    ];
    let times = prop_oneof![
        4 => spans.prop_map(Step::Advance),
        4 => r().prop_map(Step::Tick),
        1 => (r(), r()).prop_map(|(r, other)| Step::Suspect(r, other)),
    ];
    let reads = prop_oneof![
        2 => m().prop_map(Step::Want),
        4 => (m(), 0..SLOTS).prop_map(|(r, slot)| Step::Leased(r, slot)),
        3 => (m(), 0..SLOTS).prop_map(|(r, slot)| Step::Read(r, slot)),
    ];
    let changes = prop_oneof![
        5 => (m(), change()).prop_map(|(r, change)| Step::Reconfigure(r, change)),
        4 => r().prop_map(Step::Store),
        1 => r().prop_map(Step::Trim),
        3 => (r(), r()).prop_map(|(from, to)| Step::Install(from, to)),
        2 => r().prop_map(Step::Stop),
        5 => (0_u32..1 << (n + SPARE)).prop_map(Step::Talk),
        1 => Just(Step::Everyone),
        2 => Just(Step::Settle),
    ];
    let faults = prop_oneof![
        2 => (r(), any::<bool>()).prop_map(|(r, loses)| Step::Crash(r, loses)),
        3 => r().prop_map(Step::Restart),
    ];
    prop_oneof![20 => acts, 2 => times, 2 => reads, 3 => changes, 1 => faults]
}

/// What tells of leases: the third holds the zone, hears less than the others, and is read from; the first two change the
/// epoch, and write.
fn leased_step() -> impl Strategy<Value = Step> {
    let spans = prop_oneof![6 => Just(MS), 4 => Just(30 * MS), 2 => Just(200 * MS), 1 => Just(900 * MS)];
    let change = prop_oneof![2 => Just(Change::Nothing), 1 => (0_u32..3).prop_map(Change::Replace)];
    prop_oneof![
        4 => (1_u32..=2, 0..SLOTS).prop_map(|(r, slot)| Step::Submit(r, slot, false)),
        2 => (1_u32..=2, change).prop_map(|(r, change)| Step::Reconfigure(r, change)),
        6 => Just(Step::Talk(0b011)),
        1 => Just(Step::Talk(0b111)),
        6 => (1_u32..=3).prop_map(Step::Flush),
        6 => (1_u32..=3, 1_u32..=3).prop_map(|(from, to)| Step::Deliver(from, to)),
        3 => (1_u32..=2, any::<bool>()).prop_map(|(from, newest)| Step::ReadOne(from, 3, newest)),
        3 => (1_u32..=2).prop_map(|to| Step::ReadOne(3, to, false)),
        2 => spans.prop_map(Step::Advance),
        2 => Just(Step::Want(3)),
        10 => (0..SLOTS).prop_map(|slot| Step::Leased(3, slot)),
        1 => (1_u32..=3).prop_map(Step::Store),
    ]
}

/// How the third comes to hold the zone by a grant of the second, of which the first does not know.
fn prelude() -> Vec<Step> {
    vec![
        Step::Prefer(1, 2),
        Step::Want(3),
        Step::Flush(3),
        Step::Deliver(3, 2),
        Step::Flush(2),
        Step::Deliver(2, 3),
        Step::Leased(3, 0),
    ]
}

fn zone() -> Zone {
    Zone(b"b/".to_vec().into())
}

/// A read under way: where, of which slot, and how many writes of the slot could be seen when it began.
struct Read {
    at: u32,
    slot: u16,
    read: (Epoch, u64),
    visible: usize,
}

/// What happened, summed up over runs.
#[derive(Default, Debug)]
struct Sums {
    epochs: u32,
    voided: usize,
    executed: usize,
    reads: usize,
    again: usize,
    snapshots: usize,
    removed: usize,
}

struct World {
    cluster: Cluster,
    all: u32,
    reads: Vec<Read>,
    /// The most writes of a slot that any replica ever had executed.
    visible: BTreeMap<u16, usize>,
    /// The members of every epoch that was proposed.
    proposed: Vec<Vec<u32>>,
    sums: Sums,
}

impl World {
    fn new(n: u32, f: u32, rates: &[i64], ahead_ms: &[u64]) -> Self {
        let all = n + SPARE;
        let cluster = Cluster::new(n, f, all, |core| {
            core.set_lease_timing(LeaseTiming { term_ns: 1000 * MS, rate_error_ppm: RATE_ERROR_PPM });
            core.publish_pending();
            #[cfg(any(debug_assertions, feature = "mutants"))]
            if let Ok(name) = std::env::var("MUTANT") {
                core.set_mutant(name.parse().unwrap());
            }
        });
        let mut world = Self {
            cluster,
            all,
            reads: Vec::new(),
            visible: BTreeMap::new(),
            proposed: vec![(1..=n).collect()],
            sums: Sums::default(),
        };
        for (r, rate) in (1..=all).zip(rates.iter().cycle()) {
            world.cluster.node(r).rate_ppm = *rate;
        }
        for (r, ahead_ms) in (1..=all).zip(ahead_ms.iter().cycle()) {
            world.cluster.node(r).now.wall_ns += ahead_ms * MS;
            world.cluster.crash(r, true);
            world.cluster.start(r);
        }
        world.cluster.exchange();
        world
    }

    /// What is executed anywhere can be seen; and reads that are answered must show what could be seen before.
    fn look(&mut self) {
        let cluster = &self.cluster;
        let sums = &mut self.sums;
        self.reads.retain(|read| {
            let node = &cluster.nodes[&read.at];
            if node.again.contains(&read.read) {
                sums.again += 1;
                return false;
            }
            let Some((_, len)) = node.reads.iter().find(|(number, _)| *number == read.read) else { return true };
            let shown = cluster.count(read.at, read.slot, *len);
            assert!(
                shown >= read.visible,
                "a read at r{} of slot {} shows {shown} writes; {} could be seen before it began",
                read.at,
                read.slot,
                read.visible
            );
            sums.reads += 1;
            false
        });
        for r in 1..=self.all {
            for slot in 0..SLOTS {
                let count = self.cluster.count(r, slot, self.cluster.nodes[&r].executed.len());
                let most = self.visible.entry(slot).or_default();
                *most = count.max(*most);
            }
        }
    }

    /// The next members, as a change makes them of those of the newest epoch that a replica knows.
    fn members(&mut self, r: u32, change: Change) -> Option<Vec<u32>> {
        let newest = self.cluster.replica(r).newest()?.members.clone();
        let mut members: Vec<u32> = newest.iter().map(|member| member.0).collect();
        // Nobody who was a member, or may be one of an epoch under way, is added again.
        let used = self.cluster.nodes.iter().filter(|(r, node)| {
            node.removed || node.membership.is_some() || !node.journals.is_empty() || members.contains(r)
        });
        let used: Vec<u32> = used.map(|(r, _)| *r).collect();
        let fresh: Vec<u32> = (1..=self.all).filter(|r| !used.contains(r) && self.cluster.is_up(*r)).collect();
        match change {
            Change::Add => members.push(*fresh.first()?),
            Change::Remove(at) => drop(members.remove(at as usize % members.len())),
            Change::Replace(at) => {
                let at = at as usize % members.len();
                members[at] = *fresh.first()?;
            }
            Change::Nothing => {}
            Change::ReplaceAll => members = fresh,
        }
        members.sort_unstable();
        (!members.is_empty() && members.len() <= 5).then_some(members)
    }

    fn restart(&mut self, r: u32) {
        if !self.cluster.nodes[&r].removed {
            self.cluster.start(r);
        }
    }

    fn step(&mut self, step: &Step) {
        let cluster = &mut self.cluster;
        match *step {
            Step::Submit(r, number, star) if cluster.is_up(r) => {
                let slots = if star { SlotSet::All } else { SlotSet::of(vec![Slot(number)]) };
                let _ = cluster.submit(r, &slots);
            }
            Step::Flush(r) if cluster.is_up(r) => cluster.flush(r),
            Step::FlushOne(r, newest) if cluster.is_up(r) => {
                let journals = &cluster.nodes[&r].journals;
                let one = if newest { journals.iter().next_back() } else { journals.iter().next() };
                if let Some((epoch, last)) = one.map(|(epoch, journal)| (*epoch, journal.last())) {
                    cluster.flush_epoch(r, epoch, last.saturating_sub(u64::from(newest)));
                }
            }
            Step::Deliver(from, to) if from != to && cluster.is_up(from) && cluster.is_up(to) => {
                cluster.deliver(from, to);
            }
            Step::ReadOne(from, to, newest) if from != to && cluster.is_up(from) && cluster.is_up(to) => {
                let epochs: Vec<Epoch> = cluster.replica(from).epochs().map(|served| served.epoch).collect();
                let epoch = if newest { epochs.last() } else { epochs.first() };
                if let Some(epoch) = epoch.copied() {
                    let _ = cluster.read(from, to, epoch);
                }
            }
            Step::Notify(from, to) if from != to && cluster.is_up(from) && cluster.is_up(to) => {
                cluster.notify(from, to);
            }
            Step::Give(count) => drop((0..count).filter(|_| cluster.give()).count()),
            Step::Advance(ns) => cluster.advance(ns),
            Step::Tick(r) if cluster.is_up(r) => cluster.tick(r),
            Step::Want(r) if cluster.is_up(r) => {
                let now = cluster.node(r).now;
                cluster.replica(r).want_lease(now, &zone(), [1; 32]).unwrap();
                cluster.drain(r);
            }
            Step::Leased(r, slot) | Step::Read(r, slot) if cluster.is_up(r) => {
                let now = cluster.node(r).now;
                let visible = self.visible.get(&slot).copied().unwrap_or(0);
                let slots = SlotSet::of(vec![Slot(slot)]);
                let read = match step {
                    Step::Read(..) => cluster.replica(r).handle_read(now, slots).ok(),
                    _ => cluster.replica(r).handle_leased_read(now, &zone(), &slots).ok(),
                };
                self.reads.extend(read.map(|read| Read { at: r, slot, read, visible }));
                cluster.drain(r);
            }
            Step::Reconfigure(r, change) if cluster.is_up(r) => {
                let Some(members) = self.members(r, change) else { return };
                if self.cluster.reconfigure(r, &of(&members)).is_ok() {
                    self.proposed.push(members);
                }
            }
            Step::Store(r) if cluster.is_up(r) => cluster.store(r),
            Step::Trim(r) if cluster.is_up(r) => cluster.trim(r),
            Step::Install(from, to) if from != to && cluster.is_up(to) => {
                self.sums.snapshots += usize::from(cluster.install(from, to));
            }
            Step::Stop(r) if cluster.is_up(r) && cluster.nodes[&r].removed => self.stop_removed(),
            Step::Crash(r, loses) if cluster.is_up(r) => {
                cluster.crash(r, loses);
                self.reads.retain(|read| read.at != r);
            }
            Step::Restart(r) if r <= self.all && !cluster.is_up(r) => self.restart(r),
            Step::Suspect(r, other) if cluster.is_up(r) => {
                let now = cluster.node(r).now;
                cluster.replica(r).suspect(now, ReplicaId(other), true);
                cluster.drain(r);
            }
            Step::Prefer(r, other) if cluster.is_up(r) => cluster.replica(r).prefer(&[ReplicaId(other)]),
            Step::Talk(mask) => {
                let among: Vec<u32> = (1..=self.all).filter(|r| mask & (1 << (r - 1)) != 0).collect();
                cluster.talk(&among);
            }
            Step::Everyone => cluster.exchange(),
            Step::Settle => {
                cluster.settle();
                let cluster = &self.cluster;
                self.reads.retain(|read| cluster.is_up(read.at));
            }
            _ => {}
        }
        self.look();
    }

    fn stop_removed(&mut self) {
        self.cluster.stop_removed();
        let cluster = &self.cluster;
        self.reads.retain(|read| cluster.is_up(read.at));
    }

    /// Everyone that was not removed is up and connected, perhaps after a power cut of all: the newest epoch is agreed on, all
    /// its members have one state, with everything acknowledged, and take writes.
    /// One member is gone for good, where each epoch that is needed survives that.
    fn heal(&mut self, power_cut: bool, gone: Option<u32>) {
        let gone = gone.filter(|gone| *gone <= self.all && self.survives(*gone));
        if let Some(gone) = gone.filter(|gone| self.cluster.is_up(*gone)) {
            self.cluster.crash(gone, true);
        }
        for r in 1..=self.all {
            if power_cut && self.cluster.is_up(r) {
                self.cluster.crash(r, true);
            }
        }
        self.reads.clear();
        for r in 1..=self.all {
            if !self.cluster.is_up(r) && gone != Some(r) {
                self.restart(r);
            }
        }
        for r in self.cluster.up() {
            for other in 1..=self.all {
                let now = self.cluster.node(r).now;
                self.cluster.replica(r).suspect(now, ReplicaId(other), false);
            }
        }
        self.calm();
        let newest = self.cluster.newest();
        let members = newest.members.iter().map(|member| member.0).filter(|r| gone != Some(*r));
        let members: Vec<u32> = members.collect();
        for r in &members {
            self.cluster.submit(*r, &SlotSet::of(vec![Slot(0)])).unwrap();
        }
        self.calm();
        let newest = self.cluster.newest();
        let reference = &self.cluster.nodes[&members[0]];
        for r in &members {
            let node = &self.cluster.nodes[r];
            assert_eq!(node.membership.as_ref(), Some(&newest), "r{r} is in the newest epoch");
            assert_eq!(node.executed.len(), reference.executed.len(), "r{r} has executed all");
            assert_eq!(node.cuts, reference.cuts, "r{r}");
            assert!(node.journals.keys().all(|epoch| *epoch == newest.epoch), "r{r}: old epochs are over");
            assert!(node.pending.is_empty(), "what pends settles: {:?}", node.pending);
            for id in &node.own {
                let cluster = &self.cluster;
                let heard = [&cluster.acked, &cluster.voided, &cluster.covered].iter().any(|of| of.contains(id));
                assert!(heard, "r{r}: the client of {id} hears of it");
            }
        }
        let executed: std::collections::BTreeSet<_> = reference.executed.iter().map(|executed| executed.id).collect();
        let lost: Vec<_> = self.cluster.acked.iter().filter(|id| !executed.contains(id)).collect();
        assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");
        self.sums.epochs += newest.epoch.0 - 1;
        self.sums.voided += self.cluster.voided.len();
        self.sums.executed += executed.len();
        self.sums.removed += self.cluster.nodes.values().filter(|node| node.removed).count();
    }

    /// Whether every epoch that there may be works without a replica.
    fn survives(&self, gone: u32) -> bool {
        self.proposed.iter().all(|members| members.len() > 2 || !members.contains(&gone))
    }

    fn calm(&mut self) {
        for _ in 0..25 {
            self.cluster.exchange();
            // Recoveries that were begun often wait for up to half a minute before they are begun again.
            self.cluster.advance(2500 * MS);
            self.cluster.settle();
            self.reads.clear();
            self.look();
        }
    }
}

/// How a run begins and ends.
#[derive(Clone, Debug)]
struct Setting {
    /// Whose clock runs fast, and whose slow.
    turn: usize,
    /// How far the wall clocks are ahead.
    ahead_ms: Vec<u64>,
    /// At the end all fail at once.
    power_cut: bool,
    /// At the end one is gone for good.
    gone: Option<u32>,
}

fn setting() -> impl Strategy<Value = Setting> {
    (
        0_usize..3,
        prop::collection::vec(prop_oneof![2 => Just(0_u64), 1 => 0_u64..400], 1..4),
        any::<bool>(),
        prop::option::of(1_u32..8),
    )
        .prop_map(|(turn, ahead_ms, power_cut, gone)| Setting { turn, ahead_ms, power_cut, gone })
}

fn run(n: u32, setting: &Setting, steps: &[Step]) {
    let error = i64::try_from(RATE_ERROR_PPM).unwrap();
    let mut rates = [-error, error, 0];
    rates.rotate_left(setting.turn);
    let mut world = World::new(n, u32::from(n > 2), &rates, &setting.ahead_ms);
    steps.iter().for_each(|step| world.step(step));
    world.heal(setting.power_cut, setting.gone);
    if std::env::var_os("SUMS").is_some() {
        println!("{:?}", world.sums);
    }
}

/// Schedules of a default run; `PROPTEST_CASES` asks for more.
/// The same schedules in every run, and others when their number is asked for.
fn rng_seed() -> proptest::test_runner::RngSeed {
    use proptest::test_runner::RngSeed;
    if std::env::var("PROPTEST_CASES").is_ok() { RngSeed::Random } else { RngSeed::Fixed(8) }
}

fn cases() -> u32 {
    std::env::var("PROPTEST_CASES").map_or(60, |cases| cases.parse().unwrap())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases(), failure_persistence: None, rng_seed: rng_seed(), max_shrink_iters: 2000, ..ProptestConfig::default() })]

    #[test]
    fn reconfigurations_of_three_replicas_keep_one_order(
        setting in setting(), steps in prop::collection::vec(step(3), 0..400),
    ) {
        run(3, &setting, &steps);
    }

    #[test]
    fn reconfigurations_leave_no_stale_leased_read(
        setting in setting(), steps in prop::collection::vec(leased_step(), 0..120),
    ) {
        let steps: Vec<Step> = prelude().into_iter().chain(steps).collect();
        run(3, &setting, &steps);
    }

    #[test]
    fn reconfigurations_of_other_groups_keep_one_order(
        n in prop_oneof![Just(1_u32), Just(2), Just(4), Just(5)], setting in setting(),
        steps in prop::collection::vec(step(4), 0..400),
    ) {
        run(n, &setting, &steps);
    }
}
