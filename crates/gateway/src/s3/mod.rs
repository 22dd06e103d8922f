//! The S3 operations, on s3s. What is not listed in `operations!` answers `NotImplemented`, by s3s's
//! defaults. `docs/s3.md` says what each one takes and answers.

mod acls;
mod admission;
mod attributes;
mod buckets;
pub(crate) mod checksums;
mod circumstances;
mod conditions;
mod configuration;
mod copy;
mod cors;
mod customer_keys;
mod delegate;
mod delete;
mod encryption;
mod freshness;
mod get;
mod headers;
mod lifecycle;
mod list;
mod locks;
mod multipart;
mod permissions;
mod put;
mod quota;
mod storage_class;
mod tags;
mod transaction;
mod uploads;
mod versions;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aws_lc_rs::digest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use node::{BucketCache, Node, WriteError, WriteRequest};
use s3s::dto::{self, ETag, Owner, Timestamp};
use s3s::{S3, S3Error, S3Request, S3Response, S3Result, s3_error};
use tokio::sync::Semaphore;
use types::attributes::{Attributes, CannedAcl};
use types::command::{CopyObject, CreateUpload, Judged, PutObject, RequestToken, UploadPart, VersionSelector};
use types::limits::REQUEST_ID_LEN_MAX;
use types::object::Body;
use types::transaction::{Operation, Transact};
use types::{Op, OrderKey, Outcome, Refusal};

use crate::access::{Claim, Rules};
use crate::auth::Identities;
use crate::config::GatewayConfig;
use crate::context::RequestContext;
use crate::error;
use crate::limits::{JUDGEMENTS_MAX, LIFECYCLES_KEPT_LEN_MAX, RULES_KEPT_LEN_MAX, SENT_HELD_LEN, STRANGERS_BODIES_MAX};
use crate::preflight::Invocation;
pub(crate) use admission::Door;
use admission::Publishes;
use lifecycle::KeptLifecycle;
pub(crate) use transaction::{abortion, failed_header};

/// Base64 of the commit receipt.
const RECEIPT_HEADER: HeaderName = HeaderName::from_static("x-entangle-receipt");
/// The order key of the write, in hex.
const ORDER_HEADER: HeaderName = HeaderName::from_static("x-entangle-order");

/// The S3 side of a node.
#[derive(Clone)]
pub(crate) struct Frontend {
    pub(crate) node: Node,
    pub(crate) identities: Identities,
    revocation_bound: Duration,
    pub(crate) region: Arc<str>,
    pub(crate) body_idle: Duration,
    /// The rules of buckets, read and understood.
    kept_rules: Arc<BucketCache<Rules>>,
    kept_lifecycles: Arc<BucketCache<KeptLifecycle>>,
    owner: Arc<str>,
    /// Clients reach it over HTTPS.
    pub(crate) is_secure: bool,
    /// For what is read of bodies and not sent yet: a permit for each byte.
    sending: Arc<Semaphore>,
    /// The part of that which *strangers* may hold: those who come with a presigned URL, or without a signature.
    sending_to_strangers: Arc<Semaphore>,
    /// For the long bodies that strangers send: a permit for each.
    strangers_bodies: Arc<Semaphore>,
    /// The part of the memory for uploads that those bodies may hold: a permit for each byte.
    strangers_memory: Arc<Semaphore>,
}

/// What an operation that writes knows of its request beside its input.
pub(crate) struct Call {
    context: Arc<RequestContext>,
    principal: String,
    headers: HeaderMap,
    /// What else it does than it was let in for, and must be granted as well: reading the source of a copy.
    others: Vec<Claim>,
    /// The ACL that its head asks for; an operation that sets one takes it.
    acl: Option<CannedAcl>,
    publishes: Publishes,
    /// Stands for an encrypted body in the recognition of retries.
    fingerprint: Option<[u8; 32]>,
    /// A second write of the same request, which must not use the request's id again.
    is_follow_up: bool,
}

