//! The names of S3 actions that authorize nothing here. Knowing them tells an action of a missing feature from a typing error.

use std::sync::LazyLock;

use crate::action::name_pattern;

/// The names that builds of cluster version 5 accept without evaluating them.
const SINCE_VERSION_5: &str = "\
    CreateBucket DeleteBucketWebsite GetObjectTorrent GetObjectVersionForReplication GetObjectVersionTorrent \
    InitiateReplication ListAllMyBuckets ObjectOwnerOverrideToBucketOwner PutAccelerateConfiguration \
    PutAnalyticsConfiguration PutBucketLogging PutBucketNotification PutBucketRequestPayment PutBucketWebsite \
    PutIntelligentTieringConfiguration PutInventoryConfiguration PutMetricsConfiguration PutReplicationConfiguration \
    ReplicateDelete ReplicateObject ReplicateTags RestoreObject";

/// All other S3 actions of AWS, and three of MinIO.
const SINCE_VERSION_6: &str = "\
    AllowVendedLogDeliveryForResource AssociateAccessGrantsIdentityCenter CreateAccessGrant \
    CreateAccessGrantsInstance CreateAccessGrantsLocation CreateAccessPoint CreateAccessPointForObjectLambda \
    CreateBucketMetadataTableConfiguration CreateJob CreateMultiRegionAccessPoint CreateStorageLensGroup \
    DeleteAccessGrant DeleteAccessGrantsInstance DeleteAccessGrantsInstanceResourcePolicy DeleteAccessGrantsLocation \
    DeleteAccessPoint DeleteAccessPointForObjectLambda DeleteAccessPointPolicy \
    DeleteAccessPointPolicyForObjectLambda DeleteBucketMetadataTableConfiguration DeleteJobTagging \
    DeleteMultiRegionAccessPoint DeleteObjectAnnotation DeleteObjectVersionAnnotation DeleteStorageLensConfiguration \
    DeleteStorageLensConfigurationTagging DeleteStorageLensGroup DescribeJob DescribeMultiRegionAccessPointOperation \
    DissociateAccessGrantsIdentityCenter ForceDeleteBucket GetAccessGrant GetAccessGrantsInstance \
    GetAccessGrantsInstanceForPrefix GetAccessGrantsInstanceResourcePolicy GetAccessGrantsLocation GetAccessPoint \
    GetAccessPointConfigurationForObjectLambda GetAccessPointForObjectLambda GetAccessPointPolicy \
    GetAccessPointPolicyForObjectLambda GetAccessPointPolicyStatus GetAccessPointPolicyStatusForObjectLambda \
    GetAccountPublicAccessBlock GetBucketAbac GetBucketMetadataTableConfiguration GetDataAccess GetJobTagging \
    GetMultiRegionAccessPoint GetMultiRegionAccessPointPolicy GetMultiRegionAccessPointPolicyStatus \
    GetMultiRegionAccessPointRoutes GetObjectAnnotation GetObjectVersionAnnotation \
    GetObjectVersionAnnotationForReplication GetStorageLensConfiguration GetStorageLensConfigurationTagging \
    GetStorageLensDashboard GetStorageLensGroup ListAccessGrants ListAccessGrantsInstances ListAccessGrantsLocations \
    ListAccessPoints ListAccessPointsForObjectLambda ListCallerAccessGrants ListJobs ListMultiRegionAccessPoints \
    ListObjectAnnotations ListObjectVersionAnnotations ListStorageLensConfigurations ListStorageLensGroups \
    ListTagsForResource ListenBucketNotification ListenNotification PauseReplication \
    PutAccessGrantsInstanceResourcePolicy PutAccessPointConfigurationForObjectLambda PutAccessPointPolicy \
    PutAccessPointPolicyForObjectLambda PutAccessPointPublicAccessBlock PutAccountPublicAccessBlock PutBucketAbac \
    PutJobTagging PutMultiRegionAccessPointPolicy PutObjectAnnotation PutObjectVersionAnnotation \
    PutStorageLensConfiguration PutStorageLensConfigurationTagging ReplicateObjectAnnotation \
    SubmitMultiRegionAccessPointRoutes TagResource UntagResource UpdateAccessGrantsLocation \
    UpdateBucketMetadataAnnotationTableConfiguration UpdateBucketMetadataInventoryTableConfiguration \
    UpdateBucketMetadataJournalTableConfiguration UpdateJobPriority UpdateJobStatus UpdateObjectEncryption \
    UpdateStorageLensGroup";

/// The lowest cluster version that accepts `text` as the name of such an action; `None` if it matches none.
pub(super) fn cluster_version(text: &str) -> Option<u32> {
    static NAMES: LazyLock<Vec<(u32, String)>> = LazyLock::new(|| {
        let of = |(version, list): (u32, &'static str)| {
            list.split(' ').map(move |name| (version, format!("s3:{}", name.to_ascii_lowercase())))
        };
        [(5, SINCE_VERSION_5), (6, SINCE_VERSION_6)].into_iter().flat_map(of).collect()
    });
    let pattern = name_pattern(text)?;
    NAMES.iter().find(|(_, name)| pattern.matches(name)).map(|(version, _)| *version)
}
