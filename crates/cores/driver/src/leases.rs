//! Reads under a lease, without a lock and without the driver's thread. The driver publishes when each lease expires and
//! which slots have a pending write; a reader checks both in the order of [`Step::ORDER`].
//!
//! The expiry is read before the pending writes. In the other order the lease could begin in between, together with a
//! pending write that was visible elsewhere before the read began. The lease is checked again afterwards, because its
//! epoch may have ended in between, and the next epoch does not wait for it. If all checks pass, every write that was
//! visible anywhere before the read began is in the local state.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

use arc_swap::ArcSwap;
use dace::Zone;
use types::command::PutZone;
use types::limits::NARROW_SLOTS;
use types::{Command, Epoch, Now, Op, ReplicaId, Slot, SlotSet};

use crate::clock_watch::{ClientClocks, ClockOffset};

/// Tells the core which commands touch a zone.
pub struct CatalogZones;

impl dace::Zones for CatalogZones {
    fn summarize(&self, payload: &[u8]) -> Vec<u8> {
        // A command that cannot be decoded may touch any zone.
        Command::from_bytes(payload)
            .map_or_else(|_| catalog::zone::EVERY_ZONE.to_vec(), |command| catalog::zone::summary(&command))
    }

    fn touches(&self, summary: &[u8], zone: &Zone) -> bool {
        catalog::zone::touches(&zone.0, summary)
    }

    fn is_barrier(&self, payload: &[u8]) -> bool {
        Command::from_bytes(payload).is_ok_and(|command| matches!(command.op, Op::Barrier))
    }
}

/// The leases and pending writes of a replica. One thread writes, and any number read.
pub struct Leases {
    table: ArcSwap<ZoneTable>,
    /// Writes that this replica has voted on, or knows to be committed, and has not executed: how many, by slot.
    pending: Box<[AtomicU32]>,
    /// The same for writes that touch every slot.
    pending_everywhere: AtomicU32,
    /// The offset between the clocks under which the published leases were counted.
    clock_offset: AtomicU64,
    clients: ClientClocks,
    /// Whether a client has read since the driver last looked, and when it last found that.
    was_read: AtomicBool,
    read_at_ns: AtomicU64,
}

/// The zones, and the leases that this replica should hold.
#[derive(Default)]
pub struct ZoneTable {
    /// In byte order, so that the last zone that contains a key is the narrowest.
    pub zones: Vec<PutZone>,
    /// First the leases that are renewed, and then those that they have replaced, which count until they expire.
    pub leases: Vec<Arc<Lease>>,
    renewed: usize,
    /// For each zone, the reads since the driver last looked.
    reads: Arc<[AtomicU32]>,
}

impl ZoneTable {
    /// Whether all leases that are renewed are held.
    pub(crate) fn is_granted(&self, now_ns: u64) -> bool {
        self.leases[..self.renewed].iter().all(|lease| now_ns < lease.expiry_ns())
    }

    /// Whether a lease only waits for its successor.
    pub(crate) fn has_replaced(&self) -> bool {
        self.leases.len() > self.renewed
    }

    /// The reads in a zone since the last call.
    pub(crate) fn take_reads(&self, index: usize) -> u32 {
        self.reads[index].swap(0, Relaxed)
    }

    fn innermost(&self, bucket: &str, key: &str) -> Option<usize> {
        self.zones.iter().rposition(|zone| catalog::zone::holds_key(zone.zone.as_bytes(), bucket, key))
    }
}

/// Which leases a replica should hold.
#[derive(Clone, Copy)]
pub(crate) enum Holding {
    /// None.
    Nothing,
    /// One for each zone that names it, as before cluster version 7. These have no exceptions.
    Separate(ReplicaId),
    /// One for all keys whose narrowest zone names it.
    Combined(ReplicaId),
}

