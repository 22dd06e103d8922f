//! The custom resources. `entangle-operator crds` prints their definitions for the Helm chart.

use std::collections::BTreeMap;

use api::cluster::MemberRole;
use k8s_openapi::api::core::v1::{Affinity, LocalObjectReference, ResourceRequirements, Toleration};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::tenants::crd::{EntangleAccessKey, EntangleBucket, Tenants};

/// The members of an Entangle cluster that run in this Kubernetes cluster.
#[derive(CustomResource, KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[kube(group = "entangle.io", version = "v1alpha1", kind = "EntangleCluster", namespaced, shortname = "ec")]
#[kube(status = "ClusterStatus")]
#[kube(validation = Rule::new("size(self.metadata.name) <= 40 && self.metadata.name.matches('^[a-z][a-z0-9-]*$')").message("the name must be at most 40 lower-case letters, digits and hyphens, and start with a letter"))]
#[kube(printcolumn = r#"{"name":"Members","type":"integer","jsonPath":".status.members"}"#)]
#[kube(printcolumn = r#"{"name":"Arbiters","type":"integer","jsonPath":".status.arbiters"}"#)]
#[kube(printcolumn = r#"{"name":"Ready","type":"integer","jsonPath":".status.readyMembers"}"#)]
#[kube(printcolumn = r#"{"name":"Tolerates","type":"integer","jsonPath":".status.faults"}"#)]
#[kube(
    printcolumn = r#"{"name":"State","type":"string","jsonPath":".status.conditions[?(@.type==\"Progressing\")].reason"}"#
)]
#[kube(printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#)]
#[x_kube(validation = Rule::new("has(self.join) == has(oldSelf.join)").message("join cannot be added or removed"))]
#[x_kube(validation = Rule::new("!has(oldSelf.storage.disks) || (has(self.storage.disks) && self.storage.disks.count >= oldSelf.storage.disks.count)").message("storage.disks cannot be removed or reduced"))]
#[x_kube(validation = Rule::new("has(self.group) == has(oldSelf.group)").message("group cannot be added or removed"))]
#[x_kube(validation = Rule::new("!has(self.group) || has(self.join)").message("a group needs join, with an invitation of the store"))]
#[x_kube(validation = Rule::new("size(self.regions) == 0 || (has(self.group) && self.region in self.regions)").message("regions needs group, and must include region"))]
#[x_kube(validation = Rule::new("!has(self.join) || !has(self.locations)").message("locations apply to the whole store: set them in the resource that created it"))]
#[x_kube(validation = Rule::new("!has(self.join) || has(self.group) || !(has(self.vaults) || has(self.placement) || has(self.autopilot))").message("vaults, placement and autopilot apply to a whole group: set them in the resource that created it"))]
#[x_kube(validation = Rule::new("!has(self.placement) || !has(self.vaults) || self.placement.data + self.placement.parity <= size(self.vaults)").message("placement needs at least data + parity vaults"))]
#[x_kube(validation = Rule::new("!has(self.placement) || has(self.vaults) || (self.placement.data > 1 && self.placement.data + self.placement.parity <= 16)").message("a code on the members needs at least 2 data shards, and at most 16 shards in all"))]
#[x_kube(validation = Rule::new("!has(self.join) || !has(self.strict)").message("strict applies to the whole store: set it in the resource that created it"))]
#[x_kube(validation = Rule::new("!has(self.seal) || self.seal.key == 'off' || has(self.keyService)").message("seal needs keyService"))]
#[x_kube(validation = Rule::new("!has(oldSelf.seal) || oldSelf.seal.key == 'off' || (has(self.seal) && (has(self.keyService) || has(self.seal.recoverySecret)))").message("to unseal, set seal.key to off, and wait for Settled before you remove seal or keyService"))]
#[x_kube(validation = Rule::new("!has(self.keyService) || self.keyService.service != 'transit' || (has(self.keyService.url) && has(self.keyService.credentialsSecret))").message("the key service transit needs url and credentialsSecret"))]
#[x_kube(validation = Rule::new("!has(self.keyService) || (self.keyService.service == 'command') == has(self.keyService.command)").message("keyService.command is required for the service command, and only for it"))]
#[x_kube(validation = Rule::new("!has(self.role) || self.role != 'arbiter' || has(self.join)").message("arbiters need join: the first members of a store must be full members"))]
#[x_kube(validation = Rule::new("!has(self.role) || self.role != 'arbiter' || self.members <= 2").message("a site of arbiters has at most two members; set members to 1"))]
#[serde(rename_all = "camelCase")]
pub struct ClusterSpec {
    /// Voting members in this Kubernetes cluster. A store that has three members never shrinks below three.
    #[serde(default = "three")]
    #[schemars(range(min = 1, max = 9))]
    pub members: u32,
    /// `full`, or `arbiter` for members that vote but store no large bodies. Without it, new members are full and no role is changed.
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self in ['full', 'arbiter']").message("role must be full or arbiter"))]
    pub role: Option<String>,
    /// The region that these members report.
    #[serde(default = "default_region")]
    #[schemars(length(max = 63), pattern(r"^[a-z0-9][a-z0-9-]*$"))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("region cannot be changed"))]
    pub region: String,
    /// The image of members and gateways. The default is that of the operator's release.
    pub image: Option<String>,
    /// The volume of each new member.
    #[serde(default)]
    pub storage: Storage,
    /// A `kubernetes.io/tls` Secret that turns on HTTPS. Its certificate must cover `NAME.NAMESPACE.svc` and
    /// `*.NAME-members.NAMESPACE.svc`.
    #[schemars(length(max = 253))]
    pub tls_secret: Option<String>,
    /// Exposes each member's mesh port to other Kubernetes clusters.
    pub expose: Option<Expose>,
    /// Joins an existing store with this Secret, a copy of one of its invitations.
    pub join: Option<LocalObjectReference>,
    /// The group that these members form or belong to, instead of the root group. Needs `join`.
    #[schemars(length(max = 63), pattern(r"^[a-z][a-z0-9-]*$"))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("group cannot be changed"))]
    pub group: Option<String>,
    /// The regions that a new group is held to. The default is any.
    #[serde(default)]
    #[schemars(length(max = 32), inner(length(max = 63), pattern(r"^[a-z0-9][a-z0-9-]*$")))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("regions cannot be changed"))]
    pub regions: Vec<String>,
    /// Locations for buckets. The operator adds and changes locations, and never removes one.
    #[schemars(length(max = 256))]
    pub locations: Option<Vec<Location>>,
    /// For each name, the operator writes a Secret `NAME-invite-<name>` with which one other operator joins.
    #[serde(default)]
    #[schemars(length(max = 16), inner(length(max = 20), pattern(r"^[a-z0-9]([a-z0-9-]*[a-z0-9])?$")))]
    pub invitations: Vec<String>,
    /// Whether to raise the cluster version after an upgrade. That is final, and any membership change does it too.
    #[serde(default = "yes")]
    pub finalize_upgrades: bool,
    /// Seconds after which a member that is not ready is replaced, and its volume deleted. The default is never.
    #[schemars(range(min = 60))]
    pub replace_after_seconds: Option<u32>,
    /// External vaults for large bodies. The operator adds vaults, and never removes one.
    #[schemars(length(max = 32))]
    pub vaults: Option<Vec<Vault>>,
    /// A Secret with a key `NAME.env` for each vault that does not use workload identity.
    #[schemars(length(max = 253))]
    pub vault_credentials: Option<String>,
    /// The default erasure code of large bodies: across `vaults` if there are any, and otherwise across the members.
    pub placement: Option<Placement>,
    /// ReadWriteMany claims that members, gateways and backups mount at `/mnt/NAME`.
    #[serde(default)]
    #[schemars(length(max = 16), inner(length(max = 50), pattern(r"^[a-z0-9]([a-z0-9-]*[a-z0-9])?$")))]
    pub shared_claims: Vec<String>,
    /// The autopilot's mode. Without it, the operator leaves the mode alone.
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self in ['off', 'optimizer', 'shadow', 'learned']").message("autopilot must be off, optimizer, shadow or learned"))]
    pub autopilot: Option<String>,
    /// Whether the store refuses a new access key without stated rights. Without it, the operator leaves the mode alone.
    pub strict: Option<bool>,
    /// The key service for `seal` and for SSE-KMS.
    pub key_service: Option<KeyService>,
    /// Encrypts each member's keys directory, so that its volume is useless without `keyService`.
    pub seal: Option<Seal>,
    /// Scheduled online backups.
    pub backup: Option<Backup>,
    /// The namespaces that may create buckets and access keys. The default is none.
    pub tenants: Option<Tenants>,
    /// Settings for the members' pods.
    #[serde(default)]
    pub pod: PodSettings,
}

