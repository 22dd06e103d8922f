//! Random commands of administrators and background jobs, each applied to the catalog and to the model.

use std::collections::BTreeSet;

use catalog::history::{self, PruneCursor};
use catalog::query;
use types::history::{Change, HistoryRefusal, Point, Stale};
use types::state::Table;
use types::{OrderKey, Outcome};

use super::model::{Base, Bucket, Contents, Snapshot, Window, private};
use super::{BUCKETS, KEYS, Scenario, compare, pick};
use crate::common::ops;

impl Scenario {
    pub(super) fn administer(&mut self, bucket: &str) {
        match self.draw.below(29) {
            0..5 => self.take(bucket),
            5..7 => {
                let name = self.snapshot_name(bucket);
                self.delete_snapshot(bucket, &name);
            }
            7 => self.toggle_seal(bucket),
            8..11 => {
                let keep_s = pick(&mut self.draw, &[None, Some(5), Some(30), Some(500)]);
                self.set_window(bucket, keep_s);
            }
            11 => self.interrupt_window(bucket),
            12 => assert_eq!(self.run(Change::Tick.of(bucket)), Outcome::Done),
            13..16 => self.roll_back(bucket),
            16..19 => self.fork(bucket),
            19..21 => self.restore(bucket),
            21..24 => self.finish(bucket),
            24 => self.give_up_fork(bucket),
            25 => self.prune_blindly(bucket),
            _ => self.prune(),
        }
    }

    /// What a command gets that needs the bucket to have no base.
    pub(super) fn base_refusal(&self, bucket: &str) -> Option<Outcome> {
        let base = self.model[bucket].base.as_ref()?;
        Some(refused(if base.source == bucket { HistoryRefusal::RollingBack } else { HistoryRefusal::IsFork }))
    }

    fn snapshot_name(&mut self, bucket: &str) -> String {
        let names: Vec<&str> = self.model[bucket].snapshots.keys().map(String::as_str).collect();
        if names.is_empty() { "none".to_owned() } else { pick(&mut self.draw, &names).to_owned() }
    }

    /// A readable point and the model's copy of it.
    fn point(&mut self, bucket: &str) -> Option<(Point, Contents)> {
        if let Some(window) = self.model[bucket].window.as_ref().filter(|_| self.draw.one_in(2)) {
            let times: Vec<_> = window.copies.range(window.promised..).collect();
            let (time, contents) = (!times.is_empty()).then(|| pick(&mut self.draw, &times))?;
            return Some((Point::Time(*time), contents.clone()));
        }
        let name = self.snapshot_name(bucket);
        let contents = self.model[bucket].snapshots.get(&name)?.contents.clone();
        Some((Point::Snapshot(name), contents))
    }

    fn take(&mut self, bucket: &str) {
        let name = format!("s{}", self.log.len());
        let retain_until_ms = self.draw.one_in(5).then(|| self.now.unix_ms() + 40_000);
        let outcome = self.run(Change::Create { name: name.clone(), retain_until_ms }.of(bucket));
        if let Some(refusal) = self.base_refusal(bucket) {
            return assert_eq!(outcome, refusal);
        }
        let model = self.bucket(bucket);
        let (contents, retained_until_ms) = (model.contents(), retain_until_ms.unwrap_or(0));
        model.snapshots.insert(name, Snapshot { contents, retained_until_ms, is_sealed: false });
    }

    fn is_in_use(&self, bucket: &str, name: &str) -> bool {
        self.model.values().flat_map(|user| &user.base).any(|base| base.source == bucket && base.snapshot == name)
    }

    pub(super) fn delete_snapshot(&mut self, bucket: &str, name: &str) {
        let outcome = self.run(Change::Delete { name: name.to_owned() }.of(bucket));
        let expected = match self.model[bucket].snapshots.get(name) {
            None => refused(HistoryRefusal::NoSuchSnapshot),
            Some(snapshot) if snapshot.retained_until_ms > self.now.unix_ms() => refused(HistoryRefusal::Retained),
            Some(_) if self.is_in_use(bucket, name) => refused(HistoryRefusal::InUse),
            Some(_) => Outcome::Done,
        };
        assert_eq!(outcome, expected);
        if outcome == Outcome::Done {
            self.bucket(bucket).snapshots.remove(name);
        }
    }

