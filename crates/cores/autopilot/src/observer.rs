//! Counts a member's requests by prefix, in fixed memory and without locks.
//!
//! A request counts for the deepest directory of its key that has an entry, or can get one. Each depth has a table of
//! its own, so a flood of deep directories cannot crowd out the shallow ones. A prefix is never a whole key. If not
//! even the bucket gets an entry, the request counts for the empty prefix.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI32, AtomicU32, AtomicU64};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use minicbor::{Decode, Encode};
use types::ReplicaId;
use types::limits::BUCKET_NAME_LEN_MAX;

use crate::plan::Plan;

/// Directory levels below a bucket that are told apart.
pub(crate) const DEPTH_MAX: usize = 3;
/// Bytes of a prefix, with its bucket.
pub(crate) const PREFIX_LEN_MAX: usize = 256;
/// Counters in a sketch of keys.
pub(crate) const SKETCH_LEN: usize = 32;
const ENTRIES_PER_DEPTH: usize = 128;
const PROBES_MAX: usize = 16;
/// A longer latency counts as this much, so that one stalled request does not outweigh all others.
const LATENCY_US_MAX: u64 = 3_000_000;

/// For reads and for writes: the timed requests per second, and the sum of their latencies in milliseconds.
pub(crate) type Timings = [(f64, f64); 2];

/// What a request did with a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// A linearizable read or listing.
    Read,
    /// A write.
    Write,
    /// A write, already counted, that took the slow path or waited for another write.
    Conflict,
}

/// What one member has observed since its previous report.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Report {
    /// How long it has counted.
    #[n(0)]
    pub window_ms: u32,
    /// The requests by prefix. Each request is in one entry only.
    #[n(1)]
    pub prefixes: Vec<Counts>,
    /// The round trips of its links, in microseconds.
    #[n(2)]
    pub round_trips_us: Vec<(ReplicaId, u32)>,
    /// Whether it is allowed to hold leases.
    #[n(3)]
    pub may_hold: bool,
    /// The plan that it follows, if the pilot has none yet.
    #[n(4)]
    pub plan: Option<Plan>,
    /// How each member responds, including itself. From cluster version 8 on.
    #[n(5)]
    pub responses: Option<Vec<Response>>,
    /// `Some(true)` from an arbiter, which cannot be a home. From cluster version 8 on.
    #[n(6)]
    pub is_arbiter: Option<bool>,
}

/// How long a member takes to respond durably, as one member has measured it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Response {
    /// The member that responds.
    #[n(0)]
    pub member: ReplicaId,
    /// The time beyond the link's round trip, in microseconds.
    #[n(1)]
    pub delay_us: u32,
    /// Whether the member is slow or stalled.
    #[n(2)]
    pub is_slow: bool,
}

impl Report {
    /// Moves the counts of erased directories to their buckets. Dropping them would hide their writes from the bucket.
    pub fn forget(&mut self, is_erased: impl Fn(&str) -> bool) {
        for counts in self.prefixes.iter_mut().filter(|counts| is_erased(&counts.prefix)) {
            let len = counts.prefix.find('/').map_or(0, |at| at + 1);
            counts.prefix.truncate(len);
        }
    }
}

/// The requests under one prefix.
///
/// The keys are summarised in count sketches: each request adds 1 or -1 to one counter, as the hash of its key says.
/// The inner product of two sketches estimates how many pairs of their requests have the same key.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Counts {
    /// `bucket/`, or a directory in it, such as `bucket/a/b/`. Empty for the buckets that found no entry.
    #[n(0)]
    pub prefix: String,
    /// See [`Access::Read`].
    #[n(1)]
    pub reads: u32,
    /// See [`Access::Write`].
    #[n(2)]
    pub writes: u32,
    /// See [`Access::Conflict`].
    #[n(3)]
    pub conflicts: u32,
    /// The sketch of the keys read.
    #[n(4)]
    pub read_keys: [i32; SKETCH_LEN],
    /// The sketch of the keys written.
    #[n(5)]
    pub write_keys: [i32; SKETCH_LEN],
    /// The reads and the writes that have ended. From cluster version 6 on.
    #[n(6)]
    pub timed: Option<[Timed; 2]>,
    /// How many of the reads were listings. From cluster version 7 on.
    #[n(7)]
    pub listings: Option<u32>,
}

