//! What all clients of a load share: when it is measured, the objects, and the counts.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

use super::objects::Objects;
use super::pick::Picker;
use super::tally::Tally;
use super::{Extent, Options};

/// How long after the end requests are still sent that were due before it. What an open loop could not send says most about a server
/// that is too slow; but it would go on for ever.
const OVERTIME: Duration = Duration::from_secs(10);

/// What became of requests that were due when every client was busy, and still were long after the end.
const UNSENT: &str = "not sent: no client was free";

/// Requests that are kept one by one: some 300 MB.
const LOG_LEN_MAX: u64 = 1 << 22;

pub(super) struct Run {
    pub(super) options: Options,
    /// Tells the new objects of this process from those of others.
    pub(super) salt: u64,
    pub(super) began: Instant,
    /// From here on it is measured.
    pub(super) start: Instant,
    /// `None`: until there were enough requests.
    pub(super) end: Option<Instant>,
    /// Requests that may still be made.
    left: AtomicU64,
    /// Requests that may still be kept.
    log_left: AtomicU64,
    /// One set, or one for each region.
    objects: Vec<Objects>,
    /// By place: which of the sets its requests are about.
    sets: Vec<usize>,
    /// By thread and place. They are emptied again and again.
    tallies: Vec<Mutex<Tally>>,
}

impl Run {
    /// Of a load that begins now.
    pub(super) fn new(options: Options) -> Self {
        let began = Instant::now();
        let start = began + options.warm_up;
        let (end, left) = match options.extent {
            Extent::Time(span) => (Some(start + span), 0),
            Extent::Requests(count) => (None, count),
        };
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let salt = u64::try_from(since.as_micros()).unwrap_or_default() << 20 | u64::from(std::process::id());
        let (objects, sets) = objects(&options, salt);
        Self {
            salt,
            began,
            start,
            end,
            left: AtomicU64::new(left),
            log_left: AtomicU64::new(if options.log { LOG_LEN_MAX } else { 0 }),
            objects,
            sets,
            tallies: (0..options.threads * options.places.len()).map(|_| Mutex::default()).collect(),
            options,
        }
    }

    /// The objects that requests to this place are about.
    pub(super) fn objects(&self, place: usize) -> &Objects {
        &self.objects[self.sets[place]]
    }

    /// The number of their set.
    pub(super) fn set(&self, place: usize) -> usize {
        self.sets[place]
    }

    pub(super) fn tally(&self, thread: usize, place: usize) -> &Mutex<Tally> {
        &self.tallies[thread * self.options.places.len() + place]
    }

    /// The clients are dealt out to the places, and those of each place to the threads.
    pub(super) fn clients_of(&self, thread: usize, place: usize) -> Vec<usize> {
        let places = self.options.places.len();
        (place..self.options.clients).step_by(places).skip(thread).step_by(self.options.threads).collect()
    }

    /// How many clients a place has, in all threads.
    pub(super) fn client_count(&self, place: usize) -> usize {
        (place..self.options.clients).step_by(self.options.places.len()).len()
    }

    /// Notes that a request was due and is never sent.
    pub(super) fn lose(&self, thread: usize, place: usize, due: Instant) {
        if self.measures(due) {
            self.tally(thread, place).lock().fail(UNSENT.to_owned());
        }
    }

    /// Whether a request that is due then may be made; counts it.
    pub(super) fn admits(&self, due: Instant) -> bool {
        match self.end {
            _ if due < self.start => true,
            Some(end) => due < end,
            None => take(&self.left),
        }
    }

    /// Whether one more request is to be kept; counts it.
    pub(super) fn logs(&self) -> bool {
        self.options.log && take(&self.log_left)
    }

    /// Whether every request was kept.
    pub(super) fn has_logged_all(&self) -> bool {
        self.log_left.load(Ordering::Relaxed) > 0
    }

    /// Whether what was due then, or was answered then, counts.
    pub(super) fn measures(&self, at: Instant) -> bool {
        at >= self.start && self.end.is_none_or(|end| at < end)
    }

    /// Whether nothing more is to be sent, whenever it was due.
    pub(super) fn is_over(&self) -> bool {
        self.end.is_some_and(|end| Instant::now() > end + OVERTIME)
    }
}

fn take(left: &AtomicU64) -> bool {
    left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok()
}

fn objects(options: &Options, salt: u64) -> (Vec<Objects>, Vec<usize>) {
    let picker = Picker::new(options.pick, options.objects);
    let new = |region| Objects::new(options.run, region, salt, options.objects, picker, options.random_keys);
    if !options.apart {
        return (vec![new(None)], vec![0; options.places.len()]);
    }
    let mut regions: Vec<&str> = Vec::new();
    let mut sets = Vec::new();
    for place in &options.places {
        let known = regions.iter().position(|region| *region == place.region);
        sets.push(known.unwrap_or(regions.len()));
        if known.is_none() {
            regions.push(&place.region);
        }
    }
    (regions.into_iter().map(|region| new(Some(region))).collect(), sets)
}
