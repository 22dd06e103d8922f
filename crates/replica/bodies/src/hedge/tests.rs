//! Hedging with holders that respond at once, fail, or never respond.

use std::future::{pending, ready};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use store::external::Shape;
use tokio::time::timeout;

use super::*;
use crate::survival::survived;

const LEN: usize = 1000;
const NEVER: Duration = Duration::from_secs(3600);

/// A code without spares, or `parity + 1` copies. A write must survive one failure.
struct Code(u8, u8);

impl Plan for Code {
    fn assign(&self, usable: &[bool]) -> Vec<Piece> {
        let (Self(data, parity), usable) = (self, (0..usable.len()).filter(|at| usable[*at]));
        let shape =
            |at: usize| if *data == 1 { Shape::COPY } else { Shape { data: *data, parity: *parity, shard: at as u8 } };
        usable.take((data + parity).into()).map(|at: usize| (at, shape(at))).collect()
    }

    fn tolerance(&self, pieces: &[Piece]) -> Option<Tolerance> {
        survived(pieces.iter().copied())
            .filter(|failures| *failures > 0)
            .map(|holders| Tolerance { holders, regions: 0 })
    }
}

#[derive(Default)]
struct World {
    histories: [History; 5],
    budget: Budget,
}

impl World {
    /// One letter for each holder: it works (`w`), fails (`f`) or hangs (`h`).
    async fn write(&self, code: Code, holders: &str) -> Written {
        let put = |at: usize, _: Vec<Shape>| match holders.as_bytes()[at] {
            b'h' => pending::<bool>().boxed(),
            letter => ready(letter == b'w').boxed(),
        };
        let holder = |history: &History| Holder { history: history.clone(), is_avoided: history.is_lagging() };
        let write = Write {
            holders: self.histories[..holders.len()].iter().map(holder).collect(),
            plan: &code,
            availability: &|_| Availability::Up,
            put: &put,
            budget: &self.budget,
            len: LEN,
            margin: Duration::ZERO,
        };
        write.run().await
    }
}

fn copies(written: &Written) -> Vec<usize> {
    (0..5).filter(|at| written.is_safe && written.stored.contains(&(*at, Shape::COPY))).collect()
}

