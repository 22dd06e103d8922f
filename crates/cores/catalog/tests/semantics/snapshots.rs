//! Snapshots, schedules, seals and their cost. `tests/history` compares what they contain with a model.

use std::cell::Cell;
use std::ops::ControlFlow;

use bytes::Bytes;
use catalog::testing::MemoryState;
use catalog::{execute, history, query, usage};
use types::command::{AccessVersion, Command};
use types::fact::{FactKind, FactOutcome};
use types::history::{Attest, Change, Contents, HistoryRefusal, Point, SNAPSHOTS_MAX, Schedule, Taken};
use types::state::{ReadError, StateRead, Table, Visit};
use types::{Op, OrderKey, Outcome, Refusal, ReplicaId};

use crate::common::ops::*;
use crate::common::{BUCKET, World, command_id, token};

const SECOND: u64 = 1_000_000_000;

pub(super) fn create(name: &str) -> Op {
    Change::Create { name: name.to_owned(), retain_until_ms: None }.of(BUCKET)
}

pub(super) fn named(name: &str) -> Point {
    Point::Snapshot(name.to_owned())
}

pub(super) fn taken(world: &mut World, op: Op) -> Taken {
    match world.run(op) {
        Outcome::Snapshot(taken) => taken,
        other => panic!("no snapshot: {other:?}"),
    }
}

fn remove(name: &str) -> Op {
    Change::Delete { name: name.to_owned() }.of(BUCKET)
}

fn window(keep_s: Option<u64>, may_shorten: bool) -> Op {
    Change::SetWindow { keep_s, may_shorten }.of(BUCKET)
}

fn names(world: &World) -> Vec<String> {
    history::snapshots(&world.state, BUCKET).unwrap().into_iter().map(|(name, _)| name).collect()
}

fn is_tick_due(world: &World) -> bool {
    let row = query::bucket(&world.state, BUCKET).unwrap().unwrap();
    history::is_tick_due(&world.state, BUCKET, &row, world.now).unwrap()
}

fn prune(world: &mut World) {
    let mut cursor = Some(history::PruneCursor::default());
    while let Some(from) = cursor {
        let page = history::prune_candidates(&world.state, &from).unwrap();
        page.op.map(|op| world.run(op));
        cursor = page.next;
    }
}

fn retained(world: &World) -> Vec<u64> {
    let mut lens = Vec::new();
    usage::each_retained(&world.state, |bucket, len| {
        assert_eq!(bucket, BUCKET);
        lens.push(len);
        ControlFlow::Continue(())
    })
    .unwrap();
    lens
}

/// Executes a command without the world's checks, which read the whole state. Returns the reads, the rows read and the writes.
pub(super) fn cost(world: &mut World, op: Op) -> (usize, usize, usize) {
    struct Counting<'a>(&'a MemoryState, Cell<usize>, Cell<usize>);
    impl StateRead for Counting<'_> {
        fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
            self.1.set(self.1.get() + 1);
            self.0.get(table, key)
        }
        fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
            self.1.set(self.1.get() + 1);
            self.0.scan(table, start, end, &mut |key, value| {
                self.2.set(self.2.get() + 1);
                visit(key, value)
            })
        }
    }
    (world.now, world.counter) = (world.now.next(), world.counter + 1);
    let (principal, logic) = (world.principal.clone(), world.logic);
    let command = Command {
        salt: [0; 32],
        principal,
        request: None,
        op,
        logic,
        judged: Vec::new(),
        forwarded: None,
        deadline: None,
        in_flight: None,
        accepted: None,
    };
    let state = Counting(&world.state, Cell::new(0), Cell::new(0));
    let done = execute(&state, world.now, command_id(world.counter), &command).unwrap();
    assert!(!matches!(done.outcome, Outcome::Refused(_)), "{:?}", done.outcome);
    let cost = (state.1.get(), state.2.get(), done.writes.len());
    world.state.apply(&done.writes);
    world.last = Some(done);
    cost
}

#[test]
fn a_bucket_without_history_pays_nothing_even_after_it_had_some() {
    let mut world = World::new();
    let rows = world.state.rows[&Table::Catalog].clone();
    assert_eq!(rows.values().next().unwrap()[1], 0x84, "the bucket row has no field for history");
    for _ in 0..2 {
        // The bucket and the current row are read, and by a new state machine the list of leaving buckets.
        // The current row and the inline bodies are written.
        assert_eq!(cost(&mut world, put("key", "one")), (3, 0, 2));
        assert_eq!(cost(&mut world, put("key", "two")), (3, 0, 3));
        taken(&mut world, create("v1"));
        world.delete("key", None);
        assert_eq!(world.run(remove("v1")), Outcome::Done);
        assert!(!is_tick_due(&world), "a history row is left");
        prune(&mut world);
        assert!(is_tick_due(&world));
        world.run(Change::Tick.of(BUCKET));
    }
}

