//! The Kubernetes objects of an EntangleCluster.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use super::keys::{OWN_VOLUME_MARK, Protection};
use super::site::{Site, data_owners};
use crate::crd::{ClusterSpec, Expose};
use crate::kubernetes::with_hash;
use crate::pods::{self, ADMIN_PORT, MESH_PORT, Mount, S3_PORT, Template, variable};

/// The annotation on the claim of a member for which the operator takes the maintenance permit.
pub const PERMIT_MARK: &str = "entangle.io/permit";
/// The annotation on the claim of a member that is an arbiter, or is to join as one.
pub const ARBITER_MARK: &str = "entangle.io/arbiter";
/// Without it, the cluster autoscaler keeps every node with a pod of an unknown controller. The budget still applies.
const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";
const MEMBER_LABEL: &str = "entangle.io/member";
/// The variables that a ticket may set. The ticket is deleted once it is used, so a member whose volume is wiped can
/// neither create a second store nor serve as a single node.
const TICKET_VARIABLES: [&str; 4] =
    ["ENTANGLE_JOIN", "ENTANGLE_BOOTSTRAP", "ENTANGLE_ACCESS_KEY", "ENTANGLE_SECRET_KEY"];

pub fn metadata(site: &Site<'_>, name: &str) -> Value {
    json!({ "name": name, "labels": labels(site), "ownerReferences": [site.cluster.controller_owner_ref(&())] })
}

fn labels(site: &Site<'_>) -> Value {
    pods::labels("member", &site.cluster.name_any())
}

pub fn claim(site: &Site<'_>, member: &str) -> Value {
    let storage = &site.cluster.spec.storage;
    let mut claim = json!({
        "metadata": { "name": member, "labels": labels(site), "ownerReferences": data_owners(site.cluster) },
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": storage.class_name,
            "resources": { "requests": { "storage": storage.size } },
        },
    });
    if storage.keys.is_some() {
        claim["metadata"]["annotations"][OWN_VOLUME_MARK] = json!("true");
    }
    if site.cluster.spec.wants_arbiters() {
        claim["metadata"]["annotations"][ARBITER_MARK] = json!("true");
    }
    claim
}

/// `claims` are the first claims of all members.
pub fn pod(site: &Site<'_>, member: &str, claims: &[PersistentVolumeClaim]) -> Value {
    let (spec, labels) = (&site.cluster.spec, labels(site));
    let claim = claims.iter().find(|claim| claim.name_any() == member);
    let (keys, is_arbiter) = (Protection::new(spec, claim), runs_as_arbiter(spec, claim));
    let command: Vec<&str> = ["serve"].into_iter().chain(keys.flags.iter().map(String::as_str)).collect();
    let address = match &spec.expose {
        Some(expose) => expose.address.replace("{member}", member),
        None => format!("{member}.{}", site.mesh_service()),
    };
    let from_ticket = |name| json!({ "name": name, "valueFrom": { "secretKeyRef": { "name": member, "key": name, "optional": true } } });
    let mut env = vec![
        variable("ENTANGLE_DATA", "/var/lib/entangle/data"),
        variable("ENTANGLE_KEYS", keys.directory),
        variable("ENTANGLE_NAME", member),
        variable("ENTANGLE_REGION", &spec.region),
        variable("ENTANGLE_MESH", &site.platform.listen_address(MESH_PORT)),
        variable("ENTANGLE_MESH_ADVERTISE", &address),
        variable("ENTANGLE_STANDALONE", "false"),
    ];
    env.extend(TICKET_VARIABLES.map(from_ticket));
    env.extend(is_arbiter.then(|| variable("ENTANGLE_ROLE", "arbiter")));
    let (cpu, memory) = if is_arbiter { ("250m", "512Mi") } else { ("500m", "1Gi") };
    let mut template = Template {
        image: site.image(),
        command: &command,
        labels: &labels,
        settings: &spec.pod,
        platform: &site.platform,
        env,
        default_resources: json!({ "requests": { "cpu": cpu, "memory": memory }, "limits": { "memory": memory } }),
        mounts: vec![Mount::claim("data", member, "/var/lib/entangle")],
    };
    if let Some(disks) = &spec.storage.disks {
        super::disks::mount(&mut template, member, disks);
    }
    template.env.extend(keys.env);
    template.mounts.extend(keys.mounts);
    template.add_vault_access(spec);
    let mut pod = json!({ "metadata": template.metadata(), "spec": template.server(spec.tls_secret.as_deref()) });
    (pod["spec"]["hostname"], pod["spec"]["subdomain"]) = (json!(member), json!(site.headless_service()));
    // A removed member exits with 0 and must stay down. The planner replaces any other pod that has ended.
    pod["spec"]["restartPolicy"] = json!("OnFailure");
    // Only a preference: a requirement would strand a member whose volume is tied to a shared node.
    if pod["spec"]["affinity"]["podAntiAffinity"].is_null() {
        let term = json!({ "topologyKey": "kubernetes.io/hostname", "labelSelector": { "matchLabels": labels } });
        pod["spec"]["affinity"]["podAntiAffinity"] =
            json!({ "preferredDuringSchedulingIgnoredDuringExecution": [{ "weight": 100, "podAffinityTerm": term }] });
    }
    if !spec.pod.annotations.contains_key(SAFE_TO_EVICT) {
        pod["metadata"]["annotations"][SAFE_TO_EVICT] = json!("true");
    }
    let mut pod = with_hash(pod);
    (pod["metadata"]["name"], pod["metadata"]["labels"][MEMBER_LABEL]) = (json!(member), json!(member));
    pod["metadata"]["ownerReferences"] = json!([site.cluster.controller_owner_ref(&())]);
    pod
}

