//! The policy action of each S3 operation, as in the table of required permissions that AWS publishes.

use crate::action::Action;

/// How policies see an S3 operation: its action, its action with a `versionId`, and whether anonymous clients can be allowed to use it.
pub(crate) struct Operation {
    pub(crate) action: Action,
    pub(crate) versioned: Action,
    pub(crate) open: bool,
}

impl Operation {
    /// `None` for DeleteObjects, whose keys are authorized one by one, and for what is not implemented.
    pub(crate) fn named(name: &str) -> Option<Self> {
        use Action::*;
        let (action, versioned) = match name {
            "AbortMultipartUpload" => (AbortMultipartUpload, None),
            "CompleteMultipartUpload"
            | "CopyObject"
            | "CreateMultipartUpload"
            | "PutObject"
            | "UploadPart"
            | "UploadPartCopy" => (PutObject, None),
            "CreateBucket" => (CreateBucket, None),
            "DeleteBucket" => (DeleteBucket, None),
            "DeleteBucketCors" | "PutBucketCors" => (PutBucketCORS, None),
            "DeleteBucketEncryption" | "PutBucketEncryption" => (PutEncryptionConfiguration, None),
            "DeleteBucketLifecycle" | "PutBucketLifecycleConfiguration" => (PutLifecycleConfiguration, None),
            "DeleteBucketOwnershipControls" | "PutBucketOwnershipControls" => (PutBucketOwnershipControls, None),
            "DeleteBucketPolicy" => (DeleteBucketPolicy, None),
            "DeleteBucketReplication" | "PutBucketReplication" => (PutReplicationConfiguration, None),
            "DeleteBucketWebsite" => (DeleteBucketWebsite, None),
            "DeleteBucketTagging" | "PutBucketTagging" => (PutBucketTagging, None),
            "DeleteObject" => (DeleteObject, Some(DeleteObjectVersion)),
            "DeleteObjectTagging" => (DeleteObjectTagging, Some(DeleteObjectVersionTagging)),
            "DeletePublicAccessBlock" | "PutPublicAccessBlock" => (PutBucketPublicAccessBlock, None),
            "GetBucketAccelerateConfiguration" => (GetAccelerateConfiguration, None),
            "GetBucketAcl" => (GetBucketAcl, None),
            "GetBucketAnalyticsConfiguration" | "ListBucketAnalyticsConfigurations" => {
                (GetAnalyticsConfiguration, None)
            }
            "GetBucketCors" => (GetBucketCORS, None),
            "GetBucketEncryption" => (GetEncryptionConfiguration, None),
            "GetBucketIntelligentTieringConfiguration" | "ListBucketIntelligentTieringConfigurations" => {
                (GetIntelligentTieringConfiguration, None)
            }
            "GetBucketInventoryConfiguration" | "ListBucketInventoryConfigurations" => {
                (GetInventoryConfiguration, None)
            }
            "GetBucketLifecycleConfiguration" => (GetLifecycleConfiguration, None),
            "GetBucketLocation" => (GetBucketLocation, None),
            "GetBucketLogging" => (GetBucketLogging, None),
            "GetBucketMetricsConfiguration" | "ListBucketMetricsConfigurations" => (GetMetricsConfiguration, None),
            "GetBucketNotificationConfiguration" => (GetBucketNotification, None),
            "GetBucketOwnershipControls" => (GetBucketOwnershipControls, None),
            "GetBucketPolicy" => (GetBucketPolicy, None),
            "GetBucketPolicyStatus" => (GetBucketPolicyStatus, None),
            "GetBucketReplication" => (GetReplicationConfiguration, None),
            "GetBucketRequestPayment" => (GetBucketRequestPayment, None),
            "GetBucketTagging" => (GetBucketTagging, None),
            "GetBucketVersioning" => (GetBucketVersioning, None),
            "GetBucketWebsite" => (GetBucketWebsite, None),
            "GetObject" | "HeadObject" => (GetObject, Some(GetObjectVersion)),
            "GetObjectAcl" => (GetObjectAcl, Some(GetObjectVersionAcl)),
            "GetObjectAttributes" => (GetObjectAttributes, Some(GetObjectVersionAttributes)),
            "GetObjectLegalHold" => (GetObjectLegalHold, None),
            "GetObjectLockConfiguration" => (GetBucketObjectLockConfiguration, None),
            "GetObjectRetention" => (GetObjectRetention, None),
            "GetObjectTagging" => (GetObjectTagging, Some(GetObjectVersionTagging)),
            "GetPublicAccessBlock" => (GetBucketPublicAccessBlock, None),
            "HeadBucket" | "ListObjects" | "ListObjectsV2" => (ListBucket, None),
            "ListBuckets" => (ListAllMyBuckets, None),
            "ListMultipartUploads" => (ListBucketMultipartUploads, None),
            "ListObjectVersions" => (ListBucketVersions, None),
            "ListParts" => (ListMultipartUploadParts, None),
            "PutBucketAccelerateConfiguration" => (PutAccelerateConfiguration, None),
            "PutBucketAcl" => (PutBucketAcl, None),
            "PutBucketLogging" => (PutBucketLogging, None),
            "PutBucketNotificationConfiguration" => (PutBucketNotification, None),
            "PutBucketRequestPayment" => (PutBucketRequestPayment, None),
            "PutBucketPolicy" => (PutBucketPolicy, None),
            "PutBucketVersioning" => (PutBucketVersioning, None),
            "PutBucketWebsite" => (PutBucketWebsite, None),
            "PutObjectAcl" => (PutObjectAcl, Some(PutObjectVersionAcl)),
            "PutObjectLegalHold" => (PutObjectLegalHold, None),
            "PutObjectLockConfiguration" => (PutBucketObjectLockConfiguration, None),
            "PutObjectRetention" => (PutObjectRetention, None),
            "PutObjectTagging" => (PutObjectTagging, Some(PutObjectVersionTagging)),
            _ => return None,
        };
        // As in AWS, anonymous clients can neither copy nor use multipart uploads.
        let open = !action.needs_credentials() && (action != PutObject || name == "PutObject");
        Some(Self { action, versioned: versioned.unwrap_or(action), open })
    }
}

/// The action that an operation needs, for people who name the operation instead. The prefix `s3:` is optional.
pub(crate) fn action_of(operation: &str) -> Option<Action> {
    match operation.strip_prefix("s3:").unwrap_or(operation) {
        "DeleteObjects" => Some(Action::DeleteObject),
        name => Operation::named(name).map(|operation| operation.action),
    }
}
