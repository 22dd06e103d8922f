//! Writes the pieces of one chunk, and replaces the holders that fail or are late.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{FuturesUnordered, StreamExt as _};
use store::external::Shape;

use super::history::Transfer;
use super::plan::choose_without;
use super::{Budget, History, LATE_MIN, Piece, Plan, TICK, Tolerance};

/// Without a history, a write is late after this time plus its transfer at this many bytes per second.
const FIRST_LATE_AFTER: Duration = Duration::from_millis(500);
const FIRST_RATE: f64 = 256.0 * 1024.0;

/// Stores pieces at one holder, and returns whether all of them are durable.
pub type Put = BoxFuture<'static, bool>;

/// What is known of a holder besides its history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Availability {
    /// It works.
    Up,
    /// It is used only if the chunk would survive fewer failures without it.
    Slow,
    /// It is tried only before the write would be refused.
    Down,
}

/// A member or vault.
pub struct Holder {
    /// The history of its writes.
    pub history: History,
    /// Whether that history says to treat it as slow. It then gets a probe from time to time.
    pub is_avoided: bool,
}

/// The write of one chunk.
pub struct Write<'a> {
    /// The candidates.
    pub holders: Vec<Holder>,
    /// The rule.
    pub plan: &'a dyn Plan,
    /// The present state of a holder.
    pub availability: &'a (dyn Fn(usize) -> Availability + Sync),
    /// Prepares the transfer of pieces to a holder.
    pub put: &'a (dyn Fn(usize, Vec<Shape>) -> Put + Sync),
    /// The limit on hedges.
    pub budget: &'a Budget,
    /// The bytes of the chunk.
    pub len: usize,
    /// Added to the time after which a transfer is late.
    pub margin: Duration,
}

/// The result of a [`Write`].
pub struct Written {
    /// Whether the write may be acknowledged.
    pub is_safe: bool,
    /// The pieces that are durable.
    pub stored: Vec<Piece>,
    /// The transfers that are no longer needed. Run to their end, they show whether their holders have recovered.
    pub unfinished: Option<BoxFuture<'static, ()>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Planned,
    /// It was late, and has a hedge.
    Replaced,
    Hedge,
    Probe,
}

struct Sent {
    holder: usize,
    shapes: Vec<Shape>,
    role: Role,
    transfer: Arc<Transfer>,
}

struct Run<'a> {
    write: Write<'a>,
    /// An entry is emptied when its transfer ends.
    sent: Vec<Option<Sent>>,
    running: FuturesUnordered<BoxFuture<'static, (usize, bool)>>,
    stored: Vec<Piece>,
    failed: Vec<usize>,
    /// The holders to do without, the most urgent first.
    slow: Vec<usize>,
    /// The holders that have been down since the start. One that goes down later is hedged, which keeps the tolerance,
    /// unless the plan skips it.
    down: Vec<usize>,
    /// The failures that the stored pieces must survive.
    tolerance: Tolerance,
}

impl<'a> Write<'a> {
    /// Returns when enough pieces are durable, or when every transfer has ended and no holder is left to try.
    pub fn run(self) -> BoxFuture<'a, Written> {
        let states: Vec<Availability> = (0..self.holders.len()).map(self.availability).collect();
        let all = || (0..states.len()).rev();
        let mut run = Run {
            slow: all().filter(|at| states[*at] == Availability::Slow || self.holders[*at].is_avoided).collect(),
            down: all().filter(|at| states[*at] == Availability::Down).collect(),
            write: self,
            sent: Vec::new(),
            running: FuturesUnordered::new(),
            stored: Vec::new(),
            failed: Vec::new(),
            tolerance: Tolerance::default(),
        };
        Box::pin(async move {
            run.start_planned();
            run.start_probes();
            while !run.is_complete() {
                match tokio::time::timeout(TICK, run.running.next()).await {
                    Ok(Some((at, is_stored))) => run.note_end(at, is_stored),
                    Ok(None) => break,
                    Err(_) => {
                        let availability = run.write.availability;
                        run.down.retain(|holder| availability(*holder) == Availability::Down);
                        run.skip_down_holders();
                        (0..run.sent.len()).for_each(|at| run.hedge_if_late(at));
                    }
                }
            }
            run.finish()
        })
    }
}

