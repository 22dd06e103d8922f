"""What Entangle understands of the S3 model. walk.py requires it to refuse everything else."""

from datetime import UTC, datetime

NEW = "PutObject CopyObject CreateMultipartUpload"
COPY = "CopyObject UploadPartCopy"
READ = "GetObject HeadObject"
LIST = "ListObjects ListObjectsV2 ListObjectVersions"
ACL = f"{NEW} CreateBucket PutBucketAcl PutObjectAcl"

# Operations without a document. Those with one are in `documents`.
OPERATIONS = """
    AbortMultipartUpload CopyObject CreateMultipartUpload DeleteBucket DeleteBucketCors DeleteBucketEncryption DeleteBucketLifecycle
    DeleteBucketOwnershipControls DeleteBucketPolicy DeleteBucketReplication DeleteBucketTagging DeleteBucketWebsite DeleteObject
    DeleteObjectTagging DeletePublicAccessBlock GetBucketAccelerateConfiguration GetBucketAcl GetBucketAnalyticsConfiguration GetBucketCors
    GetBucketEncryption GetBucketIntelligentTieringConfiguration GetBucketInventoryConfiguration GetBucketLifecycleConfiguration
    GetBucketLocation GetBucketLogging GetBucketMetricsConfiguration GetBucketNotificationConfiguration GetBucketOwnershipControls
    GetBucketPolicy GetBucketPolicyStatus GetBucketReplication GetBucketRequestPayment GetBucketTagging GetBucketVersioning GetBucketWebsite
    GetObject GetObjectAcl GetObjectAttributes GetObjectLegalHold GetObjectLockConfiguration GetObjectRetention GetObjectTagging
    GetPublicAccessBlock HeadBucket HeadObject ListBucketAnalyticsConfigurations ListBucketIntelligentTieringConfigurations
    ListBucketInventoryConfigurations ListBucketMetricsConfigurations ListBuckets ListMultipartUploads ListObjectVersions ListObjects
    ListObjectsV2 ListParts PutBucketPolicy PutObject UploadPart UploadPartCopy GetBucketLifecycle GetBucketNotification
"""

ALGORITHMS = ("CRC32", "CRC32C", "CRC64NVME", "SHA1", "SHA256", "SHA512", "MD5", "XXHASH64", "XXHASH3", "XXHASH128")

# Headers and parameters, by their names in the model, and patterns of the operations that evaluate them.
SERVED = {
    "ExpectedBucketOwner ContentMD5 ContentLength ChecksumAlgorithm": "*",
    "ACL GrantFullControl GrantRead GrantReadACP GrantWrite GrantWriteACP": ACL,
    "CacheControl ContentDisposition ContentEncoding ContentLanguage ContentType Expires Metadata WebsiteRedirectLocation": NEW,
    "ObjectLockLegalHoldStatus ObjectLockMode ObjectLockRetainUntilDate ServerSideEncryption StorageClass Tagging": NEW,
    "SSEKMSKeyId SSEKMSEncryptionContext BucketKeyEnabled": NEW,
    "SSECustomerAlgorithm SSECustomerKey SSECustomerKeyMD5": f"{NEW} {READ} GetObjectAttributes UploadPart UploadPartCopy",
    " ".join(f"Checksum{name}" for name in ALGORITHMS): "PutObject UploadPart CompleteMultipartUpload",
    "ChecksumType": "CreateMultipartUpload CompleteMultipartUpload",
    "MpuObjectSize": "CompleteMultipartUpload",
    "IfMatch IfNoneMatch": f"{READ} PutObject CopyObject CompleteMultipartUpload",
    "IfMatch IfMatchLastModifiedTime IfMatchSize": "DeleteObject",
    "IfMatchInitiatedTime": "AbortMultipartUpload",
    "ChecksumMode IfModifiedSince IfUnmodifiedSince PartNumber Range ResponseCacheControl ResponseContentDisposition": READ,
    "ResponseContentEncoding ResponseContentLanguage ResponseContentType ResponseExpires": READ,
    "CopySource CopySourceIfMatch CopySourceIfModifiedSince CopySourceIfNoneMatch CopySourceIfUnmodifiedSince": COPY,
    "CopySourceSSECustomerAlgorithm CopySourceSSECustomerKey CopySourceSSECustomerKeyMD5 ExpectedSourceBucketOwner": COPY,
    "CopySourceRange": "UploadPartCopy",
    "MetadataDirective TaggingDirective": "CopyObject",
    "BypassGovernanceRetention": "DeleteObject DeleteObjects PutObjectRetention",
    "ObjectLockEnabledForBucket ObjectOwnership": "CreateBucket",
    "TransitionDefaultMinimumObjectSize": "PutBucketLifecycleConfiguration",
    "VersionId": f"{READ} DeleteObject GetObjectAttributes *ObjectAcl *ObjectLegalHold *ObjectRetention *ObjectTagging",
    "UploadId": "AbortMultipartUpload CompleteMultipartUpload ListParts UploadPart UploadPartCopy",
    "PartNumber": "UploadPart UploadPartCopy",
    "ObjectAttributes": "GetObjectAttributes",
    "MaxParts PartNumberMarker": "GetObjectAttributes ListParts",
    "Delimiter EncodingType MaxKeys Prefix": LIST,
    "Marker": "ListObjects",
    "ContinuationToken FetchOwner StartAfter": "ListObjectsV2",
    "KeyMarker VersionIdMarker": "ListObjectVersions",
    "Delimiter EncodingType KeyMarker MaxUploads Prefix UploadIdMarker": "ListMultipartUploads",
    "BucketRegion ContinuationToken MaxBuckets Prefix": "ListBuckets",
}

