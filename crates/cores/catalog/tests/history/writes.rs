//! Random requests of S3 clients, each applied to the catalog and to the model.

use catalog::lifecycle::Place;
use types::attributes::{Attributes, BucketChange, CannedAcl, ChangeObject, ConfigureBucket, ObjectChange};
use types::command::{
    Batch, CompleteUpload, CopyObject, CreateUpload, DeleteItem, PutObject, SetVersioning, UploadPart, Versioning,
};
use types::history::HistoryRefusal;
use types::lifecycle::{Expiration, Expired, Filter, Lifecycle, LifecycleRule};
use types::object::SealedKey;
use types::transaction::{Compare, Operation, Transact};
use types::{Op, Outcome, Refusal};

use super::model::{Base, Bytes, Object, Segment};
use super::{KEYS, Scenario, compare, pick};
use crate::common::ops;

impl Scenario {
    pub(super) fn write(&mut self, bucket: &str) {
        let key = self.key();
        match self.draw.below(31) {
            0..7 => self.put(bucket, key),
            7..9 => self.upload(bucket, key),
            9..13 => self.delete(bucket, key),
            13..17 => self.delete_version(bucket, key),
            17..21 => self.change(bucket, key),
            21..23 => self.copy(bucket, key),
            23 => self.transact(bucket, key),
            24 => self.batch(bucket, key),
            25..27 => self.expire(bucket, key),
            27..29 => self.erase(bucket, key),
            _ => self.configure(bucket),
        }
    }

