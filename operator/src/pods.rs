//! What the pods of members and gateways have in common.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::crd::PodSettings;

pub const S3_PORT: u16 = 9000;
pub const ADMIN_PORT: u16 = 9600;
pub const MESH_PORT: u16 = 9700;
/// Time for Services to stop sending connections to a pod before it gets SIGTERM.
const PRE_STOP_SECONDS: u32 = 3;

/// The parts in which the pods differ.
pub struct Template<'a> {
    pub image: &'a str,
    pub command: &'static str,
    pub labels: &'a Value,
    pub settings: &'a PodSettings,
    pub tls_secret: Option<&'a str>,
    /// Settings that the user's cannot override.
    pub env: Vec<Value>,
    pub default_resources: Value,
    /// The claim to mount at `/var/lib/entangle`.
    pub claim: Option<&'a str>,
}

impl Template<'_> {
    /// A pod specification that meets the restricted Pod Security Standard.
    pub fn spec(self) -> Value {
        let mut fixed = self.env;
        fixed.push(variable("ENTANGLE_S3", &format!("0.0.0.0:{S3_PORT}")));
        fixed.push(variable("ENTANGLE_ADMIN", &format!("0.0.0.0:{ADMIN_PORT}")));
        let (mut volumes, mut mounts) = (Vec::new(), Vec::new());
        if let Some(claim) = self.claim {
            volumes.push(json!({ "name": "data", "persistentVolumeClaim": { "claimName": claim } }));
            mounts.push(json!({ "name": "data", "mountPath": "/var/lib/entangle" }));
        }
        if let Some(secret) = self.tls_secret {
            volumes.push(json!({ "name": "tls", "secret": { "secretName": secret } }));
            mounts.push(json!({ "name": "tls", "mountPath": "/etc/entangle/tls", "readOnly": true }));
            fixed.push(variable("ENTANGLE_S3_TLS_CERT", "/etc/entangle/tls/tls.crt"));
            fixed.push(variable("ENTANGLE_S3_TLS_KEY", "/etc/entangle/tls/tls.key"));
        }
        let own = self.settings.env.iter().filter(|(name, _)| !fixed.iter().any(|set| set["name"] == **name));
        let env: Vec<Value> = own.map(|(name, value)| variable(name, value)).chain(fixed.iter().cloned()).collect();
        let probe = |path, period, failures| json!({ "httpGet": { "path": path, "port": "admin" }, "periodSeconds": period, "timeoutSeconds": 5, "failureThreshold": failures });
        let spread = |key| json!({ "maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": { "matchLabels": self.labels } });
        let mut spec = json!({
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "terminationGracePeriodSeconds": 60,
            "securityContext": {
                "runAsNonRoot": true, "runAsUser": 65532, "runAsGroup": 65532, "fsGroup": 65532,
                "fsGroupChangePolicy": "OnRootMismatch", "seccompProfile": { "type": "RuntimeDefault" },
            },
            "nodeSelector": self.settings.node_selector,
            "tolerations": self.settings.tolerations,
            "imagePullSecrets": self.settings.image_pull_secrets,
            "topologySpreadConstraints": [spread("topology.kubernetes.io/zone"), spread("kubernetes.io/hostname")],
            "volumes": volumes,
            "containers": [{
                "name": "entangle",
                "image": self.image,
                "command": ["entangle", self.command],
                "env": env,
                "ports": [{ "name": "s3", "containerPort": S3_PORT }, { "name": "admin", "containerPort": ADMIN_PORT }],
                "resources": self.settings.resources.as_ref().map_or(self.default_resources, |resources| json!(resources)),
                "volumeMounts": mounts,
                // Recovery after a crash replays the journal before the port opens.
                "startupProbe": probe("/healthz", 1, 1800),
                "livenessProbe": probe("/healthz", 10, 6),
                "readinessProbe": probe("/readyz", 1, 3),
                "lifecycle": { "preStop": { "sleep": { "seconds": PRE_STOP_SECONDS } } },
                "terminationMessagePolicy": "FallbackToLogsOnError",
                "securityContext": { "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": { "drop": ["ALL"] } },
            }],
        });
        if let Some(account) = &self.settings.service_account_name {
            spec["serviceAccountName"] = json!(account);
        }
        spec
    }
}

pub fn variable(name: &str, value: &str) -> Value {
    json!({ "name": name, "value": value })
}

/// The labels of an owner's objects. `component` is `member` or `gateway`.
pub fn labels(component: &str, owner: &str) -> Value {
    json!({ "app.kubernetes.io/name": "entangle", "app.kubernetes.io/component": component, "app.kubernetes.io/instance": owner })
}

pub fn selector(component: &str, owner: &str) -> String {
    let labels: BTreeMap<String, String> = serde_json::from_value(labels(component, owner)).unwrap_or_default();
    labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",")
}

pub fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    pod.metadata.deletion_timestamp.is_none()
        && conditions.any(|found| found.type_ == "Ready" && found.status == "True")
}
