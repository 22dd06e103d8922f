//! The clients of the moving bucket. They send each request to a random group, as with any map that is out of date.

use bytes::Bytes;
use catalog::testing::{bucket_write, content_digest};
use catalog::{groups, query};
use types::command::{
    AbortUpload, CompleteUpload, CompletedPart, Condition, CopyObject, CreateUpload, DeleteItem, DeleteObjects, Erase,
    PutObject, UploadPart,
};
use types::groups::{GroupRefusal, Route};
use types::history::Change;
use types::object::{Body, Chunk, Placement, PlacementId};
use types::{GroupId, Op, OrderKey, Outcome, Refusal};

use super::super::Mutant;
use super::super::check::Checked;
use super::super::site::{GROUPS, Site, Sites, read};
use super::super::world::Log;
use super::driver::Driver;
use super::events::Events;
use super::oracle::{BUCKET, KEYS, Oracle, is_unsure, serves, uploads, versions};
use crate::random::Random;

/// An erasure that has yet to reach some groups.
struct Erasing {
    key: &'static str,
    route: Option<Route>,
    left: Vec<GroupId>,
    /// The versions that the key had at the start.
    versions: Vec<OrderKey>,
    /// The number of sites then. An erasure does not reach a backup.
    sites: usize,
}

pub(super) struct Clients {
    random: Random,
    mutant: Option<Mutant>,
    serial: u128,
    /// A bucket with snapshots cannot be split, so most runs take none.
    takes_snapshots: bool,
    erasing: Option<Erasing>,
}