impl ClusterSpec {
    pub fn member_role(&self) -> Option<MemberRole> {
        self.role.as_deref().map(|role| if role == "arbiter" { MemberRole::Arbiter } else { MemberRole::Full })
    }

    pub fn wants_arbiters(&self) -> bool {
        self.member_role() == Some(MemberRole::Arbiter)
    }
}

#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct KeyService {
    /// `aws`, `transit` (OpenBao and Vault) or `command`.
    #[schemars(length(max = 16), pattern(r"^(aws|transit|command)$"))]
    pub service: String,
    /// For `transit`, the URL of the mount. For `aws`, an optional endpoint.
    #[schemars(length(max = 1024), pattern(r"^https?://[^@?#\s]+$"))]
    pub url: Option<String>,
    /// A Secret with the token or the `AWS_` variables under `credentials`. `aws` can use workload identity instead.
    #[schemars(length(max = 253))]
    pub credentials_secret: Option<String>,
    /// A Secret with the service's CA certificate under `ca.crt`.
    #[schemars(length(max = 253))]
    pub ca_secret: Option<String>,
    /// For `command`, a program in the image and its arguments, separated by commas.
    #[schemars(length(max = 1024), pattern(r"^/"))]
    pub command: Option<String>,
}

#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Seal {
    /// The name of a key in the key service, or `off` to unseal.
    #[schemars(length(max = 512), pattern(r"^[A-Za-z0-9:/_.-]+$"))]
    pub key: String,
    /// The public recovery key, as `entangle seal recovery-key` prints it.
    #[schemars(pattern(r"^entangle_recovery_[0-9a-f]{72}$"))]
    pub recovery: String,
    /// Only after the loss of the key service: a Secret with the private recovery key under `key`.
    #[schemars(length(max = 253))]
    pub recovery_secret: Option<String>,
}

