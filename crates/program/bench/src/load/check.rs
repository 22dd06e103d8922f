//! Whether an order of the requests explains what every client was told, for any number of them.
//!
//! Every body is marked, so a read tells which write it saw. Then no search is needed (Gibbons and Korach, Testing Shared Memories, SIAM J.
//! Comput. 1997, section 4): the write of a mark and the reads that saw it lie together in any order. Between the first end and the last
//! beginning of them the object had that mark and no other.
//!
//! This checker is independent of `linearizability` on purpose: a test in `chaos` compares their verdicts.

use std::collections::{BTreeMap, HashMap};

use super::mix::Op;
use super::seen::Seen;

/// Violations that are told; more tell nothing new.
const TOLD_MAX: usize = 12;
/// What a read shows that finds no object: nobody writes that, and nobody deletes.
const NOTHING: u64 = u64::MAX;

/// The write of one mark to one object, and the reads of it.
#[derive(Clone, Copy, Debug)]
struct Group {
    mark: u64,
    /// When the write began; `None`: nobody wrote it.
    written: Option<u64>,
    first_end: u64,
    last_begin: u64,
    /// The write was acknowledged, or somebody has read it.
    is_certain: bool,
}

impl Group {
    /// The time in which the object had this mark for certain, if there is any.
    fn is_forward(&self) -> bool {
        self.first_end < self.last_begin
    }

    fn low(&self) -> u64 {
        self.first_end.min(self.last_begin)
    }

    fn high(&self) -> u64 {
        self.first_end.max(self.last_begin)
    }
}

/// What no order explains, in words, of a log that has every request; nothing, if all is well. Objects of less than eight bytes have no
/// marks.
#[must_use]
pub fn check(log: &[Seen]) -> Vec<String> {
    let mut objects: BTreeMap<(usize, u64), HashMap<u64, Group>> = BTreeMap::new();
    for seen in log.iter().filter(|seen| seen.op != Op::List) {
        // What was there first was written before anything was asked.
        let before = Group { mark: 0, written: Some(0), first_end: 0, last_begin: 0, is_certain: true };
        let groups = objects.entry((seen.set, seen.object)).or_insert_with(|| HashMap::from([(0, before)]));
        note(groups, seen);
    }
    let mut violations = Vec::new();
    for ((set, object), groups) in objects {
        let what = violation(groups.into_values().collect());
        violations.extend(what.map(|what| format!("object {object} of set {set}: {what}")));
        if violations.len() == TOLD_MAX {
            break;
        }
    }
    violations
}

fn note(groups: &mut HashMap<u64, Group>, seen: &Seen) {
    let is_read = seen.op == Op::Get;
    let is_missing = is_read && seen.status == 404;
    let is_done = seen.status == 200 || is_missing;
    if is_read && !is_done {
        return;
    }
    let mark = if is_missing { NOTHING } else { seen.mark };
    // A write without a good answer may take effect at any time, or never.
    let end = if is_done { seen.ended_us } else { u64::MAX };
    let nothing = Group { mark, written: None, first_end: u64::MAX, last_begin: 0, is_certain: false };
    let group = groups.entry(mark).or_insert(nothing);
    group.first_end = group.first_end.min(end);
    group.last_begin = group.last_begin.max(seen.sent_us);
    group.is_certain |= is_done;
    if !is_read {
        group.written = Some(seen.sent_us);
    }
}

/// The first thing about one object that cannot be.
fn violation(mut groups: Vec<Group>) -> Option<String> {
    groups.retain(|group| group.is_certain);
    if let Some(strange) = groups.iter().find(|group| group.written.is_none()) {
        return Some(match strange.mark {
            NOTHING => "a read shows nothing".to_owned(),
            mark => format!("a read shows {mark:x}, which no client wrote"),
        });
    }
    if let Some(early) = groups.iter().find(|group| group.written.is_some_and(|written| group.first_end < written)) {
        return Some(format!("a read shows {:x} before that was written", early.mark));
    }
    groups.sort_unstable_by_key(|group| (group.low(), group.high()));
    // Of the groups with a time of their own: the one that lasts longest of those seen so far.
    let mut latest: Option<Group> = None;
    for group in &groups {
        if let Some(before) = latest {
            let overlaps = group.is_forward() && group.low() < before.high();
            let is_within = !group.is_forward() && group.high() < before.high() && group.low() > before.low();
            if overlaps || is_within {
                let (low, high) = (before.low(), before.high());
                return Some(format!(
                    "it was {:x} from {low} to {high} µs, and {:x} in between",
                    before.mark, group.mark
                ));
            }
        }
        if group.is_forward() && latest.is_none_or(|latest| group.high() > latest.high()) {
            latest = Some(*group);
        }
    }
    None
}