impl Call {
    pub(crate) fn of<T>(request: &mut S3Request<T>) -> S3Result<Self> {
        let context = RequestContext::of(request)?;
        let principal = context.caller.name().to_owned();
        let mut headers = core::mem::take(&mut request.headers);
        headers.extend(context.aside.stored.clone());
        let acl = headers.remove("x-amz-acl").map(|header| acls::canned(&header)).transpose()?;
        headers::refuse_unbuilt(&headers)?;
        conditions::refuse_ignored(context.operation(), &headers)?;
        Ok(Self {
            context,
            principal,
            headers,
            others: Vec::new(),
            acl,
            publishes: Publishes::Nothing,
            fingerprint: None,
            is_follow_up: false,
        })
    }

    /// The ACL for what it makes.
    fn take_acl(&mut self) -> CannedAcl {
        let acl = self.acl.take().unwrap_or_default();
        if acl != CannedAcl::Private {
            self.publishes = Publishes::Acl(acl);
        }
        acl
    }
}

/// A write that was not done: the rules by which it was judged have changed since. It is to be judged again.
struct Misjudged(Box<Op>);

/// The scheme by which a client has reached the cluster.
pub(crate) fn scheme(is_secure: bool) -> &'static str {
    if is_secure { "https" } else { "http" }
}

impl Frontend {
    pub(crate) fn new(node: Node, config: &GatewayConfig) -> Self {
        let owner = digest::digest(&digest::SHA256, node.cluster().to_string().as_bytes());
        let owner: String = owner.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let plan = *node.memory().plan();
        let kept_rules = Arc::new(BucketCache::new(RULES_KEPT_LEN_MAX.min(plan.rules_len)));
        let kept_lifecycles = Arc::new(BucketCache::new(LIFECYCLES_KEPT_LEN_MAX.min(plan.rules_len)));
        Self {
            identities: Identities::new(node.clone()),
            revocation_bound: config.revocation_bound,
            node,
            region: config.region.as_str().into(),
            body_idle: config.body_idle_timeout,
            kept_rules,
            kept_lifecycles,
            owner: owner.into(),
            is_secure: config.tls.is_some(),
            sending: Arc::new(Semaphore::new(config.sending_len_max)),
            sending_to_strangers: Arc::new(Semaphore::new(
                (config.sending_len_max.min(plan.share_len()) / 2).max(SENT_HELD_LEN as usize),
            )),
            strangers_memory: Arc::new(Semaphore::new(plan.share_len() / 2)),
            strangers_bodies: Arc::new(Semaphore::new(STRANGERS_BODIES_MAX)),
        }
    }

    /// The one owner of everything: the cluster.
    fn owner(&self) -> Owner {
        Owner { display_name: Some("entangle".to_owned()), id: Some(self.owner.to_string()) }
    }

    /// The canonical ID of the owner.
    pub(crate) fn owner_id(&self) -> &str {
        &self.owner
    }

    /// Fails while the cluster may have a member that predates [`catalog::LOGIC_WITH_EXTENDED_S3`].
    fn expect_extended(&self) -> S3Result<()> {
        let membership = self.node.membership();
        let (has, needed) = (membership.logic, catalog::LOGIC_WITH_EXTENDED_S3);
        if has >= needed || membership.members.len() == 1 {
            Ok(())
        } else {
            Err(error::write(&WriteError::Outdated { has, needed }))
        }
    }

    /// Adds the ACL and the storage class that a write asks for to the attributes of its object.
    fn attributes(&self, call: &mut Call, given: Attributes) -> S3Result<Attributes> {
        let storage_class = storage_class::of_headers(&call.headers)?;
        Ok(Attributes { acl: self.object_acl(call.take_acl()), storage_class, ..given })
    }

    /// Writes, and turns a refusal into its error. Both answers carry receipt and order.
    fn write(&self, call: &Call, op: Op) -> impl Future<Output = S3Result<(Outcome, HeaderMap)>> {
        self.write_boxed(call, Box::new(op))
    }