#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize)]
pub struct Vault {
    #[schemars(length(max = 32), pattern(r"^[a-z0-9][a-z0-9-]*$"))]
    pub name: String,
    /// `s3://BUCKET`, `gs://BUCKET`, `az://CONTAINER`, or a directory such as `/mnt/CLAIM`.
    #[schemars(length(max = 1024), pattern(r"^((s3|gs|az)://|/)[^@?#\s]+$"))]
    pub url: String,
    /// Its failure domain.
    #[schemars(length(max = 63), pattern(r"^[a-z0-9][a-z0-9-]*$"))]
    pub region: String,
    /// The URL of a compatible service.
    #[schemars(length(max = 1024), pattern(r"^https?://[^@?#\s]+$"))]
    pub endpoint: Option<String>,
}

#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize)]
pub struct Location {
    #[schemars(length(max = 63), pattern(r"^[a-z][a-z0-9-]*$"))]
    pub name: String,
    /// Names of groups. The first group of a store is `root`.
    #[schemars(length(min = 1, max = 64), inner(length(max = 63), pattern(r"^[a-z][a-z0-9-]*$")))]
    pub groups: Vec<String>,
    /// The number of groups that each new bucket is spread over. The default is 1.
    #[schemars(range(min = 1, max = 64))]
    pub shards: Option<u32>,
    /// Whether nodes in other regions refuse to forward requests for its objects.
    #[serde(default)]
    pub strict: bool,
    /// Whether buckets without a location go there.
    #[serde(default)]
    pub default: bool,
}

/// An erasure code. With one data shard, there are `parity + 1` full copies.
#[derive(JsonSchema, Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Placement {
    #[schemars(range(min = 1, max = 16))]
    pub data: u32,
    #[schemars(range(min = 1, max = 16))]
    pub parity: u32,
}