/// Requests whose latency was measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Timed {
    /// How many.
    #[n(0)]
    pub requests: u32,
    /// The sum of their latencies, in microseconds.
    #[n(1)]
    pub latency_us: u64,
}

/// The request counters of one member. It counts nothing until the first [`Observer::take`].
#[derive(Default)]
pub struct Observer {
    window: ArcSwapOption<Window>,
}

struct Window {
    since_ns: u64,
    /// One open-addressing table for each depth, one after the other.
    entries: Box<[Entry]>,
    overflow: Entry,
}

#[derive(Default)]
struct Entry {
    /// The hash of the prefix; 0 while the entry is free.
    tag: AtomicU64,
    /// Set only by the thread that claimed the entry, so nobody waits for it.
    prefix: OnceLock<String>,
    reads: AtomicU32,
    listings: AtomicU32,
    writes: AtomicU32,
    conflicts: AtomicU32,
    read_keys: [AtomicI32; SKETCH_LEN],
    write_keys: [AtomicI32; SKETCH_LEN],
    /// The fields of [`Timed`], for reads and for writes.
    timed: [(AtomicU32, AtomicU64); 2],
}

impl Observer {
    /// The most memory that the counters of one window take, in bytes.
    pub const LEN_MAX: usize = (DEPTH_MAX + 1) * ENTRIES_PER_DEPTH * (size_of::<Entry>() + PREFIX_LEN_MAX);

    /// Whether requests are counted at present.
    #[must_use]
    pub fn is_counting(&self) -> bool {
        self.window.load().is_some()
    }

    /// Counts a request.
    pub fn count(&self, access: Access, bucket: &str, key: &str) {
        let window = self.window.load();
        let Some((entry, key_hash)) = window.as_ref().and_then(|window| window.entry(bucket, key)) else { return };
        let (counter, sketch) = match access {
            Access::Read => (&entry.reads, Some(&entry.read_keys)),
            Access::Write => (&entry.writes, Some(&entry.write_keys)),
            Access::Conflict => (&entry.conflicts, None),
        };
        counter.fetch_add(1, Relaxed);
        if let Some(sketch) = sketch {
            sketch[key_hash as usize % SKETCH_LEN].fetch_add(if key_hash >> 63 == 0 { 1 } else { -1 }, Relaxed);
        }
    }

    /// Counts a listing as a read, for the deepest directory that contains all keys with `prefix`.
    pub fn count_listing(&self, bucket: &str, prefix: &str) {
        let window = self.window.load();
        // Without a key in the sketch: a listing meets every write under its prefix.
        if let Some((entry, _)) = window.as_ref().and_then(|window| window.entry(bucket, &key_under(prefix))) {
            entry.reads.fetch_add(1, Relaxed);
            entry.listings.fetch_add(1, Relaxed);
        }
    }

    /// Adds the time for which a counted read or write has waited for consensus.
    pub fn time(&self, access: Access, bucket: &str, key: &str, latency_ns: u64) {
        let window = self.window.load();
        let Some((entry, _)) = window.as_ref().and_then(|window| window.entry(bucket, key)) else { return };
        let (requests, latency_us) = &entry.timed[usize::from(access != Access::Read)];
        requests.fetch_add(1, Relaxed);
        latency_us.fetch_add((latency_ns / 1000).min(LATENCY_US_MAX), Relaxed);
    }

    /// The same for a listing.
    pub fn time_listing(&self, bucket: &str, prefix: &str, latency_ns: u64) {
        self.time(Access::Read, bucket, &key_under(prefix), latency_ns);
    }

