//! Why a reconciliation failed. The messages appear in conditions and events.

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the API server refused a request: {0}")]
    Kubernetes(Box<kube::Error>),
    #[error("{0}")]
    Store(#[from] client::Error),
    #[error("no member is ready; check the pods and their logs")]
    NoMember,
    #[error("the root group does not respond")]
    NoRoot,
    #[error("the EntangleCluster {0} does not exist in this namespace; create it")]
    NoCluster(String),
    #[error("waiting for the EntangleCluster {0} to become available")]
    ClusterNotReady(String),
    #[error("waiting for the EntangleBucket {0} of this namespace to be ready in the same cluster")]
    BucketNotReady(String),
    #[error("the EntangleCluster {cluster} does not exist, or its spec.tenants does not allow this namespace")]
    NotAllowed { cluster: String },
    #[error("the cluster's spec.tenants.gatewayPool names {0}, which is not one of its pools")]
    NoPool(String),
    #[error("the bucket {0} exists and was not created by this resource; create the resource with another bucketName")]
    ForeignBucket(String),
    #[error("the access key {0} exists with another description; delete this resource and create it again")]
    ForeignKey(String),
    #[error("the Secret {0} exists and was not created by this resource; delete it, or use another secretName")]
    ForeignSecret(String),
    #[error("the volume claim {0} is being deleted; the member starts once it is gone")]
    ClaimDeleting(String),
    #[error("the Secret {0} does not exist; create it, or restore it from a copy")]
    NoSecret(String),
    #[error("the Secret {secret} has no text under the key {key}; add it")]
    NoKey { secret: String, key: &'static str },
    #[error("the {kind} {name} exists and was not created by the operator; delete it, or rename this resource")]
    Foreign { kind: String, name: String },
    #[error("the store has a vault {0} with another URL, region or endpoint; give the new vault a new name")]
    OtherVault(String),
    #[error("the Secret {secret} is an invitation to the group {group}; create the resource with that spec.group")]
    OtherGroup { secret: String, group: String },
    #[error("arbiters cannot create the group {0}; join with an invitation of a resource that has its full members")]
    ArbiterFirst(String),
    #[error("the resource is kept while the group {0} holds buckets; run `entangle group drain {0}`")]
    HoldsBuckets(String),
    #[error(
        "the resource is kept, because the store cannot say whether the group {group} holds buckets; to delete it anyway, \
         remove its finalizer: {cause}"
    )]
    UnknownBuckets { group: String, cause: String },
    #[error("the store has no location {0}; ask its owner, or create the resource with another location")]
    NoLocation(String),
    #[error("the store does not report the field `{0}`; run release 0.2.0 or later")]
    MissingField(&'static str),
    #[error("unexpected JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error("{0}")]
    Address(#[from] client::EndpointError),
    #[error("{0}")]
    Io(#[from] std::io::Error),
}

impl Error {
    /// Whether the store refused a request with this error code.
    pub fn is_refusal(&self, code: &str) -> bool {
        matches!(self, Self::Store(client::Error::Refused(refused)) if refused.code == code)
    }
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        Self::Kubernetes(Box::new(error))
    }
}