#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// A cron schedule such as `0 3 * * *`, in UTC.
    #[schemars(length(max = 100), pattern(r"^(@[a-z]+|\S+( +\S+){4})$"))]
    pub schedule: String,
    /// `s3://BUCKET`, `gs://BUCKET`, `az://CONTAINER`, or a directory such as `/mnt/CLAIM`.
    #[schemars(length(max = 1024), pattern(r"^((s3|gs|az)://|/)[^@?#\s]+$"))]
    pub url: String,
    /// A Secret with the backup's encryption key under `key`. Keep a copy outside Kubernetes.
    #[schemars(length(max = 253))]
    pub key_secret: String,
    /// A Secret whose entries become environment variables, for the credentials of `url`.
    #[schemars(length(max = 253))]
    pub credentials_secret: Option<String>,
    /// The URL of a compatible service.
    #[schemars(length(max = 1024), pattern(r"^https?://[^@?#\s]+$"))]
    pub endpoint: Option<String>,
    /// How many backups to keep. The default is all.
    #[schemars(range(min = 1))]
    pub keep: Option<u32>,
    /// Whether a resource of the root group leaves the other groups to their own resources' backups.
    #[serde(default)]
    pub own_group_only: bool,
    /// Settings for the backups' pods. The default is the members', without resources, variables and affinity to pods.
    pub pod: Option<PodSettings>,
}

#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Storage {
    /// A quantity such as `100Gi`.
    #[schemars(pattern(r"^[1-9][0-9]*[MGTP]i?$"))]
    pub size: String,
    /// The storage class. The default is that of the Kubernetes cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class_name: Option<String>,
    /// Whether deleting the resource deletes the volumes and the credentials. Applies to those created from then on.
    pub delete_with_cluster: bool,
    /// Further volumes of each member, for large objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disks: Option<Disks>,
    /// A separate volume for the keys of each new member. Existing members keep their keys until they are replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<KeysVolume>,
}

#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Disks {
    /// Volumes for each member. Raising it restarts the members one at a time; it cannot be lowered.
    #[schemars(range(min = 1, max = 64))]
    pub count: u32,
    /// The size of each new volume, such as `4Ti`.
    #[schemars(pattern(r"^[1-9][0-9]*[MGTP]i?$"))]
    pub size: String,
    /// The storage class. The default is that of the Kubernetes cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class_name: Option<String>,
}

#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct KeysVolume {
    /// The default is `1Gi`. The keys need less than a megabyte.
    #[schemars(pattern(r"^[1-9][0-9]*[MGTP]i?$"))]
    pub size: Option<String>,
    /// The storage class. The default is that of the Kubernetes cluster.
    pub class_name: Option<String>,
}

impl Default for Storage {
    fn default() -> Self {
        Self { size: "10Gi".to_owned(), class_name: None, delete_with_cluster: false, disks: None, keys: None }
    }
}

#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Expose {
    /// The address at which all other members reach a member, such as `{member}.eu.example.org:9700`.
    #[schemars(length(max = 200))]
    #[x_kube(validation = Rule::new("self.contains('{member}') && self.matches(':[0-9]+$')").message("address must contain {member} and end with a port"))]
    pub address: String,
    /// Annotations of each member's LoadBalancer Service. `{member}` is replaced in their values.
    #[serde(default)]
    pub annotations: BTreeMap<String, String>,
    /// Whether to expose the port for TCP as well as UDP. The load balancer must support mixed protocols.
    #[serde(default)]
    pub tcp: bool,
}

#[derive(JsonSchema, Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PodSettings {
    /// CPU and memory. Utilisation targets refer to the requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// Further labels, such as `azure.workload.identity/use`.
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    /// Members prefer separate nodes, unless this has a `podAntiAffinity`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,
    pub node_selector: BTreeMap<String, String>,
    pub tolerations: Vec<Toleration>,
    /// The default is the members', or else those of the operator's chart that exist in this namespace.
    pub image_pull_secrets: Vec<LocalObjectReference>,
    /// For workload identity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_account_name: Option<String>,
    /// Further settings, such as `ENTANGLE_LOG`.
    pub env: BTreeMap<String, String>,
}

#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterStatus {
    /// Members in all regions.
    pub members: u32,
    /// How many of those members are arbiters.
    pub arbiters: u32,
    /// Ready pods in this Kubernetes cluster.
    pub ready_members: u32,
    /// Failures that the whole store is configured to tolerate.
    pub faults: u32,
    pub cluster_version: u32,
    /// The image that all members here ran when they last matched the specification. Gateways follow it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    pub conditions: Vec<Condition>,
}