    /// Returns a report with the counts so far, and starts again. The ranges of `plan` get their entries first, so that
    /// their writes are never counted for a parent.
    pub fn take(&self, now_ns: u64, plan: &Plan) -> Report {
        let entries = (0..(DEPTH_MAX + 1) * ENTRIES_PER_DEPTH).map(|_| Entry::default()).collect();
        let next =
            Window { since_ns: now_ns, entries, overflow: Entry { prefix: String::new().into(), ..Entry::default() } };
        for (bucket, directory) in plan.placements.iter().filter_map(|placed| placed.prefix.split_once('/')) {
            next.entry(bucket, &key_under(directory));
        }
        let Some(window) = self.window.swap(Some(Arc::new(next))) else { return Report::default() };
        Report {
            window_ms: u32::try_from(now_ns.saturating_sub(window.since_ns) / 1_000_000).unwrap_or(u32::MAX),
            prefixes: window.entries.iter().chain([&window.overflow]).filter_map(Entry::counts).collect(),
            ..Report::default()
        }
    }

    /// Stops counting, and forgets the prefixes.
    pub fn stop(&self) {
        self.window.store(None);
    }
}

impl Window {
    /// The entry that counts a key, and the hash of the key.
    fn entry(&self, bucket: &str, key: &str) -> Option<(&Entry, u64)> {
        if bucket.len() > BUCKET_NAME_LEN_MAX {
            return None;
        }
        let mut hash = bucket.bytes().chain(*b"/").fold(FNV_OFFSET, fnv);
        // For each depth: the hash of the directory, and its length within the key.
        let mut directories = [(hash, 0); DEPTH_MAX + 1];
        let mut depth = 0;
        let len_max = key.len().min(PREFIX_LEN_MAX - bucket.len());
        for (len, byte) in (1..).zip(key.bytes()) {
            hash = fnv(hash, byte);
            if byte == b'/' && depth < DEPTH_MAX && len < len_max {
                depth += 1;
                directories[depth] = (hash, len);
            }
        }
        let entry = (0..=depth).rev().find_map(|depth| {
            let (hash, len) = directories[depth];
            self.claim(depth, mix(hash).max(1), || [bucket, "/", &key[..len]].concat())
        });
        Some((entry.unwrap_or(&self.overflow), mix(hash)))
    }

    fn claim(&self, depth: usize, tag: u64, prefix: impl Fn() -> String) -> Option<&Entry> {
        let table = &self.entries[depth * ENTRIES_PER_DEPTH..][..ENTRIES_PER_DEPTH];
        let mut probed = (0..PROBES_MAX).map(|probe| &table[(tag as usize).wrapping_add(probe) % ENTRIES_PER_DEPTH]);
        probed.find(|entry| match entry.tag.load(Relaxed) {
            0 => match entry.tag.compare_exchange(0, tag, Relaxed, Relaxed) {
                Ok(_) => entry.prefix.set(prefix()).is_ok(),
                Err(winner) => winner == tag,
            },
            owner => owner == tag,
        })
    }
}

impl Entry {
    fn counts(&self) -> Option<Counts> {
        let [reads, writes, conflicts] = [&self.reads, &self.writes, &self.conflicts].map(|count| count.load(Relaxed));
        let timed = self.timed.each_ref().map(|(requests, latency_us)| Timed {
            requests: requests.load(Relaxed),
            latency_us: latency_us.load(Relaxed),
        });
        let timed = Some(timed).filter(|timed| timed.iter().any(|timed| timed.requests > 0));
        let prefix = self.prefix.get().filter(|_| reads > 0 || writes > 0 || conflicts > 0 || timed.is_some())?.clone();
        let load = |sketch: &[AtomicI32; SKETCH_LEN]| sketch.each_ref().map(|counter| counter.load(Relaxed));
        Some(Counts {
            prefix,
            reads,
            writes,
            conflicts,
            read_keys: load(&self.read_keys),
            write_keys: load(&self.write_keys),
            timed,
            listings: Some(self.listings.load(Relaxed)).filter(|listings| *listings > 0),
        })
    }
}

/// A key that begins with `prefix`. The prefix itself would count for its parent, because a prefix is never a whole key.
fn key_under(prefix: &str) -> String {
    format!("{prefix}.")
}

const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;

/// One step of FNV-1a.
fn fnv(hash: u64, byte: u8) -> u64 {
    (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
}

/// The finalizer of SplitMix64, a bijection that spreads every input bit over the output.
pub(crate) fn mix(mut word: u64) -> u64 {
    word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}