#[test]
fn snapshot_fork_and_rollback_cost_the_same_however_many_objects_there_are() {
    let costs = [0, 500].map(|objects| {
        let mut world = World::new();
        for key in 0..objects {
            cost(&mut world, put(&key.to_string(), "body"));
        }
        let fork = Change::Fork { source: BUCKET.to_owned(), at: named("v1") }.of("fork");
        [create("v1"), fork, Change::Rollback(named("v1")).of(BUCKET)].map(|op| cost(&mut world, op))
    });
    assert_eq!(costs[0], costs[1]);
}

#[test]
fn names_are_checked_and_unique_and_a_retry_gets_the_same_snapshot() {
    let mut world = World::new();
    for name in ["", "A", "a--b", "-a", "a.", "a/b", "a\0", "20261227t0750z", &"a".repeat(64)] {
        assert!(matches!(world.refused(create(name)), Refusal::Invalid(_)), "{name:?}");
    }
    let first = world.call(create("v1.0-rc"), token("call", 1));
    assert_eq!(world.call(create("v1.0-rc"), token("call", 1)), first);
    assert_eq!(world.refused(create("v1.0-rc")), HistoryRefusal::SnapshotExists.into());
    assert_eq!(world.refused(Change::Tick.of("nowhere")), Refusal::NoSuchBucket);
    assert_eq!(catalog::logic_needed(&create("v1")), 6);
}

#[test]
fn manual_snapshots_at_the_limit_block_neither_a_rollback_nor_the_schedule() {
    let mut world = World::new();
    for number in 0..SNAPSHOTS_MAX {
        cost(&mut world, create(&format!("v{number}")));
    }
    assert_eq!(world.refused(create("more")), HistoryRefusal::TooManySnapshots.into());
    world.run(Change::SetSchedule(Some(Schedule { every_s: 60, keep: 1 })).of(BUCKET));
    taken(&mut world, Change::Tick.of(BUCKET));
    taken(&mut world, Change::Rollback(named("v0")).of(BUCKET));
}

#[test]
fn a_retention_cannot_be_shortened_and_ends_on_its_date() {
    let mut world = World::new();
    taken(&mut world, create("v1"));
    let until_ms = world.now.unix_ms() + 100_000;
    let retain = |until_ms| Change::Retain { name: "v1".to_owned(), until_ms }.of(BUCKET);
    assert!(matches!(world.refused(retain(1)), Refusal::Invalid(_)));
    assert_eq!(world.run(retain(until_ms - 1)), Outcome::Done);
    assert_eq!(world.run(retain(until_ms)), Outcome::Done);
    assert_eq!(world.refused(retain(until_ms - 1)), HistoryRefusal::Retained.into());
    world.now = types::Timestamp(until_ms * 1_000_000 - 2 * SECOND);
    assert_eq!(world.refused(remove("v1")), HistoryRefusal::Retained.into());
    assert_eq!(world.run(remove("v1")), Outcome::Done);
}

#[test]
fn the_schedule_takes_one_snapshot_per_interval_and_keeps_the_newest_and_the_protected() {
    let mut world = World::new();
    taken(&mut world, create("manual"));
    world.run(Change::SetSchedule(Some(Schedule { every_s: 3600, keep: 2 })).of(BUCKET));
    let mut all = vec!["manual".to_owned()];
    for round in 0..4 {
        assert!(is_tick_due(&world));
        all.push(taken(&mut world, Change::Tick.of(BUCKET)).name);
        assert!(!is_tick_due(&world));
        assert_eq!(world.run(Change::Tick.of(BUCKET)), Outcome::Done, "another member proposed it too");
        if round == 0 {
            world.run(Change::Seal { name: all[1].clone(), salt: [1; 32] }.of(BUCKET));
        }
        world.now = world.now.plus_ns(3600 * SECOND);
    }
    assert_eq!(all[1], "auto-20231114t221324z");
    all.remove(2);
    assert_eq!(names(&world), all);
}

#[test]
fn the_window_starts_when_it_is_turned_on_and_moves_with_the_ticks() {
    let mut world = World::new();
    world.written(put("key", "old"));
    let before = world.now;
    world.run(window(Some(100), false));
    let start = world.now;
    world.written(put("key", "newer"));
    let resolve = |world: &World, time| history::resolve(&world.state, BUCKET, &Point::Time(time)).unwrap();
    assert_eq!(resolve(&world, before), Err(HistoryRefusal::TimeUnavailable.into()));
    assert_eq!(resolve(&world, start), Ok(OrderKey::block(start)));
    for keep_s in [None, Some(99)] {
        assert_eq!(world.refused(window(keep_s, false)), HistoryRefusal::WindowShortened.into());
    }
    let future = Point::Time(world.now.plus_ns(SECOND));
    assert_eq!(world.refused(Change::Rollback(future).of(BUCKET)), HistoryRefusal::TimeUnavailable.into());
    prune(&mut world);
    assert_eq!((retained(&world), is_tick_due(&world)), (vec![3], false));
    world.now = world.now.plus_ns(110 * SECOND);
    assert!(is_tick_due(&world));
    world.run(Change::Tick.of(BUCKET));
    prune(&mut world);
    assert_eq!((retained(&world), resolve(&world, start).is_ok()), (vec![], false));
}