    fn toggle_seal(&mut self, bucket: &str) {
        let name = self.snapshot_name(bucket);
        let Some(snapshot) = self.bucket(bucket).snapshots.get_mut(&name) else { return };
        snapshot.is_sealed = !snapshot.is_sealed;
        let change = if snapshot.is_sealed { Change::Seal { name, salt: [1; 32] } } else { Change::Unseal { name } };
        assert_eq!(self.run(change.of(bucket)), Outcome::Done);
    }

    /// Sets the window for good.
    pub(super) fn set_window(&mut self, bucket: &str, keep_s: Option<u64>) {
        assert_eq!(self.run(Change::SetWindow { keep_s, may_shorten: true }.of(bucket)), Outcome::Done);
        assert_eq!(self.run(Change::DiscardFormerWindow.of(bucket)), Outcome::Done);
        let fresh = Window { keep_s: 0, promised: self.now, copies: Default::default() };
        let window = &mut self.bucket(bucket).window;
        *window = keep_s.map(|keep_s| Window { keep_s, ..window.take().unwrap_or(fresh) });
    }

    /// Turns the window off by mistake, and on again after a write and a pruning. No time may be lost.
    fn interrupt_window(&mut self, bucket: &str) {
        let keep_s = self.model[bucket].window.as_ref().map(|window| window.keep_s);
        if keep_s >= Some(30) {
            self.run(Change::SetWindow { keep_s: None, may_shorten: true }.of(bucket));
            self.write(bucket);
            self.prune();
            self.run(Change::SetWindow { keep_s, may_shorten: false }.of(bucket));
            self.count("window restored");
        }
    }

    /// The base for a point, after the command that set it. A time has become a snapshot.
    fn new_base(&mut self, bucket: &str, source: &str, contents: Contents) -> Option<Base> {
        let snapshot = query::bucket(&self.state, bucket).unwrap().unwrap().base().unwrap().snapshot.clone();
        if snapshot.starts_with("time-") {
            self.count("from a time");
        }
        self.bucket(source).snapshots.entry(snapshot.clone()).or_insert(Snapshot { contents, ..Snapshot::default() });
        Some(Base { source: source.to_owned(), snapshot, settled: BTreeSet::new(), rewritten: BTreeSet::new() })
    }

    fn roll_back(&mut self, bucket: &str) {
        let Some((point, contents)) = self.point(bucket) else { return };
        let is_undo = is_undo(&point);
        let outcome = self.run(Change::Rollback(point).of(bucket));
        if let Some(refusal) = self.base_refusal(bucket) {
            return assert_eq!(outcome, refusal);
        }
        let Outcome::Snapshot(undo) = outcome else { panic!("no rollback: {outcome:?}") };
        let base = self.new_base(bucket, bucket, contents.clone());
        let model = self.bucket(bucket);
        model.snapshots.insert(undo.name, Snapshot { contents: model.contents(), ..Snapshot::default() });
        let rewritten =
            KEYS.into_iter().filter(|key| model.restore(key, &contents, is_undo)).map(str::to_owned).collect();
        model.base = base.map(|base| Base { rewritten, ..base });
        self.count(if is_undo { "undone" } else { "rolled back" });
        for _ in 0..self.draw.below(3) {
            let key = self.key();
            self.delete_version(bucket, key);
        }
    }

    fn fork(&mut self, source: &str) {
        let Some(bucket) = BUCKETS.into_iter().find(|name| !self.model.contains_key(*name)) else { return };
        let Some((at, contents)) = self.point(source) else { return };
        let outcome = self.run(Change::Fork { source: source.to_owned(), at }.of(bucket));
        assert!(matches!(outcome, Outcome::Snapshot(_)), "{outcome:?}");
        let mut fork = Bucket { demands_encryption: self.model[source].demands_encryption, ..Bucket::default() };
        private(&contents).into_iter().for_each(|(key, object)| fork.set(&key, Some(object)));
        fork.base = self.new_base(bucket, source, contents);
        self.model.insert(bucket.to_owned(), fork);
        self.count("forked");
    }

    fn restore(&mut self, bucket: &str) {
        let Some((at, contents)) = self.point(bucket) else { return };
        let keys = [self.key(), self.key(), self.key()];
        let outcome = self.run(Change::Restore { at, keys: keys.map(str::to_owned).into() }.of(bucket));
        if let Some(refusal) = self.base_refusal(bucket) {
            return assert_eq!(outcome, refusal);
        }
        let Outcome::Progress(progress) = outcome else { panic!("not restored: {outcome:?}") };
        let changed: u32 =
            keys.into_iter().map(|key| u32::from(self.bucket(bucket).restore(key, &contents, false))).sum();
        assert_eq!((progress.handled, progress.written + progress.deleted), (3, changed));
        self.count("restored");
    }