/// Stateless gateways in front of an EntangleCluster.
#[derive(CustomResource, KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[kube(group = "entangle.io", version = "v1alpha1", kind = "EntangleGatewayPool", namespaced, shortname = "egp")]
#[kube(status = "PoolStatus")]
#[kube(scale(
    spec_replicas_path = ".spec.replicas",
    status_replicas_path = ".status.replicas",
    label_selector_path = ".status.selector"
))]
#[kube(validation = Rule::new("size(self.metadata.name) <= 40 && self.metadata.name.matches('^[a-z][a-z0-9-]*$')").message("the name must be at most 40 lower-case letters, digits and hyphens, and start with a letter"))]
#[kube(printcolumn = r#"{"name":"Cluster","type":"string","jsonPath":".spec.cluster"}"#)]
#[kube(printcolumn = r#"{"name":"Desired","type":"integer","jsonPath":".spec.replicas"}"#)]
#[kube(printcolumn = r#"{"name":"Ready","type":"integer","jsonPath":".status.readyReplicas"}"#)]
#[kube(printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#)]
#[serde(rename_all = "camelCase")]
pub struct PoolSpec {
    /// The EntangleCluster in the same namespace.
    #[schemars(length(max = 40))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("cluster cannot be changed"))]
    pub cluster: String,
    /// Gateways. The autoscaler changes this field.
    #[serde(default = "two")]
    #[schemars(range(max = 1000))]
    pub replicas: u32,
    /// A `kubernetes.io/tls` Secret that turns on HTTPS.
    pub tls_secret: Option<String>,
    /// Whether the Service is a LoadBalancer.
    #[serde(default)]
    pub load_balancer: bool,
    /// Whether gateways read and write the cluster's vaults themselves, with the members' `vaultCredentials`.
    #[serde(default)]
    pub direct_vaults: bool,
    /// Creates a HorizontalPodAutoscaler.
    pub autoscaling: Option<Autoscaling>,
    /// Settings for the gateways' pods.
    #[serde(default)]
    pub pod: PodSettings,
}

#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[x_kube(validation = Rule::new("self.minReplicas <= self.maxReplicas").message("minReplicas must not exceed maxReplicas"))]
#[x_kube(validation = Rule::new("has(self.cpuPercent) || has(self.memoryPercent) || has(self.requestsInFlight) || has(self.queueDelayMilliseconds)").message("set at least one target"))]
#[serde(rename_all = "camelCase")]
pub struct Autoscaling {
    #[serde(default = "two")]
    #[schemars(range(min = 1, max = 1000))]
    pub min_replicas: u32,
    #[schemars(range(min = 1, max = 1000))]
    pub max_replicas: u32,
    /// Target CPU use, as a percentage of the request.
    #[schemars(range(min = 1))]
    pub cpu_percent: Option<u32>,
    /// Target memory use, as a percentage of the request.
    #[schemars(range(min = 1))]
    pub memory_percent: Option<u32>,
    /// Target for the requests in flight at each gateway. Needs an external metrics provider.
    #[schemars(range(min = 1))]
    pub requests_in_flight: Option<u32>,
    /// Target for the wait for admission. Needs an external metrics provider.
    #[schemars(range(min = 1))]
    pub queue_delay_milliseconds: Option<u32>,
    /// Seconds for which the load must stay low before gateways are removed.
    #[serde(default = "five_minutes")]
    #[schemars(range(max = 3600))]
    pub scale_down_delay_seconds: u32,
}

#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PoolStatus {
    pub replicas: u32,
    pub ready_replicas: u32,
    /// Selects the gateways' pods, for the autoscaler.
    pub selector: String,
    pub conditions: Vec<Condition>,
}

fn two() -> u32 {
    2
}

fn three() -> u32 {
    3
}

fn five_minutes() -> u32 {
    300
}

fn yes() -> bool {
    true
}

fn default_region() -> String {
    "us-east-1".to_owned()
}

pub fn all() -> [CustomResourceDefinition; 4] {
    use kube::CustomResourceExt as _;
    [EntangleCluster::crd(), EntangleGatewayPool::crd(), EntangleBucket::crd(), EntangleAccessKey::crd()]
}

/// All definitions, as one Kubernetes `List` in JSON.
pub fn definitions() -> serde_json::Result<String> {
    let items = all();
    serde_json::to_string_pretty(&serde_json::json!({ "apiVersion": "v1", "kind": "List", "items": items }))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    #[test]
    fn the_chart_has_the_current_definitions() {
        let committed = std::fs::read_to_string("../deploy/helm/entangle/crds/entangle.json").unwrap();
        assert!(
            committed.trim_end() == super::definitions().unwrap(),
            "write the file again with `entangle-operator crds`"
        );
    }
}