# Names, operations, and why the client gets what it asks for although nothing evaluates them.
HARMLESS = [
    ("RequestPayer", "*", "nobody is billed"),
    ("MFA", "DeleteObject DeleteObjects PutBucketVersioning", "MFA delete cannot be enabled"),
    ("AnnotationDirective", "CopyObject", "no object has annotations"),
    ("OptionalObjectAttributes", LIST, "only archived objects have a restore status"),
    ("Token", "PutObjectLockConfiguration PutBucketReplication", "enabling object lock needs no token"),
    ("ConfirmRemoveSelfBucketAccess", "PutBucketPolicy", "no confirmation is required"),
    ("SkipDestinationValidation", "PutBucketNotificationConfiguration", "it only waives a check"),
    ("BucketNamespace", "CreateBucket", "`global` is the only namespace, and other values are refused"),
    ("Id ContinuationToken", "*BucketAnalytics* *BucketIntelligentTiering* *BucketInventory* *BucketMetrics*", "no bucket has these"),
    ("SSECustomerAlgorithm SSECustomerKey SSECustomerKeyMD5", "CompleteMultipartUpload ListParts", "neither reads the data"),
]

FUTURE = datetime(2200, 1, 1, tzinfo=UTC)
TAGS = [{"Key": "a", "Value": "b"}]
SIZES = {"ObjectSizeGreaterThan": 1, "ObjectSizeLessThan": 9}
TARGET = "arn:aws:sqs:::hook"
STORE = "arn:aws:s3:::store"


