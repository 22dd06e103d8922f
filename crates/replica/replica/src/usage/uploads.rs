//! The bytes of each bucket's unfinished multipart uploads. They are counted after each start, and the sealer keeps them current.

use std::collections::BTreeMap;

use catalog::usage::uploads::{part_of_row, parts_len, upload_of_row};
use parking_lot::Mutex;
use types::OrderKey;
use types::state::StateRead;

/// The uploads that are followed one by one; about 10 MiB. The others have the size that the last count found.
const FOLLOWED_MAX: usize = 100_000;

/// The totals of [`catalog::usage::uploads`].
#[derive(Default)]
pub struct UploadMeter(Mutex<State>);

/// The unfinished uploads of a state.
#[derive(Default)]
pub struct Uploads {
    /// The bucket and the bytes of each upload.
    followed: BTreeMap<OrderKey, (String, u64)>,
    /// The bytes of each bucket that has any.
    totals: BTreeMap<String, u64>,
    /// Some uploads are not followed.
    is_partial: bool,
}

#[derive(Default)]
struct State {
    /// Rises whenever a count becomes useless.
    round: u64,
    /// `None` until the state has been counted.
    uploads: Option<Uploads>,
    batch: BTreeMap<OrderKey, Change>,
    /// The batches since the snapshot of the running count.
    since_snapshot: Option<Vec<(OrderKey, Change)>>,
}

/// What one batch does to an upload, or to another holder of parts.
#[derive(Clone, Default)]
struct Change {
    /// The bucket, if the upload begins.
    opened_in: Option<String>,
    is_closed: bool,
    /// Wraps around for a removal.
    added_len: u64,
}

impl UploadMeter {
    /// The bytes in a bucket; `None` until the state has been counted.
    pub fn of(&self, bucket: &str) -> Option<u64> {
        self.0.lock().uploads.as_ref().map(|uploads| uploads.totals.get(bucket).copied().unwrap_or(0))
    }

    /// Whether the totals are known.
    pub fn is_counted(&self) -> bool {
        self.0.lock().uploads.is_some()
    }

    /// Whether there are too many uploads to follow, so that the totals need a new count from time to time.
    pub fn is_partial(&self) -> bool {
        self.0.lock().uploads.as_ref().is_some_and(|uploads| uploads.is_partial)
    }

    /// Begins a count of a snapshot that is taken between the same two batches. Known totals stay in use until it ends.
    pub fn begin_count(&self) -> u64 {
        let mut state = self.0.lock();
        state.since_snapshot = Some(Vec::new());
        state.round += 1;
        state.round
    }

    /// Replaces the totals by the count of that snapshot and the changes since. Pass `None` if the count has failed.
    pub fn finish_count(&self, round: u64, counted: Option<Uploads>) {
        let state = &mut *self.0.lock();
        if let Some((changes, mut counted)) = state.since_snapshot.take_if(|_| state.round == round).zip(counted) {
            changes.into_iter().for_each(|(upload, change)| counted.apply(upload, change));
            state.uploads = Some(counted);
        }
    }

    /// Applies the recorded changes. `stored` must not have the batch yet.
    pub(crate) fn end_batch(&self, stored: &(impl StateRead + ?Sized)) {
        let batch = std::mem::take(&mut self.0.lock().batch);
        for (upload, mut change) in batch {
            // A move may bring the parts before their upload.
            if change.opened_in.is_some() {
                let Ok(len) = parts_len(stored, upload) else { return self.reset() };
                change.added_len = change.added_len.wrapping_add(len);
            }
            let state = &mut *self.0.lock();
            if let Some(changes) = &mut state.since_snapshot {
                changes.push((upload, change.clone()));
            }
            if let Some(uploads) = &mut state.uploads {
                uploads.apply(upload, change);
            }
        }
    }

    pub(super) fn record(&self, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) {
        let removed = old.and_then(|value| part_of_row(key, value)).map(|(holder, len)| (holder, len.wrapping_neg()));
        for (holder, len) in removed.into_iter().chain(new.and_then(|value| part_of_row(key, value))) {
            let mut state = self.0.lock();
            let change = state.batch.entry(holder).or_default();
            change.added_len = change.added_len.wrapping_add(len);
        }
        if old.is_some() != new.is_some()
            && let Some((bucket, upload)) = upload_of_row(key)
        {
            let mut state = self.0.lock();
            let change = state.batch.entry(upload).or_default();
            (change.opened_in, change.is_closed) = (new.map(|_| bucket), new.is_none());
        }
    }

    pub(super) fn reset(&self) {
        let mut state = self.0.lock();
        *state = State { round: state.round + 1, ..State::default() };
    }
}

impl Uploads {
    /// Adds an upload whose parts have `len` bytes.
    pub fn add(&mut self, bucket: String, upload: OrderKey, len: u64) {
        add_to(&mut self.totals, &bucket, len);
        if self.followed.len() < FOLLOWED_MAX {
            self.followed.insert(upload, (bucket, len));
        } else {
            self.is_partial = true;
        }
    }

    fn apply(&mut self, upload: OrderKey, change: Change) {
        if (change.is_closed || change.opened_in.is_some())
            && let Some((bucket, len)) = self.followed.remove(&upload)
        {
            add_to(&mut self.totals, &bucket, len.wrapping_neg());
        }
        if let Some(bucket) = change.opened_in {
            self.add(bucket, upload, change.added_len);
        } else if let Some((bucket, len)) = self.followed.get_mut(&upload) {
            *len = len.wrapping_add(change.added_len);
            add_to(&mut self.totals, bucket, change.added_len);
        }
    }
}

fn add_to(totals: &mut BTreeMap<String, u64>, bucket: &str, len: u64) {
    let (bucket, before) = totals.remove_entry(bucket).unwrap_or_else(|| (bucket.to_owned(), 0));
    totals.extend(Some((bucket, before.wrapping_add(len))).filter(|(_, total)| *total > 0));
}

#[cfg(test)]
mod tests {
    use store::state::MemState;
    use types::Timestamp;

    use super::*;

    fn id(number: u64) -> OrderKey {
        OrderKey { timestamp: Timestamp(number), ..OrderKey::default() }
    }

    #[test]
    fn changes_during_a_count_are_added_to_it_and_finished_objects_are_not() {
        let (meter, mut counted) = (UploadMeter::default(), Uploads::default());
        let round = meter.begin_count();
        meter.0.lock().batch = BTreeMap::from([
            (id(1), Change { added_len: 5, ..Change::default() }),
            (id(2), Change { is_closed: true, ..Change::default() }),
            (id(3), Change { opened_in: Some("a".to_owned()), added_len: 100, is_closed: false }),
            (id(4), Change { added_len: 1000, ..Change::default() }),
        ]);
        meter.end_batch(&MemState::new());
        assert_eq!(meter.of("a"), None);
        counted.add("a".to_owned(), id(1), 10);
        counted.add("b".to_owned(), id(2), 20);
        meter.finish_count(round, Some(counted));
        assert_eq!([meter.of("a"), meter.of("b")], [Some(115), Some(0)]);
    }

    #[test]
    fn uploads_beyond_the_limit_count_without_being_followed() {
        let mut uploads = Uploads::default();
        (0..=FOLLOWED_MAX as u64).for_each(|number| uploads.add("a".to_owned(), id(number), 1));
        assert!(uploads.is_partial);
        assert_eq!((uploads.followed.len(), uploads.totals["a"]), (FOLLOWED_MAX, FOLLOWED_MAX as u64 + 1));
    }
}