fn source(late_after: Duration, read: BoxFuture<'static, Option<u8>>) -> Source<'static, u8> {
    Source::new(History::default(), LEN, late_after, read)
}

#[tokio::test]
async fn a_late_holder_is_replaced_then_avoided_and_returns_after_a_probe() {
    let world = World::default();
    assert_eq!(copies(&world.write(Code(1, 1), "www").await), [0, 1]);
    for _ in 0..5 {
        assert_eq!(copies(&world.write(Code(1, 1), "whw").await), [0, 2]);
    }
    assert_eq!((world.budget.counts().started, world.budget.counts().won), (2, 2));
    while world.histories[1].is_lagging() {
        if let Some(probe) = world.write(Code(1, 1), "www").await.unfinished {
            probe.await;
        }
        tokio::time::sleep(TICK).await;
    }
    assert!(world.budget.counts().probes >= 2);
    assert_eq!(copies(&world.write(Code(1, 1), "www").await), [0, 1]);
}

#[tokio::test]
async fn only_a_failure_lowers_the_tolerance_of_a_write() {
    assert_eq!(copies(&World::default().write(Code(3, 2), "wwhww").await), [0, 1, 3]);
    assert!(timeout(LATE_MIN * 5, World::default().write(Code(1, 2), "wwh")).await.is_err());
    assert_eq!(copies(&World::default().write(Code(1, 2), "wwf").await), [0, 1]);
    assert!(!World::default().write(Code(2, 1), "wff").await.is_safe);
}

#[tokio::test]
async fn holders_that_are_all_slow_get_no_hedge_and_are_still_used() {
    let world = World::default();
    assert!(timeout(LATE_MIN * 5, world.write(Code(2, 1), "hhh")).await.is_err());
    assert_eq!(world.budget.counts(), HedgeCounts::default());
    world.histories.iter().for_each(History::note_failure);
    assert!(world.write(Code(1, 1), "www").await.is_safe);
}

#[tokio::test]
async fn a_transfer_that_is_on_schedule_is_repeated_only_if_its_holder_goes_down() {
    let (world, state) = (World::default(), parking_lot::Mutex::new(Availability::Up));
    world.histories[1].note_reported(LEN, NEVER);
    let holder = |history: &History| Holder { history: history.clone(), is_avoided: false };
    let availability = |at: usize| if at == 1 { *state.lock() } else { Availability::Up };
    let put = |at: usize, _: Vec<Shape>| if at == 1 { pending::<bool>().boxed() } else { ready(true).boxed() };
    let write = Write {
        holders: world.histories.iter().map(holder).collect(),
        plan: &Code(1, 1),
        availability: &availability,
        put: &put,
        budget: &world.budget,
        len: LEN,
        margin: Duration::ZERO,
    };
    let mut write = write.run();
    *state.lock() = Availability::Slow;
    assert!(timeout(LATE_MIN * 3, &mut write).await.is_err());
    *state.lock() = Availability::Down;
    assert_eq!(copies(&write.await), [0, 2]);
}

#[tokio::test]
async fn an_exhausted_budget_allows_only_failovers_until_transfers_refill_it() {
    let world = World::default();
    assert!(world.budget.spend(1 << 30));
    let mut write = Box::pin(world.write(Code(1, 1), "whw"));
    while world.budget.counts().refused == 0 {
        assert!(timeout(LATE_MIN, &mut write).await.is_err());
    }
    world.histories[1].note_failure();
    assert_eq!(copies(&write.await), [0, 2]);
    for is_refilled in [false, true] {
        (0..10).for_each(|_| world.budget.earn(1 << 30));
        assert_eq!(world.budget.spend(LEN), is_refilled);
    }
}

#[test]
fn an_outlier_among_punctual_transfers_is_no_lag() {
    for is_outlier in [true, false] {
        let history = History::default();
        let late = history.begin(LEN, Duration::ZERO);
        if is_outlier {
            history.begin(LEN, NEVER).finish(false);
        }
        late.note_overtaken();
        assert_eq!((history.is_lagging(), history.is_behind()), (!is_outlier, !is_outlier));
    }
}

#[tokio::test]
async fn a_silent_source_is_hedged_and_a_spare_one_is_not_asked() {
    let sources = vec![
        source(Duration::ZERO, pending().boxed()),
        source(NEVER, ready(None).boxed()),
        source(NEVER, ready(Some(7)).boxed()),
        source(NEVER, async { panic!("one source too many was asked") }.boxed()),
    ];
    assert_eq!(hedged(&Budget::default(), sources, 1, |_, _| false).await, Some(vec![7]));
}

#[tokio::test]
async fn a_silent_source_is_not_awaited_if_it_cannot_make_enough() {
    let sources = vec![source(NEVER, pending().boxed()), source(NEVER, ready(None).boxed())];
    assert_eq!(hedged(&Budget::default(), sources, 2, |_, _| false).await, None);
}

#[tokio::test]
async fn a_gateway_gives_up_only_on_a_late_vault_that_the_member_can_replace() {
    for (is_replaceable, wait, expected) in [(true, NEVER, Some(Err(Some(1)))), (false, LATE_MIN * 2, None)] {
        let (budget, slow) = (Budget::default(), History::default());
        slow.note_reported(LEN, Duration::ZERO);
        let puts = vec![(History::default(), ready(true).boxed()), (slow, pending().boxed())];
        assert_eq!(timeout(wait, all_unless_late(&budget, puts, LEN, &[true, is_replaceable])).await.ok(), expected);
    }
}

#[test]
fn a_transfer_on_its_own_replaces_the_average_of_a_burst() {
    let (history, waited) = (History::default(), Duration::from_secs(20));
    let mut burst: Vec<_> = (0..8).map(|_| history.begin(LEN, NEVER)).collect();
    for transfer in &mut burst {
        transfer.began = transfer.began.checked_sub(waited).expect("the machine has run that long");
        transfer.finish(false);
    }
    assert!(history.established(LEN) >= Some(waited));
    history.begin(LEN, NEVER).finish(false);
    assert!(history.established(LEN).is_some_and(|time| time < waited / 2));
}
