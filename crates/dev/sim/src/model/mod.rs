//! What the node must answer: a plain model of buckets, objects, uploads and retries, written without a look
//! at rows, slots or blocks. Given the commands in their order it gives the outcomes, down to the last field.

mod attributes;
pub(crate) mod late;
mod objects;
mod transactions;
mod uploads;

use std::collections::BTreeMap;

use bytes::Bytes;
use types::attributes::LockRule;
use types::command::{Command, CreateBucket, Op, Versioning};
use types::object::Body;
use types::outcome::Aborted;
use types::{CommandId, OrderKey, Outcome, Refusal, Timestamp};

pub use objects::{Content, Version};
pub use uploads::{Part, Upload};

/// Everything that the node should hold.
#[derive(Clone, Default, Debug)]
pub struct Model {
    /// The buckets by name.
    pub buckets: BTreeMap<String, Bucket>,
    /// Sealed secrets by access key id.
    pub access_keys: BTreeMap<String, Bytes>,
    /// The genesis was executed.
    pub founded: bool,
    /// Ledger entries told so far, without those of blocks.
    pub facts: u64,
    /// Outcomes kept for retries: what shares a window, newest last.
    windows: BTreeMap<String, Vec<Kept>>,
    /// Completions kept by bucket, key and upload.
    completed: BTreeMap<(String, String, OrderKey), Completion>,
    /// By bucket and key: when the change that was accepted last was accepted, and when it was ordered.
    changes: BTreeMap<(String, String), (Timestamp, Timestamp)>,
}

/// A bucket.
#[derive(Clone, Debug)]
pub struct Bucket {
    /// Who made it.
    pub owner: String,
    /// When.
    pub created: OrderKey,
    /// Its versioning.
    pub versioning: Versioning,
    /// Object lock, if it has that.
    pub lock: Option<LockRule>,
    /// The versions of each key, oldest first; never none.
    pub keys: BTreeMap<String, Vec<Version>>,
    /// Uploads in progress.
    pub uploads: BTreeMap<OrderKey, Upload>,
}

#[derive(Clone, Debug)]
struct Kept {
    at: Timestamp,
    principal: String,
    operation: u8,
    id: String,
    digest: [u8; 32],
    outcome: Outcome,
}

impl Kept {
    fn is_vain(&self) -> bool {
        match &self.outcome {
            Outcome::Refused(_) | Outcome::Aborted(_) => true,
            Outcome::Deleted(results) => results.iter().all(|result| result.refused.is_some()),
            _ => false,
        }
    }
}

/// A completed upload: when, the parts that were listed, and what it gave.
type Completion = (Timestamp, Vec<(u16, String)>, Outcome);

/// Outcomes that a window keeps, and for how long: 15 minutes.
const WINDOW: usize = 16;
const WINDOW_NS: u64 = 15 * 60 * 1_000_000_000;
/// How old, or how far ahead, the placement of a body may be: 1 hour.
const PLACEMENT_NS: u64 = 60 * 60 * 1_000_000_000;

/// The command being executed, and its place.
#[derive(Clone, Copy)]
struct Place<'a> {
    command: &'a Command,
    timestamp: Timestamp,
    id: CommandId,
    /// Which operation of a transaction or a batch; 0 for other commands.
    operation: usize,
}

impl Place<'_> {
    fn order(&self, item: usize) -> OrderKey {
        let item = u32::try_from(self.operation + item).expect("few items");
        OrderKey { timestamp: self.timestamp, id: self.id, item }
    }
}

impl Model {
    /// Executes the next command.
    pub fn execute(&mut self, timestamp: Timestamp, id: CommandId, command: &Command) -> Outcome {
        let Op::Batch(batch) = &command.op else {
            return self.execute_at(Place { command, timestamp, id, operation: 0 });
        };
        let places = batch.commands().iter().enumerate();
        let places = places.map(|(operation, command)| Place { command, timestamp, id, operation });
        Outcome::Batch(places.map(|place| self.execute_at(place)).collect())
    }

