//! What a sender may record, whatever order its jobs end in.

use types::fact::FactKind;
use types::replication::PROBLEMS_MAX;

use super::*;

const SETTING: Setting = Setting { parallel: 4, has_same_name: false };
const SECOND: u64 = 1_000_000_000;

fn at(second: u64) -> Timestamp {
    Timestamp(second * SECOND)
}

fn order(second: u64) -> OrderKey {
    OrderKey { timestamp: at(second), ..OrderKey::default() }
}

/// The ledger has one entry for each second.
fn write(tracker: &mut Tracker, key: &str, second: u64, kind: ChangeKind) {
    let change = Change {
        index: second - 1,
        order: order(second),
        kind,
        operation: FactKind::Put,
        bucket: "photos".to_owned(),
        key: key.to_owned(),
        version: None,
        left: None,
        was_marker: false,
        is_expiry: key.starts_with("expired"),
        is_import: false,
        attribute: None,
        removes_tags: false,
        etag: None,
        len: None,
        principal: String::new(),
        mirror: None,
        predecessor: None,
    };
    tracker.add_changes([&change].into_iter(), Cursor { index: second, timestamp: at(second) }, false);
}

fn started(tracker: &mut Tracker) -> Vec<String> {
    std::iter::from_fn(|| tracker.start()).map(|(key, _)| key).collect()
}

fn end(tracker: &mut Tracker, key: &str, result: Result<Synced, &str>, second: u64) {
    tracker.finish(key, Report { result: result.map_err(str::to_owned), is_in_doubt: false, took_ns: 0 }, at(second));
}

/// The cursor, the last copied change and the oldest waiting one, in seconds.
fn recorded(tracker: &mut Tracker) -> (u64, u64, Option<u64>) {
    let progress = tracker.progress(at(1000));
    let waiting = progress.waiting_since.map(|since| since.0 / SECOND);
    (progress.cursor.unwrap().index, progress.copied.timestamp.0 / SECOND, waiting)
}

fn new(has_predecessor: bool) -> Tracker {
    Tracker::new(Progress::default(), SETTING, has_predecessor, Timestamp::ZERO)
}

#[test]
fn a_key_has_one_job_at_a_time_and_the_cursor_waits_for_the_oldest() {
    let mut tracker = new(false);
    write(&mut tracker, "a", 1, ChangeKind::Create);
    write(&mut tracker, "b", 2, ChangeKind::Create);
    assert_eq!(started(&mut tracker), ["a", "b"]);
    write(&mut tracker, "a", 3, ChangeKind::Overwrite);
    write(&mut tracker, "a", 4, ChangeKind::Overwrite);
    assert!(started(&mut tracker).is_empty());
    end(&mut tracker, "b", Ok(Synced::Sent(1)), 5);
    assert_eq!(recorded(&mut tracker), (0, 0, Some(1)));
    end(&mut tracker, "a", Ok(Synced::Sent(1)), 5);
    assert_eq!(recorded(&mut tracker), (2, 2, Some(3)));
    assert_eq!(started(&mut tracker), ["a"]);
    end(&mut tracker, "a", Ok(Synced::Sent(1)), 6);
    assert_eq!(recorded(&mut tracker), (4, 4, None));
}

#[test]
fn after_a_handover_an_overwritten_key_is_looked_at_again() {
    let mut tracker = new(true);
    write(&mut tracker, "new", 1, ChangeKind::Create);
    write(&mut tracker, "old", 2, ChangeKind::Overwrite);
    started(&mut tracker).iter().for_each(|key| end(&mut tracker, key, Ok(Synced::Sent(1)), 100));
    // Nothing counts as waiting, but a successor would still find the key.
    assert_eq!(recorded(&mut tracker), (1, 2, None));
    tracker.tick(at(129));
    assert!(started(&mut tracker).is_empty());
    tracker.tick(at(130));
    assert_eq!(tracker.start().map(|(key, cause)| (key, cause.authority)), Some(("old".to_owned(), Authority::Normal)));
    end(&mut tracker, "old", Ok(Synced::Unchanged), 130);
    write(&mut tracker, "old", 131, ChangeKind::Overwrite);
    started(&mut tracker).iter().for_each(|key| end(&mut tracker, key, Ok(Synced::Sent(1)), 131));
    assert_eq!(recorded(&mut tracker), (131, 131, None));
}

#[test]
fn refused_keys_hold_up_no_other_and_none_is_forgotten() {
    let mut tracker = new(false);
    for second in 1..=PROBLEMS_MAX as u64 + 2 {
        write(&mut tracker, &second.to_string(), second, ChangeKind::Create);
        started(&mut tracker).iter().for_each(|key| end(&mut tracker, key, Err("no"), 300));
    }
    let progress = tracker.progress(at(300));
    assert_eq!(recorded(&mut tracker), (258, 258, None));
    assert_eq!((progress.problems.len(), progress.unlisted.unwrap().refused), (PROBLEMS_MAX, 2));
    assert_eq!((progress.behind_since(), progress.authority()), (Some(at(1)), Authority::Normal));
    assert!(!tracker.needs_sweep(at(286)) && tracker.needs_sweep(at(287)));

    // One success makes all others due.
    tracker.tick(at(310));
    assert_eq!(started(&mut tracker), ["1"]);
    end(&mut tracker, "1", Ok(Synced::Sent(1)), 310);
    tracker.tick(at(310));
    assert_eq!(tracker.backlog.works().count(), PROBLEMS_MAX - 1);
}

