//! The state of one run: the cluster, its model, and what was found.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::coverage::Coverage;
use super::deployment::Deployment;
use super::deployment::faults::Damage;
use super::memory::Memory;
use super::model::Model;
use super::model::bucket::{Bucket, Policy, Versioning};
use super::model::object::{Encryption, Lock, Origin, Version};
use super::model::verdict::Checked;
use super::plan::{Plan, Step};
use super::receipts::Receipts;
use super::relay::Mode;
use super::webhook::Webhook;

/// Larger bodies are stored on disks or in vaults.
pub(super) const INLINE_LEN_MAX: u64 = 128 << 10;

pub(super) struct Run {
    pub(super) live: Deployment,
    pub(super) model: Model,
    pub(super) layout: Step,
    pub(super) directory: PathBuf,
    /// The steps that have not begun, with their numbers.
    pub(super) queue: VecDeque<(usize, Step)>,
    /// Names the step in progress.
    pub(super) position: String,
    pub(super) memory: Memory,
    pub(super) receipts: Receipts,
    pub(super) webhook: Webhook,
    pub(super) violations: BTreeMap<String, String>,
    pub(super) coverage: Coverage,
    /// The operator steps that have succeeded.
    pub(super) operated: BTreeSet<&'static str>,
}

impl Run {
    pub(super) fn new(plan: Plan, live: Deployment, directory: &Path) -> Result<Self> {
        Ok(Self {
            live,
            model: Model::default(),
            layout: plan.layout,
            directory: directory.to_owned(),
            queue: (1..).zip(plan.steps).collect(),
            position: "the start".to_owned(),
            memory: Memory::default(),
            receipts: Receipts::default(),
            webhook: Webhook::start()?,
            violations: BTreeMap::new(),
            coverage: Coverage::default(),
            operated: BTreeSet::new(),
        })
    }

    /// Keeps the first violation of each kind. Returns whether the check held.
    pub(super) fn note(&mut self, subject: &str, checked: Checked) -> bool {
        let Err(violation) = checked else { return true };
        self.live.trace(&format!("  VIOLATED {subject}: {violation}"));
        let detail = format!("at {}: {subject} {}", self.position, violation.detail);
        self.violations.entry(violation.kind()).or_insert(detail);
        false
    }

    /// Whether the layout or a step that has not begun uses a feature.
    pub(super) fn uses(&self, feature: &str) -> bool {
        self.layout.uses(feature) || self.queue.iter().any(|(_, step)| step.uses(feature))
    }

    /// The bucket that has a role. `fork` is the newest fork, or else the imported bucket, or else `main`.
    pub(super) fn bucket(&self, role: &str) -> String {
        let newest = |prefix: &str| self.model.buckets.keys().rfind(|name| name.starts_with(prefix)).cloned();
        newest(role).or_else(|| newest("moved")).unwrap_or("main".to_owned())
    }

    /// The bucket and key of a step.
    pub(super) fn target(&self, step: &Step) -> (String, String) {
        let bucket = self.bucket(step.get("bucket"));
        let key = self.model.buckets[&bucket].keys[step.number("key")].clone();
        (bucket, key)
    }

    /// The member of a step, and its group.
    pub(super) fn member(&self, step: &Step) -> (usize, String) {
        let member = step.number("node") % self.live.members.len();
        (member, self.live.members[member].group.clone())
    }

    /// The longest body that is certainly inline.
    pub(super) fn inline_len(&self) -> u64 {
        if self.memory.has_lowered_inline_limit { 0 } else { INLINE_LEN_MAX }
    }

    /// Records what an operator's command meets: the features in use, and the steps that have succeeded before it.
    pub(super) fn meet(&mut self, step: &Step) {
        let live = &self.live;
        // The rescue or restore of one group does not meet the regions and arbiters of another.
        let is_of_group = matches!(step.kind.feature, "rescues" | "backups") && !step.get("node").is_empty();
        let groups = if is_of_group { vec![self.member(step).1] } else { live.groups() };
        let mut features = vec![
            ("regions", groups.iter().any(|group| live.sites(group).regions().len() > 1)),
            ("arbiters", groups.iter().any(|group| live.sites(group).has_arbiter())),
            ("cluster", live.members.len() > live.groups().len()),
            ("groups", live.groups().len() > 1),
            ("disks", live.make.disks > 0),
            ("codes", self.layout.has("code")),
            ("vaults", !live.vaults.is_empty()),
            ("grown", self.layout.has("grown")),
            ("gateways", self.layout.has("gateway")),
            ("balancer", self.layout.has("balancer")),
            ("events", self.layout.has("events")),
            ("faults", !live.faults.is_empty()),
            ("slow-disks", live.faults.iter().any(|fault| matches!(fault.damage, Damage::Slow(..)))),
            ("sealed", live.seal.is_some()),
            ("key-outage", live.outage().is_some()),
            ("target-outage", self.memory.target.as_ref().is_some_and(|target| target.relay.mode() != Mode::Up)),
            ("interrupted", matches!(step.get("run"), "interrupt" | "crash")),
            ("repeated", step.get("run") == "twice"),
        ];
        for (name, bucket) in &self.model.buckets {
            if step.get("bucket").is_empty() || *name == self.bucket(step.get("bucket")) {
                features.extend(features_of(bucket));
                features.push(("forks", bucket.base.is_some() || !self.model.forks_of(name).is_empty()));
            }
        }
        for other in features.iter().filter(|feature| feature.1).map(|feature| &feature.0).chain(&self.operated) {
            self.coverage.meet(step.kind.name, other);
        }
    }
}

fn features_of(bucket: &Bucket) -> [(&'static str, bool); 17] {
    let any = |test: fn(&Version) -> bool| bucket.all_versions().any(test);
    [
        ("versioning", bucket.versioning == Versioning::Enabled),
        ("suspended", bucket.versioning == Versioning::Suspended),
        ("large", any(|version| version.size > Some(INLINE_LEN_MAX))),
        ("multipart", any(|version| version.is_multipart)),
        ("tags", any(|version| version.is_tagged)),
        ("acls", any(|version| version.is_public)),
        ("locks", any(|version| version.lock.is_some_and(|lock| lock != Lock::default()))),
        ("encryption", any(|version| version.encryption == Encryption::S3)),
        ("kms", any(|version| version.encryption == Encryption::Kms)),
        ("customer-keys", any(|version| version.encryption == Encryption::Customer)),
        ("imported", any(|version| matches!(version.origin, Origin::Imported(_)))),
        ("lifecycle", bucket.settings.rule.is_some()),
        ("policies", bucket.settings.policy != Policy::default()),
        ("snapshots", bucket.points.iter().any(|point| !point.is_time())),
        ("windows", bucket.has_window),
        ("shards", bucket.is_sharded),
        ("replication", bucket.copy.is_some()),
    ]
}
