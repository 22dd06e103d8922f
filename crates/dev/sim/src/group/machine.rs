//! A machine of the group: what survives its process, and the process.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use dace::{Core, Membership, Zone};
use driver::Driver;
use driver::leases::{Lease, Leases};
use types::{CommandId, Epoch, Now};

use super::autopilot::Cockpit;
use super::clock::Clock;
use super::disk::Disk;
use super::event::Event;
use super::links::Transport;
use super::observer::Observed;
use super::queue::Instant;
use super::reader::Look;
use super::state::{Done, Image, Place, Rows};

/// How a machine fares.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fate {
    /// It works, or will again.
    Well,
    /// Gone for good: never started again.
    Gone,
    /// Its disk was rolled back and a peer has noticed: it must never speak again.
    Refused,
    /// It is no member any more, and nobody needs it.
    Removed,
}

/// A machine.
pub(crate) struct Machine {
    pub(crate) disk: Disk,
    pub(crate) clock: Clock,
    pub(crate) life: Option<Life>,
    /// Lives so far.
    pub(crate) lives: u64,
    pub(crate) fate: Fate,
    pub(crate) is_paused: bool,
    /// If the pause also stops the monotonic clock: what the clocks showed when it began.
    pub(crate) frozen: Option<Now>,
    /// What came while the process was paused.
    pub(crate) inbox: VecDeque<Event>,
    /// An older copy of the disk, for a roll-back to come.
    pub(crate) backup: Option<Disk>,
    /// The disk was rolled back and nobody has noticed yet.
    pub(crate) is_rolled_back: bool,
    /// What was left of its journals then.
    pub(crate) rolled_back_to: BTreeMap<Epoch, u64>,
    /// The first life on what was left.
    pub(crate) rolled_back_in: u64,
    /// Hears nothing until then.
    pub(crate) deaf_until: Instant,
    /// The number of each life, by the random number in its claims.
    pub(crate) claimants: BTreeMap<u64, u64>,
    /// Wrong round trips to the other machines, which its links report during the storm.
    pub(crate) false_round_trips: Option<Vec<u64>>,
}

impl Machine {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            disk: Disk::new(),
            clock,
            life: None,
            lives: 0,
            fate: Fate::Well,
            is_paused: false,
            frozen: None,
            inbox: VecDeque::new(),
            backup: None,
            is_rolled_back: false,
            rolled_back_to: BTreeMap::new(),
            rolled_back_in: u64::MAX,
            deaf_until: 0,
            claimants: BTreeMap::new(),
            false_round_trips: None,
        }
    }

    /// Whether it is heard and will never hear again.
    pub(crate) fn is_deaf_for_good(&self) -> bool {
        self.deaf_until == Instant::MAX
    }

    /// Whether that life is there and waits to be vouched for.
    pub(crate) fn waits_in(&self, number: u64) -> bool {
        self.life.as_ref().is_some_and(|life| life.number == number && !life.driver.is_started())
    }

    /// What is left of its journal of an epoch, as far as it was rolled back.
    pub(crate) fn left(&self, epoch: Epoch) -> u64 {
        let gone = if self.is_rolled_back { 0 } else { u64::MAX };
        self.rolled_back_to.get(&epoch).copied().unwrap_or(gone)
    }

    /// Whether it will never work again.
    pub(crate) fn is_lost(&self) -> bool {
        matches!(self.fate, Fate::Gone | Fate::Refused) || self.is_rolled_back
    }

    /// Whether a process is there and takes its turns.
    pub(crate) fn is_awake(&self) -> bool {
        self.life.is_some() && !self.is_paused
    }
}

/// A client, and the operation that it waits for.
pub(crate) type Asker = (usize, usize);