#[test]
fn a_shortened_window_comes_back_within_a_day_unless_it_is_discarded() {
    let month = Some(30 * 86_400);
    for (logic, wait_s, discards, is_kept) in
        [(7, 86_000, false, true), (7, 86_400, false, false), (7, 0, true, false), (6, 0, false, false)]
    {
        let mut world = World { logic, ..World::new() };
        world.run(window(month, false));
        let time = Point::Time(world.written(put("key", "old")).order.timestamp);
        let is_readable = |world: &World| history::resolve(&world.state, BUCKET, &time).unwrap().is_ok();
        for op in [put("other", ""), window(Some(1), true), window(None, true), put("key", "newer")] {
            world.run(op);
        }
        assert!(!is_readable(&world));
        if discards {
            world.run(Change::DiscardFormerWindow.of(BUCKET));
        }
        world.now = world.now.plus_ns(wait_s * SECOND);
        assert_eq!(is_tick_due(&world), wait_s == 86_400);
        world.run(Change::Tick.of(BUCKET));
        prune(&mut world);
        world.run(window(month, false));
        assert_eq!((is_readable(&world), retained(&world) == [3]), (is_kept, is_kept));
        assert_eq!(query::bucket(&world.state, BUCKET).unwrap().unwrap().history.unwrap().former, None);
    }
}

#[test]
fn the_start_of_a_window_is_readable_even_if_it_was_set_during_a_rollback() {
    let mut world = World::new();
    for op in [create("v1"), Change::Rollback(named("v1")).of(BUCKET), window(Some(100), false)] {
        world.run(op);
    }
    super::recovery::finish(&mut world);
    let history = query::bucket(&world.state, BUCKET).unwrap().unwrap().history.unwrap();
    assert!(history.covers(types::Timestamp(history.window.as_ref().unwrap().oldest_ms() * 1_000_000)));
}

#[test]
fn retained_bytes_count_each_version_once_after_it_has_left_the_bucket() {
    let mut world = World::new();
    world.written(put("key", "12345"));
    let tag = |value| change("key", None, types::attributes::ObjectChange::Tags(tags(&[("tag", value)])));
    taken(&mut world, create("v1"));
    world.run(tag("one"));
    let rows = world.state.count(Table::Catalog);
    world.run(tag("two"));
    assert_eq!((retained(&world), world.state.count(Table::Catalog)), (vec![], rows));
    taken(&mut world, create("v2"));
    world.delete("key", None);
    for (name, left) in [("v2", vec![5]), ("v1", vec![])] {
        assert_eq!(retained(&world), [5]);
        world.run(remove(name));
        prune(&mut world);
        assert_eq!(retained(&world), left);
    }
}

/// The online backup walks one segment of rows at a time.
#[test]
fn the_walk_finds_a_body_that_only_history_holds_in_a_single_row() {
    let mut world = World::new();
    world.written(put_placed("key", 7, 300_000, world.now));
    taken(&mut world, create("v1"));
    world.delete("key", None);
    let mut found = Vec::new();
    for (key, value) in &world.state.rows[&Table::Catalog] {
        let rows = [(Table::Catalog, [(key.clone(), value.clone())].into())].into();
        query::each_body(&MemoryState { rows, ..MemoryState::default() }, |owner, placement| {
            found.push((owner.key.clone(), owner.is_history, placement.id.0[0]));
            ControlFlow::Continue(())
        })
        .unwrap();
    }
    assert_eq!(found, [("key".to_owned(), true, 7)]);
}

#[test]
fn a_bucket_is_deleted_only_without_snapshots_window_and_schedule() {
    let schedule = |schedule| Change::SetSchedule(schedule).of(BUCKET);
    for (set, unset) in [
        (create("v1"), remove("v1")),
        (window(Some(60), false), window(None, true)),
        (schedule(Some(Schedule { every_s: 60, keep: 1 })), schedule(None)),
    ] {
        let mut world = World::new();
        world.written(put("key", "body"));
        world.run(set);
        world.delete("key", None);
        assert_eq!(world.refused(delete_bucket(BUCKET)), HistoryRefusal::HasHistory.into());
        world.run(unset);
        assert_eq!(world.run(delete_bucket(BUCKET)), Outcome::Done);
        // The next bucket of this name does not see the rows that are not pruned yet.
        world.run(create_bucket(BUCKET));
        let position = taken(&mut world, create("next")).position;
        assert_eq!(history::object_at(&world.state, BUCKET, "key", position).unwrap(), None);
        prune(&mut world);
        assert_eq!((world.state.count(Table::Catalog), world.state.count(Table::Bodies)), (2, 0));
    }
}

