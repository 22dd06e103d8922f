//! Remembers key ranges that hold only deleted rows, so that scans seek past them.
//!
//! A deleted row and its tombstone stay in the files until they are reclaimed, and a scan steps over both. A consumer that
//! lists the head of a queue and deletes it would pass all its earlier deletions again. fjall does not report what a scan
//! steps over, so a step that takes long marks a gap. Gaps change no result.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fjall::SeqNo;
use parking_lot::Mutex;
use types::state::ReadError;

use super::rows::Range;

/// A step that takes this long has passed some hundred deleted rows, and costs many times as much as a seek.
const SLOW: Duration = Duration::from_micros(250);
/// The most gaps that are kept.
const GAPS_MAX: usize = 1024;
/// The most keys of recent batches that are kept. A view that lacks more than these records no gap.
const RECENT_KEYS_MAX: usize = 32 * 1024;

/// The gaps of one keyspace.
#[derive(Default)]
pub(super) struct Gaps(Mutex<Known>);

#[derive(Default)]
struct Known {
    /// By their first key. They do not overlap.
    gaps: BTreeMap<Bytes, Gap>,
    /// The keys that each recent batch has set, with the newest view that lacks the batch.
    recent: VecDeque<(SeqNo, Vec<Bytes>)>,
    recent_keys: usize,
    /// The oldest view that has all batches before those.
    oldest_view: SeqNo,
}

#[derive(Clone)]
struct Gap {
    /// The first key after it.
    end: Bytes,
    /// No view from this one on has a row in it.
    since: SeqNo,
    /// How long it takes to step through it.
    cost: Duration,
    /// The time that it has saved lately.
    saved: Duration,
}

impl Gaps {
    /// Takes the keys that a batch sets out of the gaps. Must be called before any view has the batch. `last_view` is the
    /// newest view so far.
    pub(super) fn fill(&self, keys: Vec<Bytes>, last_view: SeqNo) {
        if keys.is_empty() {
            return;
        }
        let mut known = self.0.lock();
        keys.iter().for_each(|key| known.split(key));
        known.recent_keys += keys.len();
        known.recent.push_back((last_view, keys));
        while known.recent_keys > RECENT_KEYS_MAX
            && let Some((lacking, keys)) = known.recent.pop_front()
        {
            known.recent_keys -= keys.len();
            known.oldest_view = lacking + 1;
        }
    }

    /// The rows of a view from `start` to `end`, which `open` reads between any two keys. An empty end is no bound.
    pub(super) fn scan<'a>(
        &'a self,
        view: SeqNo,
        start: &[u8],
        end: &[u8],
        open: impl Fn(&[u8], &[u8]) -> Range<'a> + 'a,
    ) -> Range<'a> {
        let (from, end) = (Some(Bytes::copy_from_slice(start)), Bytes::copy_from_slice(end));
        Box::new(Scan { gaps: self, view, open, from, end, stretch: None })
    }
}

impl Known {
    /// The first gap that ends after `from`.
    fn first_after(&mut self, from: &[u8]) -> Option<(&Bytes, &mut Gap)> {
        let around = self.gaps.range::<[u8], _>((Unbounded, Included(from))).next_back();
        let first = around.filter(|(_, gap)| from < &gap.end[..]).map(|(start, _)| start.clone());
        self.gaps.range_mut::<[u8], _>((first.as_deref().map_or(Excluded(from), Included), Unbounded)).next()
    }

    fn split(&mut self, key: &[u8]) {
        let around = self.gaps.range_mut::<[u8], _>((Unbounded, Included(key))).next_back();
        let Some((start, gap)) = around.filter(|(_, gap)| key < &gap.end[..]) else { return };
        // Rows that are appended to a queue must not leave a gap between each two of them, so the rest fades.
        let rest = Gap { cost: gap.cost / 2, saved: gap.saved / 2, ..gap.clone() };
        gap.end = Bytes::copy_from_slice(key);
        if start == key {
            self.gaps.remove(key);
        }
        if rest.cost >= SLOW {
            self.insert(after(key), rest);
        }
    }

    /// Records that `view` has no rows from `start` to `end`.
    fn add(&mut self, start: Bytes, end: &[u8], view: SeqNo, cost: Duration) {
        if view < self.oldest_view {
            return;
        }
        let next_gap = self.first_after(&start).map(|(next, _)| next.clone());
        let unseen = self.recent.iter().rev().take_while(|(lacking, _)| *lacking >= view).flat_map(|(_, keys)| keys);
        let limits = unseen.filter(|key| **key >= start).chain(&next_gap);
        let end = Bytes::copy_from_slice(limits.map(|key| &key[..]).fold(end, Ord::min));
        // The new gap stays apart from the one that it extends, which slightly older views can then still use.
        if let Some(second) = self.ending_at(&start)
            && let Some(first) = self.ending_at(&second)
            && let Some(second) = self.gaps.remove(&second)
            && let Some(first) = self.gaps.get_mut(&first)
        {
            let (cost, saved) = (first.cost + second.cost, first.saved + second.saved);
            *first = Gap { end: second.end, since: first.since.max(second.since), cost, saved };
        }
        self.insert(start, Gap { end, since: view, cost, saved: cost });
    }

    fn ending_at(&self, key: &[u8]) -> Option<Bytes> {
        let before = self.gaps.range::<[u8], _>((Unbounded, Excluded(key))).next_back();
        before.filter(|(_, gap)| gap.end == key).map(|(start, _)| start.clone())
    }