    pub(super) fn key(&mut self) -> &'static str {
        pick(&mut self.draw, &KEYS)
    }

    /// A put that the bucket accepts, with bytes that no other put has, unless it has none.
    fn new_put(&mut self, bucket: &str, key: &str) -> (PutObject, Object) {
        let (id, sealed) = self.new_body(bucket);
        let (put, bytes) = match self.draw.below(8) {
            0 if sealed.is_none() => (ops::put_object(bucket, key, ""), None),
            0..4 => (ops::put_object(bucket, key, &id.to_string()), Some(Bytes::Inline(id.to_string()))),
            _ => {
                let Op::PutObject(put) = ops::put_placed(key, id, 300_000, self.now) else { unreachable!() };
                (put, Some(Bytes::Placed(id)))
            }
        };
        let is_public = self.draw.one_in(5);
        let acl = if is_public { CannedAcl::PublicRead } else { CannedAcl::Private };
        let attributes = Attributes { acl, ..Attributes::default() };
        let segments = bytes.map(|bytes| Segment { bytes, key: sealed }).into_iter().collect();
        let put = PutObject { bucket: bucket.to_owned(), attributes, sealed_key: sealed_key(sealed), ..put };
        (put, Object { segments, tags: Vec::new(), is_public })
    }

    /// A fresh number, and the sealed key for its body.
    fn new_body(&mut self, bucket: &str) -> (u8, Option<u8>) {
        self.bodies = self.bodies.checked_add(1).unwrap();
        (self.bodies, (self.model[bucket].demands_encryption || self.draw.one_in(4)).then_some(self.bodies))
    }

    fn put(&mut self, bucket: &str, key: &str) {
        let (mut put, object) = self.new_put(bucket, key);
        let is_conditional = self.draw.one_in(4);
        if is_conditional {
            put.condition = ops::if_absent();
        }
        let outcome = self.request(&Op::PutObject(put));
        if is_conditional && self.model[bucket].object(key).is_some() {
            return assert_eq!(outcome, Outcome::Refused(Refusal::PreconditionFailed));
        }
        assert!(matches!(outcome, Outcome::Written(_)), "{outcome:?}");
        if object.is_encrypted() {
            self.count("encrypted");
        }
        self.bucket(bucket).set(key, Some(object));
    }

    fn upload(&mut self, bucket: &str, key: &str) {
        let (id, sealed) = self.new_body(bucket);
        let create = CreateUpload { bucket: bucket.to_owned(), key: key.to_owned(), ..CreateUpload::default() };
        let Outcome::UploadCreated(upload) = self.request(&Op::CreateUpload(create)) else { panic!("no upload") };
        let parts = [ops::part(key, upload, 1, id, ops::MIB5, self.now), ops::small_part(key, upload, 2, "tail")]
            .map(|part| UploadPart { bucket: bucket.to_owned(), sealed_key: sealed_key(sealed), ..part });
        let complete = ops::complete(key, upload, parts.iter().map(ops::listed).collect());
        for part in parts {
            self.request(&Op::UploadPart(part));
        }
        let outcome = self.request(&Op::CompleteUpload(CompleteUpload { bucket: bucket.to_owned(), ..complete }));
        assert!(matches!(outcome, Outcome::Written(_)), "{outcome:?}");
        let segments =
            [Bytes::Placed(id), Bytes::Inline("tail".to_owned())].map(|bytes| Segment { bytes, key: sealed });
        self.bucket(bucket).set(key, Some(Object { segments: segments.into(), ..Object::default() }));
        self.count("multipart");
    }

    fn delete(&mut self, bucket: &str, key: &str) {
        let keys = if self.draw.one_in(3) { vec![key, self.key(), self.key()] } else { vec![key] };
        let outcome = self.request(&ops::delete_all(bucket, keys.iter().map(|key| ops::item(key, None)).collect()));
        assert!(matches!(&outcome, Outcome::Deleted(results) if results.iter().all(|one| one.refused.is_none())));
        keys.into_iter().for_each(|key| self.bucket(bucket).set(key, None));
    }

    /// Picks a version of a key, usually the current one: its index, and how a client names it.
    fn version(&mut self, bucket: &str, key: &str) -> Option<(usize, types::command::VersionSelector)> {
        let versions = compare::versions(&self.state, bucket, key);
        let index = pick(&mut self.draw, &[0, 0, 1, 2]).min(versions.len().checked_sub(1)?);
        Some((index, versions[index].row.selector()))
    }

    pub(super) fn delete_version(&mut self, bucket: &str, key: &str) {
        let Some((_, version)) = self.version(bucket, key) else { return };
        let is_named: Vec<bool> =
            compare::versions(&self.state, bucket, key).iter().map(|entry| entry.row.selector() == version).collect();
        let Outcome::Deleted(results) = self.request(&ops::delete(bucket, key, Some(version))) else { panic!() };
        let model = self.bucket(bucket);
        let is_pending = model.is_pending(key);
        if !is_pending {
            model.settle(key);
        }
        let versions = model.versions.get_mut(key).unwrap();
        let is_held = versions.iter().zip(&is_named).any(|(version, is_named)| *is_named && version.is_held);
        assert_eq!(results[0].refused, is_held.then_some(Refusal::Locked));
        if is_held {
            return self.count("locked");
        }
        let mut flags = is_named.iter();
        versions.retain(|_| !flags.next().unwrap());
        if is_pending && is_named[0] {
            model.settle(key);
            self.count("pending version deleted");
        } else if is_pending {
            model.drop_needless_pending(key);
            self.count("deleted below a pending version");
        }
    }

    fn change(&mut self, bucket: &str, key: &str) {
        // Settling gives a pending version its ID.
        self.settle_for(&Op::PutObject(PutObject { condition: ops::if_absent(), ..ops::put_object(bucket, key, "") }));
        let Some((index, version)) = self.version(bucket, key) else { return };
        let (kind, flag) = (self.draw.below(3), !self.draw.one_in(3));
        let model = self.bucket(bucket);
        let target = &mut model.versions.get_mut(key).unwrap()[index];
        let Some(object) = &mut target.object else { return };
        let change = if model.has_lock && kind > 0 {
            target.is_held = flag;
            ObjectChange::LegalHold(flag)
        } else if kind == 1 {
            object.is_public = flag;
            ObjectChange::Acl(if flag { CannedAcl::PublicRead } else { CannedAcl::Private })
        } else {
            object.tags = ops::tags(&[("tag", if flag { "one" } else { "two" })]);
            ObjectChange::Tags(object.tags.clone())
        };
        let change = ChangeObject { bucket: bucket.to_owned(), key: key.to_owned(), version: Some(version), change };
        assert_eq!(self.request(&Op::ChangeObject(change)), Outcome::Changed(version));
    }

    fn copy(&mut self, bucket: &str, key: &str) {
        let (source, from) = (self.any_bucket(), self.key());
        if (source, from) == (bucket, key) {
            return;
        }
        let mut copy = CopyObject { bucket: bucket.to_owned(), ..ops::copy_object(from, key) };
        source.clone_into(&mut copy.source.bucket);
        let outcome = self.request(&Op::CopyObject(copy));
        match self.model[source].object(from) {
            None => assert_eq!(outcome, Outcome::Refused(Refusal::NoSuchKey)),
            Some(object) if self.model[bucket].demands_encryption && !object.is_encrypted() => {
                assert_eq!(outcome, Outcome::Refused(Refusal::NotEncrypted));
            }
            Some(object) => self.bucket(bucket).set(key, Some(object.private())),
        }
    }

    /// Writes one key twice and deletes another, if a third exists.
    fn transact(&mut self, bucket: &str, key: &str) {
        let (compared, deleted) = (self.key(), self.key());
        let ((first, earlier), (second, later)) = (self.new_put(bucket, key), self.new_put(bucket, key));
        let delete = Operation::Delete { bucket: bucket.to_owned(), item: ops::item(deleted, None) };
        let compare = Compare { bucket: bucket.to_owned(), key: compared.to_owned(), condition: ops::if_exists() };
        let operations = vec![Operation::Put(first), Operation::Put(second), delete];
        let outcome = self.request(&Op::Transact(Transact { compares: vec![compare], operations }));
        let model = self.bucket(bucket);
        assert_eq!(matches!(outcome, Outcome::Transacted(_)), model.object(compared).is_some(), "{outcome:?}");
        if matches!(outcome, Outcome::Transacted(_)) {
            model.set(key, Some(earlier));
            model.set(key, Some(later));
            model.set(deleted, None);
        }
    }

    fn batch(&mut self, bucket: &str, key: &str) {
        let puts = [key, self.key(), key].map(|key| self.new_put(bucket, key));
        let batch = Batch::command(puts.iter().map(|(put, _)| super::command(Op::PutObject(put.clone()))).collect());
        let Outcome::Batch(outcomes) = self.run(batch.op) else { panic!("not a batch") };
        for ((put, object), outcome) in puts.into_iter().zip(outcomes) {
            let model = self.bucket(bucket);
            if model.is_settled(&put.key) || model.versioning == Versioning::Off {
                model.set(&put.key, Some(object));
            } else {
                assert_eq!(outcome, Outcome::Refused(Refusal::Unsettled));
            }
        }
    }

    fn expire(&mut self, bucket: &str, key: &str) {
        if let Some(row) = catalog::query::lifecycle(&self.state, bucket).unwrap() {
            let found = catalog::lifecycle::look(&self.state, bucket, &row.lifecycle, Place::default(), self.now);
            for item in found.unwrap().items {
                assert!(self.model[bucket].is_settled(&item.key), "the removal of {} would be refused", item.key);
            }
        }
        let item = DeleteItem { expired: Some(Expired::default()), ..ops::item(key, None) };
        let Outcome::Deleted(results) = self.run(ops::delete_all(bucket, vec![item])) else { panic!("not deleted") };
        let model = self.bucket(bucket);
        let is_due =
            model.has_lifecycle && key.starts_with('a') && model.is_settled(key) && model.object(key).is_some();
        assert_eq!(results[0].refused.is_none(), is_due);
        if is_due {
            model.set(key, None);
            self.count("expired");
        }
    }

    fn erase(&mut self, bucket: &str, key: &str) {
        let outcome = self.run(ops::erase_at(&self.state, bucket, key));
        let model = &self.model[bucket];
        let mut holding = model.snapshots.values().filter(|snapshot| snapshot.contents.contains_key(key));
        let is_in_history = holding.clone().next().is_some();
        let inherited = |base: &Base| self.model[&base.source].snapshots[&base.snapshot].contents.get(key);
        let is_own_key = model.base.as_ref().is_some_and(|base| base.source != bucket && inherited(base).is_none());
        let copies = self.model.iter().filter(|(_, fork)| {
            let old = fork.base.as_ref().filter(|base| base.source == bucket).and_then(inherited);
            old.is_some_and(|old| fork.object(key).is_none_or(|object| object.segments == old.segments))
        });
        let copies: Vec<String> = copies.map(|(name, _)| name.clone()).collect();
        if let Some(refusal) = self.base_refusal(bucket).filter(|_| !is_own_key) {
            assert_eq!(outcome, refusal);
        } else if holding.any(|snapshot| snapshot.is_sealed || snapshot.retained_until_ms > self.now.unix_ms()) {
            assert_eq!(outcome, Outcome::Refused(HistoryRefusal::KeyPreserved.into()));
            self.count("erasure refused");
        } else if model.versions.get(key).is_some_and(|versions| versions.iter().any(|version| version.is_held)) {
            assert_eq!(outcome, Outcome::Refused(Refusal::Locked));
        } else {
            assert_eq!(outcome, Outcome::Done);
            self.bucket(bucket).erase(key);
            copies.iter().for_each(|fork| self.bucket(fork).erase(key));
            if is_in_history {
                self.count("erased from a snapshot");
            }
        }
    }

    fn configure(&mut self, bucket: &str) {
        let configure = |change| Op::ConfigureBucket(ConfigureBucket { bucket: bucket.to_owned(), change });
        match self.draw.below(4) {
            0 if !self.model[bucket].has_lock => {
                let versioning = pick(&mut self.draw, &[Versioning::Enabled, Versioning::Suspended]);
                let outcome = self.run(Op::SetVersioning(SetVersioning { bucket: bucket.to_owned(), versioning }));
                assert_eq!(outcome, self.base_refusal(bucket).unwrap_or(Outcome::Done));
                if outcome == Outcome::Done {
                    self.bucket(bucket).versioning = versioning;
                    self.count("versioning changed");
                }
            }
            1 => {
                let demands = !self.model[bucket].demands_encryption;
                assert_eq!(self.run(configure(BucketChange::Encrypted(demands))), Outcome::Done);
                self.bucket(bucket).demands_encryption = demands;
            }
            _ => {
                let rule = LifecycleRule {
                    id: "rule".to_owned(),
                    enabled: true,
                    filter: Filter { prefix: Some("a".to_owned()), ..Filter::default() },
                    expiration: Some(Expiration::Date(0)),
                    ..LifecycleRule::default()
                };
                let change = BucketChange::Lifecycle(Some(Lifecycle { rules: vec![rule] }));
                assert_eq!(self.run(configure(change)), Outcome::Done);
                self.bucket(bucket).has_lifecycle = true;
            }
        }
    }
}

fn sealed_key(id: Option<u8>) -> Option<SealedKey> {
    id.map(|id| SealedKey(vec![id].into()))
}