    fn execute_at(&mut self, place: Place<'_>) -> Outcome {
        let Place { command, timestamp, .. } = place;
        self.facts += 1;
        if command.in_flight.as_ref().is_some_and(|body| timestamp > body.deadline) {
            return Outcome::Refused(Refusal::BodyLate);
        }
        if command.deadline.is_some_and(|deadline| timestamp > deadline) {
            return Outcome::Refused(Refusal::Late);
        }
        let Some(token) = &command.request else { return self.apply(place) };
        let (operation, window) = window(&command.op);
        let kept = self.windows.entry(window.clone()).or_default();
        kept.retain(|kept| timestamp.0 - kept.at.0 < WINDOW_NS);
        let same =
            |kept: &&Kept| kept.id == token.id && kept.operation == operation && kept.principal == command.principal;
        if let Some(kept) = kept.iter().find(same) {
            return if kept.digest == token.digest {
                kept.outcome.clone()
            } else {
                Outcome::Refused(Refusal::RequestIdReused)
            };
        }
        let outcome = self.apply(place);
        let refusal = match &outcome {
            Outcome::Refused(refusal) | Outcome::Aborted(Aborted { refusal, .. }) => Some(refusal),
            _ => None,
        };
        if !matches!(
            refusal,
            Some(Refusal::NoSuchBucket | Refusal::Overtaken | Refusal::PlacementTooOld | Refusal::Invalid(_))
        ) {
            let kept = Kept {
                at: timestamp,
                principal: command.principal.clone(),
                operation,
                id: token.id.clone(),
                digest: token.digest,
                outcome: outcome.clone(),
            };
            let all = self.windows.entry(window).or_default();
            all.push(kept);
            if all.len() > WINDOW {
                // From version 3 of the logic on, who changed nothing makes room first, but for the newest.
                let vain = all[..=WINDOW / 2].iter().position(|kept| command.logic >= 3 && kept.is_vain());
                all.remove(vain.unwrap_or(0));
            }
        }
        outcome
    }

    fn apply(&mut self, place: Place<'_>) -> Outcome {
        if self.is_overtaken(place) {
            return Outcome::Refused(Refusal::Overtaken);
        }
        let done = match &place.command.op {
            Op::Genesis(_) if self.founded => Err(Refusal::Invalid("the group has its first configuration".to_owned())),
            Op::Genesis(_) => {
                self.founded = true;
                Ok(Outcome::Done)
            }
            Op::CreateBucket(op) => self.create_bucket(place, op),
            Op::DeleteBucket(op) => self.delete_bucket(&op.bucket),
            Op::SetVersioning(op) => self.set_versioning(&op.bucket, op.versioning),
            Op::PutObject(op) => self.put(place, op),
            Op::DeleteObjects(op) => self.delete(place, op),
            Op::CopyObject(op) => self.copy(place, op),
            Op::CreateUpload(op) => self.create_upload(place, op),
            Op::UploadPart(op) => self.upload_part(place, op),
            Op::CompleteUpload(op) => self.complete(place, op),
            Op::AbortUpload(op) => self.abort(op),
            Op::PutAccessKey(op) => {
                self.access_keys.insert(op.access_key.clone(), op.sealed.clone());
                Ok(Outcome::Done)
            }
            Op::DeleteAccessKey(op) => self.delete_access_key(&op.access_key),
            Op::PutNode(_) | Op::BeginEpoch(_) | Op::PutZone(_) | Op::Barrier => Ok(Outcome::Done),
            Op::Transact(op) => Ok(self.transact(place, op)),
            Op::Autopilot(_) => Ok(Outcome::Done),
            Op::ConfigureBucket(op) => self.configure(op),
            Op::ChangeObject(op) => self.change_object(place, op),
            Op::Batch(_) => unreachable!("batches do not nest"),
            Op::Group(_) => unreachable!("the workload has one group"),
            Op::Notify(_) => unreachable!("the workload has no notifications"),
            Op::Operate(_) => unreachable!("the workload has no operator"),
            Op::ChangeIdentity(_) => unreachable!("the workload has no roles and no limited keys"),
            Op::AdmitNode(_) => unreachable!("the workload takes no nodes in"),
            Op::ConfigureStorage(_) => unreachable!("the workload has no external vaults"),
            Op::History(_) => unreachable!("the workload takes no bucket snapshots"),
            Op::Erase(_) => unreachable!("the workload erases nothing"),
        };
        let outcome = done.unwrap_or_else(Outcome::Refused);
        self.note_changes(place, &outcome);
        outcome
    }

    /// Whether the body was placed recently enough that collection cannot have taken it.
    fn fresh(timestamp: Timestamp, body: &Body) -> Result<(), Refusal> {
        match body {
            Body::Placed(placement) if placement.placed_at.0.abs_diff(timestamp.0) > PLACEMENT_NS => {
                Err(Refusal::PlacementTooOld)
            }
            _ => Ok(()),
        }
    }

    fn bucket(&mut self, name: &str) -> Result<&mut Bucket, Refusal> {
        self.buckets.get_mut(name).ok_or(Refusal::NoSuchBucket)
    }