    fn insert(&mut self, start: Bytes, gap: Gap) {
        if start >= gap.end {
            return;
        }
        if self.gaps.len() >= GAPS_MAX {
            let mut saved: Vec<Duration> = self.gaps.values().map(|gap| gap.saved).collect();
            let median = *saved.select_nth_unstable(GAPS_MAX / 2).1;
            self.gaps.retain(|_, gap| gap.saved > median);
            self.gaps.values_mut().for_each(|gap| gap.saved /= 2);
        }
        self.gaps.insert(start, gap);
    }
}

/// The smallest key that is greater than `key`.
fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

struct Scan<'a, F> {
    gaps: &'a Gaps,
    view: SeqNo,
    open: F,
    /// Where the next stretch begins, if there is one.
    from: Option<Bytes>,
    end: Bytes,
    stretch: Option<Stretch<'a>>,
}

/// The rows between two gaps.
struct Stretch<'a> {
    rows: Range<'a>,
    start: Bytes,
    end: Bytes,
    last_row: Option<Bytes>,
}

impl<'a, F: Fn(&[u8], &[u8]) -> Range<'a>> Scan<'a, F> {
    fn next_stretch(&mut self) -> Option<Stretch<'a>> {
        let is_inside = |key: &Bytes| self.end.is_empty() || *key < self.end;
        let (mut start, mut end) = (self.from.take().filter(is_inside)?, self.end.clone());
        let (mut known, mut looked_at) = (self.gaps.0.lock(), start.clone());
        while let Some((first, gap)) = known.first_after(&looked_at).filter(|(first, _)| is_inside(first)) {
            looked_at = gap.end.clone();
            if gap.since > self.view {
                continue;
            }
            gap.saved = gap.saved.saturating_add(gap.cost);
            if *first > start {
                (end, self.from) = (first.clone(), Some(gap.end.clone()));
                break;
            }
            start = Some(gap.end.clone()).filter(is_inside)?;
        }
        drop(known);
        Some(Stretch { rows: (self.open)(&start, &end), start, end, last_row: None })
    }
}

impl<'a, F: Fn(&[u8], &[u8]) -> Range<'a>> Iterator for Scan<'a, F> {
    type Item = Result<(Bytes, Bytes), ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if self.stretch.is_none() {
                self.stretch = self.next_stretch();
            }
            let stretch = self.stretch.as_mut()?;
            let began = Instant::now();
            let row = match stretch.rows.next().transpose() {
                Ok(row) => row,
                Err(error) => return Some(Err(error)),
            };
            let cost = began.elapsed();
            if cost >= SLOW {
                let start = stretch.last_row.as_deref().map_or_else(|| stretch.start.clone(), after);
                let end = row.as_ref().map_or(&stretch.end, |(key, _)| key);
                self.gaps.0.lock().add(start, end, self.view, cost);
            }
            match row {
                Some(row) => {
                    stretch.last_row = Some(row.0.clone());
                    return Some(Ok(row));
                }
                None => self.stretch = None,
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Bytes> {
        proptest::collection::vec(0_u8..3, 0..4).prop_map(Bytes::from)
    }

    fn between(view: &BTreeSet<Bytes>, start: &[u8], end: &[u8]) -> Vec<Bytes> {
        view.iter().filter(|key| start <= &key[..] && (end.is_empty() || &key[..] < end)).cloned().collect()
    }

    proptest! {
        #[test]
        fn gaps_change_no_scan_of_any_view(
            steps in proptest::collection::vec((key(), 0_u8..3, key(), key(), 0_usize..4, 0_usize..4), 1..80),
        ) {
            let (gaps, mut views) = (Gaps::default(), vec![BTreeSet::new()]);
            for (key, kind, start, end, recording_age, reading_age) in steps {
                let mut next = views.last().unwrap().clone();
                if kind == 0 {
                    gaps.fill(vec![key.clone()], views.len() as SeqNo - 1);
                    next.insert(key);
                } else {
                    next.remove(&key);
                }
                views.push(next);

                let view = (views.len() - 1).saturating_sub(recording_age);
                let first_row = between(&views[view], &start, &end).into_iter().next();
                gaps.0.lock().add(start, &first_row.unwrap_or_else(|| end.clone()), view as SeqNo, 100 * SLOW);

                let view = (views.len() - 1).saturating_sub(reading_age);
                let open = |start: &[u8], end: &[u8]| -> Range<'_> {
                    Box::new(between(&views[view], start, end).into_iter().map(|key| Ok((key, Bytes::new()))))
                };
                let found: Vec<_> = gaps.scan(view as SeqNo, b"", &end, open).map(|row| row.unwrap().0).collect();
                prop_assert_eq!(found, between(&views[view], b"", &end));
            }
        }
    }

    #[test]
    fn a_view_that_lacks_forgotten_batches_records_nothing() {
        let gaps = Gaps::default();
        gaps.fill(vec![Bytes::from_static(b"b")], 1);
        gaps.fill(vec![Bytes::from_static(b"x"); RECENT_KEYS_MAX], 2);
        gaps.0.lock().add(Bytes::from_static(b"a"), b"c", 1, SLOW);
        assert!(gaps.0.lock().gaps.is_empty());
    }

    #[test]
    fn a_costly_gap_outlasts_cheap_ones() {
        let mut known = Known::default();
        known.add(Bytes::from_static(b"a"), b"b", 0, 1000 * SLOW);
        for number in 0..3 * GAPS_MAX {
            known.add(format!("k{number:06}").into(), format!("k{number:06}/").as_bytes(), 0, SLOW);
            assert!(known.gaps.len() <= GAPS_MAX);
        }
        assert!(known.gaps.contains_key(&b"a"[..]));
    }
}