    /// An operation is large, and each future in the call chain would hold two copies of it.
    async fn write_boxed(&self, call: &Call, mut op: Box<Op>) -> S3Result<(Outcome, HeaderMap)> {
        if call.acl.is_some_and(|acl| acl != CannedAcl::Private) {
            return Err(s3_error!(NotImplemented, "This operation sets no ACL: x-amz-acl"));
        }
        for _ in 0..JUDGEMENTS_MAX {
            let judged = self.admit_write(call).await?;
            self.check_quota(&op)?;
            match self.propose(call, op, judged).await? {
                Ok((outcome, mut headers)) => {
                    self.tell_expiration(call, &outcome, &mut headers);
                    return Ok((outcome, headers));
                }
                Err(Misjudged(refused)) => op = refused,
            }
        }
        Err(judged_in_vain())
    }

    /// Writes what was judged so.
    async fn propose(
        &self,
        call: &Call,
        op: Box<Op>,
        judged: Vec<Judged>,
    ) -> S3Result<Result<(Outcome, HeaderMap), Misjudged>> {
        let invocation = call.context.preflight.invocation.as_ref().filter(|_| !call.is_follow_up);
        let request = invocation.map(|id| token(id, &op, call.fingerprint)).transpose()?;
        let wait = headers::wait(&call.headers)?;
        let is_change = matches!(*op, Op::ChangeObject(_));
        let request = WriteRequest { principal: call.principal.clone(), request, op: *op, wait, judged };
        let written = self.node.write(request).await.map_err(|error| error::write(&error))?;
        if let Some(refused) = written.refused {
            // Another member may have coordinated the write, and executed the change before this node.
            Box::pin(self.catch_up_shared()).await?;
            return Ok(Err(Misjudged(refused)));
        }
        let headers = evidence(written.order, written.receipt.as_deref());
        match written.outcome {
            Outcome::Refused(refusal) => {
                let mut answer = match refusal {
                    Refusal::DeleteMarker if is_change => s3_error!(MethodNotAllowed),
                    refusal => conditions::refusal(&refusal, &call.headers),
                };
                answer.set_headers(headers);
                Err(answer)
            }
            outcome => Ok(Ok((outcome, headers))),
        }
    }

    /// The bucket must exist. What is known here is enough to go on: the command judges again. That one is *not* there
    /// is said only by who has caught up: it may have been made at another node a moment ago.
    pub(crate) async fn expect_bucket(&self, bucket: &str) -> S3Result<Arc<catalog::rows::BucketRow>> {
        let find = || self.node.bucket(bucket).map_err(|error| error::read(&error));
        if let Some(row) = find()? {
            return Ok(row);
        }
        Box::pin(self.catch_up(bucket, "")).await?;
        find()?.ok_or_else(|| s3_error!(NoSuchBucket))
    }

    /// The bucket as a read must see it.
    pub(crate) async fn read_bucket(&self, bucket: &str) -> S3Result<Arc<catalog::rows::BucketRow>> {
        self.catch_up(bucket, "").await?;
        let row = self.node.bucket(bucket).map_err(|error| error::read(&error))?;
        row.ok_or_else(|| s3_error!(NoSuchBucket))
    }

    /// Waits until what is answered from the state here has every write of the key, and of its bucket, that anyone was told
    /// of.
    pub(crate) async fn catch_up(&self, bucket: &str, key: &str) -> S3Result<()> {
        self.node.catch_up(bucket, key).await.map_err(|error| error::write(&error))
    }

    /// The same for what all keys share: buckets, access keys and roles.
    pub(crate) async fn catch_up_shared(&self) -> S3Result<()> {
        self.node.catch_up_shared().await.map_err(|error| error::write(&error))
    }
}

/// The rules changed each time that a write was judged.
fn judged_in_vain() -> S3Error {
    s3_error!(ServiceUnavailable, "The bucket's access settings keep changing; try again.")
}

/// What lets the state machine know a retry.
fn token(id: &Invocation, op: &Op, fingerprint: Option<[u8; 32]>) -> S3Result<RequestToken> {
    let digest = call_digest(op, fingerprint);
    let id = match id {
        Invocation::Request(id) => id.clone(),
        // A request is one of a call by what it asks for, so another one is no misuse of the id.
        Invocation::Call(id) => format!("{id}/{}", BASE64.encode(&digest[..12])),
    };
    if id.len() > REQUEST_ID_LEN_MAX {
        return Err(s3_error!(InvalidArgument, "The request id is longer than {REQUEST_ID_LEN_MAX} bytes."));
    }
    Ok(RequestToken { id, digest })
}

