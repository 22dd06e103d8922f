//! A thread that serves reads of one key under a lease, with the production steps of `driver::leases`. Between any two
//! steps it may be suspended, for longer than a lease too. A read that fails a step goes to the driver.

use std::sync::Arc;

use driver::leases::{Lease, Probe, Step};
use types::Slot;

use super::check::Checked;
use super::defect::Defect;
use super::event::Turn;
use super::machine::Asker;
use super::queue::MS;
use super::world::World;

/// How soon a suspended reader notices that it may continue.
const TIMED_NS: u64 = MS / 20;

/// A lock-free read in progress.
pub(crate) struct Look {
    reader: Asker,
    lease: Arc<Lease>,
    slot: Slot,
    probe: Probe,
    /// Steps done.
    done: usize,
    /// It is suspended until its replica executes what a siege is about, and then continues at once.
    is_timed: bool,
}

impl Look {
    /// Whether it has taken its first step, and is kept suspended.
    pub(super) fn is_kept(&self) -> bool {
        self.is_timed && self.done == 1
    }
}

/// The steps of a reader. Reading the state follows them.
fn steps(defect: Option<Defect>) -> &'static [Step] {
    use Step::{Clock, Expiry, Pending, Revocation};
    match defect {
        Some(Defect::LeaseBeforePending) => &[Expiry, Clock, Pending, Revocation],
        Some(Defect::DeadlineAfterPending) => &[Pending, Expiry, Clock, Revocation],
        Some(Defect::DeadlineLookedAtOnce) => &[Expiry, Pending, Clock],
        Some(Defect::PublishesLate) => &[Expiry, Clock, Revocation],
        _ => &Step::ORDER,
    }
}

impl World {
    /// A thread of a replica begins a read.
    pub(crate) fn look(&mut self, at: usize, reader: Asker, lease: Arc<Lease>, slot: Slot) {
        let Some(life) = self.life(at) else { return };
        life.looks_begun += 1;
        let number = life.looks_begun;
        self.look_on(at, number, Look { reader, lease, slot, probe: Probe::default(), done: 0, is_timed: false });
    }

    /// The read continues after a while.
    fn look_on(&mut self, at: usize, number: u64, look: Look) {
        let is_slow = self.leases.guests.contains(&look.reader.0);
        let delay = if look.is_timed { TIMED_NS } else { self.leases.stall(is_slow) };
        let Some(life) = self.life(at) else { return };
        life.looks.insert(number, look);
        self.turn_after(at, delay, Turn::Look { number });
    }

    /// The read takes its next step.
    pub(crate) fn looks(&mut self, at: usize, number: u64) -> Checked {
        let (now, clock) = (self.queue.now(), self.clock(at));
        let Some(mut look) = self.life(at).and_then(|life| life.looks.remove(&number)) else { return Ok(()) };
        let is_kept = self.leases.guests.contains(&look.reader.0) && self.is_kept_waiting(at);
        if look.is_kept() && is_kept {
            self.look_on(at, number, look);
            return Ok(());
        }
        look.is_timed |= is_kept;
        let (Some(step), Some(life)) = (steps(self.options.defect).get(look.done), &self.machines[at].life) else {
            self.coverage.looks += 1;
            self.judge.history.operations[look.reader.1].is_leased = true;
            return self.answer_read(at, look.reader, false);
        };
        let is_held = look.probe.step(*step, &life.leases, &look.lease, look.slot, || clock);
        let has_passed = is_held && !look.probe.is_pending;
        self.trace.mark(&[19, now, at as u64, number, look.done as u64, u64::from(has_passed)]);
        self.trace
            .say(now, || format!("r{at} reads {} without a lock: {step:?} {has_passed}", look.reader.1, at = at + 1));
        if !has_passed {
            self.coverage.looks_in_vain += 1;
            self.read_by_driver(at, look.reader, Some(look.lease.zone.clone()));
            return self.drain(at);
        }
        look.done += 1;
        self.look_on(at, number, look);
        Ok(())
    }
}
