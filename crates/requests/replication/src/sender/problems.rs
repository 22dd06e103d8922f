//! The keys that are refused or held, and when each is tried again.

use std::collections::BTreeMap;

use types::Timestamp;
use types::replication::{Authority, PROBLEMS_LEN_MAX, PROBLEMS_MAX, Problem, Progress, Unlisted};

const SECOND_NS: u64 = 1_000_000_000;
/// The pause before a key's first repetition. It then doubles with the age of the problem.
const PAUSE_MIN_NS: u64 = 2 * SECOND_NS;
/// The longest pause is this for each listed key, so that one of them soon notices a repaired target.
const PAUSE_PER_KEY_NS: u64 = 10 * SECOND_NS;
/// A key rests so many times as long as its attempt took, so that a large one does not fill the link.
const REST_FACTOR: u64 = 5;
/// The pause before the first comparison that looks for unlisted keys.
const SWEEP_PAUSE_MIN_NS: u64 = 30 * SECOND_NS;

pub(super) struct Problems {
    /// Each with the time of its next attempt.
    listed: BTreeMap<String, (Problem, Timestamp)>,
    unlisted: Option<Unlisted>,
}

impl Problems {
    /// A new sender tries all of them at once.
    pub(super) fn of(progress: &Progress) -> Self {
        let listed = progress.problems.iter().map(|problem| (problem.key.clone(), (problem.clone(), Timestamp::ZERO)));
        Self { listed: listed.collect(), unlisted: progress.unlisted }
    }

    pub(super) fn record_in(&self, progress: &mut Progress) {
        progress.problems = self.listed.values().map(|(problem, _)| problem.clone()).collect();
        progress.unlisted = self.unlisted;
    }

    /// What an earlier attempt at a key was allowed to do.
    pub(super) fn authority(&self, key: &str) -> Option<Authority> {
        self.listed.get(key).map(|(problem, _)| problem.authority)
    }

    pub(super) fn holds(&self, key: &str) -> bool {
        self.listed.get(key).is_some_and(|(problem, _)| problem.is_held)
    }

    pub(super) fn is_held_after(&self, key: &str, time: Timestamp) -> bool {
        self.listed.get(key).is_some_and(|(problem, _)| problem.is_held && problem.since > time)
    }

    /// Whether a key is held, or could be among the unlisted ones that are. A careful look that has failed may yet hold its key.
    pub(super) fn may_hold(&self, key: &str) -> bool {
        self.authority(key).map_or(self.unlisted.is_some_and(|it| it.held > 0), |it| it == Authority::Careful)
    }

    pub(super) fn add(&mut self, mut problem: Problem, now: Timestamp, took_ns: u64) {
        if let Some((earlier, _)) = self.listed.remove(&problem.key).filter(|(it, _)| it.is_held == problem.is_held) {
            problem.since = problem.since.min(earlier.since);
            // A reason may have a port or an ID that differs each time, and every change is a write.
            if earlier.reason.get(..24) == problem.reason.get(..24) {
                problem.reason = earlier.reason;
            }
        }
        let len: usize = self.listed.values().map(|(listed, _)| listed.text_len()).sum();
        if self.listed.len() >= PROBLEMS_MAX || len + problem.text_len() > PROBLEMS_LEN_MAX {
            // Only a refused key needs a comparison if it is not listed, so it takes the place of a held one.
            let held = self.listed.values().find(|(listed, _)| listed.is_held && !problem.is_held);
            let Some((held, _)) = held.map(|(held, _)| held.key.clone()).and_then(|key| self.listed.remove(&key))
            else {
                return self.count(&problem, now);
            };
            self.count(&held, now);
            return self.add(problem, now, took_ns);
        }
        let pause_max = PAUSE_PER_KEY_NS * (self.listed.len() as u64 + 1);
        let pause = now.0.saturating_sub(problem.since.0).clamp(PAUSE_MIN_NS, pause_max);
        let due = now.plus_ns(pause.max(took_ns.saturating_mul(REST_FACTOR)));
        self.listed.insert(problem.key.clone(), (problem, due));
    }

    /// If the store has taken a key that it refused before, it may take the others too.
    pub(super) fn resolve(&mut self, key: &str, was_written: bool) {
        if self.listed.remove(key).is_some_and(|(problem, _)| !problem.is_held) && was_written {
            let refused = self.listed.values_mut().filter(|(problem, _)| !problem.is_held);
            refused.for_each(|(_, due)| *due = Timestamp::ZERO);
        }
    }

    pub(super) fn due(&self, now: Timestamp) -> impl Iterator<Item = &Problem> {
        self.listed.values().filter(move |(_, due)| *due <= now).map(|(problem, _)| problem)
    }

    /// Whether it is time to look for the unlisted keys that were refused. The pause doubles with each comparison, the last of
    /// which began at `compared`.
    pub(super) fn needs_sweep(&self, compared: Timestamp, now: Timestamp) -> bool {
        self.unlisted.and_then(|unlisted| unlisted.refused_since).is_some_and(|since| {
            now >= compared.max(since).plus_ns(compared.0.saturating_sub(since.0).max(SWEEP_PAUSE_MIN_NS))
        })
    }

    fn count(&mut self, problem: &Problem, now: Timestamp) {
        let authority = problem.authority_for_others();
        let unlisted =
            self.unlisted.get_or_insert(Unlisted { refused: 0, held: 0, authority, until: now, refused_since: None });
        (unlisted.authority, unlisted.until) = (unlisted.authority.min(authority), unlisted.until.max(now));
        if problem.is_held {
            unlisted.held += 1;
        } else {
            unlisted.refused += 1;
            unlisted.refused_since = unlisted.refused_since.into_iter().chain([problem.since]).min();
        }
    }
}
