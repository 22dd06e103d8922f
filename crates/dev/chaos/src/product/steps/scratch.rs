//! A bucket that lives for one step, outside the model, so that the step can give it exactly the contents that it needs.

use std::collections::BTreeMap;

use anyhow::Result;

use super::moves;
use crate::product::deployment::Deployment;
use crate::product::deployment::s3::{content, delete, get, once, put};
use crate::product::model::access::ADMIN;
use crate::product::model::bucket::Versioning;
use crate::product::model::verdict::{Check, Checked};
use crate::product::run::{INLINE_LEN_MAX, Run};

pub(super) const SMALL: u64 = 2000;
pub(super) const LARGE: u64 = 2 * INLINE_LEN_MAX;

#[derive(Clone)]
pub(super) struct Scratch {
    pub(super) name: String,
    /// The size of each object that must be readable.
    pub(super) objects: BTreeMap<String, u64>,
}

impl Scratch {
    /// Creates the bucket in a group, with the objects `small` and `large`.
    pub(super) fn create(run: &mut Run, group: &str) -> Result<Self> {
        let serial = run.model.serial();
        let mut scratch = Self::empty(run, group, serial)?;
        // The steps rely on small objects being inline.
        if run.memory.has_lowered_inline_limit {
            run.live.require(&format!("bucket inline-limit {} 128KiB", scratch.name))?;
        }
        scratch.put(&mut run.live, "small", SMALL)?;
        scratch.put(&mut run.live, "large", LARGE + serial)?;
        Ok(scratch)
    }

    pub(super) fn empty(run: &mut Run, group: &str, serial: u64) -> Result<Self> {
        let scratch = Self { name: format!("scratch{serial}"), objects: BTreeMap::new() };
        let mut body = String::new();
        if run.live.groups().len() > 1 {
            moves::add_root_location(run)?;
            body = super::buckets::nested("CreateBucketConfiguration LocationConstraint", group);
        }
        // A repeated request may find that the bucket exists.
        let reply = run.live.send(ADMIN, &put(&scratch.name, body))?;
        Check::Outcome.that(run.live.exists(&scratch.name)?, "a bucket cannot be created", reply)?;
        Ok(scratch)
    }

    /// An empty bucket with versioning.
    pub(super) fn versioned(run: &mut Run, group: &str) -> Result<Self> {
        let serial = run.model.serial();
        let scratch = Self::empty(run, group, serial)?;
        run.live.must(&super::buckets::versioning(&scratch.name, Versioning::Enabled))?;
        Ok(scratch)
    }

    pub(super) fn path(&self, key: &str) -> String {
        format!("{}/{key}", self.name)
    }

    pub(super) fn put(&mut self, cluster: &mut Deployment, key: &str, size: u64) -> Result<()> {
        cluster.must(&once(put(&self.path(key), content(size))))?;
        self.objects.insert(key.to_owned(), size);
        Ok(())
    }

    pub(super) fn delete(&mut self, cluster: &mut Deployment, key: &str) -> Result<()> {
        cluster.must(&once(delete(&self.path(key))))?;
        self.objects.remove(key);
        Ok(())
    }

    /// Reads every object. `otherwise` names the violation.
    pub(super) fn check(&self, cluster: &mut Deployment, otherwise: &str) -> Result<Checked> {
        for (key, size) in &self.objects {
            let reply = cluster.send(ADMIN, &get(&self.path(key)))?;
            if !reply.is_ok() || reply.body != content(*size) {
                return Ok(Err(Check::Durability.violation(otherwise, (self.path(key), reply))));
            }
        }
        Ok(Ok(()))
    }

    /// Checks the objects for the last time, and deletes the bucket.
    pub(super) fn finish(self, run: &mut Run, otherwise: &str) -> Result<()> {
        let checked = self.check(&mut run.live, otherwise)?;
        run.note("", checked);
        run.live.purge(&self.name, "")?;
        let reply = run.live.send(ADMIN, &delete(&self.name))?;
        Ok(Check::Outcome.that(!run.live.exists(&self.name)?, "an emptied bucket cannot be deleted", reply)?)
    }
}