impl Holding {
    fn leases(self, zones: &[PutZone]) -> Vec<Zone> {
        match self {
            Self::Nothing => Vec::new(),
            Self::Separate(replica) => {
                let held = zones.iter().filter(|zone| zone.holders.has(replica));
                held.map(|zone| Zone(zone.zone.clone().into())).collect()
            }
            Self::Combined(replica) => {
                let set = catalog::zone::set(zones.iter().map(|zone| (zone.zone.as_str(), zone.holders.has(replica))));
                set.into_iter().map(|set| Zone(set.into())).collect()
            }
        }
    }
}

/// What the core must do after the zones have changed.
#[derive(PartialEq, Eq, Debug, Default)]
pub(crate) struct LeaseChanges {
    pub(crate) requested: Vec<Zone>,
    pub(crate) expiring: Vec<Zone>,
    pub(crate) dropped: Vec<Zone>,
}

/// The lease of one zone, or of a set of them.
pub struct Lease {
    /// The keys that it covers.
    pub zone: Zone,
    /// On the monotonic clock; 0 if the lease is not held.
    expiry_ns: AtomicU64,
    revocations: AtomicU64,
    /// The epoch that granted it. Only the writing thread uses this.
    epoch: AtomicU32,
}

/// The result of a lease check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Check {
    /// The state holds everything that the read must see.
    Ready,
    /// The lease of this zone is held, but a write is pending. The driver knows when it is executed.
    Pending(Zone),
    /// No lease is held.
    Unleased,
}

/// One memory access of a reader. The reader's thread may be suspended for any time between two steps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Load the expiry.
    Expiry,
    /// Load the number of pending writes.
    Pending,
    /// Compare the expiry with the clock, and check that the wall clock has not jumped.
    Clock,
    /// Check that the lease was not revoked since the expiry was loaded.
    Revocation,
}

impl Step {
    /// The order that makes a read linearizable.
    pub const ORDER: [Self; 4] = [Self::Expiry, Self::Pending, Self::Clock, Self::Revocation];
}

/// What a reader has seen of one lease so far.
#[derive(Default)]
pub struct Probe {
    expiry_ns: u64,
    revocations: u64,
    /// Whether a write of the slot was pending.
    pub is_pending: bool,
}

impl Probe {
    /// Takes one step. Returns false if the lease is not held.
    #[inline]
    pub fn step(&mut self, step: Step, leases: &Leases, lease: &Lease, slot: Slot, now: impl Fn() -> Now) -> bool {
        match step {
            Step::Expiry => {
                self.revocations = lease.revocations.load(SeqCst);
                self.expiry_ns = lease.expiry_ns();
                self.expiry_ns > 0
            }
            Step::Pending => {
                self.is_pending = leases.is_pending(slot);
                true
            }
            Step::Clock => {
                let now = now();
                now.mono_ns < self.expiry_ns
                    && leases.clock_offset().holds_at(now)
                    && leases.clients.agree_at(now.mono_ns)
            }
            Step::Revocation => lease.revocations.load(SeqCst) == self.revocations,
        }
    }
}

impl Lease {
    /// When the lease ends, on the monotonic clock; 0 if it is not held.
    #[must_use]
    pub fn expiry_ns(&self) -> u64 {
        self.expiry_ns.load(SeqCst)
    }

    fn new(zone: Zone) -> Self {
        Self { zone, expiry_ns: AtomicU64::new(0), revocations: AtomicU64::new(0), epoch: AtomicU32::new(0) }
    }

    fn revoke(&self) {
        self.expiry_ns.store(0, SeqCst);
        self.revocations.fetch_add(1, SeqCst);
    }
}

impl Default for Leases {
    fn default() -> Self {
        let pending = (0..NARROW_SLOTS).map(|_| AtomicU32::new(0)).collect();
        Self {
            table: ArcSwap::default(),
            pending,
            pending_everywhere: AtomicU32::new(0),
            clock_offset: AtomicU64::new(0),
            clients: ClientClocks::default(),
            was_read: AtomicBool::new(false),
            read_at_ns: AtomicU64::new(0),
        }
    }
}

