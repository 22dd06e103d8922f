//! Cuts what is due into commands, and keeps several of them in flight. The commands for one key run in their order.

use std::collections::VecDeque;
use std::time::Duration;

use catalog::lifecycle::Look;
use futures::stream::{FuturesUnordered, StreamExt as _};
use types::command::{AbortUpload, DeleteItem, DeleteObjects};
use types::limits::{LIFECYCLE_ITEMS_MAX, LIFECYCLE_NEWER_MAX};
use types::state::ReadError;
use types::{Op, Outcome, Refusal};

use crate::error::WriteError;

/// The most commands in flight.
const COMMANDS_MAX: usize = 32;
/// Commands in flight within one region. More would only queue ahead of the clients' writes.
const COMMANDS_MIN: usize = 2;
/// One command is in flight for each such part of the round trip to a majority.
const COMMAND_EVERY_MS: u128 = 3;

/// The commands to keep in flight, if the nearest majority is this far away.
pub(super) fn window(round_trip: Option<Duration>) -> usize {
    let commands = round_trip.unwrap_or_default().as_millis() / COMMAND_EVERY_MS;
    usize::try_from(commands).unwrap_or(usize::MAX).clamp(COMMANDS_MIN, COMMANDS_MAX)
}

/// What a pass did.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) visited: usize,
    pub(super) removed: u64,
    pub(super) aborted: u64,
    pub(super) refused: u64,
}

/// Why a pass ended early.
#[derive(Debug)]
pub(super) enum Stop {
    Read(ReadError),
    Write(WriteError),
    /// The group does not think that it is time.
    NothingDue,
}

impl Tally {
    fn has_effect(&self) -> bool {
        self.removed + self.aborted > 0
    }

    /// Every refusal is an entry of the ledger, so a clock that is ahead must end the pass soon.
    fn count(&mut self, is_abort: bool, outcome: &Outcome) -> Result<(), Stop> {
        match outcome {
            Outcome::Deleted(results) => {
                let refused = results.iter().filter(|result| result.refused.is_some()).count();
                self.refused += refused as u64;
                self.removed += (results.len() - refused) as u64;
            }
            Outcome::Refused(Refusal::PreconditionFailed) if is_abort => self.refused += 1,
            // The upload or the bucket is gone.
            Outcome::Refused(_) => {}
            _ => self.aborted += u64::from(is_abort),
        }
        if !self.has_effect() && self.refused >= LIFECYCLE_ITEMS_MAX as u64 { Err(Stop::NothingDue) } else { Ok(()) }
    }
}

/// Commands that must run one after the other. No key has removals in two lanes.
type Lane = VecDeque<Op>;

/// What consecutive pages have found.
#[derive(Default)]
pub(super) struct Removals {
    /// For each bucket, the versions to remove. Those of one key are adjacent, and in their order.
    versions: Vec<(String, Vec<DeleteItem>)>,
    aborts: Vec<AbortUpload>,
    size: Size,
}

impl Removals {
    pub(super) fn add(&mut self, bucket: &str, found: Look) {
        self.size = self.size.plus(Size::of(&found.items));
        match self.versions.last_mut() {
            Some((last, items)) if last == bucket => items.extend(found.items),
            _ if found.items.is_empty() => {}
            _ => self.versions.push((bucket.to_owned(), found.items)),
        }
        let abort = |(key, upload)| AbortUpload { bucket: bucket.to_owned(), key, upload, expired: true };
        self.aborts.extend(found.uploads.into_iter().map(abort));
    }

    /// The fewest commands that they need.
    pub(super) fn commands(&self) -> usize {
        let full = (self.size.items / LIFECYCLE_ITEMS_MAX).max(self.size.newer / LIFECYCLE_NEWER_MAX);
        full.max(self.versions.len()) + self.aborts.len()
    }

