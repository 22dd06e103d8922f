//! The state and the settings that all S3 operations share.

use std::sync::Arc;
use std::time::Duration;

use access::Authorizer;
use aws_lc_rs::digest;
use node::{BucketCache, Node, WriteError};
use s3s::S3Result;
use s3s::dto::Owner;
use s3wire::error;
use tokio::sync::Semaphore;
use types::attributes::Attributes;

use crate::call::Call;
use crate::lifecycle::CachedLifecycle;
use crate::limits::{LIFECYCLE_CACHE_LEN_MAX, SENT_HELD_LEN, UNTRUSTED_UPLOADS_MAX};
use crate::storage_class;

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

/// The S3 side of a node.
#[derive(Clone)]
pub struct S3Api {
    pub(crate) node: Node,
    pub(crate) authorizer: Authorizer,
    pub(crate) region: Arc<str>,
    pub(crate) body_idle: Duration,

    pub(crate) lifecycle_cache: Arc<BucketCache<CachedLifecycle>>,
    pub(crate) owner: Arc<str>,

    /// For what is read of bodies and not sent yet: a permit for each byte.
    pub(crate) sending: Arc<Semaphore>,
    /// The part of that which *strangers* may hold: those who come with a presigned URL, or without a signature.
    pub(crate) untrusted_sending: Arc<Semaphore>,
    /// For the long bodies that strangers send: a permit for each.
    pub(crate) untrusted_uploads: Arc<Semaphore>,
    /// The part of the memory for uploads that those bodies may hold: a permit for each byte.
    pub(crate) untrusted_upload_memory: Arc<Semaphore>,
}

impl S3Api {
    /// Creates the API of `node`. Its caches and transfer limits follow the node's memory budget.
    pub fn new(node: Node, authorizer: Authorizer, config: &S3Config) -> Self {
        let owner = digest::digest(&digest::SHA256, node.cluster().to_string().as_bytes());
        let owner: String = owner.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let plan = *node.memory().plan();

        let lifecycle_cache = Arc::new(BucketCache::new(LIFECYCLE_CACHE_LEN_MAX.min(plan.rules_len)));
        Self {
            authorizer,
            node,
            region: config.region.as_str().into(),
            body_idle: config.body_idle_timeout,
            lifecycle_cache,
            owner: owner.into(),

            sending: Arc::new(Semaphore::new(config.sending_len_max)),
            untrusted_sending: Arc::new(Semaphore::new(
                (config.sending_len_max.min(plan.share_len()) / 2).max(SENT_HELD_LEN as usize),
            )),
            untrusted_upload_memory: Arc::new(Semaphore::new(plan.share_len() / 2)),
            untrusted_uploads: Arc::new(Semaphore::new(UNTRUSTED_UPLOADS_MAX)),
        }
    }

    /// The one owner of everything: the cluster.
    pub(crate) fn owner(&self) -> Owner {
        Owner { display_name: Some("entangle".to_owned()), id: Some(self.owner.to_string()) }
    }

    /// The canonical ID of the owner.
    pub fn owner_id(&self) -> &str {
        &self.owner
    }

    /// Fails while the cluster may have a member that predates [`catalog::LOGIC_WITH_EXTENDED_S3`].
    pub(crate) fn expect_extended(&self) -> S3Result<()> {
        let membership = self.node.membership();
        let (has, needed) = (membership.logic, catalog::LOGIC_WITH_EXTENDED_S3);
        if has >= needed || membership.members.len() == 1 {
            Ok(())
        } else {
            Err(error::write(&WriteError::Outdated { has, needed }))
        }
    }

    /// Adds the ACL and the storage class that a write asks for to the attributes of its object.
    pub(crate) fn attributes(&self, call: &mut Call, given: Attributes) -> S3Result<Attributes> {
        let storage_class = storage_class::of_headers(&call.headers)?;
        Ok(Attributes { acl: self.object_acl(call.take_acl()), storage_class, ..given })
    }
}