/// What a call asks for, without where its body lies and what that is encrypted with: a retry places it anew, under another key.
/// Length, MD5 and checksum are left, which are those of the plain bytes. Under a customer's key, the `fingerprint` replaces them.
fn call_digest(op: &Op, fingerprint: Option<[u8; 32]>) -> [u8; 32] {
    let bodyless = match op {
        Op::PutObject(put) => Cow::Owned(Op::PutObject(bodyless_put(put))),
        Op::UploadPart(part) => {
            let body = Body::Inline(Bytes::new());
            let md5 = if part.salt.is_some() { [0; 16] } else { part.md5 };
            Cow::Owned(Op::UploadPart(UploadPart {
                body,
                digest: [0; 32],
                md5,
                sealed_key: None,
                salt: None,
                ..part.clone()
            }))
        }
        Op::CreateUpload(create) => {
            let attributes = Attributes { customer_key: None, ..create.attributes.clone() };
            Cow::Owned(Op::CreateUpload(CreateUpload { attributes, ..create.clone() }))
        }
        Op::CopyObject(copy) => Cow::Owned(Op::CopyObject(bodyless_copy(copy))),
        Op::Transact(transact) => {
            let bodyless = |operation: &Operation| match operation {
                Operation::Put(put) => Operation::Put(bodyless_put(put)),
                Operation::Copy(copy) => Operation::Copy(bodyless_copy(copy)),
                delete @ Operation::Delete { .. } => delete.clone(),
            };
            let operations = transact.operations.iter().map(bodyless).collect();
            Cow::Owned(Op::Transact(Transact { compares: transact.compares.clone(), operations }))
        }
        other => Cow::Borrowed(other),
    };
    let mut bytes = b"entangle/call/v1\n".to_vec();
    minicbor::encode(&*bodyless, &mut bytes).expect("encoding into a vector cannot fail");
    bytes.extend(fingerprint.into_iter().flatten());
    let mut hash = [0; 32];
    hash.copy_from_slice(digest::digest(&digest::SHA256, &bytes).as_ref());
    hash
}

fn bodyless_put(put: &PutObject) -> PutObject {
    let mut put = PutObject { body: Body::Inline(Bytes::new()), digest: [0; 32], sealed_key: None, ..put.clone() };
    if put.attributes.customer_key.take().is_some() {
        put.md5 = [0; 16];
    }
    put
}

/// Without what the gateway made of the source: that may have changed since, above all by the copy itself where it goes onto its source.
fn bodyless_copy(copy: &CopyObject) -> CopyObject {
    CopyObject { checksum: None, expect: None, anew: None, ..copy.clone() }
}

/// Where the entry of a write stands in the ledger, and the receipt.
pub(crate) fn evidence(order: OrderKey, receipt: Option<&[u8]>) -> HeaderMap {
    let mut headers = order_header(order);
    if let Some(receipt) = receipt
        && let Ok(receipt) = HeaderValue::try_from(base64_simd::STANDARD.encode_to_string(receipt))
    {
        headers.insert(RECEIPT_HEADER, receipt);
    }
    headers
}

/// The order key of a write, as answers to it and to reads of what it wrote tell it.
fn order_header(order: OrderKey) -> HeaderMap {
    /// The map usually becomes that of the response, so it has room for all its headers.
    const RESPONSE_HEADERS: usize = 12;
    let mut headers = HeaderMap::with_capacity(RESPONSE_HEADERS);
    if let Ok(value) = HeaderValue::try_from(order.to_hex()) {
        headers.insert(ORDER_HEADER, value);
    }
    headers
}

/// An outcome that the operation cannot have: a defect, not the client's doing.
pub(crate) fn unexpected(outcome: &Outcome) -> S3Error {
    tracing::error!(?outcome, "an operation had an unexpected outcome");
    s3_error!(InternalError)
}

