//! Every operation and route against every kind of principal.
//!
//! Each row names the IAM action that AWS requires for the operation, and the lowest grant that includes it. The expected outcomes are
//! generated from those two columns, and none is taken from the gateway's own tables.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::json;

use crate::client::{Answer, Client, Request};
use crate::principals::{SECRET, add_key, allow, assume, iam, native, put_role, session};
use crate::server::Server;

/// The least that a request needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Needs {
    Signature,
    /// Any grant in the bucket, whatever its prefix.
    AnyGrant,
    Read,
    /// The level `read` on the whole bucket.
    ReadBucket,
    Write,
    /// The level `owner` on the object.
    OwnObject,
    /// The level `owner` on the whole bucket.
    OwnBucket,
    Monitor,
    Admin,
}
use Needs::{Admin, AnyGrant, Monitor, OwnBucket, OwnObject, Read, ReadBucket, Signature, Write};

/// The operation, the request, its body, what it needs, and the actions that a policy must allow.
pub(crate) type Row = (&'static str, &'static str, &'static str, Needs, &'static str);

const TAGS: &str = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
const BUCKET_TAGS: &str =
    "<CreateBucketConfiguration><Tags><Tag><Key>a</Key><Value>b</Value></Tag></Tags></CreateBucketConfiguration>";
const PARTS: &str =
    "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>x</ETag></Part></CompleteMultipartUpload>";
const CORS: &str = "<CORSConfiguration><CORSRule><AllowedMethod>GET</AllowedMethod><AllowedOrigin>*</AllowedOrigin></CORSRule></CORSConfiguration>";
const ENCRYPTION: &str = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256\
    </SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
const OWNERSHIP: &str =
    "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>";
const PAYER: &str = "<RequestPaymentConfiguration><Payer>BucketOwner</Payer></RequestPaymentConfiguration>";
const PUT_IN_TXN: &str = r#"{"operations":[{"put":{"bucket":"bkt","key":"in/t"}}]}"#;
const COPY_IN_TXN: &str =
    r#"{"operations":[{"copy":{"source":{"bucket":"bkt","key":"in/k"},"bucket":"bkt","key":"in/t"}}]}"#;
const COPY_TAGGED_IN_TXN: &str =
    r#"{"operations":[{"copy":{"source":{"bucket":"bkt","key":"in/tagged"},"bucket":"bkt","key":"in/t"}}]}"#;
const WHOLE_BUCKET: &str =
    "ListBucket ListBucketVersions GetObject GetObjectVersion GetObjectTagging GetObjectVersionTagging";
const RETAIN: &str = "x-amz-object-lock-mode:GOVERNANCE x-amz-object-lock-retain-until-date:2999-01-01T00:00:00Z";
const DELETE_IN_TXN: &str = r#"{"operations":[{"delete":{"bucket":"bkt","key":"in/t"}}]}"#;