#[test]
fn a_comparison_resumes_at_its_oldest_open_page_and_stays_careful_while_it_holds_a_key() {
    let mut progress = Progress { compared: at(10), ..Progress::default() };
    progress.compare(Authority::Careful, at(10));
    progress.comparison.as_mut().unwrap().position = Some(Position::default());
    let mut tracker = Tracker::new(progress, SETTING, false, at(10));
    let after = |key: &str| Position { after: key.to_owned(), ..Position::default() };
    let keys = vec![("a".to_owned(), Some(order(1))), ("b".to_owned(), Some(order(11)))];
    tracker.add_page(Page { keys, next: Some(after("b")) }, false);
    tracker.add_page(Page { keys: vec![("c".to_owned(), None)], next: None }, false);
    assert_eq!(started(&mut tracker), ["a", "c"]);
    let position = |tracker: &mut Tracker| tracker.progress(at(20)).comparison.and_then(|it| it.position);
    assert_eq!(position(&mut tracker), Some(after("")));
    end(&mut tracker, "a", Ok(Synced::Unchanged), 20);
    assert_eq!(position(&mut tracker), Some(after("b")));
    end(&mut tracker, "c", Ok(Synced::Held("only there")), 20);
    let progress = tracker.progress(at(20));
    assert_eq!((progress.comparison.is_none(), progress.behind_since()), (true, None));
    assert_eq!(progress.authority(), Authority::Careful);

    write(&mut tracker, "c", 21, ChangeKind::Create);
    started(&mut tracker).iter().for_each(|key| end(&mut tracker, key, Ok(Synced::Sent(1)), 21));
    assert_eq!(tracker.progress(at(22)).authority(), Authority::Normal);
}

#[test]
fn an_expiry_does_not_release_a_held_key_but_a_client_does() {
    let mut tracker = new(false);
    let mut authority = |key, second, result| {
        write(&mut tracker, key, second, ChangeKind::DeleteMarker);
        let (_, cause) = tracker.start().unwrap();
        end(&mut tracker, key, Ok(result), second);
        cause.authority
    };
    for (key, when_held) in [("expired", Authority::Careful), ("deleted", Authority::Normal)] {
        assert_eq!(authority(key, 1, Synced::Held("newer")), Authority::Normal);
        assert_eq!(authority(key, 2, Synced::Unchanged), when_held);
    }
}

#[test]
fn an_expiry_spares_what_a_careful_comparison_has_not_reached() {
    for (was_empty, expected) in [(false, Authority::Careful), (true, Authority::Normal)] {
        let mut progress = Progress::default();
        progress.compare(Authority::Careful, at(1));
        progress.comparison.as_mut().unwrap().position = Some(Position::default());
        let mut tracker = Tracker::new(progress, SETTING, false, at(1));
        tracker.add_page(Page { keys: Vec::new(), next: Some(Position::default()) }, was_empty);
        write(&mut tracker, "expired", 2, ChangeKind::DeleteMarker);
        assert_eq!(tracker.start().unwrap().1.authority, expected);
    }
}

#[test]
fn an_expiry_does_not_release_a_held_key_that_the_store_refuses() {
    let mut tracker = new(false);
    write(&mut tracker, "expired", 1, ChangeKind::Create);
    started(&mut tracker).iter().for_each(|key| end(&mut tracker, key, Ok(Synced::Held("newer")), 1));
    tracker.tick(at(10));
    assert_eq!(started(&mut tracker), ["expired"]);
    end(&mut tracker, "expired", Err("denied"), 10);
    write(&mut tracker, "expired", 11, ChangeKind::DeleteMarker);
    assert_eq!(tracker.start().unwrap().1.authority, Authority::Careful);
}

#[test]
fn a_write_that_is_read_again_does_not_release_a_later_hold() {
    let (key, reason, authority) = ("k".to_owned(), String::new(), Authority::Careful);
    let problems = vec![Problem { key, reason, is_held: true, authority, since: at(5) }];
    let mut tracker = Tracker::new(Progress { problems, ..Progress::default() }, SETTING, false, at(9));
    for (second, expected) in [(1, Authority::Careful), (10, Authority::Normal)] {
        write(&mut tracker, "k", second, ChangeKind::Overwrite);
        assert_eq!(tracker.start().unwrap().1.authority, expected);
        end(&mut tracker, "k", Ok(Synced::Held("newer")), 10);
    }
}