impl Run<'_> {
    fn is_complete(&self) -> bool {
        self.sent.iter().flatten().all(|sent| sent.role != Role::Planned)
            && self.tolerance.is_met(self.write.plan, &self.stored)
    }

    fn choose(&self, slow: &[usize]) -> Option<(Vec<Piece>, Tolerance)> {
        [false, true].into_iter().find_map(|tries_down| {
            let is_usable = |at| !self.failed.contains(&at) && (tries_down || !self.down.contains(&at));
            choose_without(self.write.plan, (0..self.write.holders.len()).map(is_usable).collect(), slow)
        })
    }

    /// Those of these pieces that are neither stored nor on their way, by holder.
    fn missing(&self, pieces: Vec<Piece>) -> BTreeMap<usize, Vec<Shape>> {
        let mut missing: BTreeMap<usize, Vec<Shape>> = BTreeMap::new();
        for (holder, shape) in pieces.into_iter().filter(|piece| !self.stored.contains(piece)) {
            if !self.sent.iter().flatten().any(|sent| sent.holder == holder && sent.shapes.contains(&shape)) {
                missing.entry(holder).or_default().push(shape);
            }
        }
        missing
    }

    fn start_planned(&mut self) {
        let Some((pieces, tolerance)) = self.choose(&self.slow) else { return };
        self.tolerance = tolerance;
        for (holder, shapes) in self.missing(pieces) {
            self.write.budget.earn(self.len_of(&shapes));
            self.start(holder, shapes, Role::Planned);
        }
    }

    /// Plans as a new write would, once a holder that this write waits for is down.
    fn skip_down_holders(&mut self) {
        let (plan, availability) = (self.write.plan, self.write.availability);
        if !plan.skips_down_holders() {
            return;
        }
        let all = 0..self.write.holders.len();
        let down: Vec<usize> = all.clone().filter(|at| availability(*at) == Availability::Down).collect();
        let is_stuck = |sent: &Sent| matches!(sent.role, Role::Planned | Role::Hedge) && down.contains(&sent.holder);
        let usable = all.map(|at| !self.failed.contains(&at) && !down.contains(&at)).collect();
        let is_new = |sent: &Sent| down.contains(&sent.holder) && !self.down.contains(&sent.holder);
        let is_needed = self.sent.iter().flatten().any(|sent| is_stuck(sent) || is_new(sent));
        if is_needed && choose_without(plan, usable, &[]).is_some() {
            self.sent.iter_mut().flatten().filter(|sent| is_stuck(sent)).for_each(|sent| sent.role = Role::Replaced);
            self.down = down;
            self.start_planned();
        }
    }

    /// An avoided holder gets no transfers that could show its recovery, so it sometimes gets its piece in addition.
    fn start_probes(&mut self) {
        for holder in self.slow.clone() {
            let others: Vec<usize> = self.slow.iter().copied().filter(|other| *other != holder).collect();
            if (self.write.availability)(holder) == Availability::Up
                && self.write.holders[holder].history.take_probe()
                && let Some(shapes) = self.choose(&others).and_then(|(pieces, _)| self.missing(pieces).remove(&holder))
                && self.write.budget.spend(self.len_of(&shapes))
            {
                self.write.budget.count(|counts| counts.probes += 1);
                self.start(holder, shapes, Role::Probe);
            }
        }
    }

    fn hedge_if_late(&mut self, at: usize) {
        let Some(Sent { holder, transfer, role: Role::Planned | Role::Hedge, .. }) = &self.sent[at] else { return };
        let Write { holders, availability, budget, margin, .. } = &self.write;
        if transfer.began.elapsed() < LATE_MIN + *margin {
            return;
        }
        let is_slow = |holder: usize| availability(holder) != Availability::Up || holders[holder].history.is_lagging();
        if !is_slow(*holder) && !transfer.is_late() {
            return;
        }
        // A member behind a full link counts as slow too. Repeating transfers that it delivers would add to the overload.
        if availability(*holder) == Availability::Slow && transfer.is_on_schedule() {
            return;
        }
        let slow = [&[*holder][..], &self.slow[..]].concat();
        let Some((pieces, _)) = self.choose(&slow) else { return };
        if pieces.iter().any(|(other, _)| other == holder) {
            return;
        }
        let missing = self.missing(pieces);
        // If the other holders are behind too, the cause is the load or this node's link, and a hedge would add to it.
        let is_busy = |other: &usize| {
            holders[*other].history.is_behind() || self.sent.iter().flatten().any(|sent| sent.holder == *other)
        };
        let are_others_well = !missing.keys().any(|other| is_slow(*other));
        if missing.keys().any(is_busy) || !(are_others_well || transfer.is_late()) {
            return;
        }
        let len = missing.values().map(|shapes| self.len_of(shapes)).sum();
        if budget.allows(transfer, len, missing.is_empty() || (is_slow(*holder) && are_others_well)) {
            self.slow = slow;
            self.sent[at].iter_mut().for_each(|sent| sent.role = Role::Replaced);
            missing.into_iter().for_each(|(holder, shapes)| self.start(holder, shapes, Role::Hedge));
        }
    }

    fn start(&mut self, holder: usize, shapes: Vec<Shape>, role: Role) {
        let (history, len) = (&self.write.holders[holder].history, self.len_of(&shapes));
        let first = || FIRST_LATE_AFTER + Duration::from_secs_f64(len as f64 / FIRST_RATE);
        let transfer = Arc::new(history.begin(len, history.late_after(len).unwrap_or_else(first) + self.write.margin));
        let (at, put, timed) = (self.sent.len(), (self.write.put)(holder, shapes.clone()), transfer.clone());
        self.sent.push(Some(Sent { holder, shapes, role, transfer }));
        self.running.push(Box::pin(async move {
            let is_stored = put.await;
            if is_stored {
                timed.finish(role == Role::Probe);
            } else if role == Role::Probe {
                timed.history.note_failure();
            }
            (at, is_stored)
        }));
    }

    fn note_end(&mut self, at: usize, is_stored: bool) {
        let Some(Sent { holder, shapes, .. }) = self.sent[at].take() else { return };
        if is_stored {
            self.stored.extend(shapes.into_iter().map(|shape| (holder, shape)));
        } else {
            self.failed.push(holder);
            self.start_planned();
        }
    }

    fn finish(self) -> Written {
        for sent in self.sent.iter().flatten().filter(|sent| sent.role == Role::Replaced) {
            sent.transfer.note_overtaken();
            self.write.budget.count(|counts| counts.won += 1);
        }
        let (is_safe, running) = (self.write.plan.tolerance(&self.stored).is_some(), self.running);
        let unfinished = (!running.is_empty()).then(|| running.count().map(drop).boxed());
        Written { is_safe, stored: self.stored, unfinished }
    }

    fn len_of(&self, shapes: &[Shape]) -> usize {
        shapes.iter().map(|shape| self.write.len / usize::from(shape.data.max(1))).sum()
    }
}