/// A pod shrinks only after its member has become an arbiter, and grows before it becomes a full member.
fn runs_as_arbiter(spec: &ClusterSpec, claim: Option<&PersistentVolumeClaim>) -> bool {
    spec.wants_arbiters() && claim.is_some_and(|claim| claim.annotations().contains_key(ARBITER_MARK))
}

/// Gives each member a DNS name, also while it is not ready: it needs its peers to become ready.
pub fn headless_service(site: &Site<'_>) -> Value {
    let ports = json!([
        { "name": "admin", "port": ADMIN_PORT },
        { "name": "mesh", "port": MESH_PORT, "protocol": "UDP" },
        { "name": "mesh-tcp", "port": MESH_PORT, "protocol": "TCP" },
    ]);
    json!({
        "metadata": metadata(site, &site.headless_service()),
        "spec": { "clusterIP": "None", "publishNotReadyAddresses": true, "selector": labels(site), "ports": ports },
    })
}

pub fn s3_service(site: &Site<'_>) -> Value {
    json!({
        "metadata": metadata(site, &site.cluster.name_any()),
        "spec": { "ipFamilyPolicy": "PreferDualStack", "selector": labels(site), "ports": [{ "name": "s3", "port": S3_PORT }] },
    })
}

pub fn mesh_load_balancer(site: &Site<'_>, member: &str, expose: &Expose) -> Value {
    let port = expose.address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(MESH_PORT);
    let mut metadata = metadata(site, member);
    for (name, value) in &expose.annotations {
        metadata["annotations"][name] = json!(value.replace("{member}", member));
    }
    let mut ports = vec![json!({ "name": "mesh", "port": port, "targetPort": MESH_PORT, "protocol": "UDP" })];
    // Only on request: some providers create no load balancer at all for a Service with mixed protocols.
    if expose.tcp {
        ports.push(json!({ "name": "mesh-tcp", "port": port, "targetPort": MESH_PORT, "protocol": "TCP" }));
    }
    json!({
        "metadata": metadata,
        "spec": {
            "type": "LoadBalancer",
            "publishNotReadyAddresses": true,
            "selector": { MEMBER_LABEL: member },
            "ports": ports,
        },
    })
}

pub fn disruption_budget(site: &Site<'_>, min_available: usize) -> Value {
    json!({
        "metadata": metadata(site, &site.headless_service()),
        "spec": { "minAvailable": min_available, "selector": { "matchLabels": labels(site) } },
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::from_value;

    use super::*;

    #[test]
    fn only_the_pod_of_a_member_that_is_and_stays_an_arbiter_is_small() {
        let is_small = |role: Option<&str>, mark: &str| {
            let spec: ClusterSpec = from_value(json!({ "role": role })).unwrap();
            let claim: PersistentVolumeClaim =
                from_value(json!({ "metadata": { "annotations": { mark: "true" } } })).unwrap();
            runs_as_arbiter(&spec, Some(&claim))
        };
        assert!(is_small(Some("arbiter"), ARBITER_MARK));
        assert!(!is_small(Some("arbiter"), PERMIT_MARK));
        assert!(!is_small(Some("full"), ARBITER_MARK));
        assert!(!is_small(None, ARBITER_MARK));
    }
}