    /// Writes them with at most `window` commands in flight, and with one until the pass has had an effect. After a failure
    /// it starts no further command, and waits for the others.
    pub(super) async fn run<F: Future<Output = Result<Outcome, WriteError>>>(
        self,
        window: usize,
        tally: &mut Tally,
        write: impl Fn(Op) -> F,
    ) -> Result<(), Stop> {
        let (mut waiting, mut running, mut result) = (self.into_lanes(), FuturesUnordered::new(), Ok(()));
        loop {
            while result.is_ok()
                && running.len() < (if tally.has_effect() { window } else { 1 })
                && let Some(mut lane) = waiting.pop_front()
            {
                let Some(op) = lane.pop_front() else { continue };
                let (is_abort, written) = (matches!(op, Op::AbortUpload(_)), write(op));
                running.push(async move { (lane, is_abort, written.await) });
            }
            let Some((rest, is_abort, written)) = running.next().await else { return result };
            let counted = written.map_err(Stop::Write).and_then(|outcome| tally.count(is_abort, &outcome));
            result = result.and(counted);
            waiting.push_front(rest);
        }
    }

    fn into_lanes(self) -> VecDeque<Lane> {
        let mut lanes = VecDeque::new();
        for (bucket, items) in self.versions {
            let command = |items| Op::DeleteObjects(DeleteObjects { bucket: bucket.clone(), items });
            lanes.extend(cut(&items).into_iter().map(|lane| lane.into_iter().map(command).collect::<Lane>()));
        }
        lanes.extend(self.aborts.into_iter().map(|abort| Lane::from([Op::AbortUpload(abort)])));
        lanes
    }
}

/// What the limits of a command count.
#[derive(Clone, Copy, Default)]
struct Size {
    items: usize,
    /// The newer versions that the items name.
    newer: usize,
}

impl Size {
    fn of(items: &[DeleteItem]) -> Self {
        let newer = items.iter().filter_map(|item| item.expired.as_ref()).map(|expired| expired.newer.len());
        Self { items: items.len(), newer: newer.sum() }
    }

    fn plus(self, other: Self) -> Self {
        Self { items: self.items + other.items, newer: self.newer + other.newer }
    }

    fn fits(self) -> bool {
        self.items <= LIFECYCLE_ITEMS_MAX && self.newer <= LIFECYCLE_NEWER_MAX
    }
}

/// Cuts the removals of a bucket into lanes of commands. Only a key that does not fit into one command is split.
fn cut(items: &[DeleteItem]) -> Vec<Vec<Vec<DeleteItem>>> {
    let (mut lanes, mut size): (Vec<Vec<Vec<DeleteItem>>>, _) = (Vec::new(), Size::default());
    for of_key in items.chunk_by(|one, next| one.key == next.key) {
        if !size.plus(Size::of(of_key)).fits() || lanes.is_empty() {
            lanes.push(Vec::new());
        }
        let Some(lane) = lanes.last_mut() else { continue };
        for item in of_key {
            let added = Size::of(std::slice::from_ref(item));
            size = size.plus(added);
            match lane.last_mut() {
                Some(command) if size.fits() => command.push(item.clone()),
                _ => {
                    size = added;
                    lane.push(vec![item.clone()]);
                }
            }
        }
    }
    lanes
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic)]
mod tests {
    use std::cell::RefCell;
    use std::collections::BTreeSet;

    use types::OrderKey;
    use types::lifecycle::Expired;
    use types::outcome::DeleteResult;

    use super::*;

    /// `versions` removals for each of `keys` keys. The removals of a key name 1, 2, 3 and so on newer versions, up to `newer`.
    fn items(keys: usize, versions: usize, newer: usize) -> Vec<DeleteItem> {
        let item = |at: usize| DeleteItem {
            key: format!("{:05}", at / versions),
            expired: Some(Expired { newer: vec![OrderKey::default(); (at % versions + 1).min(newer)] }),
            ..DeleteItem::default()
        };
        (0..keys * versions).map(item).collect()
    }

    /// What the group has seen.
    #[derive(Default)]
    struct Seen {
        started: usize,
        in_flight: usize,
        most_in_flight: usize,
        busy_keys: BTreeSet<String>,
        executed: Vec<DeleteItem>,
    }