/// `versionId` as clients send it.
pub(crate) fn version_selector(text: Option<&str>) -> S3Result<Option<VersionSelector>> {
    match text {
        None => Ok(None),
        Some("") => Err(s3_error!(InvalidArgument, "Version id cannot be the empty string")),
        Some("null") => Ok(Some(VersionSelector::Null)),
        Some(text) => match OrderKey::from_hex(text) {
            Some(order) => Ok(Some(VersionSelector::Id(order))),
            None => Err(s3_error!(InvalidArgument, "Invalid version id specified")),
        },
    }
}

/// The upload id as clients send it. One that cannot be one names no upload.
fn upload_id(text: &str) -> S3Result<OrderKey> {
    OrderKey::from_hex(text).ok_or_else(|| s3_error!(NoSuchUpload))
}

/// The version id of a write, as headers show it.
pub(crate) fn version_text(version: Option<OrderKey>, null_version: bool) -> Option<String> {
    version.map(OrderKey::to_hex).or_else(|| null_version.then(|| "null".to_owned()))
}

/// What is beyond the year 9999 (a lifecycle may count days without end) counts as its end: S3 cannot write it down.
fn timestamp(unix_ms: u64) -> Timestamp {
    Timestamp::from(SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms))
}

/// Milliseconds since the Unix epoch; times before it count as the epoch.
fn unix_ms(timestamp: &Timestamp) -> u64 {
    let at = time::OffsetDateTime::from(timestamp.clone());
    u64::try_from(at.unix_timestamp_nanos() / 1_000_000).unwrap_or(0)
}

fn etag(value: impl Into<String>) -> ETag {
    ETag::Strong(value.into())
}

fn len_i64(len: u64) -> i64 {
    i64::try_from(len).unwrap_or(i64::MAX)
}

/// Implements [`S3`] by methods of the same names on [`Frontend`]: an inherent method goes before that of the
/// trait. [`Door`] has let the request in; what is read is judged once more when it is there.
macro_rules! operations {
    ($($method:ident($input:ident) -> $output:ident as $name:literal;)*) => {
        #[async_trait::async_trait]
        impl S3 for Frontend {
            $(async fn $method(&self, request: S3Request<dto::$input>) -> S3Result<S3Response<dto::$output>> {
                let context = RequestContext::of(&request)?;
                context.set_operation($name);
                let answer = Self::$method(self, request).await;
                self.release(&context, answer)
            })*
        }

        const OPERATIONS: &[&str] = &[$($name),*];
    };
}