/// A running process: the production driver, and a simulated runtime around it.
pub(crate) struct Life {
    pub(crate) number: u64,
    pub(crate) driver: Driver<Asker, Asker>,
    pub(crate) leases: Arc<Leases>,
    /// The rows as they are now.
    pub(crate) live: Rows,
    /// The state at the last cut.
    pub(crate) image: Arc<Image>,
    /// Executed and in no block yet.
    pub(crate) unsealed: BTreeMap<Place, Done>,
    /// The epoch that the last executed command has made, until it is cut.
    pub(crate) next: Option<Membership>,
    /// Requests that the driver holds: reads, and writes that are not proposed yet.
    pub(crate) queued: Vec<Asker>,
    /// Proposed writes.
    pub(crate) waiting: BTreeMap<CommandId, Asker>,
    /// Commands that the driver has proposed for itself.
    pub(crate) own: BTreeSet<CommandId>,
    /// Lock-free reads in progress, and how many were begun.
    pub(crate) looks: BTreeMap<u64, Look>,
    pub(crate) looks_begun: u64,
    pub(crate) transport: Transport,
    pub(crate) observed: Observed,
    pub(crate) cockpit: Cockpit,
    pub(crate) tick_at: Option<Instant>,
    /// The driver has asked for a flush that has not begun yet.
    pub(crate) wants_flush: bool,
    pub(crate) is_checkpointing: bool,
    /// The driver has asked for a checkpoint that has not begun yet.
    pub(crate) wants_checkpoint: bool,
}

impl Life {
    pub(crate) fn new(
        number: u64,
        (driver, leases): (Driver<Asker, Asker>, Arc<Leases>),
        image: Arc<Image>,
        nodes: usize,
        now: Instant,
    ) -> Self {
        Self {
            number,
            driver,
            leases,
            live: image.rows.clone(),
            image,
            unsealed: BTreeMap::new(),
            next: None,
            queued: Vec::new(),
            waiting: BTreeMap::new(),
            own: BTreeSet::new(),
            looks: BTreeMap::new(),
            looks_begun: 0,
            transport: Transport::new(nodes),
            observed: Observed::new(now),
            cockpit: Cockpit::default(),
            tick_at: None,
            wants_flush: false,
            is_checkpointing: false,
            wants_checkpoint: false,
        }
    }

    pub(crate) fn consensus(&self) -> &dace::Replica {
        self.driver.consensus()
    }

    /// Whether it accepts requests and has none in progress.
    pub(crate) fn is_idle(&self) -> bool {
        let owes_none = self.waiting.is_empty() && self.queued.is_empty() && self.looks.is_empty();
        owes_none && self.observed.readiness.is_ready() && self.in_flight() == 0
    }

    /// The driver has handed a request back. Returns false if it was answered already.
    pub(crate) fn dequeue(&mut self, asker: Asker) -> bool {
        self.queued.iter().position(|queued| *queued == asker).map(|at| self.queued.remove(at)).is_some()
    }

    /// The core of the newest epoch that is served here.
    pub(crate) fn core(&self) -> Option<&Core> {
        self.cores().last()
    }

    /// The cores, the oldest first.
    pub(crate) fn cores(&self) -> impl Iterator<Item = &Core> {
        self.driver.cores()
    }

    /// Commands proposed and not executed.
    pub(crate) fn in_flight(&self) -> usize {
        self.cores().map(|core| core.status().in_flight).sum()
    }

    /// Whether it takes part in the newest epoch that it knows.
    pub(crate) fn is_member(&self) -> bool {
        let newest = self.consensus().newest().map(|newest| newest.epoch);
        newest.is_some() && newest == self.consensus().epochs().last().map(|served| served.epoch)
    }

    /// The published lease of a zone, if the driver wants it.
    pub(crate) fn lease(&self, zone: &Zone) -> Option<Arc<Lease>> {
        self.leases.table().leases.iter().find(|lease| lease.zone == *zone).cloned()
    }

    /// The durable position counted of a peer's journal of an epoch.
    pub(crate) fn counted(&self, epoch: Epoch, peer: usize) -> u64 {
        self.observed.counted.get(&(epoch, peer)).copied().unwrap_or(0)
    }
}