/// The readers' side.
impl Leases {
    /// Whether a read of one slot may be served from the local state. `contains` tells whether a zone contains what is
    /// read, and `now` reads the clocks.
    pub fn check(&self, slot: Slot, contains: impl Fn(&[u8]) -> bool, now: impl Fn() -> Now) -> Check {
        let table = self.table.load();
        let mut pending = None;
        for lease in table.leases.iter().filter(|lease| contains(&lease.zone.0)) {
            let mut probe = Probe::default();
            if !Step::ORDER.into_iter().all(|step| probe.step(step, self, lease, slot, &now)) {
                continue;
            }
            if !probe.is_pending {
                return Check::Ready;
            }
            pending.get_or_insert_with(|| lease.zone.clone());
        }
        pending.map_or(Check::Unleased, Check::Pending)
    }

    /// A zone that `contains` what is read, and whose lease appears to be held. The core makes the final check.
    pub fn held(&self, contains: impl Fn(&[u8]) -> bool, now_ns: u64) -> Option<Zone> {
        let table = self.table.load();
        let held = table.leases.iter().find(|lease| contains(&lease.zone.0) && now_ns < lease.expiry_ns());
        held.filter(|_| self.clients.agree_at(now_ns)).map(|lease| lease.zone.clone())
    }

    /// The zones that name a replica, this one, as a holder, and whose lease it holds now.
    #[must_use]
    pub fn held_zones(&self, replica: ReplicaId, now_ns: u64) -> Vec<String> {
        let is_held = |name: &str| self.held(|zone| catalog::zone::holds_name(zone, name.as_bytes()), now_ns).is_some();
        let table = self.table.load();
        let held = table.zones.iter().filter(|zone| zone.holders.has(replica) && is_held(&zone.zone));
        held.map(|zone| zone.zone.clone()).collect()
    }

    /// A client lists a prefix, under a lease or not. That also needs the leases of the zones inside the prefix.
    pub fn note_listing(&self, bucket: &str, prefix: &str) {
        self.note_read(bucket, prefix);
        let table = self.table.load();
        for (zone, reads) in table.zones.iter().zip(table.reads.iter()) {
            let inner = zone.zone.split_once('/').filter(|(of, keys)| *of == bucket && *keys != prefix);
            if inner.is_some_and(|(_, keys)| keys.starts_with(prefix)) {
                reads.fetch_add(1, Relaxed);
            }
        }
    }

    /// A client reads a key, under a lease or not.
    pub fn note_read(&self, bucket: &str, key: &str) {
        let table = self.table.load();
        if let Some(index) = table.innermost(bucket, key) {
            table.reads[index].fetch_add(1, Relaxed);
        }
        // Nearly all readers only load the flag, so they do not contend for it.
        if !self.was_read.load(Relaxed) {
            self.was_read.store(true, Relaxed);
        }
    }

    /// An authenticated request is dated so many seconds after this node's wall clock. If that is news, this node may have
    /// been frozen, and it uses no lease until all earlier grants have expired. Must precede the request's reads.
    pub fn note_client_lead(&self, lead_s: u64, now_ns: u64) {
        self.clients.note(lead_s, now_ns);
    }

    /// The preferred coordinator for writes of a key, if one is set.
    #[must_use]
    pub fn home(&self, bucket: &str, key: &str) -> Option<ReplicaId> {
        let table = self.table.load();
        table.zones.iter().rfind(|zone| catalog::zone::holds_key(zone.zone.as_bytes(), bucket, key))?.home
    }

    /// The index of the narrowest zone that contains a key. Keys with the same one lie in the same zones.
    pub(crate) fn innermost_zone(&self, bucket: &str, key: &str) -> Option<usize> {
        self.table.load().innermost(bucket, key)
    }

    /// The current zones and leases.
    #[must_use]
    pub fn table(&self) -> Arc<ZoneTable> {
        self.table.load_full()
    }

    /// Whether a write of a slot is pending.
    #[must_use]
    pub fn is_pending(&self, slot: Slot) -> bool {
        self.pending_everywhere.load(SeqCst) > 0 || self.pending[usize::from(slot.narrow().0)].load(SeqCst) > 0
    }
}

/// The writer's side: the driver, and recovery before it.
impl Leases {
    /// A write of these slots is pending from now on.
    pub fn add_pending(&self, slots: &SlotSet) {
        self.each_counter(slots, |counter| counter.fetch_add(1, SeqCst));
    }

