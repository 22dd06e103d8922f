//! The state and the settings that all S3 operations share.

use std::sync::Arc;
use std::time::Duration;

use access::Authorizer;
use node::{BucketCache, Kept, Node, WriteError};
use s3s::S3Result;
use s3s::dto::Owner;
use s3wire::error;
use tokio::sync::Semaphore;
use types::lifecycle::{Lifecycle, LifecycleRule};

use crate::limits::{LIFECYCLE_CACHE_LEN_MAX, SENT_HELD_LEN, UNTRUSTED_UPLOADS_MAX, WEBSITE_CACHE_LEN_MAX};
use crate::site::CachedSite;

/// The settings of the S3 API.
#[derive(Clone, Debug)]
pub struct S3Config {
    /// The region that `GetBucketLocation` returns.
    pub region: String,
    /// Time without a byte after which a request body counts as stalled.
    pub body_idle_timeout: Duration,
    /// Bytes of all large response bodies that wait for their clients.
    pub sending_len_max: usize,
}

/// The S3 API of a node. Clones share their caches and budgets.
#[derive(Clone)]
pub struct S3Api {
    pub(crate) node: Node,
    pub(crate) authorizer: Authorizer,
    pub(crate) region: Arc<str>,
    pub(crate) body_idle: Duration,
    pub(crate) lifecycle_cache: Arc<BucketCache<CachedLifecycle>>,
    pub(crate) website_cache: Arc<BucketCache<CachedSite>>,
    pub(crate) owner: Arc<str>,
    /// The budget for response bodies that were read and not yet sent: a permit for each byte.
    pub(crate) sending: Arc<Semaphore>,
    /// The share of `sending` for *untrusted* requests: those that are anonymous or presigned.
    pub(crate) untrusted_sending: Arc<Semaphore>,
    /// A permit for each large untrusted upload.
    pub(crate) untrusted_uploads: Arc<Semaphore>,
    /// The share of the upload memory for untrusted uploads: a permit for each byte.
    pub(crate) untrusted_upload_memory: Arc<Semaphore>,
}

impl S3Api {
    /// Creates the API of `node`. Its caches and transfer limits follow the node's memory budget.
    pub fn new(node: Node, authorizer: Authorizer, config: &S3Config) -> Self {
        let owner = access::owner_id(&node);
        let plan = *node.memory().plan();
        let lifecycle_cache = Arc::new(BucketCache::new(LIFECYCLE_CACHE_LEN_MAX.min(plan.rules_len)));
        Self {
            authorizer,
            node,
            region: config.region.as_str().into(),
            body_idle: config.body_idle_timeout,
            lifecycle_cache,
            website_cache: Arc::new(BucketCache::new(WEBSITE_CACHE_LEN_MAX.min(plan.rules_len))),
            owner: owner.into(),
            sending: Arc::new(Semaphore::new(config.sending_len_max)),
            untrusted_sending: Arc::new(Semaphore::new(
                (config.sending_len_max.min(plan.share_len()) / 2).max(SENT_HELD_LEN as usize),
            )),
            untrusted_upload_memory: Arc::new(Semaphore::new(plan.share_len() / 2)),
            untrusted_uploads: Arc::new(Semaphore::new(UNTRUSTED_UPLOADS_MAX)),
        }
    }

    /// The cluster owns all buckets and objects.
    pub(crate) fn owner(&self) -> Owner {
        Owner { display_name: Some("entangle".to_owned()), id: Some(self.owner.to_string()) }
    }

    /// The canonical ID of the owner.
    pub fn owner_id(&self) -> &str {
        &self.owner
    }

    /// Fails while the cluster may have a member that predates [`catalog::LOGIC_WITH_EXTENDED_S3`].
    pub(crate) fn expect_extended(&self) -> S3Result<()> {
        self.expect_cluster_version(catalog::LOGIC_WITH_EXTENDED_S3)
    }

    /// Fails with advice unless every member knows what the cluster version `needed` added.
    pub(crate) fn expect_cluster_version(&self, needed: u32) -> S3Result<()> {
        let has = self.node.cluster_version();
        if has >= needed { Ok(()) } else { Err(error::write(&WriteError::Outdated { has, needed })) }
    }
}

/// The cached lifecycle of a bucket; `None` if it has none.
pub(crate) struct CachedLifecycle(pub(crate) Option<Lifecycle>);

impl Kept for CachedLifecycle {
    fn held_len(&self) -> usize {
        let rule = |rule: &LifecycleRule| {
            let tags: usize = rule.filter.tags.iter().map(|(key, value)| 64 + key.len() + value.len()).sum();
            size_of::<LifecycleRule>() + rule.id.len() + rule.filter.prefix.as_ref().map_or(0, String::len) + tags
        };
        size_of::<Self>() + self.0.iter().flat_map(|lifecycle| &lifecycle.rules).map(rule).sum::<usize>()
    }
}
