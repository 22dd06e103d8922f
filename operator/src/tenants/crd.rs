//! The custom resources of application teams.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema, Resource, ResourceExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The namespaces that may create EntangleBuckets and EntangleAccessKeys for a cluster.
#[derive(JsonSchema, Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Tenants {
    /// Names of namespaces.
    pub namespaces: Vec<String>,
    /// Namespaces that have all of these labels are allowed too.
    pub namespace_labels: BTreeMap<String, String>,
    /// The EntangleGatewayPool whose Service is the tenants' endpoint. The default is the members' Service.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 40), pattern(r"^[a-z][a-z0-9-]*$"))]
    pub gateway_pool: Option<String>,
}

#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize)]
pub struct ClusterReference {
    #[schemars(length(max = 40), pattern(r"^[a-z][a-z0-9-]*$"))]
    pub name: String,
    /// The default is the namespace of this resource.
    #[schemars(length(max = 63), pattern(r"^[a-z0-9][a-z0-9-]*$"))]
    pub namespace: Option<String>,
}

impl ClusterReference {
    pub fn namespace_for(&self, resource: &impl Resource) -> String {
        self.namespace.as_ref().or(resource.meta().namespace.as_ref()).cloned().unwrap_or_default()
    }

    /// Whether this reference, as part of `resource`, names `cluster`.
    pub fn names(&self, resource: &impl Resource, cluster: &impl Resource) -> bool {
        self.name == cluster.name_any() && Some(self.namespace_for(resource)) == cluster.meta().namespace
    }
}

/// A bucket in an EntangleCluster.
#[derive(CustomResource, KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[kube(group = "entangle.io", version = "v1alpha1", kind = "EntangleBucket", namespaced, shortname = "eb")]
#[kube(status = "BucketStatus")]
#[kube(printcolumn = r#"{"name":"Bucket","type":"string","jsonPath":".status.bucketName"}"#)]
#[kube(
    printcolumn = r#"{"name":"State","type":"string","jsonPath":".status.conditions[?(@.type==\"Ready\")].reason"}"#
)]
#[kube(printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#)]
#[x_kube(validation = Rule::new("has(self.bucketName) == has(oldSelf.bucketName)").message("bucketName cannot be added or removed"))]
#[x_kube(validation = Rule::new("has(self.location) == has(oldSelf.location)").message("location cannot be added or removed"))]
#[serde(rename_all = "camelCase")]
pub struct BucketSpec {
    /// The EntangleCluster. Its `tenants` must allow this namespace.
    #[x_kube(validation = Rule::new("self == oldSelf").message("cluster cannot be changed"))]
    pub cluster: ClusterReference,
    /// The bucket's name in the store. The default is `NAMESPACE-NAME`.
    #[schemars(length(max = 63), pattern(r"^[a-z0-9][a-z0-9.-]+[a-z0-9]$"))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("bucketName cannot be changed"))]
    pub bucket_name: Option<String>,
    /// The location of the bucket, which selects its groups. The default is the store's.
    #[schemars(length(max = 63), pattern(r"^[a-z][a-z0-9-]*$"))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("location cannot be changed"))]
    pub location: Option<String>,
    /// What deleting this resource does to the bucket and all its objects.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub enum DeletionPolicy {
    #[default]
    Retain,
    Delete,
}

#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BucketStatus {
    pub bucket_name: String,
    pub conditions: Vec<Condition>,
}

impl EntangleBucket {
    pub fn bucket_name(&self) -> String {
        let default = || format!("{}-{}", self.namespace().unwrap_or_default(), self.name_any());
        self.spec.bucket_name.clone().unwrap_or_else(default)
    }
}

/// An access key for EntangleBuckets of this namespace, and a Secret with its credentials and the endpoint.
#[derive(CustomResource, KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[kube(group = "entangle.io", version = "v1alpha1", kind = "EntangleAccessKey", namespaced, shortname = "eak")]
#[kube(status = "AccessKeyStatus")]
#[kube(
    printcolumn = r#"{"name":"State","type":"string","jsonPath":".status.conditions[?(@.type==\"Ready\")].reason"}"#
)]
#[kube(printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#)]
#[x_kube(validation = Rule::new("has(self.secretName) == has(oldSelf.secretName)").message("secretName cannot be added or removed"))]
#[serde(rename_all = "camelCase")]
pub struct AccessKeySpec {
    /// The EntangleCluster. Its `tenants` must allow this namespace.
    #[x_kube(validation = Rule::new("self == oldSelf").message("cluster cannot be changed"))]
    pub cluster: ClusterReference,
    /// What the key may use.
    #[schemars(length(min = 1, max = 16))]
    pub buckets: Vec<Grant>,
    /// The Secret to create. The default is the name of this resource.
    #[schemars(length(max = 253), pattern(r"^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$"))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("secretName cannot be changed"))]
    pub secret_name: Option<String>,
}

#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize)]
pub struct Grant {
    /// An EntangleBucket in this namespace.
    #[schemars(length(max = 253), pattern(r"^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$"))]
    pub name: String,
    /// `write` includes reading and deleting objects.
    pub access: Access,
    /// Limits the grant to object keys that start with this text. It has no wildcards.
    #[serde(default)]
    #[schemars(length(max = 256), pattern(r"^(.*[^*])?$"))]
    pub prefix: String,
}

// There is no `owner`: such a key could delete its bucket, and would then reach the next bucket of that name.
#[derive(JsonSchema, Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Access {
    Read,
    Write,
}

#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AccessKeyStatus {
    pub access_key_id: String,
    pub conditions: Vec<Condition>,
}