    /// A pending write of these slots is in the state, or will never be.
    pub fn remove_pending(&self, slots: &SlotSet) {
        self.each_counter(slots, |counter| counter.fetch_sub(1, SeqCst));
    }

    /// The lease of a zone is held until `expiry_ns` in an epoch; 0 revokes it.
    pub(crate) fn set_expiry(&self, epoch: Epoch, zone: &Zone, expiry_ns: u64) {
        let table = self.table.load();
        let Some(lease) = table.leases.iter().find(|lease| lease.zone == *zone) else { return };
        let granted_in = lease.epoch.load(Relaxed);
        if epoch.0 < granted_in {
            return;
        }
        if expiry_ns == 0 || epoch.0 > granted_in {
            lease.revoke();
        }
        lease.epoch.store(epoch.0, Relaxed);
        lease.expiry_ns.store(expiry_ns, SeqCst);
    }

    /// Whether no client has read for some seconds.
    pub(crate) fn is_idle(&self, now_ns: u64) -> bool {
        const IDLE_NS: u64 = 5_000_000_000;
        if self.was_read.swap(false, Relaxed) {
            self.read_at_ns.store(now_ns, Relaxed);
        }
        now_ns.saturating_sub(self.read_at_ns.load(Relaxed)) > IDLE_NS
    }

    fn clock_offset(&self) -> ClockOffset {
        ClockOffset(self.clock_offset.load(SeqCst))
    }

    /// Publishes the offset between the clocks. After a jump, the leases must have been revoked first.
    pub(crate) fn set_clock_offset(&self, offset: ClockOffset) {
        // Every reader loads this value, so it is not stored for the noise of reading two clocks in a row.
        const NOISE_NS: u64 = 100_000;
        if self.clock_offset().distance_ns(offset) > NOISE_NS {
            self.clock_offset.store(offset.0, SeqCst);
        }
    }

    /// Replaces the zones. A lease that is held and no longer wanted stays until it expires, so that the keys which it shares
    /// with its successor stay local while that is requested.
    pub(crate) fn set_zones(&self, zones: Vec<PutZone>, holding: Holding, now_ns: u64) -> LeaseChanges {
        let (before, wanted) = (self.table.load_full(), holding.leases(&zones));
        let (mut leases, mut changes, mut dropped) = (Vec::new(), LeaseChanges::default(), Vec::new());
        for zone in &wanted {
            let known = before.leases.iter().position(|lease| lease.zone == *zone);
            changes.requested.extend(known.is_none_or(|at| at >= before.renewed).then(|| zone.clone()));
            leases.push(known.map_or_else(|| Arc::new(Lease::new(zone.clone())), |at| before.leases[at].clone()));
        }
        for old in before.leases.iter().filter(|old| !wanted.contains(&old.zone)) {
            if now_ns < old.expiry_ns() && !wanted.is_empty() {
                changes.expiring.push(old.zone.clone());
                leases.push(old.clone());
            } else {
                changes.dropped.push(old.zone.clone());
                dropped.push(old);
            }
        }
        let reads = zones.iter().map(|_| AtomicU32::new(0)).collect();
        self.table.store(Arc::new(ZoneTable { zones, leases, renewed: wanted.len(), reads }));
        // A reader may still use the old table, whose leases nothing would revoke when their epoch ends.
        dropped.into_iter().for_each(|lease| lease.revoke());
        changes
    }

    /// Revokes the leases that others have replaced, and returns their zones.
    pub(crate) fn drop_replaced(&self) -> Vec<Zone> {
        let before = self.table.load_full();
        let (kept, replaced) = before.leases.split_at(before.renewed);
        let (zones, reads) = (before.zones.clone(), before.reads.clone());
        self.table.store(Arc::new(ZoneTable { zones, leases: kept.to_vec(), renewed: kept.len(), reads }));
        replaced.iter().for_each(|lease| lease.revoke());
        replaced.iter().map(|lease| lease.zone.clone()).collect()
    }

