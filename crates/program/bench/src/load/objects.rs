//! The objects that requests are about: those that were there first, and those that came since.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::pick::Picker;
use crate::random::Random;

/// One set of objects, by their numbers.
#[derive(Debug)]
pub(super) struct Objects {
    /// What the names of those begin with that were there first.
    first: String,
    /// What the names of the new ones begin with: no other process makes the same.
    new: String,
    count: u64,
    picker: Picker,
    random_keys: bool,
    /// All below this are there.
    present: AtomicU64,
    growth: Mutex<Growth>,
}

/// New objects are there in another order than that in which they were begun.
#[derive(Debug, Default)]
struct Growth {
    next: u64,
    /// There, but not all before them are.
    early: BinaryHeap<Reverse<u64>>,
    /// Begun, and nobody knows what came of it.
    open: Vec<u64>,
}

impl Objects {
    /// `count` objects are there. `run` is in the names of all, `part` and `run` in those of new ones.
    pub(super) fn new(
        run: u64,
        region: Option<&str>,
        salt: u64,
        count: u64,
        picker: Picker,
        random_keys: bool,
    ) -> Self {
        let region = region.map(|region| format!("{region}/")).unwrap_or_default();
        Self {
            first: format!("{run:x}/{region}"),
            new: format!("{run:x}-{salt:x}/{region}"),
            count,
            picker,
            random_keys,
            present: AtomicU64::new(count),
            growth: Mutex::new(Growth { next: count, ..Growth::default() }),
        }
    }

    /// What the names of all those begin with that were there first, and of nothing else.
    pub(super) fn first(&self) -> &str {
        &self.first
    }

    /// How many were there first.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Writes the name of an object behind what is there.
    pub(super) fn write_name(&self, number: u64, out: &mut String) {
        let start = if number < self.count { &self.first } else { &self.new };
        let written = if self.random_keys {
            // The first word is a bijection of the seed, so two objects never share a key.
            write!(out, "{start}{:016x}", Random::new(number).word())
        } else {
            write!(out, "{start}{number:09}")
        };
        written.expect("a string takes what comes");
    }

    /// One that is there.
    pub(super) fn pick(&self, random: &mut Random) -> u64 {
        self.picker.draw(random, self.present.load(Ordering::Relaxed))
    }

    /// One that is not there.
    pub(super) fn begin(&self) -> u64 {
        let mut growth = self.growth.lock();
        if let Some(open) = growth.open.pop() {
            return open;
        }
        growth.next += 1;
        growth.next - 1
    }

    /// What became of one that was begun.
    pub(super) fn end(&self, number: u64, is_there: bool) {
        let mut growth = self.growth.lock();
        if !is_there {
            growth.open.push(number);
            return;
        }
        growth.early.push(Reverse(number));
        let mut present = self.present.load(Ordering::Relaxed);
        while growth.early.peek() == Some(&Reverse(present)) {
            growth.early.pop();
            present += 1;
        }
        self.present.store(present, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::super::pick::Pick;
    use super::*;

    #[test]
    fn nobody_picks_what_is_not_there_yet() {
        let objects = Objects::new(0xab, Some("eu"), 0xc, 10, Picker::new(Pick::Latest, 10), false);
        let begun = [objects.begin(), objects.begin(), objects.begin()];
        assert_eq!(begun, [10, 11, 12]);
        objects.end(12, true);
        objects.end(10, false);
        let mut random = Random::new(1);
        assert!((0..1_000).all(|_| objects.pick(&mut random) < 10));
        assert_eq!(objects.begin(), 10, "what failed is tried again");
        objects.end(10, true);
        assert_eq!(objects.present.load(Ordering::Relaxed), 11);
        objects.end(11, true);
        assert!((0..1_000).any(|_| objects.pick(&mut random) == 12));
        let name = |number| {
            let mut name = "b/".to_owned();
            objects.write_name(number, &mut name);
            name
        };
        assert_eq!([name(9), name(10)], ["b/ab/eu/000000009", "b/ab-c/eu/000000010"]);
    }
}