/// Words after the target are headers. `$ID` is a well-formed upload ID and order key, and `$N` the root of the native routes.
/// An action with a question mark needs no allowance, but a denial of it counts.
#[rustfmt::skip]
pub(crate) const ROWS: &[Row] = &[
    ("ListBuckets", "GET /", "", Signature, ""),
    ("CreateBucket", "PUT /bkt", "", OwnBucket, "CreateBucket"),
    ("CreateBucket", "PUT /bkt x-amz-acl:private", "", OwnBucket, "CreateBucket"),
    ("CreateBucket", "PUT /bkt x-amz-acl:public-read", "", OwnBucket, "CreateBucket PutBucketAcl"),
    ("CreateBucket", "PUT /bkt x-amz-object-ownership:ObjectWriter", "", OwnBucket, "CreateBucket PutBucketOwnershipControls"),
    ("CreateBucket", "PUT /bkt x-amz-bucket-object-lock-enabled:true", "", OwnBucket, "CreateBucket PutBucketObjectLockConfiguration PutBucketVersioning"),
    ("CreateBucket", "PUT /bkt", BUCKET_TAGS, OwnBucket, "CreateBucket TagResource"),
    ("DeleteBucket", "DELETE /bkt", "", OwnBucket, "DeleteBucket"),
    ("HeadBucket", "HEAD /bkt", "", AnyGrant, "ListBucket"),
    ("GetBucketLocation", "GET /bkt?location", "", AnyGrant, "GetBucketLocation"),
    ("ListObjects", "GET /bkt?prefix=in/", "", Read, "ListBucket"),
    ("ListObjectsV2", "GET /bkt?list-type=2&prefix=in/", "", Read, "ListBucket"),
    ("ListObjectVersions", "GET /bkt?versions&prefix=in/", "", Read, "ListBucketVersions"),
    ("ListMultipartUploads", "GET /bkt?uploads&prefix=in/", "", Write, "ListBucketMultipartUploads"),
    ("GetObject", "GET /bkt/in/k", "", Read, "GetObject"),
    ("GetObject", "GET /bkt/in/k?versionId=null", "", Read, "GetObjectVersion"),
    ("GetObject", "PRESIGNED-GET /bkt/in/k", "", Read, "GetObject"),
    ("HeadObject", "HEAD /bkt/in/k", "", Read, "GetObject"),
    ("GetObjectAttributes", "GET /bkt/in/k?attributes x-amz-object-attributes:ETag", "", Read, "GetObjectAttributes? GetObject"),
    ("GetObjectAttributes", "GET /bkt/in/k?attributes&versionId=null x-amz-object-attributes:ETag", "", Read, "GetObjectVersionAttributes? GetObjectVersion"),
    ("HeadObject", "HEAD /bkt/in/k?versionId=null", "", Read, "GetObjectVersion"),
    ("GetObjectAcl", "GET /bkt/in/k?acl&versionId=null", "", Read, "GetObjectVersionAcl"),
    ("GetObjectTagging", "GET /bkt/in/k?tagging&versionId=null", "", Read, "GetObjectVersionTagging"),
    ("GetObjectAcl", "GET /bkt/in/k?acl", "", Read, "GetObjectAcl"),
    ("GetObjectTagging", "GET /bkt/in/k?tagging", "", Read, "GetObjectTagging"),
    ("GetObjectLegalHold", "GET /bkt/in/k?legal-hold", "", Read, "GetObjectLegalHold"),
    ("GetObjectRetention", "GET /bkt/in/k?retention", "", Read, "GetObjectRetention"),
    ("PutObject", "PUT /bkt/in/n", "x", Write, "PutObject"),
    ("PutObject", "PRESIGNED-PUT /bkt/in/n", "x", Write, "PutObject"),
    ("PutObject", "PUT /bkt/in/n x-amz-acl:private", "x", Write, "PutObject PutObjectAcl"),
    ("PutObject", "PUT /bkt/in/n x-amz-acl:public-read", "x", OwnObject, "PutObject PutObjectAcl"),
    ("PutObject", "PUT /bkt/in/n x-amz-tagging:a=b", "x", Write, "PutObject PutObjectTagging"),
    ("PutObject", "PUT /bkt/in/n if-match:\"x\"", "x", Write, "PutObject GetObject"),
    ("PutObject", "PUT /bkt/in/n if-none-match:*", "x", Write, "PutObject"),
    ("PutObject", "PUT /bkt/in/n if-none-match:\"x\"", "x", Write, "PutObject GetObject"),
    ("PutObject", "PUT /bkt/in/n x-amz-grant-read:uri=http://acs.amazonaws.com/groups/global/AllUsers", "x", OwnObject, "PutObject PutObjectAcl"),
    ("PutObject", "PUT /bkt/in/n $RETAIN", "x", OwnObject, "PutObject PutObjectRetention"),
    ("PutObject", "PUT /bkt/in/n x-amz-object-lock-legal-hold:ON", "x", OwnObject, "PutObject PutObjectLegalHold"),
    ("PostObject", "FORM /bkt", "", Write, "PutObject"),
    ("CopyObject", "PUT /bkt/in/n x-amz-copy-source:/bkt/in/k", "", Write, "PutObject GetObject"),
    ("CopyObject", "PUT /bkt/in/n x-amz-copy-source:/private/k", "", Admin, ""),
    ("CopyObject", "PUT /bkt/in/n x-amz-copy-source:/bkt/in/k?versionId=null", "", Write, "PutObject GetObjectVersion"),
    ("CopyObject", "PUT /bkt/in/n x-amz-copy-source:/bkt/in/k x-amz-acl:public-read", "", OwnObject, "PutObject GetObject PutObjectAcl"),
    ("CopyObject", "PUT /bkt/in/n x-amz-copy-source:/bkt/in/k $RETAIN", "", OwnObject, "PutObject GetObject PutObjectRetention"),
    ("CopyObject", "PUT /bkt/in/n x-amz-copy-source:/bkt/in/k x-amz-object-lock-legal-hold:ON", "", OwnObject, "PutObject GetObject PutObjectLegalHold"),
    ("CopyObject", "PUT /bkt/in/n x-amz-copy-source:/bkt/in/tagged", "", Write, "PutObject GetObject GetObjectTagging PutObjectTagging"),
    ("CopyObject", "PUT /bkt/in/n x-amz-copy-source:/bkt/in/tagged?versionId=null", "", Write, "PutObject GetObjectVersion GetObjectVersionTagging PutObjectTagging"),
    ("CopyObject", "PUT /bkt/in/n x-amz-copy-source:/bkt/in/tagged x-amz-tagging-directive:REPLACE", "", Write, "PutObject GetObject"),
    ("CopyObject", "PUT /bkt/in/n x-amz-copy-source:/bkt/in/tagged x-amz-tagging-directive:REPLACE x-amz-tagging:c=d", "", Write, "PutObject GetObject PutObjectTagging"),
    ("DeleteObject", "DELETE /bkt/in/n if-match:\"x\"", "", Write, "DeleteObject GetObject"),
    ("DeleteObject", "DELETE /bkt/in/n", "", Write, "DeleteObject"),
    ("DeleteObject", "DELETE /bkt/in/n?versionId=null", "", Write, "DeleteObjectVersion"),
    ("DeleteObject", "DELETE /bkt/in/n x-amz-bypass-governance-retention:true", "", OwnObject, "DeleteObject BypassGovernanceRetention"),
    ("DeleteObjects", "POST /bkt?delete", "<Delete><Object><Key>in/n</Key></Object></Delete>", Write, "DeleteObject"),
    ("DeleteObjects", "POST /bkt?delete", "<Delete><Object><Key>in/n</Key><VersionId>null</VersionId></Object></Delete>", Write, "DeleteObjectVersion"),
    ("DeleteObjects", "POST /bkt?delete", "<Delete><Object><Key>in/n</Key><ETag>x</ETag></Object></Delete>", Write, "DeleteObject GetObject"),
    ("PutObjectTagging", "PUT /bkt/in/k?tagging&versionId=null", TAGS, Write, "PutObjectVersionTagging"),
    ("DeleteObjectTagging", "DELETE /bkt/in/k?tagging&versionId=null", "", Write, "DeleteObjectVersionTagging"),
    ("PutObjectAcl", "PUT /bkt/in/k?acl&versionId=null x-amz-acl:private", "", OwnObject, "PutObjectVersionAcl"),
    ("PutObjectRetention", "PUT /bkt/in/k?retention x-amz-bypass-governance-retention:true", "<Retention/>", OwnObject, "PutObjectRetention BypassGovernanceRetention"),
    ("PutObjectTagging", "PUT /bkt/in/k?tagging", TAGS, Write, "PutObjectTagging"),
    ("DeleteObjectTagging", "DELETE /bkt/in/k?tagging", "", Write, "DeleteObjectTagging"),
    ("PutObjectAcl", "PUT /bkt/in/k?acl x-amz-acl:private", "", OwnObject, "PutObjectAcl"),
    ("PutObjectLegalHold", "PUT /bkt/in/k?legal-hold", "<LegalHold><Status>OFF</Status></LegalHold>", OwnObject, "PutObjectLegalHold"),
    ("PutObjectRetention", "PUT /bkt/in/k?retention", "<Retention/>", OwnObject, "PutObjectRetention"),
    ("CreateMultipartUpload", "POST /bkt/in/n?uploads", "", Write, "PutObject"),
    ("CreateMultipartUpload", "POST /bkt/in/n?uploads x-amz-acl:public-read", "", OwnObject, "PutObject PutObjectAcl"),
    ("CreateMultipartUpload", "POST /bkt/in/n?uploads x-amz-tagging:a=b", "", Write, "PutObject PutObjectTagging"),
    ("CreateMultipartUpload", "POST /bkt/in/n?uploads $RETAIN", "", OwnObject, "PutObject PutObjectRetention"),
    ("CreateMultipartUpload", "POST /bkt/in/n?uploads x-amz-object-lock-legal-hold:ON", "", OwnObject, "PutObject PutObjectLegalHold"),
    ("CompleteMultipartUpload", "POST /bkt/in/n?uploadId=$ID if-match:\"x\"", PARTS, Write, "PutObject GetObject"),
    ("UploadPartCopy", "PUT /bkt/in/n?partNumber=1&uploadId=$ID x-amz-copy-source:/bkt/in/tagged?versionId=null", "", Write, "PutObject GetObjectVersion"),
    ("UploadPart", "PUT /bkt/in/n?partNumber=1&uploadId=$ID", "x", Write, "PutObject"),
    ("UploadPartCopy", "PUT /bkt/in/n?partNumber=1&uploadId=$ID x-amz-copy-source:/bkt/in/k", "", Write, "PutObject GetObject"),
    ("ListParts", "GET /bkt/in/n?uploadId=$ID", "", Write, "ListMultipartUploadParts"),
    ("CompleteMultipartUpload", "POST /bkt/in/n?uploadId=$ID", PARTS, Write, "PutObject"),
    ("AbortMultipartUpload", "DELETE /bkt/in/n?uploadId=$ID", "", Write, "AbortMultipartUpload"),
    ("GetBucketAcl", "GET /bkt?acl", "", OwnBucket, "GetBucketAcl"),
    ("PutBucketAcl", "PUT /bkt?acl x-amz-acl:private", "", OwnBucket, "PutBucketAcl"),
    ("GetBucketCors", "GET /bkt?cors", "", OwnBucket, "GetBucketCORS"),
    ("PutBucketCors", "PUT /bkt?cors", CORS, OwnBucket, "PutBucketCORS"),
    ("DeleteBucketCors", "DELETE /bkt?cors", "", OwnBucket, "PutBucketCORS"),
    ("GetBucketEncryption", "GET /bkt?encryption", "", OwnBucket, "GetEncryptionConfiguration"),
    ("PutBucketEncryption", "PUT /bkt?encryption", ENCRYPTION, OwnBucket, "PutEncryptionConfiguration"),
    ("DeleteBucketEncryption", "DELETE /bkt?encryption", "", OwnBucket, "PutEncryptionConfiguration"),
    ("GetBucketLifecycleConfiguration", "GET /bkt?lifecycle", "", OwnBucket, "GetLifecycleConfiguration"),
    ("PutBucketLifecycleConfiguration", "PUT /bkt?lifecycle", "<LifecycleConfiguration/>", OwnBucket, "PutLifecycleConfiguration"),
    ("DeleteBucketLifecycle", "DELETE /bkt?lifecycle", "", OwnBucket, "PutLifecycleConfiguration"),
    ("GetBucketOwnershipControls", "GET /bkt?ownershipControls", "", OwnBucket, "GetBucketOwnershipControls"),
    ("PutBucketOwnershipControls", "PUT /bkt?ownershipControls", OWNERSHIP, OwnBucket, "PutBucketOwnershipControls"),
    ("DeleteBucketOwnershipControls", "DELETE /bkt?ownershipControls", "", OwnBucket, "PutBucketOwnershipControls"),
    ("GetBucketPolicy", "GET /bkt?policy", "", OwnBucket, "GetBucketPolicy"),
    ("GetBucketPolicyStatus", "GET /bkt?policyStatus", "", OwnBucket, "GetBucketPolicyStatus"),
    ("PutBucketPolicy", "PUT /bkt?policy", "{}", OwnBucket, "PutBucketPolicy"),
    ("DeleteBucketPolicy", "DELETE /bkt?policy", "", OwnBucket, "DeleteBucketPolicy"),
    ("GetPublicAccessBlock", "GET /bkt?publicAccessBlock", "", OwnBucket, "GetBucketPublicAccessBlock"),
    ("PutPublicAccessBlock", "PUT /bkt?publicAccessBlock", "<PublicAccessBlockConfiguration/>", OwnBucket, "PutBucketPublicAccessBlock"),
    ("DeletePublicAccessBlock", "DELETE /bkt?publicAccessBlock", "", OwnBucket, "PutBucketPublicAccessBlock"),
    ("GetBucketTagging", "GET /bkt?tagging", "", OwnBucket, "GetBucketTagging"),
    ("PutBucketTagging", "PUT /bkt?tagging", TAGS, OwnBucket, "PutBucketTagging"),
    ("DeleteBucketTagging", "DELETE /bkt?tagging", "", OwnBucket, "PutBucketTagging"),
    ("GetBucketVersioning", "GET /bkt?versioning", "", OwnBucket, "GetBucketVersioning"),
    ("PutBucketVersioning", "PUT /bkt?versioning", "<VersioningConfiguration/>", OwnBucket, "PutBucketVersioning"),
    ("GetObjectLockConfiguration", "GET /bkt?object-lock", "", OwnBucket, "GetBucketObjectLockConfiguration"),
    ("PutObjectLockConfiguration", "PUT /bkt?object-lock", "<ObjectLockConfiguration/>", OwnBucket, "PutBucketObjectLockConfiguration"),
    ("GetBucketAccelerateConfiguration", "GET /bkt?accelerate", "", OwnBucket, "GetAccelerateConfiguration"),
    ("PutBucketAccelerateConfiguration", "PUT /bkt?accelerate", "<AccelerateConfiguration/>", OwnBucket, "PutAccelerateConfiguration"),
    ("GetBucketLogging", "GET /bkt?logging", "", OwnBucket, "GetBucketLogging"),
    ("PutBucketLogging", "PUT /bkt?logging", "<BucketLoggingStatus/>", OwnBucket, "PutBucketLogging"),
    ("GetBucketNotificationConfiguration", "GET /bkt?notification", "", OwnBucket, "GetBucketNotification"),
    ("PutBucketNotificationConfiguration", "PUT /bkt?notification", "<NotificationConfiguration/>", OwnBucket, "PutBucketNotification"),
    ("GetBucketRequestPayment", "GET /bkt?requestPayment", "", OwnBucket, "GetBucketRequestPayment"),
    ("PutBucketRequestPayment", "PUT /bkt?requestPayment", PAYER, OwnBucket, "PutBucketRequestPayment"),
    ("GetBucketReplication", "GET /bkt?replication", "", OwnBucket, "GetReplicationConfiguration"),
    ("PutBucketReplication", "PUT /bkt?replication", "<ReplicationConfiguration><Role/><Rule><Status>Disabled</Status><Destination><Bucket>arn:aws:s3:::a</Bucket></Destination></Rule></ReplicationConfiguration>", OwnBucket, "PutReplicationConfiguration"),
    ("DeleteBucketReplication", "DELETE /bkt?replication", "", OwnBucket, "PutReplicationConfiguration"),
    ("GetBucketWebsite", "GET /bkt?website", "", OwnBucket, "GetBucketWebsite"),
    ("PutBucketWebsite", "PUT /bkt?website", "<WebsiteConfiguration/>", OwnBucket, "PutBucketWebsite"),
    ("DeleteBucketWebsite", "DELETE /bkt?website", "", OwnBucket, "DeleteBucketWebsite"),
    ("GetBucketAnalyticsConfiguration", "GET /bkt?analytics&id=a", "", OwnBucket, "GetAnalyticsConfiguration"),
    ("ListBucketAnalyticsConfigurations", "GET /bkt?analytics", "", OwnBucket, "GetAnalyticsConfiguration"),
    ("GetBucketIntelligentTieringConfiguration", "GET /bkt?intelligent-tiering&id=a", "", OwnBucket, "GetIntelligentTieringConfiguration"),
    ("ListBucketIntelligentTieringConfigurations", "GET /bkt?intelligent-tiering", "", OwnBucket, "GetIntelligentTieringConfiguration"),
    ("GetBucketInventoryConfiguration", "GET /bkt?inventory&id=a", "", OwnBucket, "GetInventoryConfiguration"),
    ("ListBucketInventoryConfigurations", "GET /bkt?inventory", "", OwnBucket, "GetInventoryConfiguration"),
    ("GetBucketMetricsConfiguration", "GET /bkt?metrics&id=a", "", OwnBucket, "GetMetricsConfiguration"),
    ("ListBucketMetricsConfigurations", "GET /bkt?metrics", "", OwnBucket, "GetMetricsConfiguration"),
    ("NativeObject", "GET $N/o/bkt/in/k", "", Read, "GetObject"),
    ("NativeObject", "PUT $N/o/bkt/in/n", "x", Write, "PutObject"),
    ("NativeObject", "DELETE $N/o/bkt/in/n", "", Write, "DeleteObject"),
    ("NativeTransaction", "POST $N/txn", PUT_IN_TXN, Write, "PutObject"),
    ("NativeTransaction", "POST $N/txn", COPY_IN_TXN, Write, "PutObject GetObject"),
    ("NativeTransaction", "POST $N/txn", DELETE_IN_TXN, Write, "DeleteObject"),
    ("NativeTransaction", "POST $N/txn", COPY_TAGGED_IN_TXN, Write, "PutObject GetObject GetObjectTagging PutObjectTagging"),
    ("NativeOutcome", "GET $N/outcome?bucket=bkt&key=in/k&id=a", "", Read, "GetObject"),
    ("NativeReceipt", "GET $N/receipt/bkt/in/k", "", Read, "GetObject"),
    ("NativeReceipt", "GET $N/receipt/bkt/in/k?order=$ID", "", Read, "GetObjectVersion"),
    // The position is invalid, so that the response ends.
    ("NativeWatch", "GET $N/watch?bucket=bkt&prefix=in/&after=x", "", Read, "ListBucketVersions"),
    ("NativeUsage", "GET $N/usage", "", Signature, ""),
    ("NativeCheckpoint", "GET $N/checkpoint", "", Signature, ""),
    ("NativePolicy", "GET $N/policy", "", Signature, ""),
    ("NativePolicy", "GET $N/handover/2", "", Signature, ""),
    ("NativePolicy", "GET $N/founding/2", "", Signature, ""),
    ("NativeProof", "GET $N/proof/$ID", "", Signature, ""),
    ("NativePlace", "GET $N/place/$ID", "", Signature, ""),
    ("NativeStatus", "GET $N/status", "", Monitor, ""),
    ("NativePlan", "GET $N/plan", "", Monitor, ""),
    ("NativeJobs", "GET $N/jobs", "", Monitor, ""),
    ("NativeTimeline", "GET $N/timeline", "", Monitor, ""),
    ("NativeActivity", "GET $N/activity", "", Monitor, ""),
    ("NativeTile", "GET $N/tile/0/000", "", Monitor, ""),
    ("NativeMembers", "GET $N/members", "", Monitor, ""),
    ("NativeStatus", "GET $N/gateways", "", Monitor, ""),
    ("NativeKeys", "GET $N/strict", "", Monitor, ""),
    ("NativeKeys", "PUT $N/strict", "{}", Admin, ""),
    ("NativeMembers", "GET $N/qkd", "", Monitor, ""),
    ("NativeMembers", "POST $N/qkd", "{}", Admin, ""),
    ("NativeMembers", "POST $N/upgrade", "", Admin, ""),
    ("NativeRelease", "POST $N/release", "", Admin, ""),
    ("NativeMembers", "GET $N/maintenance", "", Monitor, ""),
    ("NativeMembers", "POST $N/maintenance", "{}", Admin, ""),
    ("NativeBackup", "POST $N/backup", "", Admin, ""),
    ("NativeBackup", "GET $N/last-backup", "", Monitor, ""),
    ("NativeBackup", "POST $N/last-backup", "{}", Admin, ""),
    ("NativeBackup", "GET $N/backup-schedule", "", Monitor, ""),
    ("NativeBackup", "PUT $N/backup-schedule", "{}", Admin, ""),
    ("NativeBackup", "DELETE $N/backup-schedule", "", Admin, ""),
    ("NativeBackup", "POST $N/backup-schedule/run", "{}", Admin, ""),
    ("NativeBackup", "POST $N/backup-schedule/secrets", "", Admin, ""),
    ("NativeBackup", "POST $N/backup-schedule/keep-key", "", Admin, ""),
    ("NativeBackup", "POST $N/backup-schedule/kit", "{}", Admin, ""),
    ("NativeBackup", "POST $N/backup-schedule/drill", "{}", Admin, ""),
    ("NativeScrub", "GET $N/scrub", "", Admin, ""),
    ("NativeScrub", "DELETE $N/scrub", "", Admin, ""),
    ("NativeScrub", "POST $N/scrub", "7", Admin, ""),
    ("NativeStorage", "GET $N/storage", "", Monitor, ""),
    ("NativeStorage", "GET $N/disks", "", Monitor, ""),
    ("NativeStorage", "POST $N/disks", "{}", Admin, ""),
    ("NativeSeal", "GET $N/seal", "", Monitor, ""),
    ("NativeSeal", "POST $N/seal", "{}", Admin, ""),
    ("NativeSeal", "DELETE $N/seal", "", Admin, ""),
    ("NativeStorage", "POST $N/storage", "{}", Admin, ""),
    ("NativeImport", "GET $N/imports/no-such-bucket", "", Admin, ""),
    ("NativeTargets", "GET $N/targets", "", Monitor, ""),
    ("NativeTargets", "POST $N/targets", "{}", Admin, ""),
    ("NativeReplication", "GET $N/replication", "", Monitor, ""),
    ("NativeReplication", "POST $N/replication", "{}", Admin, ""),
    ("NativeReplication", "POST $N/replication/check", "{}", Admin, ""),
    ("NativeAutopilot", "GET $N/autopilot", "", Admin, ""),
    ("NativeAutopilot", "POST $N/autopilot", "{}", Admin, ""),
    ("NativeTokens", "POST $N/tokens", "{}", Admin, ""),
    ("NativeTokens", "DELETE $N/tokens/none", "", Admin, ""),
    ("NativeMembers", "POST $N/members", "{}", Admin, ""),
    ("NativeGroups", "GET $N/group-names", "", Signature, ""),
    ("NativeGroups", "GET $N/groups", "", Monitor, ""),
    ("NativeGroups", "GET $N/bucket-groups/bkt", "", Monitor, ""),
    ("NativeGroups", "POST $N/groups", "{}", Admin, ""),
    ("NativeGroups", "DELETE $N/groups/none", "", Admin, ""),
    ("NativeGroups", "POST $N/groups/none/resync", "", Admin, ""),
    ("NativeGroups", "POST $N/groups/none/skip", "", Admin, ""),
    ("NativeGroups", "POST $N/groups/none/purge", "{}", Admin, ""),
    ("NativeGroups", "POST $N/groups/none/drain", "{}", Admin, ""),
    ("NativeMoves", "GET $N/moves", "", Monitor, ""),
    ("NativeMoves", "POST $N/moves/none", "{}", Admin, ""),
    ("NativeMoves", "DELETE $N/moves/none", "", Admin, ""),
    ("NativeLocations", "GET $N/locations", "", Monitor, ""),
    ("NativeLocations", "POST $N/locations", "{}", Admin, ""),
    ("NativeLocations", "DELETE $N/locations/none", "", Admin, ""),
    ("NativeZones", "GET $N/zones", "", Monitor, ""),
    ("NativeZones", "POST $N/zones", "{}", Admin, ""),
    ("NativeErasure", "GET $N/erasures/$ID", "", Monitor, ""),
    ("NativeErasure", "POST $N/erasures", r#"{"bucket":"bkt","key":"in/erased"}"#, Admin, ""),
    ("NativeKeys", "GET $N/keys", "", Monitor, ""),
    ("NativeKeys", "GET $N/keys/read", "", Monitor, ""),
    ("NativeKeys", "POST $N/keys", "{}", Admin, ""),
    ("NativeKeys", "PUT $N/keys/none", "{}", Admin, ""),
    ("NativeKeys", "POST $N/keys/none/secret-check", "{}", Admin, ""),
    ("NativeKeys", "POST $N/keys/none/secret", "{}", Admin, ""),
    ("NativeKeys", "DELETE $N/keys/none", "", Admin, ""),
    ("NativeAccessCheck", "POST $N/access-check", "{}", Admin, ""),
    ("NativeKmsKeys", "GET $N/kms-keys", "", Monitor, ""),
    ("NativeKmsKeys", "GET $N/kms-keys/none", "", Monitor, ""),
    ("NativeKmsKeys", "PUT $N/kms-keys/none", "{}", Admin, ""),
    ("NativeKmsKeys", "DELETE $N/kms-keys/none", "", Admin, ""),
    ("NativeRoles", "GET $N/roles", "", Monitor, ""),
    ("NativeRoles", "GET $N/roles/writer", "", Monitor, ""),
    ("NativeRoles", "PUT $N/roles/none", "{}", Admin, ""),
    ("NativeRoles", "DELETE $N/roles/none", "", Admin, ""),
    ("NativeLog", "GET $N/log?limit=1", "", Admin, ""),
    ("NativeQuota", "PUT $N/quotas/bkt", "{}", Admin, ""),
    // The snapshot names are invalid or unknown, so that nothing changes.
    ("NativeSnapshots", "GET $N/snapshots/bkt", "", ReadBucket, "ListBucketVersions"),
    ("NativeSnapshots", "POST $N/snapshots/bkt/diff", r#"{"from":{"snapshot":"none"},"prefix":"in/"}"#, Read, "ListBucket ListBucketVersions"),
    ("NativeSnapshots", "GET $N/snapshots/bkt/receipt?name=none", "", ReadBucket, WHOLE_BUCKET),
    ("NativeSnapshots", "GET $N/snapshots/bkt/manifest?name=none", "", ReadBucket, WHOLE_BUCKET),
    ("NativeSnapshots", "POST $N/snapshots/bkt", r#"{"create":{"name":""}}"#, OwnBucket, "PutBucketVersioning"),
    ("NativeSnapshots", "POST $N/snapshots/bkt", r#"{"window":{"keep_s":999999999999}}"#, OwnBucket, "PutBucketVersioning"),
    ("NativeSnapshots", "POST $N/snapshots/bkt", r#"{"fork":{"source":"bkt","at":{"snapshot":"none"}}}"#, OwnBucket, ""),
    ("NativeSnapshots", "POST $N/snapshots/bkt", r#"{"fork":{"source":"private","at":{"snapshot":"none"}}}"#, Admin, ""),
    ("NativeSnapshots", "POST $N/snapshots/bkt", r#"{"create":{"name":"","retain_until_ms":1}}"#, Admin, ""),
    ("NativeSnapshots", "POST $N/snapshots/bkt", r#"{"delete":{"name":"none"}}"#, Admin, ""),
    ("NativeSnapshots", "POST $N/snapshots/bkt", r#"{"retain":{"name":"none","until_ms":1}}"#, Admin, ""),
    ("NativeSnapshots", "POST $N/snapshots/bkt", r#"{"schedule":{"every_s":0,"keep":0}}"#, Admin, ""),
    ("NativeSnapshots", "DELETE $N/snapshots/bkt/former-window", "", Admin, ""),
    ("NativeSnapshots", "POST $N/snapshots/bkt", r#"{"unschedule":{}}"#, Admin, ""),
    ("NativeSnapshots", "POST $N/snapshots/bkt", r#"{"rollback":{"at":{"snapshot":"none"}}}"#, Admin, ""),
    ("NativeSnapshots", "POST $N/snapshots/bkt", r#"{"detach":{}}"#, Admin, ""),
    ("NativeSnapshots", "POST $N/snapshots/bkt", r#"{"drop":{}}"#, Admin, ""),
    ("NativeSnapshots", "POST $N/snapshots/bkt", r#"{"seal":{"name":"none"}}"#, Admin, ""),
    ("NativeSnapshots", "POST $N/snapshots/bkt", r#"{"unseal":{"name":"none"}}"#, Admin, ""),
    ("NativeSnapshots", "POST $N/snapshots/bkt/restore", r#"{"at":{"snapshot":"none"},"scope":{"key":"in/k"}}"#, Admin, ""),
    ("NativeLeadingSlash", "PUT $N/leading-slashes/bkt", r#"{"ignore":false}"#, Admin, ""),
    ("NativeInlineLimit", "PUT $N/inline-limits/bkt", "{}", Admin, ""),
    // Last, because it ends the sessions.
    ("NativeRotation", "POST $N/rotation", "", Admin, ""),
];

fn form(client: &Client, is_anonymous: bool) -> Request {
    let (access_key, secret, token) = client.credentials();
    let conditions = r#"[{"bucket":"bkt"},{"key":"in/n"},["starts-with","$x-amz-security-token",""]]"#;
    let policy = BASE64.encode(format!(r#"{{"expiration":"2999-01-01T00:00:00Z","conditions":{conditions}}}"#));
    let key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
    let signature = BASE64.encode(aws_lc_rs::hmac::sign(&key, policy.as_bytes()));
    let mut fields = vec![("key", "in/n")];
    if !is_anonymous {
        fields.extend([("AWSAccessKeyId", access_key), ("Policy", &*policy), ("Signature", &*signature)]);
        fields.push(("x-amz-security-token", token.unwrap_or_default()));
    }
    crate::forms::form(client, &fields, b"x")
}

/// Sends the request of a row.
pub(crate) async fn send(client: &Client, is_anonymous: bool, (_, request, body, ..): &Row) -> Answer {
    let request = request.replace("$RETAIN", RETAIN).replace("$N", "/_entangle/v1").replace("$ID", &"0".repeat(56));
    let mut words = request.split(' ');
    let (method, target) = (words.next().unwrap(), words.next().unwrap());
    let request = client.request(method.trim_start_matches("PRESIGNED-"), target).body(*body);
    let request = words
        .map(|word| word.split_once(':').unwrap())
        .fold(request, |request, (name, value)| request.header(name, value));
    match method {
        "FORM" => form(client, is_anonymous).send().await,
        _ if is_anonymous => request.anonymous().send().await,
        "PRESIGNED-GET" | "PRESIGNED-PUT" => request.send_presigned(60, &[]).await,
        _ => request.send().await,
    }
}

/// Whether a request got past authorization. It may still fail for another reason.
async fn is_allowed(client: &Client, is_anonymous: bool, row: &Row) -> bool {
    let (name, answer) = (row.0, send(client, is_anonymous, row).await);
    let code = answer.element("Code");
    assert!(
        answer.status < 500 && !["SignatureDoesNotMatch", "InvalidToken", "NoSuchRoute"].contains(&&*code),
        "{name}: {}",
        answer.text()
    );
    // DeleteObjects reports a denial for each key, under the status 200.
    answer.status != 403 && code != "AccessDenied"
}

async fn start() -> (Server, Client) {
    let (server, admin) = Server::with_bucket().await;
    for path in ["/bkt/in/k", "/private", "/private/k", "/other"] {
        admin.put(path).send().await.expect_status(200);
    }
    admin.put("/bkt/in/tagged").header("x-amz-tagging", "a=b").send().await.expect_status(200);
    (server, admin)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_principal_may_do_what_the_table_says() {
    let (server, admin) = start().await;
    put_role(&admin, "writer", json!({ "rights": allow("write:s3://bkt") })).await;
    put_role(&admin, "operator", json!({ "rights": { "admin": true } })).await;
    let expired = json!({ "access_key": "expired", "secret_key": SECRET, "expires_ms": 1 });
    native(&admin, "POST", "keys", &expired).send().await.expect_status(201);
    let key = async |id, rights| add_key(&admin, id, rights).await;
    let temporary = async |role, more: &[(&str, &str)]| session(&admin, assume(&admin, role, more).send().await);
    let everything = iam(&[("Allow", "*", "bkt*")]);
    let reading = &[Signature, AnyGrant, Read, ReadBucket][..];
    let writing = &[Signature, AnyGrant, Read, ReadBucket, Write][..];
    let owning = &[Signature, AnyGrant, Read, Write, OwnObject, OwnBucket, ReadBucket][..];
    let principals: [(&str, Client, &[Needs]); 15] = [
        ("anonymous", admin.clone(), &[]),
        ("expired", admin.with_credentials("expired", SECRET), &[]),
        ("read", key("read", allow("read:s3://bkt")).await, reading),
        ("write", key("write", allow("write:s3://bkt")).await, writing),
        ("owner", key("owner", allow("owner:s3://bkt")).await, owning),
        ("owner of the prefix", key("prefix", allow("owner:s3://bkt/in/")).await, &owning[..5]),
        ("other prefix", key("elsewhere", allow("owner:s3://bkt/out/")).await, &[Signature, AnyGrant]),
        ("other bucket", key("other", allow("owner:s3://other")).await, &[Signature]),
        ("policy for everything", key("wildcard", json!({ "policy": everything })).await, owning),
        ("temporary", temporary("writer", &[]).await, writing),
        ("temporary, with a wider policy", temporary("writer", &[("Policy", &everything)]).await, writing),
        ("temporary administrator, narrowed", temporary("operator", &[("Policy", &everything)]).await, owning),
        ("monitor", key("monitor", json!({ "monitor": true })).await, &[Signature, Monitor]),
        ("no rights", key("nothing", json!({})).await, &[Signature]),
        ("administrator", admin.clone(), &[owning, &[Monitor, Admin]].concat()),
    ];
    let mut wrong = Vec::new();
    for row in ROWS {
        for (who, client, may) in &principals {
            if is_allowed(client, *who == "anonymous", row).await != may.contains(&row.3) {
                wrong.push(format!("{who}: {}", row.1));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operation_needs_exactly_the_actions_that_aws_requires() {
    let (server, admin) = start().await;
    let mut wrong = Vec::new();
    for row in ROWS.iter().filter(|row| !row.4.is_empty()) {
        let actions: Vec<String> = row.4.split(' ').map(|action| format!("s3:{action}")).collect();
        let exactly: Vec<_> = actions
            .iter()
            .filter(|action| !action.ends_with('?'))
            .map(|action| ("Allow", action.as_str(), "bkt*"))
            .collect();
        let all_but = actions
            .iter()
            .map(|action| (iam(&[("Allow", "s3:*", "*"), ("Deny", action.trim_end_matches('?'), "*")]), false));
        for (policy, expected) in all_but.chain([(iam(&exactly), true)]) {
            if is_allowed(&add_key(&admin, "probe", json!({ "policy": policy })).await, false, row).await != expected {
                wrong.push(format!("{}: {policy}", row.1));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    server.stop().await;
}

#[test]
fn the_table_has_every_operation_and_route() {
    let after = |source: &'static str, marker: &'static str| {
        source.split(marker).skip(1).filter_map(|rest| rest.split('"').next())
    };
    let operations = after(include_str!("../../../s3/src/service.rs"), "Output as \"").map(str::to_owned);
    let routes =
        after(include_str!("../../../admin/src/native/route.rs"), "\"Native").map(|name| format!("Native{name}"));
    let names: Vec<String> = operations.chain(routes).collect();
    assert!(names.len() > 90, "the names were not found in the source");
    let missing: Vec<_> = names.iter().filter(|name| !ROWS.iter().any(|row| row.0 == *name)).collect();
    assert!(missing.is_empty(), "add rows for {missing:?}");
}