impl Clients {
    pub(super) fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        let mut random = Random::new(seed, "moving clients");
        Self { takes_snapshots: random.one_in(3), random, mutant, serial: 0, erasing: None }
    }

    pub(super) fn request(
        &mut self,
        sites: &mut Sites,
        driver: &mut Driver,
        (oracle, events): (&mut Oracle, &mut Events),
        log: &mut Log,
    ) -> Checked {
        let key = *self.random.pick(&KEYS);
        if self.random.one_in(if self.erasing.is_some() { 3 } else { 12 }) {
            self.erase(key, sites, oracle, log);
            return Ok(());
        }
        let owner = GROUPS.into_iter().find(|group| serves(sites.of(*group), key)).filter(|_| !self.random.one_in(4));
        let site = sites.of_mut(owner.unwrap_or_else(|| *self.random.pick(&GROUPS)));
        if is_unsure(site) {
            log.count(if site.group == GroupId::ROOT {
                "refused by a restored root"
            } else {
                "refused by a restored group"
            });
            return Ok(());
        }
        let op = self.op(site, key, driver);
        let situation = match &op {
            Op::CompleteUpload(_) => "upload completed",
            Op::History(_) => "snapshot taken",
            _ if site.bucket(BUCKET).is_some_and(|row| row.gate().is_some_and(|gate| gate.leaving.is_some())) => {
                "written while leaving"
            }
            _ => "written",
        };
        log.note(|| format!("group {} gets a request for {key}: {situation}", site.group));
        match site.execute(op) {
            Outcome::Refused(Refusal::Group(GroupRefusal::Closing)) => log.count("refused while frozen"),
            Outcome::Refused(_) => {}
            _ => {
                log.count(situation);
                oracle.record_order(site, key)?;
                oracle.record(site);
                events.record(site, key);
            }
        }
        Ok(())
    }

    fn op(&mut self, site: &Site, key: &str, driver: &mut Driver) -> Op {
        let (bucket, upload) = (BUCKET.to_owned(), uploads(site, key).first().copied());
        let (name, key) = (format!("snapshot-{}", self.random.below(2)), key.to_owned());
        let (with_upload, with_snapshots) = (u64::from(upload.is_some()), u64::from(self.takes_snapshots));
        let upload = upload.unwrap_or_default();
        match self.random.weighted(&[
            6,
            4,
            2,
            2 - with_upload,
            8 * with_upload,
            3 * with_upload,
            with_upload,
            with_snapshots,
            with_snapshots,
        ]) {
            0 => {
                let is_large = self.random.one_in(2);
                let (body, len, digest) = self.body(site, is_large, driver);
                Op::PutObject(PutObject { bucket, key, body, len, digest, ..PutObject::default() })
            }
            1 => {
                let all = versions(site, &key);
                let version = all.get(self.random.index(all.len() + 1)).map(|row| row.selector());
                Op::DeleteObjects(DeleteObjects {
                    bucket,
                    items: vec![DeleteItem { key, version, ..DeleteItem::default() }],
                })
            }
            2 => {
                let mut copy = CopyObject { bucket: bucket.clone(), key, ..CopyObject::default() };
                (copy.source.bucket, copy.source.key) = (bucket, (*self.random.pick(&KEYS)).to_owned());
                Op::CopyObject(copy)
            }
            3 => Op::CreateUpload(CreateUpload { bucket, key, ..CreateUpload::default() }),
            4 => {
                let number = *self.random.pick(&[1, 2, 3]);
                let (body, len, digest) = self.body(site, number < 3, driver);
                Op::UploadPart(UploadPart { bucket, key, upload, number, body, len, digest, ..UploadPart::default() })
            }
            5 => {
                let listed = |(number, _)| CompletedPart { number, etag: "0".repeat(32), checksum: None };
                let parts = read(query::part_rows(&site.state, upload)).into_iter().filter(|_| !self.random.one_in(4));
                let (parts, condition) = (parts.map(listed).collect(), Condition::default());
                Op::CompleteUpload(CompleteUpload { bucket, key, upload, parts, condition, checksum: None, len: None })
            }
            6 => Op::AbortUpload(AbortUpload { bucket, key, upload, expired: false }),
            7 => Change::Create { name, retain_until_ms: None }.of(BUCKET),
            _ => Change::Delete { name }.of(BUCKET),
        }
    }

    /// A new body with its length and its digest.
    fn body(&mut self, site: &Site, is_large: bool, driver: &mut Driver) -> (Body, u64, [u8; 32]) {
        self.serial += 1;
        let bytes = self.serial.to_be_bytes();
        let digest = *blake3::hash(&bytes).as_bytes();
        if !is_large {
            return (Body::Inline(Bytes::copy_from_slice(&bytes)), 16, digest);
        }
        let chunks = vec![Chunk { len: 4 << 20, digest }, Chunk { len: 1 << 20, digest }];
        let (digest, id) = (content_digest(&chunks), PlacementId(bytes));
        driver.bodies(site.group).insert(id);
        (Body::Placed(Placement { id, placed_at: site.now, chunks }), 5 << 20, digest)
    }

    /// One step of an erasure, as the route `erasures` takes them.
    fn erase(&mut self, key: &'static str, sites: &mut Sites, oracle: &mut Oracle, log: &mut Log) {
        if is_unsure(sites.root()) {
            return log.count("erasure refused");
        }
        let route = |sites: &Sites| read(groups::route(&sites.root().state, BUCKET));
        let mut erasing = self.erasing.take().unwrap_or_else(|| Erasing {
            key,
            route: route(sites),
            left: read(groups::erasure_groups(&sites.root().state, BUCKET)),
            versions: oracle.versions(key),
            sites: sites.all.len(),
        });
        let site = sites.of_mut(erasing.left.swap_remove(self.random.index(erasing.left.len())));
        let row = site.bucket(BUCKET).filter(|_| self.mutant == Some(Mutant::EraseDuringMove));
        if let Some(mut settled) = row.clone() {
            settled.hosting.iter_mut().for_each(|hosting| (hosting.plan, hosting.gate) = (None, None));
            site.write(bucket_write(BUCKET, &settled));
        }
        let erase = Erase { bucket: BUCKET.to_owned(), key: erasing.key.to_owned(), told: None, spans_forks: false };
        // A group that has no current copy of the root's rows refuses all clients.
        let is_done = !read(groups::standing(&site.state)).is_some_and(|row| row.is_stale)
            && !is_unsure(site)
            && site.execute(Op::Erase(erase)) == Outcome::Done;
        row.inspect(|row| site.write(bucket_write(BUCKET, row)));
        if !is_done {
            return log.count("erasure refused");
        }
        log.note(|| format!("group {} has erased {}", site.group, erasing.key));
        oracle.record(site);
        oracle.record_claimed(site, erasing.key);
        if !erasing.left.is_empty() {
            self.erasing = Some(erasing);
        } else if erasing.route == route(sites) && erasing.sites == sites.all.len() {
            log.count("erased");
            oracle.erase(erasing.versions);
        }
    }
}