    /// Does what the node's job does to end a rollback or to detach a fork.
    pub(super) fn finish(&mut self, bucket: &str) {
        let Some(base) = query::bucket(&self.state, bucket).unwrap().unwrap().base().cloned() else { return };
        if base.source != bucket {
            assert_eq!(self.run(Change::Detach.of(bucket)), Outcome::Done);
            self.count("detached");
        }
        let page = history::settle_candidates(&self.state, bucket, &base, None).unwrap();
        assert_eq!(page.next, None);
        for keys in page.keys.chunks(2) {
            self.run(Change::Settle { source: base.source.clone(), keys: keys.to_vec() }.of(bucket));
        }
        assert_eq!(self.run(Change::Finish { base: base.id }.of(bucket)), Outcome::Done);
        self.release(bucket);
    }

    /// Drops what a fork inherits, or deletes the fork with its own objects.
    fn give_up_fork(&mut self, bucket: &str) {
        let model = &self.model[bucket];
        if model.base.as_ref().is_none_or(|base| base.source == bucket) {
            return;
        }
        let (own, inherited): (Vec<&str>, Vec<&str>) = KEYS.into_iter().partition(|key| model.is_settled(key));
        if model.window.is_some() || self.draw.one_in(2) {
            assert_eq!(self.run(Change::Drop.of(bucket)), Outcome::Done);
            self.bucket(bucket).versions.retain(|key, _| !inherited.contains(&key.as_str()));
            self.release(bucket);
            return self.count("dropped");
        }
        for key in own {
            self.run(ops::delete(bucket, key, None));
        }
        assert_eq!(self.run(ops::delete_bucket(bucket)), Outcome::Done);
        self.release(bucket);
        self.model.remove(bucket);
        self.count("fork deleted");
    }

    fn release(&mut self, bucket: &str) {
        let Base { source, snapshot, .. } = self.bucket(bucket).base.take().unwrap();
        let is_sealed = self.model[&source].snapshots[&snapshot].is_sealed;
        if snapshot.starts_with("time-") && !is_sealed && !self.is_in_use(&source, &snapshot) {
            self.bucket(&source).snapshots.remove(&snapshot);
        }
    }

    /// Proposes every history row and mark of a bucket, as a job with an outdated view might.
    fn prune_blindly(&mut self, bucket: &str) {
        let mut rows: Vec<Stale> = KEYS.map(|key| Stale { key: key.to_owned(), until: None }).into();
        for place in self.state.rows[&Table::Catalog].keys().filter(|place| place[0] == b'h') {
            let until = Some(OrderKey::from_bytes(place.last_chunk().unwrap()));
            rows.extend(KEYS.map(|key| Stale { key: key.to_owned(), until }));
        }
        rows.truncate(1000);
        assert!(matches!(self.run(Change::Prune(rows).of(bucket)), Outcome::Progress(_)));
    }

    /// Prunes all that can be. Afterwards a body is kept only if a version, a snapshot or a window needs it.
    pub(super) fn prune(&mut self) {
        let mut cursor = Some(PruneCursor::default());
        while let Some(from) = cursor {
            let page = history::prune_candidates(&self.state, &from).unwrap();
            if let Some(op) = page.op {
                let Outcome::Progress(progress) = self.run(op) else { panic!("not pruned") };
                assert_eq!(progress.deleted, progress.handled, "a candidate was still needed");
                self.count("pruned");
            }
            cursor = page.next;
        }
        let needed: BTreeSet<u8> = self.model.values().flat_map(Bucket::placements).collect();
        let kept = compare::walked_placements(&self.state);
        assert!(needed.is_subset(&kept), "lost: {:?}", needed.difference(&kept));
        let is_rolling_back = |(name, bucket): (&String, &Bucket)| bucket.base.iter().any(|base| base.source == *name);
        if self.model.values().all(|bucket| bucket.window.is_none()) && !self.model.iter().any(is_rolling_back) {
            assert_eq!(kept, needed, "space did not return");
        }
    }
}

fn is_undo(point: &Point) -> bool {
    matches!(point, Point::Snapshot(name) if name.starts_with("undo-"))
}

fn refused(refusal: HistoryRefusal) -> Outcome {
    Outcome::Refused(refusal.into())
}