    fn create_bucket(&mut self, place: Place<'_>, op: &CreateBucket) -> Result<Outcome, Refusal> {
        let owner = place.command.principal.clone();
        if let Some(bucket) = self.buckets.get(&op.bucket) {
            let own = bucket.owner == owner;
            return Err(if own { Refusal::BucketAlreadyOwnedByYou } else { Refusal::BucketAlreadyExists });
        }
        let bucket = Bucket {
            owner,
            created: place.order(0),
            versioning: if op.lock { Versioning::Enabled } else { Versioning::Off },
            lock: op.lock.then(LockRule::default),
            keys: BTreeMap::new(),
            uploads: BTreeMap::new(),
        };
        self.buckets.insert(op.bucket.clone(), bucket);
        Ok(Outcome::Done)
    }

    fn set_versioning(&mut self, name: &str, versioning: Versioning) -> Result<Outcome, Refusal> {
        let bucket = self.bucket(name)?;
        if bucket.lock.is_some() && versioning != Versioning::Enabled {
            return Err(Refusal::VersioningLocked);
        }
        bucket.versioning = versioning;
        Ok(Outcome::Done)
    }

    fn delete_bucket(&mut self, name: &str) -> Result<Outcome, Refusal> {
        if !self.bucket(name)?.keys.is_empty() {
            return Err(Refusal::BucketNotEmpty);
        }
        self.buckets.remove(name);
        Ok(Outcome::Done)
    }

    fn delete_access_key(&mut self, id: &str) -> Result<Outcome, Refusal> {
        match (self.access_keys.contains_key(id), self.access_keys.len()) {
            (false, _) => Err(Refusal::NoSuchAccessKey),
            (true, 1) => Err(Refusal::LastAccessKey),
            (true, _) => {
                self.access_keys.remove(id);
                Ok(Outcome::Done)
            }
        }
    }
}

/// The number of an operation and what names its window: retries are recognised per key, or per what a
/// command on all keys names.
fn window(op: &Op) -> (u8, String) {
    let key = |bucket: &str, key: &str| format!("object {bucket}/{key}");
    let bucket = |bucket: &str| format!("bucket {bucket}");
    let access_key = |id: &str| format!("access key {id}");
    match op {
        Op::Genesis(_) => (0, "genesis".to_owned()),
        Op::CreateBucket(op) => (1, bucket(&op.bucket)),
        Op::DeleteBucket(op) => (2, bucket(&op.bucket)),
        Op::SetVersioning(op) => (3, bucket(&op.bucket)),
        Op::PutObject(op) => (4, key(&op.bucket, &op.key)),
        Op::DeleteObjects(op) => (5, key(&op.bucket, op.items.first().map_or("", |item| &item.key))),
        Op::CopyObject(op) => (6, key(&op.bucket, &op.key)),
        Op::CreateUpload(op) => (7, key(&op.bucket, &op.key)),
        Op::UploadPart(op) => (8, key(&op.bucket, &op.key)),
        Op::CompleteUpload(op) => (9, key(&op.bucket, &op.key)),
        Op::AbortUpload(op) => (10, key(&op.bucket, &op.key)),
        Op::PutAccessKey(op) => (11, access_key(&op.access_key)),
        Op::DeleteAccessKey(op) => (12, access_key(&op.access_key)),
        Op::ChangeIdentity(_) => (34, "identities".to_owned()),
        Op::PutNode(op) => (13, format!("node {}", op.member.replica)),
        Op::Group(_) => (100, "groups".to_owned()),
        Op::Notify(_) => (61, "notifications".to_owned()),
        Op::Operate(_) => (50, "operate".to_owned()),
        Op::History(_) => unreachable!("the workload takes no bucket snapshots"),
        Op::Batch(_) => unreachable!("a batch has no request token"),
        Op::Barrier => (17, "barrier".to_owned()),
        Op::ConfigureStorage(_) => (22, "storage".to_owned()),
        Op::AdmitNode(op) => (16, format!("node {}", op.label)),
        Op::BeginEpoch(_) => (14, "epoch".to_owned()),
        Op::PutZone(op) => (15, format!("zone {}", op.zone)),
        Op::ConfigureBucket(op) => (18, bucket(&op.bucket)),
        Op::ChangeObject(op) => (19, key(&op.bucket, &op.key)),
        Op::Autopilot(_) => (46, "autopilot".to_owned()),
        Op::Erase(op) => (21, key(&op.bucket, &op.key)),
        Op::Transact(_) => {
            let (bucket, object) = op.first_key().expect("a transaction has an operation");
            (20, key(bucket, object))
        }
    }
}