operations! {
    abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput as "AbortMultipartUpload";
    complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput as "CompleteMultipartUpload";
    copy_object(CopyObjectInput) -> CopyObjectOutput as "CopyObject";
    create_bucket(CreateBucketInput) -> CreateBucketOutput as "CreateBucket";
    create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput as "CreateMultipartUpload";
    delete_bucket(DeleteBucketInput) -> DeleteBucketOutput as "DeleteBucket";
    delete_bucket_cors(DeleteBucketCorsInput) -> DeleteBucketCorsOutput as "DeleteBucketCors";
    delete_bucket_encryption(DeleteBucketEncryptionInput) -> DeleteBucketEncryptionOutput as "DeleteBucketEncryption";
    delete_bucket_lifecycle(DeleteBucketLifecycleInput) -> DeleteBucketLifecycleOutput as "DeleteBucketLifecycle";
    delete_bucket_ownership_controls(DeleteBucketOwnershipControlsInput) -> DeleteBucketOwnershipControlsOutput as "DeleteBucketOwnershipControls";
    delete_bucket_policy(DeleteBucketPolicyInput) -> DeleteBucketPolicyOutput as "DeleteBucketPolicy";
    delete_bucket_replication(DeleteBucketReplicationInput) -> DeleteBucketReplicationOutput as "DeleteBucketReplication";
    delete_bucket_tagging(DeleteBucketTaggingInput) -> DeleteBucketTaggingOutput as "DeleteBucketTagging";
    delete_bucket_website(DeleteBucketWebsiteInput) -> DeleteBucketWebsiteOutput as "DeleteBucketWebsite";
    delete_object(DeleteObjectInput) -> DeleteObjectOutput as "DeleteObject";
    delete_object_tagging(DeleteObjectTaggingInput) -> DeleteObjectTaggingOutput as "DeleteObjectTagging";
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput as "DeleteObjects";
    delete_public_access_block(DeletePublicAccessBlockInput) -> DeletePublicAccessBlockOutput as "DeletePublicAccessBlock";
    get_bucket_accelerate_configuration(GetBucketAccelerateConfigurationInput) -> GetBucketAccelerateConfigurationOutput as "GetBucketAccelerateConfiguration";
    get_bucket_acl(GetBucketAclInput) -> GetBucketAclOutput as "GetBucketAcl";
    get_bucket_analytics_configuration(GetBucketAnalyticsConfigurationInput) -> GetBucketAnalyticsConfigurationOutput as "GetBucketAnalyticsConfiguration";
    get_bucket_cors(GetBucketCorsInput) -> GetBucketCorsOutput as "GetBucketCors";
    get_bucket_encryption(GetBucketEncryptionInput) -> GetBucketEncryptionOutput as "GetBucketEncryption";
    get_bucket_intelligent_tiering_configuration(GetBucketIntelligentTieringConfigurationInput) -> GetBucketIntelligentTieringConfigurationOutput as "GetBucketIntelligentTieringConfiguration";
    get_bucket_inventory_configuration(GetBucketInventoryConfigurationInput) -> GetBucketInventoryConfigurationOutput as "GetBucketInventoryConfiguration";
    get_bucket_lifecycle_configuration(GetBucketLifecycleConfigurationInput) -> GetBucketLifecycleConfigurationOutput as "GetBucketLifecycleConfiguration";
    get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput as "GetBucketLocation";
    get_bucket_logging(GetBucketLoggingInput) -> GetBucketLoggingOutput as "GetBucketLogging";
    get_bucket_metrics_configuration(GetBucketMetricsConfigurationInput) -> GetBucketMetricsConfigurationOutput as "GetBucketMetricsConfiguration";
    get_bucket_notification_configuration(GetBucketNotificationConfigurationInput) -> GetBucketNotificationConfigurationOutput as "GetBucketNotificationConfiguration";
    get_bucket_ownership_controls(GetBucketOwnershipControlsInput) -> GetBucketOwnershipControlsOutput as "GetBucketOwnershipControls";
    get_bucket_policy(GetBucketPolicyInput) -> GetBucketPolicyOutput as "GetBucketPolicy";
    get_bucket_policy_status(GetBucketPolicyStatusInput) -> GetBucketPolicyStatusOutput as "GetBucketPolicyStatus";
    get_bucket_replication(GetBucketReplicationInput) -> GetBucketReplicationOutput as "GetBucketReplication";
    get_bucket_request_payment(GetBucketRequestPaymentInput) -> GetBucketRequestPaymentOutput as "GetBucketRequestPayment";
    get_bucket_tagging(GetBucketTaggingInput) -> GetBucketTaggingOutput as "GetBucketTagging";
    get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput as "GetBucketVersioning";
    get_bucket_website(GetBucketWebsiteInput) -> GetBucketWebsiteOutput as "GetBucketWebsite";
    get_object(GetObjectInput) -> GetObjectOutput as "GetObject";
    get_object_acl(GetObjectAclInput) -> GetObjectAclOutput as "GetObjectAcl";
    get_object_attributes(GetObjectAttributesInput) -> GetObjectAttributesOutput as "GetObjectAttributes";
    get_object_legal_hold(GetObjectLegalHoldInput) -> GetObjectLegalHoldOutput as "GetObjectLegalHold";
    get_object_lock_configuration(GetObjectLockConfigurationInput) -> GetObjectLockConfigurationOutput as "GetObjectLockConfiguration";
    get_object_retention(GetObjectRetentionInput) -> GetObjectRetentionOutput as "GetObjectRetention";
    get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput as "GetObjectTagging";
    get_public_access_block(GetPublicAccessBlockInput) -> GetPublicAccessBlockOutput as "GetPublicAccessBlock";
    head_bucket(HeadBucketInput) -> HeadBucketOutput as "HeadBucket";
    head_object(HeadObjectInput) -> HeadObjectOutput as "HeadObject";
    list_bucket_analytics_configurations(ListBucketAnalyticsConfigurationsInput) -> ListBucketAnalyticsConfigurationsOutput as "ListBucketAnalyticsConfigurations";
    list_bucket_intelligent_tiering_configurations(ListBucketIntelligentTieringConfigurationsInput) -> ListBucketIntelligentTieringConfigurationsOutput as "ListBucketIntelligentTieringConfigurations";
    list_bucket_inventory_configurations(ListBucketInventoryConfigurationsInput) -> ListBucketInventoryConfigurationsOutput as "ListBucketInventoryConfigurations";
    list_bucket_metrics_configurations(ListBucketMetricsConfigurationsInput) -> ListBucketMetricsConfigurationsOutput as "ListBucketMetricsConfigurations";
    list_buckets(ListBucketsInput) -> ListBucketsOutput as "ListBuckets";
    list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput as "ListMultipartUploads";
    list_object_versions(ListObjectVersionsInput) -> ListObjectVersionsOutput as "ListObjectVersions";
    list_objects(ListObjectsInput) -> ListObjectsOutput as "ListObjects";
    list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output as "ListObjectsV2";
    list_parts(ListPartsInput) -> ListPartsOutput as "ListParts";
    put_bucket_accelerate_configuration(PutBucketAccelerateConfigurationInput) -> PutBucketAccelerateConfigurationOutput as "PutBucketAccelerateConfiguration";
    put_bucket_acl(PutBucketAclInput) -> PutBucketAclOutput as "PutBucketAcl";
    put_bucket_cors(PutBucketCorsInput) -> PutBucketCorsOutput as "PutBucketCors";
    put_bucket_encryption(PutBucketEncryptionInput) -> PutBucketEncryptionOutput as "PutBucketEncryption";
    put_bucket_lifecycle_configuration(PutBucketLifecycleConfigurationInput) -> PutBucketLifecycleConfigurationOutput as "PutBucketLifecycleConfiguration";
    put_bucket_logging(PutBucketLoggingInput) -> PutBucketLoggingOutput as "PutBucketLogging";
    put_bucket_notification_configuration(PutBucketNotificationConfigurationInput) -> PutBucketNotificationConfigurationOutput as "PutBucketNotificationConfiguration";
    put_bucket_ownership_controls(PutBucketOwnershipControlsInput) -> PutBucketOwnershipControlsOutput as "PutBucketOwnershipControls";
    put_bucket_policy(PutBucketPolicyInput) -> PutBucketPolicyOutput as "PutBucketPolicy";
    put_bucket_request_payment(PutBucketRequestPaymentInput) -> PutBucketRequestPaymentOutput as "PutBucketRequestPayment";
    put_bucket_tagging(PutBucketTaggingInput) -> PutBucketTaggingOutput as "PutBucketTagging";
    put_bucket_versioning(PutBucketVersioningInput) -> PutBucketVersioningOutput as "PutBucketVersioning";
    put_object(PutObjectInput) -> PutObjectOutput as "PutObject";
    put_object_acl(PutObjectAclInput) -> PutObjectAclOutput as "PutObjectAcl";
    put_object_legal_hold(PutObjectLegalHoldInput) -> PutObjectLegalHoldOutput as "PutObjectLegalHold";
    put_object_lock_configuration(PutObjectLockConfigurationInput) -> PutObjectLockConfigurationOutput as "PutObjectLockConfiguration";
    put_object_retention(PutObjectRetentionInput) -> PutObjectRetentionOutput as "PutObjectRetention";
    put_object_tagging(PutObjectTaggingInput) -> PutObjectTaggingOutput as "PutObjectTagging";
    put_public_access_block(PutPublicAccessBlockInput) -> PutPublicAccessBlockOutput as "PutPublicAccessBlock";
    upload_part(UploadPartInput) -> UploadPartOutput as "UploadPart";
    upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput as "UploadPartCopy";
}
