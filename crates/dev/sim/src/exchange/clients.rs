//! The clients: their commands, and what they have been told.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::groups::{self, TaskStatus, Wait};
use types::attributes::{BucketChange, ConfigureBucket, Document, DocumentKind};
use types::command::{CreateBucket, DeleteAccessKey, DeleteBucket, DeleteItem, DeleteObjects, PutAccessKey, PutObject};
use types::groups::{GroupOp, GroupRefusal};
use types::history::{Change, Point};
use types::object::Body;
use types::{GroupId, Op, OrderKey, Outcome, Refusal};

use super::Mutant;
use super::site::{GROUPS, Site, Sites, read};
use super::world::Log;
use crate::random::Random;

pub(super) const BUCKETS: [&str; 3] = ["one", "two", "three"];
pub(super) const OBJECTS: [&str; 4] = ["a", "b", "c", "d"];
pub(super) const ACCESS_KEYS: [&str; 3] = ["alice", "bob", "carol"];
/// Each location, and the groups over which it shards its buckets.
pub(super) const LOCATIONS: [(&str, &[u32]); 4] =
    [("second", &[2]), ("third", &[3]), ("others", &[2, 3]), ("all", &[1, 2, 3])];

/// What a command can take away. Each version of it holds the serial number of the request that wrote it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Right {
    Key(&'static str),
    /// The policy of the bucket that this command created.
    Policy(&'static str, OrderKey),
}

/// The request with this serial number has ended all earlier versions of a right.
#[derive(Clone, Copy, Debug)]
pub(super) struct Revocation {
    pub(super) right: Right,
    pub(super) serial: u64,
    /// The secret that it has taken from a key. A secret is the serial number of the request that wrote it.
    pub(super) secret: Option<u64>,
}

/// What the root's clients know. A backup of the root holds a copy, because a restore takes back all later changes.
#[derive(Clone, Default)]
pub(super) struct Told {
    pub(super) acknowledged: Vec<Revocation>,
    /// Responses that wait for confirmations, with the name of their situation.
    waiting: Vec<(Revocation, Wait, &'static str)>,
    tasks: Vec<OrderKey>,
}

impl Told {
    /// What still holds after a restore from a backup. The requests that were waiting have failed. A revocation that an earlier
    /// restore took back is not in force again until the groups have copied it, even if this backup has it.
    pub(super) fn after_restore(&self, backup: &Self) -> Self {
        let in_both = self.acknowledged.iter().filter_map(|now| {
            let then =
                backup.acknowledged.iter().filter(|then| then.right == now.right).map(|then| then.serial).max()?;
            Some(Revocation { serial: then.min(now.serial), ..*now })
        });
        Self { acknowledged: in_both.collect(), ..Self::default() }
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty() || !self.tasks.is_empty()
    }
}

pub(super) struct Clients {
    random: Random,
    mutant: Option<Mutant>,
    serial: u64,
    pub(super) told: Told,
    /// The revocations of keys that were acknowledged, whatever a restore of the root has done since.
    pub(super) revoked_keys: Vec<Revocation>,
    /// For each object that was written, the creation of the bucket that it was written to.
    pub(super) written: BTreeMap<OrderKey, OrderKey>,
}

impl Clients {
    pub(super) fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        Self {
            random: Random::new(seed, "clients"),
            mutant,
            serial: 0,
            told: Told::default(),
            revoked_keys: Vec::new(),
            written: BTreeMap::new(),
        }
    }

    /// Sends one request. A third of those for objects go to a random group, as with a map that is out of date.
    pub(super) fn request(&mut self, sites: &mut Sites, log: &mut Log) {
        self.serial += 1;
        let (name, id) = (*self.random.pick(&BUCKETS), *self.random.pick(&ACCESS_KEYS));
        let (bucket, access_key, serial) = (name.to_owned(), id.to_owned(), self.serial.to_string());
        let key = *self.random.pick(&OBJECTS);
        let owner = read(groups::route(&sites.root().state, name)).map_or(GroupId::ROOT, |route| route.owner(key));
        let (group, mut right) = (if self.random.one_in(3) { *self.random.pick(&GROUPS) } else { owner }, None);
        let stored = read(catalog::query::access_key(&sites.root().state, id));
        let (group, op) = match self.random.weighted(&[6, 8, 4, 4, 3, 3, 2, 1, 2, 3, 1]) {
            0 => (group, put(bucket, key)),
            1 => (group, self.empty(sites, group, bucket)),
            2 => {
                let region = LOCATIONS.get(self.random.index(LOCATIONS.len() + 1)).map(|(name, _)| (*name).to_owned());
                (GroupId::ROOT, Op::CreateBucket(CreateBucket { bucket, region, ..CreateBucket::default() }))
            }
            3 => (GroupId::ROOT, Op::DeleteBucket(DeleteBucket { bucket })),
            4 => {
                // A new secret revokes the one before it. A new key revokes nothing.
                right = stored.as_ref().map(|_| Right::Key(id));
                let sealed = serial.clone().into();
                (GroupId::ROOT, Op::PutAccessKey(PutAccessKey { access_key, sealed, description: serial }))
            }
            5 => {
                right = Some(Right::Key(id));
                (GroupId::ROOT, Op::DeleteAccessKey(DeleteAccessKey { access_key }))
            }
            6 => {
                right = sites.root().bucket(name).map(|row| Right::Policy(name, row.created));
                let change = BucketChange::Document(DocumentKind::Policy, Some(Document(serial.into())));
                (GroupId::ROOT, Op::ConfigureBucket(ConfigureBucket { bucket, change }))
            }
            7 => (group, Change::Create { name: "snapshot".to_owned(), retain_until_ms: None }.of(name)),
            8 => (group, Change::Delete { name: "snapshot".to_owned() }.of(name)),
            9 => {
                let (source, at) = (self.fork_source(sites).to_owned(), Point::Snapshot("snapshot".to_owned()));
                (GroupId::ROOT, Change::Fork { source, at }.of(name))
            }
            _ => (GroupId::ROOT, GroupOp::Cancel(self.told.tasks.last().copied().unwrap_or_default()).into()),
        };
        let site = sites.of_mut(group);
        if site.is_recovering() {
            return;
        }
        let outcome = self.execute(site, &op);
        log.note(|| format!("request {} at group {group}: {op:?} gives {outcome:?}", self.serial));
        match &outcome {
            Outcome::Written(written) => {
                log.count("object written");
                self.written.extend(site.bucket(name).map(|row| (written.order, row.created)));
            }
            Outcome::Pending(task) if !self.told.tasks.contains(task) => self.told.tasks.push(*task),
            Outcome::Refused(Refusal::WrongGroup) => log.count("wrong group"),
            Outcome::Refused(Refusal::Group(GroupRefusal::Closing)) => log.count("closed shard"),
            Outcome::Refused(Refusal::Group(GroupRefusal::Stale)) => log.count("stale group"),
            _ => {}
        }
        // A root that has skipped the bucket's group refuses the change, and the client gets an error.
        let is_refused = outcome == Outcome::Refused(GroupRefusal::Stale.into());
        // A root cannot wait for a group that it does not know.
        let knows_all = GROUPS[1..].iter().all(|group| sites.root().knows(*group));
        if let Some(right) = right.filter(|_| !is_refused && knows_all) {
            let secret = stored.filter(|_| outcome == Outcome::Done).and_then(|row| row.description.parse().ok());
            self.wait(sites, Revocation { right, serial: self.serial, secret }, &op, outcome != Outcome::Done);
        }
    }

    /// Removes an access key, whether the root has it or not.
    pub(super) fn revoke(&mut self, sites: &mut Sites, id: &'static str) {
        self.serial += 1;
        let op = Op::DeleteAccessKey(DeleteAccessKey { access_key: id.to_owned() });
        let outcome = self.execute(sites.root_mut(), &op);
        if outcome != Outcome::Refused(GroupRefusal::Stale.into()) {
            let revocation = Revocation { right: Right::Key(id), serial: self.serial, secret: None };
            self.wait(sites, revocation, &op, outcome != Outcome::Done);
        }
    }

    /// Sends the responses that need wait no longer.
    pub(super) fn respond(&mut self, sites: &Sites, log: &mut Log) {
        let (root, Told { acknowledged, waiting, tasks }) = (&sites.root().state, &mut self.told);
        waiting.retain(|(revocation, wait, situation)| {
            let is_waiting = wait.is_required && !read(groups::unconfirmed(root, wait)).is_empty();
            if !is_waiting {
                log.count(situation);
                acknowledged.retain(|other| other.right != revocation.right || other.serial > revocation.serial);
                acknowledged.push(*revocation);
                self.revoked_keys.extend(matches!(revocation.right, Right::Key(_)).then_some(*revocation));
            }
            is_waiting
        });
        tasks.retain(|task| {
            log.count(match read(groups::task(root, *task)) {
                TaskStatus::Waiting(_) => return true,
                TaskStatus::Cancelled => "deletion cancelled",
                TaskStatus::Finished(Outcome::Done) => "bucket deleted",
                TaskStatus::Finished(Outcome::Snapshot(_)) => "fork",
                TaskStatus::Finished(Outcome::Refused(Refusal::BucketNotEmpty)) => "deletion refused",
                TaskStatus::Finished(_) => return false,
            });
            false
        });
    }

    fn execute(&self, site: &mut Site, op: &Op) -> Outcome {
        match self.mutant {
            Some(mutant @ Mutant::DenyOwedKey) => mutant.execute_change(site, op.clone()),
            _ => site.execute(op.clone()),
        }
    }

    fn wait(&mut self, sites: &Sites, revocation: Revocation, op: &Op, is_retry: bool) {
        let skips = self.mutant == Some(Mutant::AckWithoutWaiting)
            || (is_retry && self.mutant == Some(Mutant::RetryWithoutWaiting));
        let wait = read(groups::awaited(&sites.root().state, op)).filter(|_| !skips);
        let situation = match revocation.right {
            Right::Policy(..) => "policy acknowledged",
            Right::Key(_) if is_retry => "retry acknowledged",
            Right::Key(_) => "revocation acknowledged",
        };
        self.told.waiting.push((
            revocation,
            wait.unwrap_or(Wait { is_required: false, groups: Vec::new() }),
            situation,
        ));
    }

    /// A bucket that has a snapshot in some group, or else any.
    fn fork_source(&mut self, sites: &Sites) -> &'static str {
        let has_history =
            |name: &&str| sites.current().iter().any(|site| site.bucket(name).is_some_and(|row| row.history.is_some()));
        BUCKETS.into_iter().find(has_history).unwrap_or(*self.random.pick(&BUCKETS))
    }

    /// Deletes the objects that a group holds by the root's route, so that buckets are often empty.
    fn empty(&mut self, sites: &Sites, group: GroupId, bucket: String) -> Op {
        let route = read(groups::route(&sites.root().state, &bucket));
        let own = OBJECTS.into_iter().filter(|key| route.as_ref().is_none_or(|route| route.owner(key) == group));
        let keys = own.chain(self.random.one_in(8).then(|| *self.random.pick(&OBJECTS)));
        let items = keys.map(|key| DeleteItem { key: key.to_owned(), ..DeleteItem::default() }).collect();
        Op::DeleteObjects(DeleteObjects { bucket, items })
    }
}

pub(super) fn put(bucket: String, key: &str) -> Op {
    let (key, body, digest) = (key.to_owned(), Body::Inline(Bytes::new()), *blake3::hash(b"").as_bytes());
    Op::PutObject(PutObject { bucket, key, body, digest, ..PutObject::default() })
}