def documents(owner, etag):
    """Documents that together have every served element, by operation. Each must succeed, and read back if S3 can read it."""

    def lifecycle(**rule):
        return {"Rules": [{"ID": "a", "Status": "Enabled", "Expiration": {"Days": 1}, **rule}]}

    def notification(kind):
        selection = {"Events": ["s3:ObjectTagging:Delete"], "Filter": {"Key": {"FilterRules": [{"Name": "prefix", "Value": "none"}]}}}
        return {f"{kind}Configurations": [{"Id": "a", f"{kind}Arn": TARGET, **selection}]}

    def replication(**rule):
        return {"Role": "a", "Rules": [{"ID": "a", "Status": "Enabled", "Destination": {"Bucket": STORE}, **rule}]}

    def website(**redirect):
        rule = {"Condition": {"HttpErrorCodeReturnedEquals": "404", "KeyPrefixEquals": "a"}, "Redirect": redirect}
        return {"IndexDocument": {"Suffix": "index"}, "ErrorDocument": {"Key": "error"}, "RoutingRules": [rule]}

    everyone = {"Type": "Group", "URI": "http://acs.amazonaws.com/groups/global/AllUsers"}
    grants = [{"Grantee": {"Type": "CanonicalUser", **owner}, "Permission": "FULL_CONTROL"}, {"Grantee": everyone, "Permission": "READ"}]
    cors = {"AllowedHeaders": ["a"], "AllowedMethods": ["GET"], "AllowedOrigins": ["*"], "ExposeHeaders": ["b"]}
    unfiltered = [
        lifecycle(Prefix="none", AbortIncompleteMultipartUpload={"DaysAfterInitiation": 1}),
        lifecycle(Prefix="none", NoncurrentVersionExpiration={"NoncurrentDays": 1}, Expiration={"Date": FUTURE}),
        lifecycle(Prefix="none", Expiration={"ExpiredObjectDeleteMarker": True}),
    ]
    filters = {"Prefix": "none", "Tag": TAGS[0], "And": {"Prefix": "none", "Tags": TAGS, **SIZES}, **SIZES}
    kept = {"NoncurrentDays": 1, "NewerNoncurrentVersions": 2}
    old_rule = {"Id": "a", "Events": ["s3:ObjectTagging:Delete"]}
    selections = {"Prefix": "none", "Tag": TAGS[0], "And": {"Prefix": "none", "Tags": TAGS}}
    choices = {
        "Priority": 1,
        "Destination": {"Bucket": STORE, "StorageClass": "STANDARD"},
        "ExistingObjectReplication": {"Status": "Enabled"},
        "DeleteMarkerReplication": {"Status": "Disabled"},
        "SourceSelectionCriteria": {"SseKmsEncryptedObjects": {"Status": "Enabled"}},
    }
    return {
        "CompleteMultipartUpload": [{"Parts": [{"PartNumber": 1, "ETag": etag}]}],
        "CreateBucket": [{"LocationConstraint": "eu-west-1", "Tags": TAGS}],
        "DeleteObjects": [{"Objects": [{"Key": "none", "VersionId": "null", "ETag": etag, "LastModifiedTime": FUTURE, "Size": 1}], "Quiet": True}],
        "PutBucketAccelerateConfiguration": [{"Status": "Suspended"}],
        "PutBucketAcl": [{"Owner": owner, "Grants": grants}],
        "PutBucketCors": [{"CORSRules": [{"ID": "a", "MaxAgeSeconds": 1, **cors}]}],
        "PutBucketEncryption": [{"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}, "BucketKeyEnabled": True}]}],
        "PutBucketLifecycle": unfiltered,
        "PutBucketLifecycleConfiguration": unfiltered + [lifecycle(Filter={name: value}, NoncurrentVersionExpiration=kept) for name, value in filters.items()],
        "PutBucketLogging": [{}],
        "PutBucketNotification": [{f"{kind}Configuration": {kind: TARGET, **old_rule}} for kind in ("Topic", "Queue", "CloudFunction")],
        "PutBucketNotificationConfiguration": [notification(kind) for kind in ("Topic", "Queue", "LambdaFunction")],
        "PutBucketOwnershipControls": [{"Rules": [{"ObjectOwnership": "ObjectWriter"}]}],
        "PutBucketReplication": [replication(Prefix="none")] + [replication(Filter={name: value}, **choices) for name, value in selections.items()],
        "PutBucketRequestPayment": [{"Payer": "BucketOwner"}],
        "PutBucketTagging": [{"TagSet": TAGS}],
        "PutBucketVersioning": [{"Status": "Enabled", "MFADelete": "Disabled"}],
        "PutBucketWebsite": [
            website(HostName="example.org", HttpRedirectCode="302", Protocol="https", ReplaceKeyPrefixWith="b"),
            website(ReplaceKeyWith="b"),
            {"RedirectAllRequestsTo": {"HostName": "example.org", "Protocol": "https"}},
        ],
        "PutObjectAcl": [{"Owner": owner, "Grants": grants}],
        "PutObjectLegalHold": [{"Status": "ON"}],
        "PutObjectLockConfiguration": [
            {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", unit: 1}}} for unit in ("Days", "Years")
        ],
        "PutObjectRetention": [{"Mode": "GOVERNANCE", "RetainUntilDate": FUTURE}],
        "PutObjectTagging": [{"TagSet": TAGS}],
        "PutPublicAccessBlock": [dict.fromkeys(("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"), True)],
    }