    fn each_counter(&self, slots: &SlotSet, change: impl Fn(&AtomicU32) -> u32) {
        match slots {
            SlotSet::All => _ = change(&self.pending_everywhere),
            SlotSet::Some(slots) => {
                slots.iter().for_each(|slot| _ = change(&self.pending[usize::from(slot.narrow().0)]));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use types::command::Holders;

    use super::*;

    const NOW: u64 = 100;
    const LATER: u64 = 200;
    const ME: Holding = Holding::Separate(ReplicaId(1));
    const CLOCKS: Now = Now { mono_ns: NOW, wall_ns: NOW };

    fn everyone(zone: &str) -> PutZone {
        PutZone { zone: zone.to_owned(), holders: Holders::Everyone, home: None }
    }

    fn zone(zone: &str) -> Zone {
        Zone(zone.to_owned().into_bytes().into())
    }

    fn wanting(zones: &[&str]) -> Leases {
        let leases = Leases::default();
        let changes = leases.set_zones(zones.iter().map(|zone| everyone(zone)).collect(), ME, NOW);
        assert_eq!((changes.requested.len(), changes.dropped.len()), (zones.len(), 0));
        leases
    }

    #[test]
    fn a_read_needs_a_lease_of_its_zone_and_no_pending_write() {
        let leases = wanting(&["logs/", "photos/"]);
        let slot = Slot::of("photos", "cat");
        let check = || leases.check(slot, |zone| catalog::zone::holds_key(zone, "photos", "cat"), || CLOCKS);
        assert_eq!(check(), Check::Unleased);
        leases.set_expiry(Epoch(1), &zone("logs/"), LATER);
        assert_eq!(check(), Check::Unleased, "that is another zone");
        leases.set_expiry(Epoch(1), &zone("photos/"), LATER);
        assert_eq!(check(), Check::Ready);
        for slots in [SlotSet::of(vec![slot]), SlotSet::All] {
            leases.add_pending(&slots);
            assert_eq!(check(), Check::Pending(zone("photos/")));
            leases.remove_pending(&slots);
            assert_eq!(check(), Check::Ready);
        }
        leases.add_pending(&SlotSet::of(vec![Slot(slot.0 ^ 1)]));
        assert_eq!(check(), Check::Ready, "that is another slot");
        leases.set_expiry(Epoch(1), &zone("photos/"), NOW);
        assert_eq!(check(), Check::Unleased, "it has expired");
    }

    #[test]
    fn a_lease_ends_with_its_epoch_and_an_older_epoch_cannot_revoke_it() {
        let leases = wanting(&[""]);
        let is_held = || leases.check(Slot(1), |_| true, || CLOCKS) == Check::Ready;
        leases.set_expiry(Epoch(1), &zone(""), LATER);
        assert!(is_held());
        leases.set_expiry(Epoch(1), &zone(""), 0);
        assert!(!is_held());
        leases.set_expiry(Epoch(2), &zone(""), LATER);
        leases.set_expiry(Epoch(1), &zone(""), 0);
        assert!(is_held());
        let next_epoch_begins = || {
            leases.set_expiry(Epoch(3), &zone(""), LATER);
            CLOCKS
        };
        assert_eq!(leases.check(Slot(1), |_| true, next_epoch_begins), Check::Unleased, "in the middle of a check");
        assert!(is_held());
    }

    #[test]
    fn a_zone_that_stays_keeps_its_lease_and_one_that_goes_is_revoked_in_the_old_table() {
        let leases = wanting(&["a/", "b/"]);
        leases.set_expiry(Epoch(1), &zone("a/"), LATER);
        leases.set_expiry(Epoch(1), &zone("b/"), LATER);
        let old = leases.table();
        let changes = leases.set_zones(vec![everyone("b/"), everyone("c/")], ME, LATER);
        assert_eq!((changes.requested, changes.dropped), (vec![zone("c/")], vec![zone("a/")]));
        assert_eq!(leases.held(|zone| zone == b"b/", NOW), Some(zone("b/")));
        assert_eq!(leases.held(|zone| zone == b"c/", NOW), None);
        assert_eq!((old.leases[0].expiry_ns(), old.leases[0].revocations.load(SeqCst)), (0, 2));
        leases.set_zones(vec![everyone("a/")], ME, LATER);
        leases.set_expiry(Epoch(1), &zone("a/"), LATER);
        assert_eq!((old.leases[0].expiry_ns(), leases.table().leases[0].expiry_ns()), (0, LATER));
    }

    #[test]
    fn one_lease_covers_all_zones_but_their_exceptions_and_serves_until_its_successor_is_granted() {
        let (leases, holding) = (Leases::default(), Holding::Combined(ReplicaId(1)));
        let logs = PutZone { holders: Holders::Nobody, ..everyone("a/logs/") };
        let is_local = |bucket, key| leases.held(|zone| catalog::zone::holds_key(zone, bucket, key), NOW).is_some();
        let first = leases.set_zones(vec![everyone("a/"), logs.clone()], holding, NOW).requested;
        leases.set_expiry(Epoch(1), &first[0], LATER);
        let changes = leases.set_zones(vec![everyone("a/"), logs.clone(), everyone("b/")], holding, NOW);
        assert_eq!((changes.requested.len(), &changes.expiring), (1, &first));
        assert_eq!([is_local("a", "k"), is_local("a", "logs/1"), is_local("b", "k")], [true, false, false]);
        leases.set_expiry(Epoch(1), &changes.requested[0], LATER);
        assert_eq!(leases.held_zones(ReplicaId(1), NOW), ["a/", "b/"]);
        assert_eq!(leases.set_zones(vec![everyone("a/"), logs], holding, NOW).requested, first, "it is renewed again");
        assert_eq!(leases.set_zones(Vec::new(), holding, NOW).dropped.len(), 2);
        assert!(!is_local("a", "k"));
    }

    #[test]
    fn a_client_that_is_newly_ahead_suspends_the_leases_and_one_that_stays_ahead_does_not() {
        const SECOND: u64 = 1_000_000_000;
        let leases = wanting(&[""]);
        leases.set_expiry(Epoch(1), &zone(""), u64::MAX);
        for (second, lead_s, is_local) in [
            (1, 1, true),
            (2, 30, false),
            (3, 0, false),
            (5, 31, true),
            (60, 30, true),
            (61, 40, false),
            (200, 5, false),
        ] {
            let now = Now { mono_ns: second * SECOND, wall_ns: second * SECOND };
            leases.note_client_lead(lead_s, now.mono_ns);
            assert_eq!(leases.check(Slot(1), |_| true, || now) == Check::Ready, is_local, "second {second}");
            assert_eq!(leases.held(|_| true, now.mono_ns).is_some(), is_local, "second {second}");
        }
    }

    #[test]
    fn a_reader_does_not_use_a_lease_after_the_wall_clock_has_jumped() {
        let leases = wanting(&[""]);
        let wall_ns = 1_700_000_000_000_000_000;
        leases.set_clock_offset(ClockOffset::of(Now { mono_ns: NOW, wall_ns }));
        leases.set_expiry(Epoch(1), &zone(""), LATER);
        let check = |wall_ns| leases.check(Slot(1), |_| true, || Now { mono_ns: NOW, wall_ns });
        assert_eq!(check(wall_ns + 1_000_000), Check::Ready);
        assert_eq!(check(wall_ns + 60_000_000), Check::Unleased);
        assert_eq!(check(wall_ns - 60_000_000), Check::Unleased);
    }

    #[test]
    fn the_narrowest_zone_sets_the_home_of_a_key() {
        let leases = Leases::default();
        let homed = |zone: &str, home: Option<u32>| PutZone { home: home.map(ReplicaId), ..everyone(zone) };
        leases.set_zones(vec![homed("", Some(1)), homed("logs/", None), homed("logs/hot/", Some(3))], ME, NOW);
        assert_eq!(leases.home("photos", "cat"), Some(ReplicaId(1)));
        assert_eq!(leases.home("logs", "cold"), None);
        assert_eq!(leases.home("logs", "hot/1"), Some(ReplicaId(3)));
    }
}