    /// Runs removals that were found in pages of 1,000. Commands take different times. `fails_at` counts from 1.
    async fn run(items: &[DeleteItem], refused: Option<Refusal>, fails_at: usize) -> (Result<(), Stop>, Tally, Seen) {
        let (mut removals, mut tally, seen) = (Removals::default(), Tally::default(), RefCell::new(Seen::default()));
        for page in items.chunks(1000) {
            removals.add("bucket", Look { items: page.to_vec(), ..Look::default() });
        }
        let (shared, refused) = (&seen, &refused);
        let write = |op| async move {
            let Op::DeleteObjects(DeleteObjects { items, .. }) = op else { panic!("{op:?}") };
            let keys: BTreeSet<String> = items.iter().map(|item| item.key.clone()).collect();
            let number = {
                let mut seen = shared.borrow_mut();
                assert!(Size::of(&items).fits() && seen.busy_keys.is_disjoint(&keys));
                seen.busy_keys.extend(keys.iter().cloned());
                (seen.started, seen.in_flight) = (seen.started + 1, seen.in_flight + 1);
                seen.most_in_flight = seen.most_in_flight.max(seen.in_flight);
                seen.started
            };
            for _ in 0..40 + number * 7 % 11 {
                tokio::task::yield_now().await;
            }
            let mut seen = shared.borrow_mut();
            seen.in_flight -= 1;
            seen.busy_keys.retain(|key| !keys.contains(key));
            if number == fails_at {
                return Err(WriteError::Stopping);
            }
            let result = DeleteResult {
                order: OrderKey::default(),
                refused: refused.clone(),
                marker: None,
                removed: None,
                removed_marker: false,
                null_version: false,
            };
            let outcome = Outcome::Deleted(vec![result; items.len()]);
            seen.executed.extend(items);
            Ok(outcome)
        };
        let result = removals.run(COMMANDS_MAX, &mut tally, write).await;
        (result, tally, seen.into_inner())
    }

    #[tokio::test]
    async fn commands_for_different_keys_fill_the_window_and_those_of_one_key_keep_their_order() {
        for (keys, versions, newer, most_in_flight) in
            [(5000, 1, 0, 32), (2000, 3, 3, 32), (40, 250, 1, 32), (40, 101, 101, 32), (1, 1500, 1, 1)]
        {
            let items = items(keys, versions, newer);
            let (result, tally, mut seen) = run(&items, None, 0).await;
            result.unwrap();
            assert_eq!((seen.most_in_flight, tally.removed), (most_in_flight, items.len() as u64), "{keys} keys");
            seen.executed.sort_by(|one, other| one.key.cmp(&other.key));
            assert!(seen.executed == items, "{keys} keys");
        }
    }

    #[tokio::test]
    async fn a_clock_that_is_ahead_costs_one_command() {
        let (result, tally, seen) = run(&items(5000, 1, 0), Some(Refusal::PreconditionFailed), 0).await;
        assert!(matches!(result, Err(Stop::NothingDue)));
        assert_eq!((seen.started, tally.refused), (1, 100));
    }

    #[tokio::test]
    async fn a_failure_ends_its_key_and_the_commands_in_flight_are_counted() {
        let (result, _, seen) = run(&items(1, 1500, 1), None, 3).await;
        assert!(matches!(result, Err(Stop::Write(_))) && seen.started == 3);
        let (result, tally, seen) = run(&items(20_000, 1, 0), None, 3).await;
        assert!(matches!(result, Err(Stop::Write(_))) && seen.started < 100 && seen.in_flight == 0);
        assert_eq!(tally.removed, 100 * (seen.started as u64 - 1));
    }

    #[test]
    fn commands_are_full_and_the_window_follows_the_distance() {
        let lens = |items: Vec<DeleteItem>| -> Vec<Vec<usize>> {
            cut(&items).iter().map(|lane| lane.iter().map(Vec::len).collect()).collect()
        };
        assert!(lens(Vec::new()).is_empty());
        assert_eq!(lens(items(250, 1, 1)), [[100], [100], [50]]);
        assert_eq!(lens(items(40, 3, 1)), [[99], [21]]);
        assert_eq!(lens(items(2, 130, 1)), [[100, 30], [100, 30]]);
        let windows = [None, Some(30), Some(100), Some(900)].map(|ms| window(ms.map(Duration::from_millis)));
        assert_eq!(windows, [2, 10, 32, 32]);
    }
}