#[test]
fn an_erasure_that_was_authorized_before_the_first_snapshot_is_checked_again() {
    let mut world = World::new();
    let access = query::bucket(&world.state, BUCKET).unwrap().unwrap().access();
    taken(&mut world, create("v1"));
    world.judged = vec![AccessVersion::new(BUCKET.to_owned(), access)];
    assert_eq!(world.refused(erase(BUCKET, "key", None)), Refusal::AccessChanged);
}

#[test]
fn no_row_and_no_history_entry_names_an_erased_key() {
    let has = |bytes: &[u8]| bytes.windows(6).any(|part| part == b"secret");
    let mut world = World::new();
    world.written(put("secret", "body"));
    taken(&mut world, create("v1"));
    let undo = taken(&mut world, Change::Rollback(named("v1")).of(BUCKET));
    world.run(Change::Settle { source: BUCKET.to_owned(), keys: vec!["secret".to_owned()] }.of(BUCKET));
    let fact = &world.last.as_ref().unwrap().facts[0];
    assert_eq!((fact.key.as_str(), &fact.detail.configuration), ("", &None));
    world.written(put("secret", "later"));
    world.run(Change::Finish { base: undo.position }.of(BUCKET));
    assert_eq!(world.run(erase(BUCKET, "secret", None)), Outcome::Done);
    let naming = world.state.rows[&Table::Catalog].iter().filter(|(key, value)| has(key) || has(value));
    assert_eq!(naming.map(|(key, _)| key[0]).collect::<Vec<_>>(), b"q", "only the erasure in progress");
    assert_eq!(world.state.count(Table::Bodies), 0);
}

#[test]
fn the_ledger_states_the_contents_once_a_majority_of_current_members_agrees() {
    let mut world = World::new();
    let position = taken(&mut world, create("v1")).position;
    let seal = |salt| Change::Seal { name: "v1".to_owned(), salt }.of(BUCKET);
    let fact = |world: &World| world.last.as_ref().unwrap().facts[0].clone();
    world.run(seal([0xab; 32]));
    let id = fact(&world).order;
    assert!(!fact(&world).detail.configuration.unwrap().windows(32).any(|bytes| bytes == [0xab; 32]));
    world.run(seal([0xcd; 32]));
    let attest = |member, members: [u32; 3], root| {
        let (members, contents) = (members.map(ReplicaId).into(), Contents { count: 2, root: [root; 32] });
        Change::Attest(Attest { name: "v1".to_owned(), seal: id, member: ReplicaId(member), members, contents })
            .of(BUCKET)
    };
    let statement = [b"entangle/snapshot-seal/v1\n", &position.to_bytes()[..], &2_u64.to_be_bytes(), &[7; 32], b"v1"];
    let statement = Some(statement.concat());
    assert!(matches!(world.refused(attest(9, [1, 2, 3], 7)), Refusal::Invalid(_)));
    // A repetition, a member that disagrees and a member that has left do not count.
    for op in [attest(1, [1, 2, 3], 7), attest(1, [1, 2, 3], 7), attest(2, [1, 2, 3], 8), attest(3, [2, 3, 4], 7)] {
        assert_eq!(world.run(op), Outcome::Done);
        assert_ne!(fact(&world).detail.configuration, statement);
        assert_eq!(history::pending_seals(&world.state).unwrap()[0].2.seal.as_ref().unwrap().salt, [0xab; 32]);
    }
    world.run(attest(4, [2, 3, 4], 7));
    let entry = fact(&world);
    assert_eq!(
        (entry.kind, entry.outcome, entry.bucket.as_str()),
        (FactKind::BucketConfigure, FactOutcome::Applied, BUCKET)
    );
    assert_eq!(entry.detail.configuration, statement);
    world.run(attest(2, [2, 3, 4], 7));
    let row = history::snapshot(&world.state, BUCKET, "v1").unwrap().unwrap();
    assert_eq!(row.seal.unwrap().proof.unwrap().order, entry.order);
    assert_eq!(history::pending_seals(&world.state).unwrap(), []);
    world.run(Change::Unseal { name: "v1".to_owned() }.of(BUCKET));
    world.run(seal([0xef; 32]));
    assert_eq!(world.refused(attest(2, [2, 3, 4], 7)), HistoryRefusal::NoSuchSeal.into());
}
